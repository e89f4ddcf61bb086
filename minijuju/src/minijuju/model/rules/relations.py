"""The rules for relations: matching endpoints, entering and leaving scopes, and databag access.

A unit is in a relation's scope while other units can see it there. Functions that change records
must be called in a transaction. The rules follow `apiserver/facades/agent/uniter` and
`state/relation*.go` in Juju 3.6.
"""

import pathlib

from minijuju.model import charm, errors, records
from minijuju.model.rules import spaces
lazy from minijuju.model import store


def application_meta(state: store.ModelState, application: str) -> charm.Meta:
    """Return the metadata of an application's current charm."""
    url = state.applications[application].charm_url
    return charm.load(pathlib.Path(state.charms[url].directory))


def unit_meta(state: store.ModelState, unit: records.Unit) -> charm.Meta:
    """Return the metadata of the charm that a unit runs, or will run once it is installed."""
    url = unit.charm_url or state.applications[unit.application].charm_url
    return charm.load(pathlib.Path(state.charms[url].directory))


# -- Matching endpoints


def integrate(state: store.ModelState, first: str, second: str) -> records.Relation:
    """Create a relation between two `APPLICATION[:ENDPOINT]` arguments."""
    ends, scope = match_endpoints(state, first, second)
    for relation in state.relations:
        if {e.application + ":" + e.name for e in relation.endpoints} == {
            e.application + ":" + e.name for e in ends
        }:
            raise errors.JujuError(
                f'cannot add relation "{" ".join(_endpoint_name(e) for e in ends)}": '
                f"relation {' '.join(_endpoint_name(e) for e in ends)} already exists"
            )
    for end in ends:
        _check_limit(state, end)
    return _add(state, ends, scope)


def _endpoint_name(end: records.Endpoint) -> str:
    return f"{end.application}:{end.name}"


def _check_limit(state: store.ModelState, end: records.Endpoint) -> None:
    declared = application_meta(state, end.application).endpoint(end.name)
    limit = declared.limit if declared else 0
    used = [
        r for r in state.relations_of(end.application) if r.end(end.application).name == end.name
    ]
    if limit and len(used) >= limit:
        raise errors.JujuError(
            f"establishing a new relation for {_endpoint_name(end)} would exceed its maximum "
            "relation "
            f"limit of {limit}"
        )


def match_endpoints(
    state: store.ModelState, first: str, second: str
) -> tuple[list[records.Endpoint], str]:
    """Return the endpoints that two arguments name, requirer first, and the relation's scope."""
    found: list[tuple[records.Endpoint, records.Endpoint, str]] = []
    for one, one_scope in _candidate_endpoints(state, first):
        for two, two_scope in _candidate_endpoints(state, second):
            roles = {one.role, two.role}
            if one.interface != two.interface or roles != {"provider", "requirer"}:
                continue
            if one.application == two.application:
                continue
            container = "container" in (one_scope, two_scope)
            found.append((one, two, "container" if container else "global"))
    explicit = [f for f in found if not (f[0].implicit or f[1].implicit)]
    found = explicit or found
    if not found:
        raise errors.JujuError(state.behaviour.no_match_error)
    if len(found) > 1:
        choices = ", ".join(
            sorted(f'"{_endpoint_name(a)} {_endpoint_name(b)}"' for a, b, _ in found)
        )
        raise errors.JujuError(f'ambiguous relation: "{first} {second}" could refer to {choices}')
    one, two, scope = found[0]
    if scope == "container":
        kinds = {state.applications[e.application].subordinate for e in (one, two)}
        if kinds == {False}:
            raise errors.JujuError(
                f'cannot add relation "{_endpoint_name(one)} {_endpoint_name(two)}": container '
                "scoped relation "
                "requires at least one subordinate application"
            )
    return ([one, two] if one.role == "requirer" else [two, one]), scope


def _candidate_endpoints(state: store.ModelState, word: str) -> list[tuple[records.Endpoint, str]]:
    name, _, endpoint = word.partition(":")
    if name not in state.applications:
        raise errors.JujuError(state.behaviour.unknown_application_error.format(name, word))
    if state.applications[name].life != records.ALIVE:
        raise errors.JujuError(f'application "{name}" is not alive')
    described = application_meta(state, name)
    if endpoint:
        declared = described.endpoint(endpoint)
        if declared is None:
            raise errors.JujuError(f'application "{name}" has no "{endpoint}" relation')
        found = [declared]
    else:
        found = [e for e in described.endpoints.values() if e.role != "peer"]
        if "juju-info" not in described.endpoints:
            found.append(described.endpoint("juju-info"))  # type: ignore[arg-type]
    return [
        (
            records.Endpoint(name, e.name, e.interface, e.role, e.name not in described.endpoints),
            e.scope,
        )
        for e in found
    ]


