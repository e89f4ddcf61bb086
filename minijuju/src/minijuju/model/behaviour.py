"""The differences between Juju's versions and minijuju, and Juju's liberties, with their sources.

Code never compares version numbers. It reads a field of `state.behaviour` instead. Each field says
what differs, how that is known, and which conformance test checks it. `docs/differences.md` and
`docs/awkward.md` are generated from this module.

A source that begins with "observed" was run on a real controller. All others were only read. So
was everything about Juju 4.1, which is taken to behave like 4.0 where no change was found.
"""

import dataclasses
from typing import Any

VERSIONS = ("3.6", "4.0", "4.1")
OBSERVED = "observed on Juju 4.0.15 (LXD)"
SOURCE = "source code of 3.6 and 4.1-beta2"
DOCUMENTED = "documentation of ops and of Juju 4"


@dataclasses.dataclass(frozen=True)
class Difference:
    """A difference between Juju's versions, with its source and its test."""

    summary: str
    values: tuple[Any, Any, Any]
    """The value in each of `VERSIONS`."""
    labels: tuple[str, str, str]
    """A description of each value, for the documentation."""
    source: str
    test: str
    """The name of a conformance test that passes on all versions."""


def _differs(
    summary: str,
    old: Any,
    new: Any,
    *,
    labels: tuple[str, str],
    in_4_1: tuple[Any, str] | None = None,
    source: str = OBSERVED,
    test: str,
) -> Any:
    """Declare a field by its values in 3.6 and 4.0, and its value and label if 4.1 differs."""
    value, label = in_4_1 or (new, "as 4.0")
    difference = Difference(summary, (old, new, value), (*labels, label), source, test)
    return dataclasses.field(metadata={"difference": difference})


ONLY_IN_4 = ("no", "yes")
ONLY_IN_3_6 = ("yes", "no")


