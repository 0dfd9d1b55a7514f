"""Writes the data fixture of a new cluster level:

CAIRN_BINARY=PATH python tests/clients/data_fixture.py tests/fixtures/level-N.tar.gz
"""

import sys

from harness.data_fixture import write

if __name__ == "__main__":
    write(sys.argv[1])
