"""Runs a command as if on a file system where `fallocate` succeeds and does nothing.

Cairn makes the system call directly, so a preloaded library could not replace it. A seccomp filter can.
"""

import ctypes
import os
import platform
import struct
import sys

FALLOCATE = {"x86_64": 285, "aarch64": 47}
LOAD_WORD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
RETURN_ZERO, ALLOW = 0x0005_0000, 0x7FFF_0000
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2


def prctl(option, first, second=0):
    if ctypes.CDLL(None, use_errno=True).prctl(option, *map(ctypes.c_ulong, (first, second, 0, 0))):
        raise OSError(ctypes.get_errno(), "prctl failed")


def main():
    instructions = [
        (LOAD_WORD, 0, 0, 0),
        (JUMP_IF_EQUAL, 0, 1, FALLOCATE[platform.machine()]),
        (RETURN, 0, 0, RETURN_ZERO),
        (RETURN, 0, 0, ALLOW),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *each) for each in instructions))
    program = ctypes.create_string_buffer(struct.pack("HP", len(instructions), ctypes.addressof(code)))
    prctl(PR_SET_NO_NEW_PRIVS, 1)
    prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.addressof(program))
    os.execvp(sys.argv[1], sys.argv[1:])


if __name__ == "__main__":
    main()