@dataclasses.dataclass(frozen=True)
class Behaviour:
    """The behaviour of one Juju version."""

    name: str
    """The version as `bootstrap --agent-version` takes it, such as `3.6`."""
    version: str = _differs(
        "The version that hooks and the status see",
        *("3.6.14", "4.0.15"),
        labels=("3.6.14", "4.0.15"),
        in_4_1=("4.1.0", "4.1.0"),
        test="test_version_is_reported_consistently",
    )
    needs_ssh_key: bool = _differs(
        "`ssh` and `scp` into a new model are refused until `add-ssh-key`",
        *(False, True),
        labels=ONLY_IN_4,
        test="test_ssh_without_a_key_depends_on_juju_version",
    )
    peer_departed: bool = _differs(
        "Peers of a removed unit run `departed`, and `relation-list` drops it at once (otherwise "
        "only after an agent restart; `goal-state` is always correct)",
        *(True, False),
        labels=ONLY_IN_3_6,
        in_4_1=(True, "yes"),
        source=f"{OBSERVED}, intermittent (juju/juju#23326); source code of 4.1.0, which keeps "
        "the names of departed units for its watchers",
        test="test_visibility_of_removed_peer_depends_on_juju_version",
    )
    remote_departed: bool = _differs(
        "A consumer in another model runs `departed` for a removed unit, and `relation-list` "
        "drops it (otherwise it stays, with its last databag)",
        *(True, False),
        labels=ONLY_IN_3_6,
        source="observed on Juju 4.0.18 (LXD)",
        test="test_visibility_of_removed_remote_unit_depends_on_juju_version",
    )
    drops_relations: bool = _differs(
        "A relation across models can be deleted without `relation-broken` (in minijuju only "
        "after `chaos drop-relation`, or in the awkward mode)",
        *(False, True),
        labels=ONLY_IN_4,
        source=f"{OBSERVED}, on a busy unit",
        test="test_dropped_relation_stays_listed",
    )
    deletes_during_stop: bool = _differs(
        "A removed unit without storage or subordinates is deleted during `stop`: hook tools that "
        "need the controller fail, and `remove` does not run",
        *(False, True),
        labels=ONLY_IN_4,
        source="observed on Juju 4.0.18 (LXD), intermittent",
        test="test_last_hook_of_removed_unit_depends_on_juju_version",
    )
    remote_secret_changed: bool = _differs(
        "A consumer in another model runs `secret-changed` for the offered application's secret",
        *(False, True),
        labels=("no", "yes (assumed)"),
        source="observed on Juju 3.6.26 (LXD); 4.0 was not checked",
        test="test_secret_changed_across_models_depends_on_juju_version",
    )
    config_file: bool = _differs(
        "`config APPLICATION --file`",
        *(True, False),
        labels=("works", "`not implemented`"),
        source="observed on Juju 4.0 (LXD); source code of 4.1.0",
        test="test_config_file_depends_on_juju_version",
    )
    status_of_neighbours: bool = _differs(
        "`status APPLICATION` also lists the other units of the application's machines",
        *(True, False),
        labels=ONLY_IN_3_6,
        source="observed on Juju 3.6 (LXD); source code of 4.1.0",
        test="test_filtered_status_depends_on_juju_version",
    )
    ssh_through_controller: bool = _differs(
        "`ssh` and `scp` go through the controller, where `USER@` has no effect, unless they get "
        "`--direct`",
        *(False, False),
        labels=("no; there is no such flag", "no; there is no such flag"),
        in_4_1=(True, "yes"),
        source="source code of 4.1.0",
        test="test_direct_ssh_depends_on_juju_version",
    )
    new_endpoints: bool = _differs(
        "`refresh` to a charm with an additional endpoint",
        *(True, False),
        labels=("works", "refused"),
        in_4_1=(True, "works"),
        source=f"{OBSERVED}; source code of 4.0.18 and 4.1.0, which have the fix",
        test="test_refresh_with_new_endpoint_depends_on_juju_version",
    )
    reads_own_app_databag: bool = _differs(
        "A non-leader can read its own application's databag in a non-peer relation",
        *(False, True),
        labels=("permission denied", "yes"),
        test="test_non_leader_access_to_own_app_databag_depends_on_juju_version",
    )
    checks_parameters: bool = _differs(
        "Parameters of an action that do not fit its schema",
        *(True, False),
        labels=("refused before scheduling", "scheduled; the task fails in the unit"),
        test="test_handling_of_invalid_action_parameters_depends_on_juju_version",
    )
    object_parameters: bool = _differs(
        "A parameter of type `object`",
        *(True, False),
        labels=("accepted", 'the task fails: `must be of type object, given "map[...]"`'),
        test="test_handling_of_object_action_parameter_depends_on_juju_version",
    )
    additional_properties: bool = _differs(
        "Undeclared action parameters, if `additionalProperties` is not set",
        *(True, False),
        labels=("accepted", "refused"),
        source=SOURCE,
        test="test_handling_of_undeclared_action_parameter_depends_on_juju_version",
    )
    cancelled_task_status: str = _differs(
        "Status of a running task after `cancel-task`",
        *("aborted", "completed"),
        labels=("`aborted`", "`completed`"),
        test="test_next_task_runs_after_a_task_is_cancelled",
    )
    shared_ports: bool = _differs(
        "Two units of one machine open the same port",
        *(False, True),
        labels=("the second hook or action fails", "yes"),
        test="test_trap_43_colocated_units_share_the_machine",
    )
    storage_by_uuid: bool = _differs(
        "Mount point of storage without a `location`",
        *(False, True),
        labels=("`/var/lib/juju/storage/NAME/N`", "`/var/lib/juju/storage/UUID`"),
        test="test_storage_location_and_detachment_depend_on_juju_version",
    )
    persistent_storage: bool = _differs(
        "The `persistent` field of `lxd` storage (it outlives its unit in both versions)",
        *(True, False),
        labels=("true", "false"),
        test="test_storage_location_and_detachment_depend_on_juju_version",
    )
    detaches_rootfs: bool = _differs(
        "`detach-storage` of storage on the machine's root disk",
        *(False, True),
        labels=("refused", "accepted; the content is deleted"),
        test="test_storage_location_and_detachment_depend_on_juju_version",
    )
    destroy_model_loses_attachments: bool = _differs(
        "`destroy-model` deletes a volume's attachment at once: `storage-detaching` does not run, "
        "and `storage-get` fails for a volume that `storage-list` still shows",
        *(True, False),
        labels=("yes", "no (assumed)"),
        source="observed on Juju 3.6.26 (LXD); 4.0 was not checked",
        test="test_attachment_in_destroyed_model_depends_on_juju_version",
    )
    hook_variables: tuple[tuple[str, str], ...] = _differs(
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
        labels=("`JUJU_SLA`, `JUJU_METER_*`", "`JUJU_CHARM_TRACE_CONFIG_*`"),
        test="test_hook_variables_depend_on_juju_version",
    )
    empty_state_output: str = _differs(
        "`state-get --format=json` of a charm that stored nothing",
        *("{}", "null"),
        labels=("`{}`", "`null`"),
        test="test_state_get_with_nothing_stored_depends_on_juju_version",
    )
    unknown_binding_error: str = _differs(
        "`network-get` of an endpoint that does not exist",
        'undefined for unit charm: endpoint "{0}" not valid',
        'no network config found for binding "{0}"',
        labels=('`endpoint "x" not valid`', '`no network config found for binding "x"`'),
        test="test_trap_27_network_tools_need_no_relation",
    )
    unknown_application_error: str = _differs(
        "`integrate` with an application that does not exist",
        'application "{0}" not found',
        "no candidates for {1}: relation endpoint not found",
        labels=('`application "x" not found`', "`no candidates for x:y: ...`"),
        test="test_unknown_names_rejected",
    )
    no_match_error: str = _differs(
        "`integrate` of incompatible endpoints",
        "no relations found",
        "no compatible endpoints found between applications",
        labels=("`no relations found`", "`no compatible endpoints found between applications`"),
        test="test_unknown_names_rejected",
    )
    leader_settings: bool = _differs(
        "A non-leader runs `leader-settings-changed` when its agent starts, and when the leader "
        "settings change",
        *(True, False),
        labels=ONLY_IN_3_6,
        source=SOURCE,
        test="test_leader_settings_hook_and_private_address_depend_on_juju_version",
    )
    omitted_tools: frozenset[str] = _differs(
        "The hook tools `leader-get` and `leader-set`",
        frozenset[str](),
        frozenset({"leader-get", "leader-set"}),
        labels=("yes", "command not found"),
        source="release notes of Juju 4.0.0",
        test="test_leader_tools_depend_on_juju_version",
    )
    private_address: bool = _differs(
        "A unit's databag has `private-address` as well as `ingress-address`",
        *(True, False),
        labels=ONLY_IN_3_6,
        source=SOURCE,
        test="test_leader_settings_hook_and_private_address_depend_on_juju_version",
    )
    force_seconds: float = _differs(
        "Time that `remove-unit --force` gives the unit to tear itself down",
        *(60.0, 0.0),
        labels=("a minute", "none: its hooks may not run"),
        source=SOURCE,
        test="test_grace_period_of_forced_removal_depends_on_juju_version",
    )
    status_life: bool = _differs(
        "`status --format json` includes `life` for live applications, units and machines",
        *(False, True),
        labels=ONLY_IN_4,
        test="test_status_fields_depend_on_juju_version",
    )
    omitted_status_fields: frozenset[str] = _differs(
        "Fields of `status --format json` that only 3.6 has",
        frozenset[str](),
        frozenset({"sla", "display-name", "modification-status", "agent-version-of-machines"}),
        labels=(
            "`sla`, `display-name`, `modification-status`, a machine agent's `version`",
            "none",
        ),
        test="test_status_fields_depend_on_juju_version",
    )
    binds_juju_info: bool = _differs(
        "An application's bindings include `juju-info`",
        *(False, True),
        labels=ONLY_IN_4,
        test="test_status_fields_depend_on_juju_version",
    )


