"""HTTP servers that stand in for the services that Cairn calls, and a bucket that sends them events."""

import contextlib
import http.server
import json
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path

from botocore.client import BaseClient

from harness.load_balancer import HOST


class Handler(http.server.BaseHTTPRequestHandler):
    """Responds with the status and the document that the server's `respond` returns for a path and a body."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        code, document = self.server.respond(self.path, self.rfile.read(int(self.headers.get("Content-Length", 0))))
        body = json.dumps(document).encode()
        self.send_response_only(code)
        self.send_header("Content-Length", str(len(body)))
        if code >= 300:
            self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST


@contextlib.contextmanager
def serving(
    handler: type[http.server.BaseHTTPRequestHandler], certificate: Path | None = None, **attributes: object
) -> Iterator[http.server.ThreadingHTTPServer]:
    with http.server.ThreadingHTTPServer((HOST, 0), handler) as server:
        vars(server).update(attributes)
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def send_events(s3: BaseClient, bucket: str, arn: str) -> None:
    s3.create_bucket(Bucket=bucket)
    queue = {"QueueArn": f"arn:cairn:sqs::{arn}", "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={"QueueConfigurations": [queue]})
