#!/usr/bin/env python3
"""Runs one of the charm's modules, like `python -m`: `python -I launch.py MODULE ARGUMENT...`.

In isolated mode, Python ignores the working directory and `PYTHONPATH`. Modules come only from
this folder, from `lib` next to it, and from the charm's packages.
"""

from __future__ import annotations

import pathlib
import runpy
import sys

if __name__ == "__main__":
    sources = pathlib.Path(__file__).resolve().parent
    sys.path[:0] = [str(sources.parent / "lib"), str(sources)]
    from machine import interpreter

    if problem := interpreter.select():
        sys.exit(problem)
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
