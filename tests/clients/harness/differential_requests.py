"""The requests of `test_differential.py`. Each function yields those of one API, and relies on `setup`."""

import base64
import hashlib
import json
import pathlib
import re
from urllib.parse import urlencode

from conftest import Keys
from harness.server_process import ROOT
from harness.wire import HOST, Request

OPENAPI = json.loads((pathlib.Path(__file__).parents[3] / "docs/reference/openapi.json").read_text())
METHODS = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PROPFIND"]
WEBSITES = "web.test"
ADMIN = "/_cairn/admin/v1"
FORM = {"content-type": "application/x-www-form-urlencoded"}

# A user without admin rights, one with all that a policy can give, and keys that are not valid.
ANNA, OPERATOR = Keys("ANNAKEY", "the secret of anna"), Keys("OPERATORKEY", "the secret of the operator")
WRONG_SECRET, UNKNOWN_KEY = Keys(ROOT.access_key, "wrong"), Keys("NOSUCHKEY", "wrong")
CALLERS = [ROOT, ANNA, None, WRONG_SECRET, UNKNOWN_KEY]

ODD_KEYS = [
    *["a//b", "/a", "a/", "a/../b", "..", "./a", "a%2Fb", "%2F", "a%252Fb", "a+b%20c", "%C3%BC", "%7Bkey%7D", "~", "_"],
    *["_cairn/health/live", "_cairn/console", "_cairn/admin/v1/status", "minio/health/live", "%00", "%FF", "%"],
    "k" * 1025,
]


def document(value):
    return json.dumps(value).encode()


def policy(action, **more):
    statement = {"Effect": "Allow", "Action": action, "Resource": "*"} | more
    return document({"Version": "2012-10-17", "Statement": [statement]})


def setup():
    for name, keys, rights in [("anna", ANNA, "s3:GetObject"), ("operator", OPERATOR, "admin:*")]:
        yield Request("PUT", f"{ADMIN}/users/{name}", ROOT)
        yield Request("PUT", f"{ADMIN}/users/{name}/inline/rights", ROOT, policy(rights))
        key = document({"user": name, "secret_key": keys.secret_key})
        yield Request("PUT", f"{ADMIN}/keys/{keys.access_key}", ROOT, key)
    for bucket in ["things", "site", "minio"]:
        yield Request("PUT", f"/{bucket}", ROOT)
        for key in ["index.html", "folder/index.html", "health/live"]:
            yield Request("PUT", f"/{bucket}/{key}", ROOT, b"<p>page</p>", {"content-type": "text/html"})
    yield Request("PUT", "/things/large", ROOT, bytes(300_000))
    rule = "<AllowedOrigin>http://page.test</AllowedOrigin><AllowedMethod>GET</AllowedMethod>"
    for subresource, body in [
        ("publicAccessBlock", b"<PublicAccessBlockConfiguration/>"),
        ("policy", policy("s3:GetObject", Principal="*", Resource="arn:aws:s3:::site/*")),
        ("cors", f"<CORSConfiguration><CORSRule>{rule}</CORSRule></CORSConfiguration>".encode()),
        (
            "website",
            b"<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>",
        ),
    ]:
        md5 = base64.b64encode(hashlib.md5(body).digest()).decode()
        yield Request("PUT", f"/site?{subresource}", ROOT, body, {"content-md5": md5})