def add_peers(state: store.ModelState, application: str) -> None:
    """Create the peer relations that the charm declares, unless they already exist."""
    have = {r.end(application).name for r in state.relations_of(application) if r.peer}
    for declared in application_meta(state, application).endpoints.values():
        if declared.role == "peer" and declared.name not in have:
            end = records.Endpoint(application, declared.name, declared.interface, "peer")
            _add(state, [end], declared.scope)


def _add(state: store.ModelState, ends: list[records.Endpoint], scope: str) -> records.Relation:
    relation = records.Relation(state.model.next("relation"), ends, scope)
    for end in ends:
        relation.apps[end.application] = records.Databag()
    return state.relations.add(relation.id, relation)


def find(state: store.ModelState, first: str, second: str) -> records.Relation:
    """Return the relation between `first` and `second`, which are `APPLICATION[:ENDPOINT]`.

    If `second` is empty, `first` is the ID of the relation.
    """
    if not second:
        relation = state.relations.get(first)
        if relation is None:
            raise errors.JujuError(f'relation "{first}" not found')
        return relation
    found = [
        r
        for r in state.relations
        if not r.peer and _has_endpoint(r, first) and _has_endpoint(r, second)
    ]
    if not found:
        raise errors.JujuError(f'relation "{first} {second}" not found')
    if len(found) > 1:
        choices = ", ".join(f'"{r.key}"' for r in found)
        raise errors.JujuError(f'ambiguous relation: "{first} {second}" could refer to {choices}')
    return found[0]


def _has_endpoint(relation: records.Relation, word: str) -> bool:
    name, _, endpoint = word.partition(":")
    return any(e.application == name and endpoint in ("", e.name) for e in relation.endpoints)


# -- Scopes


def are_principal_and_subordinate(state: store.ModelState, one: str, two: str) -> bool:
    """Return whether one of the two units is the principal of the other."""
    first, second = state.units.get(one), state.units.get(two)
    if first is None or second is None:
        return False
    return first.principal == two or second.principal == one


def remote_applications(state: store.ModelState) -> list[str]:
    """Return the applications that are to behave as consumers in another model."""
    return str(state.model.config.get("minijuju-remote-applications", "")).split(",")


def crosses_models(state: store.ModelState, relation: records.Relation) -> bool:
    """Return whether exactly one of a relation's applications behaves as if in another model."""
    remote = remote_applications(state)
    return len({end.application in remote for end in relation.endpoints}) > 1


def runs_departed(state: store.ModelState, relation: records.Relation, application: str) -> bool:
    """Return whether an application's units learn that another unit has left a relation."""
    if relation.peer:
        return state.behaviour.peer_departed
    remote = remote_applications(state)
    consumes = application in remote and relation.other(application).application not in remote
    return state.behaviour.remote_departed or not consumes


def members(
    state: store.ModelState, relation: records.Relation, unit: records.Unit
) -> dict[str, int]:
    """Map each remote unit that `unit` can see in a relation to its databag's version."""
    found: dict[str, int] = {}
    for name, databag in relation.units.items():
        if not databag.in_scope or name == unit.name:
            continue
        if not relation.peer and name.rsplit("/", 1)[0] == unit.application:
            continue
        if relation.scope == "container" and not are_principal_and_subordinate(
            state, name, unit.name
        ):
            continue
        found[name] = databag.version
    return found


def enter_scope(
    state: store.ModelState, relation: records.Relation, unit: records.Unit, address: str
) -> None:
    """Make a unit visible in a relation, with a databag that holds only its addresses.

    In a container-scoped relation, this also creates the unit's subordinate.
    """
    databag = relation.units.setdefault(unit.name, records.Databag())
    if databag.in_scope:
        return
    databag.data, databag.in_scope = address_keys(state, address), True
    databag.version += 1
    if relation.scope == "container" and not unit.principal:
        other = state.applications[relation.other(unit.application).application]
        have = any(s.application == other.name for s in state.subordinates_of(unit.name))
        if other.subordinate and other.life == records.ALIVE and not have:
            add_subordinate(state, other, unit)


def address_keys(state: store.ModelState, address: str) -> dict[str, str]:
    """Return the address keys that the controller writes to a unit's databag."""
    known = {"egress-subnets": spaces.egress_subnet(address), "ingress-address": address}
    return known | ({"private-address": address} if state.behaviour.private_address else {})


def add_subordinate(
    state: store.ModelState, application: records.Application, principal: records.Unit
) -> records.Unit:
    """Create a subordinate unit on the machine of its principal."""
    number = state.model.next(f"unit:{application.name}")
    unit = records.Unit(
        f"{application.name}/{number}",
        application.name,
        number,
        principal.machine,
        principal=principal.name,
    )
    return state.units.add(unit.name, unit)


