"""A TCP load balancer in front of one server, which can fail in the ways that the server or its network can."""

import asyncio
import contextlib
import socket
import threading

HOST = "127.0.0.1"


class LoadBalancer:
    """Forwards to `backend`, a port. `disrupted` counts the connections whose client has met the current fault."""

    def __init__(self, backend=None):
        self.backend, self.detour, self.is_hung = backend, None, False
        self.disrupted, self.writers, self.dead = 0, set(), set()
        self.listener = socket.create_server((HOST, 0), backlog=128)
        self.port = self.listener.getsockname()[1]
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_until_complete, args=[self.serve()], daemon=True)
        self.closing = asyncio.Event()

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.loop.call_soon_threadsafe(self.closing.set)
        self.thread.join()
        self.loop.close()

    def divert(self, port):
        """Closes all connections, and forwards new ones to another port."""
        self.disrupted, self.detour = 0, port
        self.in_loop(lambda: [writer.transport.abort() for writer in self.writers])

    def hang(self):
        """Discards all traffic. The affected connections stay open and silent, even after `restore`."""
        self.disrupted, self.is_hung = 0, True
        self.in_loop(lambda: self.dead.update(self.writers))

    def restore(self):
        self.detour, self.is_hung = None, False

    def in_loop(self, function):
        async def call():
            function()

        asyncio.run_coroutine_threadsafe(call(), self.loop).result()

    async def serve(self):
        server = await asyncio.start_server(self.forward, sock=self.listener)
        await self.closing.wait()
        server.close()
        for writer in self.writers:
            writer.transport.abort()
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

    async def forward(self, from_client, to_client):
        port, writers = self.detour or self.backend, [to_client]
        self.writers.add(to_client)
        if self.is_hung:
            self.dead.add(to_client)
        if self.detour:
            self.disrupted += 1

        async def copy(reader, writer):
            with contextlib.suppress(OSError):
                while data := await reader.read(1 << 16):
                    if to_client not in self.dead:
                        writer.write(data)
                    elif reader is from_client:
                        self.disrupted += 1
            if reader is from_client or to_client not in self.dead:
                writer.close()

        with contextlib.suppress(OSError):
            from_server, to_server = await asyncio.open_connection(HOST, port)
            writers.append(to_server)
            await asyncio.gather(copy(from_client, to_server), copy(from_server, to_client))
        for writer in writers:
            writer.close()
        self.writers.discard(to_client)
