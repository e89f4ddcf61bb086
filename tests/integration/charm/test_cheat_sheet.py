"""The production checklist, the cheat sheet and the Kubernetes flags work on one deployment."""

import pathlib
import re

import bucket
import jubilant
import pytest
from cluster_under_test import Cluster, eventually
from reader import BLOCK, DOCS, Shell

UNITS_AFTER = {"paused=false": 3, "add-unit": 4, "remove-unit": 3}
"""The commands after which a reader waits, and the number of healthy units to wait for."""


@pytest.fixture(scope="module")
def shell(
    juju: jubilant.Juju, etcd_charm: pathlib.Path, tmp_path_factory: pytest.TempPathFactory
) -> Shell:
    return Shell(juju, tmp_path_factory.mktemp("reader"), etcd_charm)


def read_section(page: str, heading: str) -> str:
    return (DOCS / page).read_text().partition(f"# {heading}\n")[2].partition("\n##")[0]


def list_commands(text: str) -> list[str]:
    return "".join(block for *_, block in BLOCK.findall(text)).replace("\\\n", "").splitlines()


def run(shell: Shell, command: str) -> str:
    output = shell.run(command)
    assert not re.search(r"Action id \d+ failed", output)  # `juju run` still exits with 0.
    return output


def test_checklist_deploys_a_cluster_with_backups(juju: jubilant.Juju, shell: Shell):
    deploy, *checks = list_commands(read_section("how-to/deploy.md", "Production checklist"))
    _, address = bucket.serve(juju)
    run(shell, re.sub(r"POOL,\w+", "lxd,2G", deploy))
    bucket.use(juju, address)
    cluster = Cluster(juju).wait_healthy(3)
    shell.repeat("juju run etcd/leader list-backups", "recoverable")

    *_, health = [run(shell, command) for command in checks]
    assert "cluster is healthy" in health
    assert "no effect" not in health
    eventually(lambda: cluster.run("check-authentication").results["authentication"] == "on")


def test_cheat_sheet_commands_work_and_previews_change_nothing(juju: jubilant.Juju, shell: Shell):
    cluster = Cluster(juju)
    cluster.put("/app/deleted", "yes")
    cluster.etcdctl(cluster.leader(), "del /app/deleted")

    for command in list_commands((DOCS / "cheat-sheet.md").read_text()):
        run(shell, command.replace("remove-unit", "remove-unit --no-prompt"))
        for words, count in UNITS_AFTER.items():
            if words in command:
                cluster.wait_healthy(count)
        if "leader restart" in command:  # `defrag` is refused until the restart ends.
            eventually(lambda: cluster.run("health").results["operations"] == "none", 300, 5)

    for action in ("undelete", "rotate-ca"):
        assert re.search(rf"{action}\s+(\S+\s+){{1,3}}confirm=true", shell.output), action
    assert cluster.get("/app/deleted") == ""
    assert cluster.run("health").results["operations"] == "none"


def test_kubernetes_guide_prints_its_flags(shell: Shell):
    section = read_section("how-to/kubernetes.md", "Another Kubernetes distribution")
    *_, printed = [run(shell, command) for command in list_commands(section)]
    servers, *files = re.findall(r"^--etcd-\S+", section, re.MULTILINE)
    assert servers.startswith("--etcd-servers=") and printed.count("https://") == 3
    for flag in files:
        assert flag in printed
        assert (shell.home / pathlib.Path(flag).name).is_file()
