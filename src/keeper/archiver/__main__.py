"""Entry point of the archiver. Keepers of earlier charm revisions also start it by this name."""

import sys

from keeper.archiver import process

if __name__ == "__main__":
    sys.exit(process.main())
