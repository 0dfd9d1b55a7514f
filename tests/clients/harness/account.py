"""A server with an audit log, and clients for each API through which its account is managed."""

import json
import re
import secrets
from collections.abc import Callable

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import botocore.exceptions
import requests
from minio import MinioAdmin
from minio.credentials import StaticProvider
from minio.error import MinioAdminException

from conftest import REGION, Keys, Process, Service, free_port
from s3.access.test_iam import ACCOUNT, client_of, unique

SECRET = "a chosen secret"


def statement(effect, action, resource="*", **more):
    return {"Effect": effect, "Action": action, "Resource": resource, **more}


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def arn(kind, name):
    return f"arn:aws:iam::{ACCOUNT}:{kind}/{name}"


class Account:
    def __init__(self, directory):
        self.root = Keys("ROOTROOTROOTROOTROOT", secrets.token_hex(20))
        self.audit = directory / "audit.log"
        port = free_port()
        arguments = ["server", directory / "disk", "--listen", f"127.0.0.1:{port}", "--rpc", f"127.0.0.1:{free_port()}"]
        variables = {"CAIRN_ROOT_ACCESS_KEY": self.root.access_key, "CAIRN_ROOT_SECRET_KEY": self.root.secret_key}
        self.server = Process(
            [*arguments, "--reserve", "64MiB", "--audit-file", self.audit], variables, port, directory / "log"
        )
        self.url = self.server.url
        self.service = Service(self.url, port, self.root, None)

    def s3(self, keys=None):
        return self.service.client(keys)

    def iam(self, keys=None):
        return client_of(self.service, "iam", keys or self.root)

    def sts(self, keys):
        return client_of(self.service, "sts", keys)

    def minio(self, keys=None):
        keys = keys or self.root
        credentials = StaticProvider(keys.access_key, keys.secret_key)
        return MinioAdmin(endpoint=self.url.removeprefix("http://"), credentials=credentials, secure=False)

    def sign(self, keys, method, path, body="", token=None):
        """A signed request below /_cairn/."""
        request = botocore.awsrequest.AWSRequest(method, f"{self.url}/_cairn/{path}", data=body)
        credentials = botocore.credentials.Credentials(keys.access_key, keys.secret_key, token)
        botocore.auth.S3SigV4Auth(credentials, "s3", REGION).add_auth(request)
        return request

    def signed(self, keys, method, path, body="", token=None):
        """The response to a request below /_cairn/."""
        request = self.sign(keys, method, path, body, token)
        return requests.request(method, request.url, data=body, headers=dict(request.headers), timeout=60)

    def admin(self, route, body="", keys=None):
        """The JSON from a route of Cairn's admin API, such as `GET users`. Raises `requests.HTTPError`."""
        method, path = route.split(" ")
        response = self.signed(
            keys or self.root, method, f"admin/v1/{path}", body if isinstance(body, str) else json.dumps(body)
        )
        response.raise_for_status()
        return response.json() if response.content else None

    def user(self, *statements, attached=None):
        """The name and the keys of a new user of `cairn user add`."""
        made = self.admin("POST users", {"name": unique("user")})
        if statements:
            self.set_policy(made["name"], *statements)
        if attached:
            self.admin(f"PUT users/{made['name']}/policies/{attached}")
        return made["name"], Keys(made["access_key"], made["secret_key"], made["user_id"])

    def set_policy(self, user, *statements):
        self.admin(f"PUT users/{user}/inline/test", policy(*statements))

    def key(self, user, **settings):
        made = self.admin(f"POST users/{user}/keys", settings)
        return Keys(made["access_key"], made["secret_key"])


class Console:
    """A login, without a browser. A server accepts ten logins at once."""

    def __init__(self, account, keys):
        self.home, self.session = f"{account.url}/_cairn/console", requests.Session()
        self.session.headers.update({"origin": account.url, "accept": "text/html"})
        page = self.session.post(
            f"{self.home}/login", data={"access_key": keys.access_key, "secret_key": keys.secret_key}
        )
        self.csrf = re.search('name="csrf" value="([0-9a-f]+)"', page.text)[1]

    def get(self, path):
        return self.session.get(f"{self.home}/{path}")

    def post(self, path, **form):
        return self.session.post(f"{self.home}/{path}", data={"csrf": self.csrf, **form}, allow_redirects=False)


def is_allowed(call: Callable[..., object], *arguments: object) -> bool:
    """False for AccessDenied; any other error is raised."""
    try:
        call(*arguments)
    except (botocore.exceptions.ClientError, MinioAdminException, requests.HTTPError) as refusal:
        if "AccessDenied" not in (refusal.response.text if isinstance(refusal, requests.HTTPError) else str(refusal)):
            raise
        return False
    return True
