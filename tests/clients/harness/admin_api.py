"""Signed requests to the admin API, by route or by their operation in `docs/reference/openapi.json`."""

import base64
import json
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import requests

from conftest import REGION, Cluster, Keys


def admin(url: str, keys: Keys | None, route: str, rule: object = None) -> requests.Response:
    method, path = route.split(" ")
    body = b"" if rule is None else json.dumps(rule).encode()
    request = botocore.awsrequest.AWSRequest(method, f"{url}/_cairn/admin/v1/{path}", data=body)
    if keys:
        credentials = botocore.credentials.Credentials(keys.access_key, keys.secret_key)
        botocore.auth.S3SigV4Auth(credentials, "s3", REGION).add_auth(request)
    return requests.request(method, request.url, data=body, headers=dict(request.headers), timeout=60)


ROOT = Path(__file__).parents[3]
DOCUMENT = json.loads((ROOT / "docs/reference/openapi.json").read_text())
OPERATIONS = {
    operation["operationId"]: (method.upper(), path, operation)
    for path, methods in DOCUMENT["paths"].items()
    for method, operation in methods.items()
}
# The base point of Curve25519.
PUBLIC_KEY = base64.b64encode(bytes([9]) + bytes(31)).decode()
# These need the internal bodies of `cairn restore`, or an interrupted fork. Only their errors are checked here.
REFUSED = {"restore_key", "begin_restore", "restore_step", "abandon_restore", "abort_fork"}


class Api:
    """Sends requests by the ids of their operations, and keeps the responses."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.responses = cluster, []

    def __call__(self, operation: str, *parameters: object, body: object = None, **query: object) -> Any:
        method, path, _ = OPERATIONS[operation]
        values = iter(parameters)
        path = "/".join(str(next(values)) if part.startswith("{") else part for part in path.split("/"))
        url = f"{self.cluster.server.url}{path}?{urllib.parse.urlencode(query)}"
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        request = botocore.awsrequest.AWSRequest(method, url, data=data)
        credentials = botocore.credentials.Credentials(self.cluster.root.access_key, self.cluster.root.secret_key)
        botocore.auth.S3SigV4Auth(credentials, "s3", REGION).add_auth(request)
        is_trace = operation == "trace"
        response = requests.request(method, url, data=data, headers=dict(request.headers), timeout=60, stream=is_trace)
        if is_trace:
            with response:
                self("status")
                line = next(filter(None, response.iter_lines(chunk_size=None)))
            return self.responses.append((operation, body, response.status_code, json.loads(line)))
        assert response.ok != (operation in REFUSED), f"{operation}: {response.status_code} {response.text}"
        is_json = response.headers.get("content-type") == "application/json"
        self.responses.append((operation, body, response.status_code, response.json() if is_json else None))
        return response.json() if is_json else response.content


def fields(value: object, path: str) -> Iterator[str]:
    """Yields the path of each field, and for one with a plain value also `PATH: TYPE`."""
    yield path
    if isinstance(value, dict):
        for name, member in value.items():
            yield from fields(member, f"{path}.{name}")
    elif isinstance(value, list):
        for item in value:
            yield from fields(item, f"{path}[]")
    elif value is not None:
        yield f"{path}: {type(value).__name__}"