def s3():
    for key in ODD_KEYS:
        for target, host in [(f"/things/{key}", HOST), (f"/{key}", f"things.{HOST}")]:
            yield Request("PUT", target, ROOT, target.encode(), {"host": host})
            for method, keys in [("GET", ROOT), ("HEAD", ROOT), ("GET", None)]:
                yield Request(method, target, keys, headers={"host": host})
            yield Request("GET", target, ROOT, headers={"host": host}, presigned=True)
    yield Request("GET", "/things?list-type=2&encoding-type=url", ROOT)
    for target in ["/", "//", "/%2F", "//a", "/missing/", "/things/missing", "/things/x?acl", "/things?nonsense", "*"]:
        for method in METHODS:
            yield from (Request(method, target, keys) for keys in CALLERS)
    for query in ["location", "versioning", "acl", "uploads", "versions", "tagging", "torrent", "a=%FF"]:
        yield Request("GET", f"/things?{query}", ROOT)
    for headers in [{"range": "bytes=1-5"}, {"range": "bytes=999999-"}, {"if-none-match": "*"}, {"if-match": '"x"'}]:
        yield from (Request(method, "/things/large", ROOT, headers=headers) for method in ["GET", "HEAD"])
    yield Request("PUT", "/things/copy", ROOT, headers={"x-amz-copy-source": "things/large"})
    yield Request("GET", "/things/large", ROOT, headers={"x-amz-request-id": "MINE", "x-request-id": "MINE"})
    yield Request("GET", "/things/large", ROOT, region="elsewhere")
    yield Request("PUT", "/things/acl", ROOT, b"x", {"x-amz-acl": "public-read"})
    yield Request("PUT", "/things/hash", ROOT, b"x", {"x-amz-content-sha256": "0" * 64})
    yield Request("PUT", "/things/length", ROOT, headers={"content-length": None})
    yield Request("PUT", "/things?tagging", ROOT, b"<not xml")
    yield Request("PUT", "/things?tagging", ROOT, bytes(3 << 20), {"expect": "100-continue"})
    for arn in ["arn:aws:s3:::things", "nonsense"]:
        yield Request("GET", f"/v20180820/tags/{arn}", ROOT, headers={"x-amz-account-id": "0"})
    for origin in ["http://page.test", "http://other.test"]:
        for key in ["index.html", "missing"]:
            yield Request("GET", f"/site/{key}", headers={"origin": origin})
            yield Request(
                "OPTIONS", f"/site/{key}", None, b"", {"origin": origin, "access-control-request-method": "GET"}
            )
    form = b'--B\r\nContent-Disposition: form-data; name="key"\r\n\r\nk\r\n--B\r\n'
    form += b'Content-Disposition: form-data; name="file"; filename="f"\r\n\r\nx\r\n--B--\r\n'
    for body in [form, form[:40], b""]:
        yield Request("POST", "/things", None, body, {"content-type": "multipart/form-data; boundary=B"})


def unread_bodies():
    """`100 Continue` must follow authorization, on every API."""
    for target in [
        "/things/upload",
        f"{ADMIN}/policies/p",
        "/_cairn/grants/things",
        "/_cairn/console/upload",
        f"{ADMIN}/x",
    ]:
        for keys in CALLERS:
            for body in [b"", policy("s3:*")]:
                yield Request("PUT", target, keys, body, {"expect": "100-continue"})
            yield Request("PUT", target, keys, policy("s3:*"))


def malformed():
    yield from [
        b"GET\r\n\r\n",
        b"GET / HTTP/1.1\r\n\r\n",
        b"GET / HTTP/1.0\r\n\r\n",
        b"GET /_cairn/health/live HTTP/1.0\r\n\r\n",
        b"GET / HTTP/1.1\r\nhost: a\r\nhost: b\r\n\r\n",
        b"GET / HTTP/1.1\r\nhost: a b\r\n\r\n",
        b"GET / HTTP/1.1\r\nno colon\r\n\r\n",
        b"GET http://a/_cairn/health/live HTTP/1.1\r\nhost: a\r\n\r\n",
        b"GET http://a/_cairn/console HTTP/1.1\r\nhost: b\r\n\r\n",
        b"CONNECT a:1 HTTP/1.1\r\nhost: a:1\r\n\r\n",
        b"PUT /things/k HTTP/1.1\r\nhost: a\r\ncontent-length: x\r\n\r\n",
    ]
    for target in ["/things/k", f"{ADMIN}/status", "/_cairn/console"]:
        yield Request("GET", target, headers={"long": "x" * 70_000})
        yield Request("GET", target, headers={f"h{number}": "x" for number in range(1_005)})
        yield Request("GET", f"{target}?{'x' * 40_000}")
        yield Request("GET", target, headers={"authorization": "AWS4-HMAC-SHA256 nonsense"})


def website():
    for host in [f"site.{WEBSITES}", f"things.{WEBSITES}", f"missing.{WEBSITES}"]:
        for path in ["", "folder", "folder/", "missing", "index.html?x=%FF", *ODD_KEYS]:
            for method in ["GET", "HEAD", "PUT", "OPTIONS"]:
                yield Request(method, f"/{path}", headers={"host": host, "origin": "http://page.test"})


def health():
    for check in ["live", "ready", "cluster", "cluster/read", "live/", "/live", "", "live?a", "%6Cive"]:
        for start in ["/_cairn/health/", "/%5Fcairn%2Fhealth%2F", "/minio/health/"]:
            for method in ["GET", "HEAD", "POST"]:
                yield from (Request(method, start + check, keys) for keys in [None, ROOT])