def leave_scope(state: store.ModelState, relation: records.Relation, unit: str) -> None:
    """Remove a unit from a relation. Its databag stays readable until the relation is removed."""
    databag = relation.units.get(unit)
    if databag:
        databag.in_scope = False
    remove_if_done(state, relation)


def destroy(state: store.ModelState, relation: records.Relation, *, force: bool = False) -> None:
    """Mark a relation as dying. It is removed when the last unit has left its scope."""
    relation.life = records.DYING
    if relation.scope == "container":
        for unit in list(state.units):
            if unit.principal and relation.involves(unit.application):
                host = unit.principal.rsplit("/", 1)[0]
                if relation.involves(host) and not _has_other_container_relation(
                    state, relation, unit, host
                ):
                    unit.life = records.DYING
    if force:
        for databag in relation.units.values():
            databag.in_scope = False
    remove_if_done(state, relation)


def drop(state: store.ModelState, relation: records.Relation, *, departed: bool) -> None:
    """Delete a relation without `relation-broken`, as Juju 4.0.15 can across models.

    Each agent lists the relation until it restarts. With `departed`, it runs `relation-departed`.
    """
    if relation.peer:
        raise errors.JujuError(f'cannot drop the peer relation "{relation.key}"')
    for unit in state.units:
        if local := unit.state.relations.get(relation.id):
            local.dropped = records.Relation(relation.id, relation.endpoints, relation.scope)
            local.departs = departed
    destroy(state, relation, force=True)


def set_suspended(relation: records.Relation, *, suspended: bool) -> None:
    """Suspend or resume a relation.

    All units leave a suspended relation, but it keeps its ID, its application databags and its
    secret grants. Juju suspends only relations to an offer. minijuju has no offers, so it accepts
    any relation that could cross models.
    """
    if suspended and (relation.peer or relation.scope == "container"):
        raise errors.JujuError(
            f'cannot set suspend status for "{relation.key}" which is not associated with an offer'
        )
    relation.suspended = suspended


def _has_other_container_relation(
    state: store.ModelState, relation: records.Relation, unit: records.Unit, host: str
) -> bool:
    """Return whether a subordinate has another container-scoped relation to its principal.

    If it has, the subordinate unit stays when `relation` is removed.
    """
    return any(
        r.id != relation.id and r.life == records.ALIVE and r.scope == "container"
        for r in state.relations_of(unit.application)
        if r.involves(host)
    )


def remove_if_done(state: store.ModelState, relation: records.Relation) -> None:
    """Remove a dying relation and its secret grants, once all units have left it."""
    if relation.life == records.ALIVE or any(
        databag.in_scope for databag in relation.units.values()
    ):
        return
    if relation.peer and relation.endpoints[0].application in state.applications:
        application = state.applications[relation.endpoints[0].application]
        if state.units_of(application.name):
            return
    state.relations.remove(relation.id)
    for secret in state.secrets:
        secret.grants = [grant for grant in secret.grants if grant.relation != relation.id]


# -- Databags


def write_databag(databag: records.Databag, changes: dict[str, str]) -> bool:
    """Apply changes to a databag, and return whether it changed. An empty value deletes a key."""
    data = dict(databag.data)
    for key, value in changes.items():
        if value == "":
            data.pop(key, None)
        else:
            data[key] = value
    if data == databag.data:
        return False
    if sum(len(k) + len(v) for k, v in data.items()) > 16 * 2**20:
        raise errors.JujuError("relation settings exceed the limit of 16 MiB")
    databag.data = data
    databag.version += 1
    return True


def read_databag(
    state: store.ModelState,
    relation: records.Relation,
    unit: records.Unit,
    target: str,
    *,
    leader: bool,
) -> dict[str, str]:
    """Return the databag of `target`, a unit or an application, if `unit` may read it."""
    application = unit.application
    if "/" not in target:
        mayread = relation.peer or leader or state.behaviour.reads_own_app_databag
        if target == application and not mayread:
            raise errors.JujuError("permission denied")
        if target not in relation.apps:
            raise errors.JujuError("permission denied")
        return dict(relation.apps[target].data)
    sibling = target.rsplit("/", 1)[0] == application and target != unit.name
    databag = relation.units.get(target)
    if (sibling and not relation.peer) or not relation.involves(target.rsplit("/", 1)[0]):
        raise errors.JujuError("permission denied")
    if databag is None:
        raise errors.JujuError(
            f'cannot read settings for unit "{target}" in relation "{relation.key}": '
            f'unit "{target}": settings not found'
        )
    return dict(databag.data)
