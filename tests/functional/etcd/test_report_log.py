"""Redaction removes all keys and values from the debug log of a real etcd."""

import base64

from commands.diagnostics import redaction


def test_redaction_removes_keys_and_values_from_debug_log(cluster):
    cluster.bootstrap(1, log_level="debug")
    client = cluster.client()
    client.put("/planted/put", "planted-value", client.grant(60))
    client.put_if_unchanged("/planted/txn", "planted-value", 0)
    client.get_prefix("/planted/")
    client.delete("/planted/put")
    cluster.etcdctl("user", "add", "planted-user:planted-password")
    cluster.etcdctl("role", "add", "planted-role")
    cluster.etcdctl("role", "grant-permission", "planted-role", "read", "/planted/grant")
    cluster.nodes[0].stop()

    log = cluster.nodes[0].log.read_text()
    cleaned = redaction.clean_etcd_log(log)
    assert "/planted/put" in log
    assert "planted" not in cleaned and base64.b64encode(b"/planted/").decode() not in cleaned
    assert "became leader at term" in cleaned and cluster.nodes[0].peer_url in cleaned
