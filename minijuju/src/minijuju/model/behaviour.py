"""The differences between Juju 3.6, Juju 4 and minijuju, with their sources.

Code never compares version numbers. It reads a field of `state.behaviour` instead. Each field says
what differs, how that is known, and which conformance test checks it. `docs/differences.md` is
generated from this module.
"""

from __future__ import annotations

import dataclasses
from typing import Any

SEEN = "observed on Juju 4.0.15 (LXD)"
SOURCE = "source code of 3.6 and 4.1-beta2"
DOCUMENTED = "documentation of ops and of Juju 4"


@dataclasses.dataclass(frozen=True)
class Difference:
    """One row of the table: what differs, how it is known, and what checks it."""

    what: str
    values: tuple[Any, Any]
    """In 3.6 and in 4.0."""
    shown: tuple[str, str]
    """The same in words."""
    source: str
    test: str
    """A function of the conformance suite that holds for both."""


def _differs(
    what: str, old: Any, new: Any, *, shown: tuple[str, str], source: str = SEEN, test: str
) -> Any:
    difference = Difference(what, (old, new), shown, source, test)
    return dataclasses.field(metadata={"difference": difference})


NO = ("no", "yes")
YES = ("yes", "no")


@dataclasses.dataclass(frozen=True)
class Behaviour:
    """One Juju."""

    name: str
    """As `bootstrap --agent-version` takes it."""
    version: str = _differs(
        "The version that hooks and the status see",
        *("3.6.14", "4.0.15"),
        shown=("3.6.14", "4.0.15"),
        test="test_given_a_model_when_its_version_is_asked_then_all_say_the_same",
    )
    key_needed: bool = _differs(
        "`ssh` and `scp` into a new model are refused until `add-ssh-key`",
        *(False, True),
        shown=NO,
        test="test_given_a_new_model_when_entered_without_a_key_then_as_this_juju_does",
    )
    peer_departed: bool = _differs(
        "Peers of a removed unit run `departed`, and `relation-list` drops it at once (otherwise "
        "only after an agent restart; `goal-state` is always correct)",
        *(True, False),
        shown=YES,
        source=f"juju/juju#23326; {SEEN}, intermittent",
        test="test_given_a_peer_that_is_gone_when_asked_then_as_this_juju_knows",
    )
    new_endpoints: bool = _differs(
        "`refresh` to a charm with an additional endpoint",
        *(True, False),
        shown=("works", "refused"),
        test="test_given_a_charm_with_a_new_endpoint_when_refreshed_then_as_this_juju_does",
    )
    own_app_bag: bool = _differs(
        "A non-leader can read its own application's databag in a non-peer relation",
        *(False, True),
        shown=("permission denied", "yes"),
        test="test_given_a_follower_when_it_reads_its_own_app_bag_then_as_this_juju_lets_it",
    )
    checks_parameters: bool = _differs(
        "Parameters of an action that do not fit its schema",
        *(True, False),
        shown=("refused before scheduling", "scheduled; the task fails in the unit"),
        test="test_given_bad_parameters_when_run_then_as_this_juju_refuses_them",
    )
    object_parameters: bool = _differs(
        "A parameter of type `object`",
        *(True, False),
        shown=("accepted", 'the task fails: `must be of type object, given "map[...]"`'),
        test="test_given_an_object_as_parameter_when_run_then_as_this_juju_takes_it",
    )
    additional_properties: bool = _differs(
        "Undeclared action parameters, if `additionalProperties` is not set",
        *(True, False),
        shown=("accepted", "refused"),
        source=SOURCE,
        test="test_given_an_undeclared_parameter_when_run_then_as_this_juju_takes_it",
    )
    cancelled: str = _differs(
        "Status of a running task after `cancel-task`",
        *("aborted", "completed"),
        shown=("`aborted`", "`completed`"),
        test="test_given_a_task_when_cancelled_then_it_ends_and_the_next_runs",
    )
    shared_ports: bool = _differs(
        "Two units of one machine open the same port",
        *(False, True),
        shown=("the second hook or action fails", "yes"),
        test="test_trap_43_given_two_units_on_a_machine_when_used_then_they_share_it",
    )
    storage_by_uuid: bool = _differs(
        "Mount point of storage without a `location`",
        *(False, True),
        shown=("`/var/lib/juju/storage/NAME/N`", "`/var/lib/juju/storage/UUID`"),
        test="test_given_storage_when_placed_and_detached_then_as_this_juju_does",
    )
    persistent: bool = _differs(
        "The `persistent` field of `lxd` storage (it outlives its unit in both versions)",
        *(True, False),
        shown=("true", "false"),
        test="test_given_storage_when_placed_and_detached_then_as_this_juju_does",
    )
    detaches_rootfs: bool = _differs(
        "`detach-storage` of storage on the machine's root disk",
        *(False, True),
        shown=("refused", "accepted; the content is deleted"),
        test="test_given_storage_when_placed_and_detached_then_as_this_juju_does",
    )
    variables: tuple[tuple[str, str], ...] = _differs(
        "Hook variables that only this version has",
        (
            ("JUJU_SLA", "unsupported"),
            ("JUJU_METER_STATUS", "AMBER"),
            ("JUJU_METER_INFO", "not set"),
        ),
        (
            ("JUJU_CHARM_TRACE_CONFIG_CA_CERT", ""),
            ("JUJU_CHARM_TRACE_CONFIG_GRPC", ""),
            ("JUJU_CHARM_TRACE_CONFIG_HTTP", ""),
        ),
        shown=("`JUJU_SLA`, `JUJU_METER_*`", "`JUJU_CHARM_TRACE_CONFIG_*`"),
        test="test_given_a_hook_when_it_runs_then_its_variables_are_this_jujus",
    )
    no_state: str = _differs(
        "`state-get --format=json` of a charm that stored nothing",
        *("{}", "null"),
        shown=("`{}`", "`null`"),
        test="test_given_nothing_stored_when_asked_for_then_as_this_juju_says_it",
    )
    no_network: str = _differs(
        "`network-get` of an endpoint that does not exist",
        'undefined for unit charm: endpoint "{0}" not valid',
        'no network config found for binding "{0}"',
        shown=('`endpoint "x" not valid`', '`no network config found for binding "x"`'),
        test="test_trap_27_given_no_relation_when_asked_then_network_goal_and_address_answer",
    )
    no_application: str = _differs(
        "`integrate` with an application that does not exist",
        'application "{0}" not found',
        "no candidates for {1}: relation endpoint not found",
        shown=('`application "x" not found`', "`no candidates for x:y: ...`"),
        test="test_given_unknown_names_when_used_then_refused",
    )
    no_match: str = _differs(
        "`integrate` of incompatible endpoints",
        "no relations found",
        "no compatible endpoints found between applications",
        shown=("`no relations found`", "`no compatible endpoints found between applications`"),
        test="test_given_unknown_names_when_used_then_refused",
    )
    leader_settings: bool = _differs(
        "A non-leader runs `leader-settings-changed` once",
        *(True, False),
        shown=YES,
        source=SOURCE,
        test="test_given_a_follower_when_deployed_then_its_hooks_are_this_jujus",
    )
    private_address: bool = _differs(
        "A unit's databag has `private-address` as well as `ingress-address`",
        *(True, False),
        shown=YES,
        source=SOURCE,
        test="test_given_a_follower_when_deployed_then_its_hooks_are_this_jujus",
    )
    force_seconds: float = _differs(
        "Time that `remove-unit --force` gives the unit to tear itself down",
        *(60.0, 0.0),
        shown=("a minute", "none: its hooks may not run"),
        source=SOURCE,
        test="test_given_a_unit_when_forced_out_then_within_this_jujus_time",
    )
    status_life: bool = _differs(
        "`status --format json` includes `life` for live applications, units and machines",
        *(False, True),
        shown=NO,
        test="test_given_the_status_when_read_then_its_fields_are_this_jujus",
    )
    status_lacks: frozenset[str] = _differs(
        "Fields of `status --format json` that only 3.6 has",
        frozenset[str](),
        frozenset({"sla", "display-name", "modification-status", "agent-version-of-machines"}),
        shown=(
            "`sla`, `display-name`, `modification-status`, a machine agent's `version`",
            "none",
        ),
        test="test_given_the_status_when_read_then_its_fields_are_this_jujus",
    )
    binds_juju_info: bool = _differs(
        "An application's bindings include `juju-info`",
        *(False, True),
        shown=NO,
        test="test_given_the_status_when_read_then_its_fields_are_this_jujus",
    )