def admin_changes():
    for method, path, body in [
        ("POST", "admin/v1/users", {"name": "old"}),
        ("PATCH", "admin/v1/users/old", {"name": "ben"}),
        ("POST", "admin/v1/users/ben/keys", {"description": "one"}),
        ("POST", "admin/v1/users/ben/disable", None),
        ("PUT", "admin/v1/keys/rotate", {"user": "ben", "secret_key": "a secret of ben"}),
        ("PATCH", "admin/v1/keys/rotate", {"description": "two"}),
        ("POST", "admin/v1/keys/rotate/disable", None),
        ("POST", "admin/v1/keys/rotate/secret", None),
        ("POST", "admin/v1/keys/rotate/verify", {"salt": "0", "sha256": "0"}),
        ("GET", "admin/v1/keys/rotate", None),
        *[("PUT", "admin/v1/groups/team", None)] * 2,
        ("PUT", "admin/v1/groups/team/members/ben", None),
        ("PUT", "admin/v1/groups/team/policies/readonly", None),
        ("POST", "admin/v1/groups/team/disable", None),
        ("GET", "admin/v1/groups/team", None),
        ("DELETE", "admin/v1/groups/team/members/ben", None),
        ("DELETE", "admin/v1/groups/team/policies/readonly", None),
        ("DELETE", "admin/v1/groups/team", None),
        ("DELETE", "admin/v1/users/ben", None),
        ("DELETE", "admin/v1/users/root", None),
        *[(method, "admin/v1/quota/things?bytes=99999999", None) for method in ["POST", "DELETE"]],
        *[(method, "admin/v1/user-quota/root?objects=9999", None) for method in ["POST", "DELETE"]],
        ("PUT", "admin/v1/storage-rules/things", {"rules": [{"prefix": "logs/", "compression": "zstd"}]}),
        ("POST", "admin/v1/config/out-after?ms=700000", None),
        ("POST", "admin/v1/config/redundancy?value=nonsense", None),
        ("POST", "admin/v1/faults", {"operations": ["GetBucketCors"], "error": "InternalError", "count": 1}),
        ("GET", "admin/v1/access?user=anna&action=s3:GetObject&resource=things/large", None),
        ("PUT", "grants/things", {"user": "anna", "key": "large", "right": "read"}),
        ("GET", "grants/things", None),
        ("DELETE", "grants/things?user=anna&key=large", None),
        ("POST", "history/things/snapshots", {"name": "before"}),
        ("GET", "history/things/diff?from=before", None),
        ("DELETE", "history/things/snapshots/before", None),
    ]:
        yield Request(method, f"/_cairn/{path}", ROOT, b"" if body is None else document(body))
    yield Request("GET", "/things?cors", ROOT)


def admin_routes():
    """Every route with every method, and with odd parameters and separators."""
    choices = {"kind": "nodes", "holders": "users", "switch": "enable", "bucket": "things"}
    # The previous release lacks these. One never ends, and the other would give the servers different users.
    added = {f"{ADMIN}/trace", f"{ADMIN}/applications/{{name}}"}
    added |= {path for path in OPENAPI["paths"] if path.startswith((f"{ADMIN}/gc/early", f"{ADMIN}/restore/cluster"))}
    for path in [path for path in OPENAPI["paths"] if path not in added]:
        plain = re.sub(r"\{(\w+)\}", lambda name: choices.get(name[1], "nothing"), path)
        variants = [f"{plain}/", f"{plain}//", f"{plain}/more", "/" + plain[1:].replace("/", "%2F")]
        variants.append(plain.rsplit("/", 1)[0])
        fixed = re.sub(r"\{(kind|holders|switch)\}", lambda name: choices[name[1]], path)
        variants += [re.sub(r"\{\w+\}", value, fixed) for value in ["", "..", "a%2Fb", "%C3%BC%20~"] if "{" in fixed]
        for method in METHODS:
            yield from (Request(method, plain, keys) for keys in [*CALLERS, OPERATOR])
            yield Request(method, plain, ROOT, presigned=True)
            yield from (Request(method, variant, keys, b"{") for variant in variants for keys in [ROOT, OPERATOR])
    for path in [
        "",
        "/",
        "//",
        "/admin",
        "/admin/v2/status",
        "/admin//v1/status",
        "/metrics",
        "/metrics/",
        "/consoles",
    ]:
        yield from (Request(method, f"/_cairn{path}", keys) for method in METHODS for keys in CALLERS)