def differences() -> dict[str, Difference]:
    """Return all differences, keyed by their field name in `Behaviour`."""
    return {
        field.name: field.metadata["difference"]
        for field in dataclasses.fields(Behaviour)
        if "difference" in field.metadata
    }


def _build_behaviour(name: str, column: int) -> Behaviour:
    return Behaviour(name, **{key: row.values[column] for key, row in differences().items()})


BEHAVIOURS = {name: _build_behaviour(name, column) for column, name in enumerate(VERSIONS)}
DEFAULT = "3.6"


def for_version(version: str) -> Behaviour:
    """Return the behaviour of a version such as `3.6`, `4.0` or `4.0.15`.

    Raises:
        KeyError: minijuju cannot imitate that version.
    """
    return BEHAVIOURS[".".join((version or DEFAULT).split(".")[:2])]


@dataclasses.dataclass(frozen=True)
class Limitation:
    """Something that Juju does and minijuju does not."""

    juju: str
    minijuju: str
    """What minijuju does instead."""
    test: str
    """The name of the test that checks this, or `none: ` and the reason why there is none."""


LIMITATIONS = (
    Limitation(
        "Charmhub and `ch:` names; offers, `saas` and containers in bundles",
        "an error; `deploy` takes a local charm, or a bundle of local charms",
        "test_unsupported_command_rejected",
    ),
    Limitation(
        "Offers, cross-model relations, several controllers, clouds, credentials, users; on 4.0, "
        "a consumed offer keeps a local charm of the same name from being deployed",
        "an error; one controller, one cloud, one user",
        "test_unsupported_command_rejected",
    ),
    Limitation(
        "A cross-model relation has another model's UUID, hides the consumer's name, and limits "
        "the sharing of secrets",
        "with the model option `minijuju-remote-applications=APP,...`, `relation-model-get` gives "
        "another UUID between these applications and the others, and they miss the hooks that "
        "the table above names; nothing else changes",
        "test_remote_application_appears_to_be_in_another_model",
    ),
    Limitation(
        "`suspend-relation` accepts only a relation to an offer, and `status` shows its message",
        "it accepts any relation except a peer or subordinate one; `status` does not change",
        "test_suspension_breaks_relation_on_both_sides",
    ),
    Limitation(
        "Juju 4.0.15 can delete a cross-model relation without `relation-broken`",
        "in the awkward mode; and after `minijuju chaos drop-relation ID`, for any relation "
        "except a peer one",
        "test_dropped_relation_stays_listed",
    ),
    Limitation(
        "4.0.0 to 4.0.11 accept `juju-reboot`, and only restart the machine's agent (a defect, "
        "juju/juju#22639; read in the source, not run)",
        "in the awkward mode, and after `minijuju chaos ignore-reboots MACHINE`",
        "test_ignored_reboot_only_restarts_the_agent",
    ),
    Limitation(
        "`retry-provisioning`, `set-constraints`",
        "an error",
        "test_unsupported_command_rejected",
    ),
    Limitation(
        "Constraints, devices, placement in containers",
        "constraints are shown, but only `zones` has an effect; containers are refused",
        "test_unsupported_command_rejected",
    ),
    Limitation(
        "A cloud has a fixed list of availability zones, and puts every machine in one",
        "any zone name is valid; a machine has a zone only with `zone=` or the `zones` constraint",
        "test_zones_appear_in_hooks_and_status",
    ),
    Limitation(
        "A bundle that fails part-way keeps the changes made so far",
        "a bundle is deployed completely or not at all",
        "test_invalid_bundle_deploys_nothing",
    ),
    Limitation(
        "Ubuntu images, and a separate base for each application",
        "all machines run the host's distribution; on Debian they report Ubuntu 24.04",
        "none: charms read /etc/os-release, where it says Ubuntu",
    ),
    Limitation(
        "A lost agent is noticed after 20 s to 3 min",
        "at once",
        "none: a test that waits for it passes on both",
    ),
    Limitation(
        "A client of one version works with a controller of another; the client of 4.1 then needs "
        "`--direct` for `ssh` and `scp` (read in the source, not run)",
        "the client behaves like that of the model's version",
        "test_direct_ssh_depends_on_juju_version",
    ),
    Limitation(
        "If the secret backend fails, `show-secret --reveal` prints an `error` instead of the "
        "content, and exits with 0 (read in the source of 3.6.31 and 4.1.0, not run)",
        "only after `minijuju chaos fail-reveal`; hooks and other commands are not affected",
        "test_failed_reveal_exits_with_zero",
    ),
    Limitation(
        "3.6: `destroy-model` hangs after it has deleted a volume's attachment (a defect)",
        "it finishes",
        "none: a test would hang on Juju",
    ),
    Limitation(
        "After a reboot hooks may run before storage is mounted (a defect, juju/juju#21135)",
        "storage is always mounted first",
        "none: intermittent",
    ),
    Limitation(
        "4.0: a dying unit may be deleted at any point before, in or after `stop` (a defect)",
        "always as `stop` begins; `status` lists the unit until that hook has ended",
        "test_last_hook_of_removed_unit_depends_on_juju_version",
    ),
    Limitation(
        "Series upgrades, payloads, metrics",
        "hook tools that do nothing",
        "none: gone in Juju 4",
    ),
    Limitation(
        "`juju-exec --relation`, `--remote-unit`, `--remote-app`",
        "accepted, but ignored",
        "none: no charm here uses them",
    ),
    Limitation(
        "`operations` by application, unit, machine, action or status; `show-task` and "
        "`show-operation` that wait; `debug-log` by module or label",
        "the flags are ignored: all operations and all log lines are shown at once",
        "none: jubilant sends none of these flags",
    ),
    Limitation(
        "Secret backends, storage providers, resources from Charmhub, OCI images",
        "secrets in the controller; the pools `rootfs`, `tmpfs`, `loop`, and host directories for "
        "any other name; resources are uploaded",
        "none: not observable",
    ),
    Limitation(
        "`expose` opens a cloud's firewall",
        "shown in the status; every port is open",
        "none: LXD does not either",
    ),
    Limitation(
        "The API checks credentials, and uses TLS on port 17070",
        "a socket in $MINIJUJU_HOME for root; nothing listens on `JUJU_API_ADDRESSES`",
        "none: charms do not use the API",
    ),
    Limitation(
        "On 4.0 with LXD, a filesystem defaults to the pool `lxd`, and its size is enforced if "
        "the pool supports that",
        "the pool `rootfs`; sizes are shown but not enforced",
        "none: tests name the pool",
    ),
    Limitation(
        "`ssh` and `scp` use OpenSSH, with keys, options and a server",
        "a login shell in the machine's namespaces; OpenSSH options are ignored",
        "none: the result is the same",
    ),
)
"""The known differences between Juju and minijuju."""