def differences() -> dict[str, Difference]:
    """All rows of the table, by the field's name."""
    return {
        field.name: field.metadata["difference"]
        for field in dataclasses.fields(Behaviour)
        if "difference" in field.metadata
    }


def _made(name: str, column: int) -> Behaviour:
    return Behaviour(name, **{key: row.values[column] for key, row in differences().items()})


BEHAVIOURS = {name: _made(name, column) for column, name in enumerate(("3.6", "4.0"))}
DEFAULT = "3.6"


def of(version: str) -> Behaviour:
    """The behaviour of a version such as `3.6`, `4.0` or `4.0.15`; raises KeyError."""
    return BEHAVIOURS[".".join((version or DEFAULT).split(".")[:2])]


@dataclasses.dataclass(frozen=True)
class Lack:
    """One thing that Juju does and minijuju does not."""

    what: str
    here: str
    """What minijuju does instead."""
    check: str
    """The test that expects it, or why there is none."""


LACKS = (
    Lack(
        "Charmhub and `ch:` names; offers, `saas` and containers in bundles",
        "an error; `deploy` takes a local charm, or a bundle of local charms",
        "test_given_what_minijuju_lacks_when_asked_for_then_one_sentence_refuses",
    ),
    Lack(
        "Offers, cross-model relations, several controllers, clouds, credentials, users",
        "an error; one controller, one cloud, one user",
        "test_given_what_minijuju_lacks_when_asked_for_then_one_sentence_refuses",
    ),
    Lack(
        "`suspend-relation`, `retry-provisioning`, `set-constraints`",
        "an error",
        "test_given_what_minijuju_lacks_when_asked_for_then_one_sentence_refuses",
    ),
    Lack(
        "Constraints, devices, placement in containers",
        "constraints are shown, but only `zones` has an effect; containers are refused",
        "test_given_what_minijuju_lacks_when_asked_for_then_one_sentence_refuses",
    ),
    Lack(
        "A cloud has a fixed list of availability zones, and puts every machine in one",
        "any zone name is valid; a machine has a zone only with `zone=` or the `zones` constraint",
        "test_zones_reach_hooks_and_status",
    ),
    Lack(
        "A bundle that fails part-way keeps the changes made so far",
        "a bundle is deployed completely or not at all",
        "test_invalid_bundle_deploys_nothing",
    ),
    Lack(
        "Ubuntu images, and a separate base for each application",
        "all machines run the host's distribution; on Debian they report Ubuntu 24.04",
        "none: charms read /etc/os-release, where it says Ubuntu",
    ),
    Lack(
        "A lost agent is noticed after 20 s to 3 min",
        "at once",
        "none: a test that waits for it passes on both",
    ),
    Lack(
        "After an agent's restart a peer relation may run `broken`, and `JUJU_REMOTE_APP` may be "
        "empty (a defect)",
        "never",
        "none: intermittent",
    ),
    Lack(
        "After a reboot hooks may run before storage is mounted (a defect, juju/juju#21135)",
        "it is mounted before",
        "none: intermittent",
    ),
    Lack(
        "4.0: a dying unit without relations may be gone before `stop` and `remove` have run "
        "(a defect)",
        "both run",
        "none: intermittent",
    ),
    Lack(
        "Series upgrades, payloads, metrics, `leader-set`",
        "hook tools that do nothing",
        "none: gone in Juju 4",
    ),
    Lack(
        "`juju-exec --relation`, `--remote-unit`, `--remote-app`",
        "accepted, but ignored",
        "none: no charm here uses them",
    ),
    Lack(
        "`operations` by application, unit, machine, action or status; `show-task` and "
        "`show-operation` that wait; `debug-log` by module or label",
        "the flags are ignored: all operations and all log lines are shown at once",
        "none: jubilant sends none of these flags",
    ),
    Lack(
        "Secret backends, storage providers, resources from Charmhub, OCI images",
        "secrets in the controller; the pools `rootfs`, `tmpfs`, `loop`, and host directories for "
        "any other name; resources are uploaded",
        "none: not observable",
    ),
    Lack(
        "`expose` opens a cloud's firewall",
        "shown in the status; every port is open",
        "none: LXD does not either",
    ),
    Lack(
        "Credentials are checked, API and agents speak TLS on port 17070",
        "a socket in $MINIJUJU_HOME that root may use; `JUJU_API_ADDRESSES` leads nowhere",
        "none: charms do not use the API",
    ),
    Lack(
        "On 4.0 with LXD, a filesystem defaults to the pool `lxd`, and its size is enforced if "
        "the pool supports that",
        "the pool `rootfs`; sizes are shown but not enforced",
        "none: tests name the pool",
    ),
    Lack(
        "`ssh` and `scp` use OpenSSH, with keys, options and a server",
        "a login shell in the machine's namespaces; OpenSSH options are ignored",
        "none: the result is the same",
    ),
)
"""What Juju does and minijuju does not, as far as known."""
