"""`scripts/setup` puts back the host's `policy-rc.d`, even after a killed or concurrent run."""

from __future__ import annotations

import pathlib
import subprocess

import pytest

ROOT = pathlib.Path(__file__).parents[2]
APT = """\
#!/bin/sh
echo run >>runs
case $(wc -l <runs) in
1) kill -KILL $PPID ;;
2) exec bash scripts/setup ;; # a concurrent run from another clone
esac
"""


@pytest.mark.parametrize("own", ["", "#!/bin/sh\nexit 101\n"])
def test_setup_restores_the_service_policy(own: str, tmp_path: pathlib.Path):
    policy = tmp_path / "policy-rc.d"
    if own:
        policy.write_text(own)
    functions, main, _ = (
        (ROOT / "scripts" / "setup").read_text().partition("\nmkdir -p build/bin\n")
    )
    assert main
    functions = functions.replace("/usr/sbin/policy-rc.d", str(policy))
    for name, text in {
        "scripts/setup": f"{functions}\ninstall a-tool\n",
        "bin/apt-get": APT,
        "bin/id": "#!/bin/sh\necho 0\n",
        "build/setup.log": "",
    }.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    env = {"PATH": f"{tmp_path / 'bin'}:/usr/bin:/bin"}
    codes = [
        subprocess.run(["bash", tmp_path / "scripts/setup"], env=env, timeout=30).returncode
        for _ in range(2)
    ]
    assert codes == [-9, 0]
    assert len((tmp_path / "runs").read_text().split()) == 3
    assert [path.read_text() for path in tmp_path.glob("policy-rc.d*")] == ([own] if own else [])
