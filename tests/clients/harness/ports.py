"""Allocates ports for test servers without races between pytest workers.

A process claims a block of ports by listening on the block's first port until it exits, and hands out each of the
others once. `tests/harness/ports.rs` follows the same protocol.
"""

import contextlib
import os
import socket
import threading

# Above the ports that Chromium refuses. The last block ends below Linux's ephemeral ports.
FIRST_PORT = 11_000
BLOCK_LEN = 100
BLOCKS = 210


def is_free(port):
    with contextlib.suppress(OSError), socket.socket() as probe:
        probe.bind(("127.0.0.1", port))
        return True
    return False


def allocate():
    """Yields unused ports, claiming blocks as it goes. Closing the generator releases the blocks."""
    start = os.getpid()
    with contextlib.ExitStack() as claims:
        for block in range(start, start + BLOCKS):
            first = FIRST_PORT + block % BLOCKS * BLOCK_LEN
            try:
                claims.enter_context(socket.create_server(("127.0.0.1", first)))
            except OSError:
                continue
            yield from filter(is_free, range(first + 1, first + BLOCK_LEN))
    raise RuntimeError("other test processes have claimed every block of ports")


PORTS = allocate()
LOCK = threading.Lock()


def free_port():
    """An unused port that no other test gets while this process runs."""
    with LOCK:
        return next(PORTS)
