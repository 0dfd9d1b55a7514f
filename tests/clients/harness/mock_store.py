"""An unversioned S3 store in memory, which ignores headers that it does not know, as Garage does."""

import contextlib
import dataclasses
import email.message
import hashlib
import http.server
import threading
import time
import urllib.parse
import uuid
from xml.sax.saxutils import escape


@dataclasses.dataclass
class Request:
    method: str
    key: str
    query: dict
    headers: email.message.Message
    body: bytes


def xml(root, **children):
    return f"<{root}>{''.join(f'<{name}>{escape(str(text))}</{name}>' for name, text in children.items())}</{root}>"


def refusal(status, code, message=""):
    return status, {}, xml("Error", Code=code, Message=message)


def etag(body):
    return {"ETag": f'"{hashlib.md5(body).hexdigest()}"'}


class Bucket:
    """`intercept` may return the status, headers and body of a response, in place of the usual one."""

    def __init__(self):
        self.objects, self.uploads, self.requests = {}, {}, []
        self.intercept = lambda _: None
        self.normalize = lambda key: key

    def times_received(self, body):
        return sum(request.body == body for request in self.requests)

    def respond(self, request):
        key, query = self.normalize(request.key), request.query
        if query.keys() & {"tagging", "retention", "legal-hold", "object-lock", "versions", "versioning"}:
            return refusal(501, "NotImplemented", "Unimplemented action")
        if not request.key:
            return 200, {}, self.listing(query.get("prefix", ""), query.get("delimiter"))
        if query.keys() & {"uploads", "uploadId"}:
            return self.multipart(request, key)
        if request.method == "PUT":
            self.objects[key] = request.body
            return 200, etag(request.body), b""
        if request.method == "DELETE":
            self.objects.pop(key, None)
            return 204, {}, b""
        return (200, etag(self.objects[key]), self.objects[key]) if key in self.objects else refusal(404, "NoSuchKey")

    def multipart(self, request, key):
        upload = request.query.get("uploadId", uuid.uuid4().hex)
        parts = self.uploads.setdefault(upload, {})
        if "uploads" in request.query:
            return 200, {}, xml("InitiateMultipartUploadResult", Key=key, UploadId=upload)
        if request.method == "PUT":
            parts[int(request.query["partNumber"])] = request.body
            return 200, etag(request.body), b""
        del self.uploads[upload]
        if request.method == "DELETE":
            return 204, {}, b""
        self.objects[key] = b"".join(parts[number] for number in sorted(parts))
        return 200, {}, xml("CompleteMultipartUploadResult", **etag(self.objects[key]))

    def listing(self, prefix, delimiter):
        entries, now = {}, time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        for key, body in sorted(self.objects.items()):
            if not key.startswith(prefix):
                continue
            if delimiter and (end := key.find(delimiter, len(prefix)) + 1):
                entries[key[:end]] = xml("CommonPrefixes", Prefix=key[:end])
            else:
                entries[key] = xml("Contents", Key=key, Size=len(body), LastModified=now, **etag(body))
        return f"<ListBucketResult><IsTruncated>false</IsTruncated>{''.join(entries.values())}</ListBucketResult>"


class Handler(http.server.BaseHTTPRequestHandler):
    def handle_request(self):
        length, body = int(self.headers.get("Content-Length", 0)), bytearray()
        while len(body) < length:
            if not (piece := self.rfile.read(min(length - len(body), 16 << 10))):
                return
            body += piece
            self.server.throttle(len(piece))
        path, _, query = self.path.partition("?")
        name, _, key = urllib.parse.unquote(path[1:]).partition("/")
        query = dict(urllib.parse.parse_qsl(query, keep_blank_values=True))
        bucket, request = self.server.buckets[name], Request(self.command, key, query, self.headers, bytes(body))
        bucket.requests.append(request)
        status, headers, body = bucket.intercept(request) or bucket.respond(request)
        body = body.encode() if isinstance(body, str) else body
        self.send_response_only(status)
        for name, value in (headers | {"Content-Length": len(body), "Connection": "close"}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = handle_request

    def log_message(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def add_bucket(self, name):
        return self.buckets.setdefault(name, Bucket())


@contextlib.contextmanager
def running_mock(tls=None, throttle=lambda _: None):
    """`tls` is an SSL context. `throttle` is called with the length of each piece of a request's body."""
    with Server(("127.0.0.1", 0), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        server.buckets, server.throttle = {}, throttle
        server.url = f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