AWKWARD_OPTION = "minijuju-awkward"
"""The model option that holds the seed of the awkward mode."""


@dataclasses.dataclass(frozen=True)
class Liberty:
    """Something that Juju sometimes does, and that minijuju does only in the awkward mode."""

    name: str
    """The name in the log."""
    effect: str
    occasion: str
    chance: float
    """The share of the occasions on which it is taken. It is far higher than in Juju."""
    seconds: tuple[float, float]
    """The shortest and the longest delay."""
    source: str


_WATCHERS = (
    "source code of 3.6.31 and 4.1.0 (`uniter/remotestate`): a separate watcher brings each kind "
    "of change, and the agent does not wait for it"
)
_NO_DELAY = (0.0, 0.0)

LATE_UNIT = Liberty(
    "late-unit",
    "The unit's agent starts late. Only `goal-state` shows the unit to the others.",
    "a new unit",
    chance=0.3,
    seconds=(5, 30),
    source="documentation of Juju (`goal-state`): each machine is provisioned on its own",
)
LATE_RELATION = Liberty(
    "late-relation",
    "`joined`, `changed` and `departed` of one relation wait. Actions and other hooks run, and "
    "see the old members and their cached databags.",
    "a change in a relation",
    chance=0.2,
    seconds=(1, 6),
    source=_WATCHERS,
)
BUSY_LEADER_JOINED = Liberty(
    "busy-leader-joined",
    "The leader runs no `joined` or `changed` for its peers, so it does not list the new one. It "
    "still runs actions, `departed`, and `changed` for the application.",
    "a new peer of the leader",
    chance=0.5,
    seconds=(20, 60),
    source="observed on Juju 3.6.30 (LXD), for minutes",
)
BUSY_LEADER_CHANGED = Liberty(
    "busy-leader-changed",
    "The same, so the leader keeps its peers' old databags.",
    "a change in the databag of the leader's peer",
    chance=0.1,
    seconds=(10, 40),
    source="source code of 3.6.31 and 4.1.0 (`uniter/relation/resolver.go`): a peer's `changed` "
    "comes after all actions and all other relation hooks",
)
LATE_CONFIG = Liberty(
    "late-config",
    "`config-changed` waits. Actions and other hooks run, and read the new values.",
    "a change of options",
    chance=0.5,
    seconds=(1, 6),
    source=_WATCHERS,
)
LATE_SECRET = Liberty(
    "late-secret",
    "`secret-changed` waits. Actions and other hooks run.",
    "a new revision of a secret that the unit reads",
    chance=0.5,
    seconds=(1, 6),
    source=_WATCHERS,
)
AGENT_RESTART = Liberty(
    "agent-restart",
    "The machine's agent restarts. Waiting calls of `juju-exec` fail, and the agent forgets "
    "cached databags, the remote applications, and which relation is a peer relation.",
    "the end of a hook",
    chance=0.02,
    seconds=_NO_DELAY,
    source="observed on Juju 3.6.26 (LXD), when the controller restarts",
)
IGNORED_REBOOT = Liberty(
    "ignored-reboot",
    "The machine does not reboot, as after `chaos ignore-reboots`.",
    "a call of `juju-reboot`",
    chance=0.5,
    seconds=_NO_DELAY,
    source="source code of 4.0.11 (juju/juju#22639); 3.6.31 and 4.1.0 also give up on a host of "
    "containers",
)
MISSING_BROKEN = Liberty(
    "missing-broken",
    "The relation is deleted without further hooks, as after `chaos drop-relation`.",
    "`departed` or `broken` of a dying relation across models, on Juju 4",
    chance=0.5,
    seconds=_NO_DELAY,
    source=f"{OBSERVED}, on a busy unit",
)
LIBERTIES = (
    *(LATE_UNIT, LATE_RELATION, BUSY_LEADER_JOINED, BUSY_LEADER_CHANGED, LATE_CONFIG),
    *(LATE_SECRET, AGENT_RESTART, IGNORED_REBOOT, MISSING_BROKEN),
)
"""All liberties of the awkward mode. `agent.liberties` takes them."""
