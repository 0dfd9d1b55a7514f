"""Forwards IPv4 packets between TUN devices after a fixed delay, until standard input closes.

Usage: router.py SECONDS DESCRIPTOR... The n-th device, from 1, has the address that ends in n.
This replaces netem, which many virtual machines' kernels lack.
"""

import collections
import contextlib
import os
import select
import sys
import time

MAX_PACKET_BYTES = 65535
# The offset of the destination address's last byte (RFC 791).
DESTINATION = 19


def forward(seconds: float, devices: list[int]) -> None:
    queue: collections.deque[tuple[float, bytes]] = collections.deque()
    while True:
        # Unlike poll and epoll, select does not round its timeout up to a millisecond.
        timeout = max(queue[0][0] - time.monotonic(), 0) if queue else None
        for device in select.select([sys.stdin.fileno(), *devices], [], [], timeout)[0]:
            if device not in devices:
                return
            with contextlib.suppress(BlockingIOError):
                while packet := os.read(device, MAX_PACKET_BYTES):
                    if packet[0] >> 4 == 4 and 1 <= packet[DESTINATION] <= len(devices):
                        queue.append((time.monotonic() + seconds, packet))
        while queue and queue[0][0] <= time.monotonic():
            _, packet = queue.popleft()
            os.write(devices[packet[DESTINATION] - 1], packet)


if __name__ == "__main__":
    forward(float(sys.argv[1]), [int(word) for word in sys.argv[2:]])
