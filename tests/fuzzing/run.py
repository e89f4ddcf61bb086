"""Fuzz one target under resource limits: `run.py TARGET SEED SECONDS MAX_INPUTS`.

On success, this prints the number of inputs. On an unexpected error, it saves the input under
`build/fuzz`, and `run.py TARGET FILE` replays that input.
"""

from __future__ import annotations

import hashlib
import pathlib
import random
import resource
import shutil
import signal
import sys
import time

from fuzzing import mutations, targets

MEMORY = 1 << 30  # bytes of address space, half of which Python and its imports use
SLOW = 5.0  # seconds for one input
FOUND = pathlib.Path(__file__).resolve().parents[2] / "build" / "fuzz"


def feed(target: targets.Target, raw: bytes, folder: pathlib.Path, slow: float = 0) -> None:
    """Pass one input to a target.

    Args:
        target: the parser to run.
        raw: the input.
        folder: an empty working directory. It is emptied again afterwards.
        slow: the timeout in seconds, or 0 for none.

    Raises:
        Exception: the parser raised an error that it must not raise, or timed out.
    """
    if slow:
        signal.setitimer(signal.ITIMER_REAL, slow)
    try:
        target.read(raw, folder)
    except target.allowed as error:
        assert str(error), "the error has no message"
    finally:
        if slow:
            signal.setitimer(signal.ITIMER_REAL, 0)
        for path in folder.iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()


def _on_timeout(*_: object) -> None:
    raise TimeoutError(f"one input took more than {SLOW:.0f} s")


def main() -> int:
    """Fuzz the target on the command line, or replay one saved input."""
    name, chosen, *bounds = sys.argv[1:]
    target = targets.TARGETS[name]
    seeds = target.seeds()
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY, MEMORY))
    resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 30, 1 << 30))
    signal.signal(signal.SIGALRM, _on_timeout)
    with targets.scratch() as at:
        folder = pathlib.Path(at)
        if not bounds:
            feed(target, pathlib.Path(chosen).read_bytes(), folder, SLOW)
            return 0
        chance, count = random.Random(int(chosen)), 0
        until = time.monotonic() + float(bounds[0])
        for raw in seeds:
            feed(target, raw, folder, SLOW)
        while count < int(bounds[1]) and time.monotonic() < until:
            raw = mutations.mutated(seeds, chance)
            try:
                feed(target, raw, folder, SLOW)
            except BaseException:
                FOUND.mkdir(parents=True, exist_ok=True)
                path = FOUND / f"{hashlib.sha256(raw).hexdigest()[:16]}"
                path.write_bytes(raw)
                sys.stderr.write(f"{name}: {path}\n")
                raise
            count += 1
    sys.stdout.write(f"{count}\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
