"""Drives thousands of slow uploads and downloads from one thread, and checks their progress and their bytes."""

import collections
import itertools
import os
import resource
import socket
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .launcher import FAILURES, KIB, BenchError, Launcher
from .network import REQUIREMENTS, isolate
from .signing import sign

BUCKET = "crowd"
# All objects are slices of one random buffer, this far apart. It is odd, so that no two have a chunk in common.
CONTENT_STRIDE = 251
# With loopback's segments of 64 KiB, the kernel would buffer megabytes, and the server would never see a slow client.
SEGMENT_BYTES, SOCKET_BUFFER_BYTES = 1460, 32 * KIB
# Servers limit the connections of one address.
SOURCE_ADDRESSES = 250
STEP_BYTES, MAX_READ_BYTES, TICK_SECONDS = 16 * KIB, 64 * KIB, 0.01
MAX_UNSENT_BYTES = 64 * KIB
SPARE_DESCRIPTORS = 1000


def allow_connections(count: int) -> None:
    """Raises the open file limit of this process, and of those that it starts afterwards."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < count + SPARE_DESCRIPTORS:
        raise BenchError(f"{count} connections need `ulimit -Hn` of at least {count + SPARE_DESCRIPTORS}, not {hard}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def isolate_with_short_send_queues() -> None:
    """Enters a private network in which a server cannot leave most of a download to the kernel."""
    if not isolate():
        raise BenchError(f"the crowd needs {REQUIREMENTS}")
    Path("/proc/sys/net/ipv4/tcp_notsent_lowat").write_text(str(MAX_UNSENT_BYTES))


def socket_backlogs() -> collections.Counter[str]:
    """Returns the bytes that are queued at both ends of each connection, by the address of either end."""
    backlogs: collections.Counter[str] = collections.Counter()
    for line in Path("/proc/thread-self/net/tcp").read_text().splitlines()[1:]:
        _, local, remote, _, queues, _ = line.split(maxsplit=5)
        for end in (local, remote):
            backlogs[end] += int(queues[:8], 16) + int(queues[9:], 16)
    return backlogs


class Transfer:
    """One request on its own non-blocking connection. It is never retried."""

    def __init__(self, listen: str, method: str, number: int, content: memoryview) -> None:
        self.listen, self.method, self.number, self.content = listen, method, number, content
        self.target = f"/{BUCKET}/{number}"
        self.socket: socket.socket | None = None
        # The client's address, in the notation of /proc/net/tcp.
        self.address = ""
        self.unsent_head, self.response_head = b"", b""
        self.has_response, self.ended, self.failure = False, False, ""
        # The bytes of content that were written to the socket, or read from it.
        self.position = 0

    def connect(self) -> socket.socket:
        self.socket = connection = socket.socket()
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            connection.setsockopt(socket.SOL_SOCKET, option, SOCKET_BUFFER_BYTES)
        connection.bind((f"127.0.1.{self.number % SOURCE_ADDRESSES + 1}", 0))
        ip, port = connection.getsockname()
        self.address = f"{int.from_bytes(socket.inet_aton(ip), sys.byteorder):08X}:{port:04X}"
        headers = sign(self.listen, self.method, self.target)
        if self.method == "PUT":
            headers["content-length"] = str(len(self.content))
        lines = [f"{self.method} {self.target} HTTP/1.1", *map(": ".join, headers.items()), "", ""]
        self.unsent_head = "\r\n".join(lines).encode()
        ip, port = self.listen.split(":")
        # A failure surfaces in the first send.
        connection.connect_ex((ip, int(port)))
        return connection

    def advance(self, position: int) -> None:
        """Moves toward a position in the content, as far as is possible without waiting."""
        if self.ended:
            return
        try:
            connection = self.socket or self.connect()
            while self.unsent_head:
                self.unsent_head = self.unsent_head[connection.send(self.unsent_head) :]
            move = self.upload if self.method == "PUT" else self.download
            move(connection, min(position, len(self.content)))
            if self.position == len(self.content):
                self.end()
        except BlockingIOError:
            pass
        except (OSError, BenchError) as error:
            self.end(str(error))

    def upload(self, connection: socket.socket, position: int) -> None:
        try:
            while self.position < position:
                self.position += connection.send(self.content[self.position : position])
        except OSError as error:
            # A server that has stopped reading may have sent the reason.
            self.read_head(connection)
            raise BenchError("status 200 before the end of the body") from error
        if self.position == len(self.content):
            self.read_head(connection)

    def download(self, connection: socket.socket, position: int) -> None:
        if not self.has_response:
            self.compare(self.read_head(connection))
            if f"\r\ncontent-length: {len(self.content)}\r\n".encode() not in self.response_head.lower():
                raise BenchError("wrong length")
        while self.position < position:
            self.compare(receive(connection, min(position - self.position, MAX_READ_BYTES)))

    def compare(self, data: bytes) -> None:
        if data != bytes(self.content[self.position : self.position + len(data)]):
            raise BenchError("wrong bytes")
        self.position += len(data)

    def read_head(self, connection: socket.socket) -> bytes:
        """Requires the status 200, and returns the bytes that were read beyond the headers."""
        while b"\r\n\r\n" not in self.response_head:
            self.response_head += receive(connection, KIB)
        if not self.response_head.startswith(b"HTTP/1.1 200 "):
            raise BenchError(self.response_head.partition(b"\r\n")[0].decode(errors="replace"))
        self.has_response = True
        return self.response_head.partition(b"\r\n\r\n")[2]

    def delivered(self, backlogs: collections.Counter[str]) -> int:
        """The bytes that the receiving program has read from its socket."""
        return max(self.position - backlogs[self.address], 0) if self.method == "PUT" else self.position

    def end(self, failure: str = "") -> None:
        self.ended, self.failure = True, failure
        if self.socket:
            self.socket.close()


def receive(connection: socket.socket, limit: int) -> bytes:
    if not (data := connection.recv(limit)):
        raise BenchError("the server closed the connection")
    return data


class Crowd:
    """Uploads and downloads of distinct, incompressible objects of one size."""

    def __init__(self, server: Launcher, uploads: int, downloads: int, size: int) -> None:
        self.server, self.size = server, size
        random = memoryview(os.urandom(size + (uploads + downloads) * CONTENT_STRIDE))
        methods = filter(None, itertools.chain(*itertools.zip_longest(["PUT"] * uploads, ["GET"] * downloads)))
        self.transfers = [
            Transfer(server.listen, method, number, random[number * CONTENT_STRIDE :][:size])
            for number, method in enumerate(methods)
        ]
        self.uploads = [each for each in self.transfers if each.method == "PUT"]
        self.downloads = [each for each in self.transfers if each.method == "GET"]

    def store_downloads(self) -> None:
        in_parallel(lambda each: self.server.send("PUT", each.target, bytes(each.content)), self.downloads)

    def paced(self, bytes_per_second: int, ramp_seconds: float) -> Iterator[float]:
        """Starts the transfers evenly over the ramp, and yields the elapsed seconds at each tick until all have ended.

        Each tick serves a few transfers in turn, so that the load has no bursts.
        """
        count, began, visits = len(self.transfers), time.monotonic(), 0
        period = min(STEP_BYTES / bytes_per_second, 1)
        while not all(each.ended for each in reversed(self.transfers)):
            time.sleep(TICK_SECONDS)
            elapsed = time.monotonic() - began
            due = int(elapsed / period * count)
            for visit in range(max(visits, due - count), due):
                transfer = self.transfers[visit % count]
                if (age := elapsed - ramp_seconds * transfer.number / count) > 0:
                    transfer.advance(int(age * bytes_per_second))
            visits = due
            yield elapsed

    def close(self) -> None:
        for transfer in self.transfers:
            if not transfer.ended:
                transfer.end("did not finish")

    def verify_uploads(self) -> None:
        """Reads back each upload that succeeded, and marks it as failed if it differs."""

        def verify(upload: Transfer) -> None:
            try:
                status, body = self.server.request("GET", upload.target)
                if body != bytes(upload.content):
                    upload.failure = f"wrong bytes when read back, with status {status}"
            except FAILURES as error:
                upload.failure = f"cannot be read back: {error}"

        in_parallel(verify, [each for each in self.uploads if not each.failure])

    def failures(self) -> collections.Counter[str]:
        return collections.Counter(f"{each.method}: {each.failure}" for each in self.transfers if each.failure)


def in_parallel(action: Callable[[Transfer], object], transfers: list[Transfer]) -> None:
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(action, transfers))
