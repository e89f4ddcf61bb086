"""The README's commands work as they are written, and print what it shows."""

import re

import everyday
from cluster_under_test import Cluster
from reader import DOCS, Shell, follow, provide_bucket

README = "../README.md"


def test_readme_commands_work(juju, etcd_charm, easyrsa_charm, tmp_path, on_minijuju):
    cluster, shell = Cluster(juju), Shell(juju, tmp_path, etcd_charm)
    shell.provide("easyrsa", easyrsa_charm)
    if on_minijuju:
        provide_bucket(juju, README, tmp_path)
    follow(README, shell, cluster, "Deploy it")
    cluster.wait_healthy(5)
    assert shell.run("echo $ETCDCTL_ENDPOINTS").count("https://") == 3
    (tmp_path / "five").mkdir()
    env = (cluster.credentials(tmp_path / "five") / "env").read_text()
    assert all(url in env for url in cluster.endpoints())
    assert shell.run("etcdctl get greeting") == "greeting\nhello\n"
    examples = re.findall(r"```text\n(.*?)```", (DOCS / README).read_text(), re.DOTALL)
    assert examples
    for line in "".join(examples).replace("...\n", "").splitlines():
        assert re.search(re.sub(r"\d+", r"\\d+", re.escape(line)), shell.output), line
    if on_minijuju:
        everyday.check_calm(cluster)
        follow(README, shell, cluster, "Back it up")
    assert cluster.failed_hooks() == []
