"""Exchange a word with a related application, using only the hooks and state of charmhelpers."""

import pathlib
import site
import sys

CHARM = pathlib.Path(__file__).parents[1]
sys.path.insert(0, str(CHARM / "venv"))
site.addsitedir(str(CHARM / "venv"))  # Load its .pth files, because charmhelpers needs distutils.

from charmhelpers.core import hookenv, unitdata  # noqa: E402

hooks = hookenv.Hooks()


@hooks.hook("install", "start", "update-status")
def set_status():
    """Show the received word in the status, or wait for one."""
    received = unitdata.kv().get("heard")
    if not received:
        hookenv.status_set("waiting", "for a word")
        return
    hookenv.status_set(
        "active", f"{received['word']} from {received['address']}, Juju {received['juju']}"
    )


@hooks.hook("config-changed", "source-relation-joined", "sink-relation-joined")
def publish():
    """Publish the word, the address and the Juju version in all relations."""
    for endpoint in ("source", "sink"):
        for relation in hookenv.relation_ids(endpoint):
            address = hookenv.network_get(endpoint, relation)["ingress-addresses"][0]
            hookenv.relation_set(
                relation_id=relation,
                word=hookenv.config("word"),
                relation_settings={
                    "address": address,
                    "juju": hookenv.juju_version().strip(),
                    "lines": "one\ntwo: 'three'\n" * 20,
                },
            )


@hooks.hook("source-relation-changed", "sink-relation-changed")
def receive():
    """Store the remote unit's data once it includes a word."""
    databag = hookenv.relation_get()
    if databag.get("word"):
        assert databag["lines"].count("'three'") == 20
        unitdata.kv().set("heard", {key: databag[key] for key in ("word", "address", "juju")})
    set_status()


@hooks.hook("source-relation-broken", "sink-relation-broken")
def forget():
    """Forget the received word."""
    unitdata.kv().unset("heard")
    set_status()


def main():
    """Run the handler for the current hook."""
    try:
        hooks.execute([hookenv.hook_name()])
    except hookenv.UnregisteredHookError:
        hookenv.log(f"nothing to do in {hookenv.hook_name()}")
    unitdata.kv().flush()


if __name__ == "__main__":
    main()