def minio_admin():
    calls = [
        "list-users",
        "groups",
        "list-canned-policies",
        "user-info?accessKey=anna",
        "get-bucket-quota?bucket=things",
    ]
    calls += ["groups?odd", "groups/", "%67roups", "add-user?accessKey=new", "remove-user?accessKey=x", "heal/", "log"]
    calls += ["idp/builtin/policy-entities", "idp%2Fbuiltin/policy/attach", ""]
    for target in [f"/minio/admin/{version}/{call}" for version in ["v2", "v3", "v4"] for call in calls]:
        for method in ["GET", "HEAD", "PUT", "POST", "DELETE"]:
            yield from (Request(method, target, keys, region="") for keys in [ROOT, ANNA, WRONG_SECRET])
        yield Request("GET", target, ROOT)
    yield Request("GET", "/minio/admin/v3/groups", ROOT, b"", {"x-amz-content-sha256": "UNSIGNED-PAYLOAD"}, region="")
    yield Request("GET", "/minio/v2/metrics/cluster", headers={"authorization": "Bearer token"})


def iam_and_sts():
    for service, form in [
        ("iam", "Action=ListGroups"),
        ("iam", "Action=GetUser&UserName=anna"),
        ("iam", "Action=GetUser&UserName=nobody"),
        ("iam", "Action=Nonsense"),
        ("iam", "%FF"),
        ("sts", "Action=GetCallerIdentity"),
        ("sts", "Action=AssumeRoleWithWebIdentity&WebIdentityToken=x"),
        ("ec2", "Action=GetUser"),
    ]:
        form += "&Version=2010-05-08" if service == "iam" else "&Version=2011-06-15"
        for keys in CALLERS:
            yield from (Request("POST", path, keys, form.encode(), FORM, service=service) for path in ["/", "//"])
            yield from (Request(method, f"/?{form}", keys, service=service) for method in ["GET", "HEAD", "POST"])
        yield Request("POST", f"/?{form}", ROOT, service=service, presigned=True)


PAGES = """buckets login logout oidc deleted-buckets settings usage history objects object compare copy move delete
    download preview zip existing upload overview cluster protection change explain audit users user keys groups group
    policies managed-policy grants nothing buckets/ /buckets %62uckets ../console assets assets/ assets/console.css
    assets/../console.css language language/ language/de language/xx"""


def login(keys):
    form = urlencode({"access_key": keys.access_key, "secret_key": keys.secret_key})
    return Request("POST", "/_cairn/console/login", None, form.encode(), FORM | {"origin": f"http://{HOST}"})


def console(cookie=None, token=""):
    """Logins are limited per second, so those routes get only requests that are refused before they count."""
    browser = FORM | {"cookie": cookie, "origin": f"http://{HOST}", "accept": "text/html"}
    for page in ["", *PAGES.split()]:
        target = f"/_cairn/console/{page}?bucket=things&key=index.html&name=anna"
        for method in METHODS:
            yield Request(method, target, headers=browser | {"origin": "http://other.test", "accept": None})
            if method in ["GET", "HEAD"] or page not in ["login", "oidc"]:
                yield Request(method, target, headers=browser | {"accept-language": "de"})
            if method not in ["GET", "HEAD"] and page not in ["login", "oidc", "logout"]:
                yield Request(method, target, None, f"csrf={token}&do=nonsense".encode(), browser)
                yield Request(method, target, None, b"%FF", browser | {"x-csrf-token": token, "accept": None})
    yield Request("POST", "/_cairn/console", None, f"csrf={token}&do=make&name=from-console".encode(), browser)
    yield Request("POST", "/_cairn/console/logout", None, f"csrf={token}".encode(), browser)
    yield Request("GET", "/_cairn/console", headers=browser)


def other_ports():
    browser = {"accept": "text/html", "user-agent": "Mozilla/5.0"}
    for target in [
        "/",
        "/?a",
        "/things/large",
        "/_cairn/console",
        "/_cairn/health/ready",
        "/minio/health/live",
        f"{ADMIN}/users",
    ]:
        for host in ["localhost", f"things.{HOST}", f"site.{WEBSITES}"]:
            for method, keys in [("GET", None), ("HEAD", None), ("GET", ROOT), ("DELETE", None)]:
                yield Request(method, target, keys, headers=browser | {"host": host})
