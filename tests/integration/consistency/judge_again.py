"""Judge saved histories again.

PYTHONPATH=tests python -m integration.consistency.judge_again FILE...
"""

import pathlib
import sys

from integration.consistency import judge, records


def main() -> int:
    """Judge each file, and return 1 if there is any finding."""
    found = 0
    for name in sys.argv[1:]:
        with pathlib.Path(name).open() as lines:
            history = records.History.read(lines)
        judgement = judge.judge(history)
        found += len(judgement.findings)
        print(f"{name}: {len(judgement.findings)} findings; {judgement.figures}")
        for finding in judgement.findings:
            after = finding.at - history.began
            print(f"  [{after:5.0f} s] {finding.verdict.value}: {finding.sentence}")
            for line in finding.evidence:
                print(f"            {line}")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
