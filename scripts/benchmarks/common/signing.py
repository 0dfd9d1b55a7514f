"""Signs requests with Signature Version 4. A target's path and query must already be in canonical form."""

import functools
import hashlib
import hmac
import secrets
import time
import urllib.parse

# In the form that Garage requires; the other stores accept any.
KEY, SECRET = "GK" + secrets.token_hex(12), secrets.token_hex(32)
ALGORITHM, UNSIGNED = "AWS4-HMAC-SHA256", "UNSIGNED-PAYLOAD"


def timestamp() -> str:
    return time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())


def scope_of(now: str) -> str:
    return f"{now[:8]}/us-east-1/s3/aws4_request"


@functools.cache
def signing_key(scope: str) -> bytes:
    key = f"AWS4{SECRET}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    return key


def signature(now: str, method: str, target: str, headers: dict[str, str], digest: str) -> str:
    path, _, query = target.partition("?")
    request = "\n".join([method, path, query, *map(":".join, headers.items()), "", ";".join(headers), digest])
    text = "\n".join([ALGORITHM, now, scope_of(now), hashlib.sha256(request.encode()).hexdigest()])
    return hmac.digest(signing_key(scope_of(now)), text.encode(), "sha256").hex()


def sign(host: str, method: str, target: str, digest: str = UNSIGNED) -> dict[str, str]:
    """Returns the headers of a signed request. `digest` is the body's SHA-256 in hex."""
    now = timestamp()
    headers = {"host": host, "x-amz-content-sha256": digest, "x-amz-date": now}
    fields = f"Credential={KEY}/{scope_of(now)}, SignedHeaders={';'.join(headers)}"
    signed = signature(now, method, target, headers, digest)
    return headers | {"authorization": f"{ALGORITHM} {fields}, Signature={signed}"}


def presign(host: str, method: str, path: str) -> str:
    """Returns the path with a query that authorizes the request for a day."""
    now = timestamp()
    fields = {
        "X-Amz-Algorithm": ALGORITHM,
        "X-Amz-Credential": f"{KEY}/{scope_of(now)}",
        "X-Amz-Date": now,
        "X-Amz-Expires": "86400",
        "X-Amz-SignedHeaders": "host",
    }
    target = f"{path}?{urllib.parse.urlencode(fields)}"
    return f"{target}&X-Amz-Signature={signature(now, method, target, {'host': host}, UNSIGNED)}"
