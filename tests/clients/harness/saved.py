"""A text file as editors and shells save it."""

import pathlib

import pytest

BOM = "\ufeff"

WAYS = {
    "bom": lambda text: (BOM + text).encode(),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "utf-16le": lambda text: (BOM + text.replace("\n", "\r\n")).encode("utf-16-le"),
    "utf-16be": lambda text: (BOM + text).encode("utf-16-be"),
    "blanks": lambda text: ("\n" + text.replace("\n", " \t\u00a0\n") + "\n \n").encode(),
}

each_way = pytest.mark.parametrize("way", WAYS)


def save(path, text, way=None):
    """Writes a file with mode 0600, in UTF-8 or in one of `WAYS`, and returns its path."""
    path = pathlib.Path(path)
    path.touch(0o600)
    path.write_bytes(WAYS[way](text) if way else text.encode())
    return path
