"""An HTTP/1.1 client that sends paths and headers exactly as given, and a Signature Version 4 signer for it."""

import dataclasses
import datetime
import hashlib
import hmac
import http.client
import socket
from urllib.parse import quote, unquote_to_bytes

from conftest import REGION, Keys

HOST = "s3.test"


@dataclasses.dataclass
class Request:
    method: str
    target: str
    keys: Keys | None = None
    body: bytes = b""
    # A value of None leaves a default header out.
    headers: dict = dataclasses.field(default_factory=dict)
    region: str = REGION
    service: str = "s3"
    presigned: bool = False


@dataclasses.dataclass
class Response:
    status: int
    headers: list
    body: bytes
    # Whether `100 Continue` came first.
    continued: bool = False


def signature(request, target, headers, payload, time):
    path, _, query = target.partition("?")
    pairs = [pair.partition("=")[::2] for pair in query.split("&") if pair]
    query = "&".join(map("=".join, sorted(tuple(quote(unquote_to_bytes(it), "") for it in pair) for pair in pairs)))
    lines = [f"{name}:{value}" for name, value in sorted(headers.items())]
    canonical = [request.method, quote(unquote_to_bytes(path)), query, *lines, "", ";".join(sorted(headers)), payload]
    scope = [time[:8], request.region, request.service, "aws4_request"]
    text = "\n".join(
        ["AWS4-HMAC-SHA256", time, "/".join(scope), hashlib.sha256("\n".join(canonical).encode()).hexdigest()]
    )
    key = f"AWS4{request.keys.secret_key}".encode()
    for part in [*scope, text]:
        key = hmac.digest(key, part.encode(), "sha256")
    return key.hex()


def head(request):
    """Returns the request line and the headers, signed if the request has keys."""
    target, headers = request.target, {"host": HOST, "content-length": len(request.body)} | request.headers
    headers = {name: value for name, value in headers.items() if value is not None}
    if request.keys:
        time = datetime.datetime.now(datetime.timezone.utc).strftime("%Y%m%dT%H%M%SZ")
        credential = f"{request.keys.access_key}/{time[:8]}/{request.region}/{request.service}/aws4_request"
        if request.presigned:
            target += "&" if "?" in target else "?"
            target += f"X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={quote(credential, '')}&X-Amz-Date={time}"
            target += "&X-Amz-Expires=600&X-Amz-SignedHeaders=host"
            signed = signature(request, target, {"host": headers["host"]}, "UNSIGNED-PAYLOAD", time)
            target += f"&X-Amz-Signature={signed}"
        else:
            headers = {"x-amz-date": time, "x-amz-content-sha256": hashlib.sha256(request.body).hexdigest()} | headers
            covered = {name: value for name, value in headers.items() if name == "host" or name.startswith("x-amz-")}
            signed = signature(request, target, covered, headers["x-amz-content-sha256"], time)
            headers["authorization"] = (
                f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={';'.join(sorted(covered))}, "
                f"Signature={signed}"
            )
    lines = [f"{request.method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
    return ("\r\n".join(lines) + "\r\n\r\n").encode()


def connect(port, receive_buffer=None):
    connection = socket.socket()
    connection.settimeout(60)
    if receive_buffer:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
    connection.connect(("127.0.0.1", port))
    return connection


def begin_response(connection, method="GET"):
    response = http.client.HTTPResponse(connection, method=method)
    response.begin()
    return response


def send(port, request):
    """Sends a `Request`, or bytes as they are, on a connection of its own."""
    is_raw, continued = isinstance(request, bytes), False
    with connect(port) as connection:
        connection.sendall(request if is_raw else head(request))
        if not is_raw:
            waits = "expect" in request.headers
            continued = waits and connection.recv(12, socket.MSG_PEEK | socket.MSG_WAITALL) == b"HTTP/1.1 100"
            if continued or not waits:
                connection.sendall(request.body)
        with begin_response(connection, "GET" if is_raw else request.method) as response:
            return Response(response.status, response.getheaders(), response.read(), continued)
