"""`cairn trace` and `mc admin trace` show a gateway's requests. `tests/trace.rs` tests them with a slow disk."""

import base64
import contextlib
import hashlib
import json
import os
import queue
import re
import subprocess
import threading
import time
from urllib.parse import quote

import pytest
from botocore.exceptions import ClientError
from urllib3 import encode_multipart_formdata

from conftest import BINARY, REGION, Cluster, Keys
from harness.account import Account, Console, policy, statement
from harness.differential_requests import login
from harness.tools import before_expiry, eventually, run, wait_for_log
from harness.wire import Request, begin_response, connect, head, send
from migration.test_mc import Mc

PAUSE = 0.6
MINIO_TRACE = "/minio/admin/v3/trace?s3=true"


@pytest.fixture(scope="module")
def account(tmp_path_factory):
    account = Account(tmp_path_factory.mktemp("trace"))
    for bucket in ["one", "two"]:
        account.s3().create_bucket(Bucket=f"bucket-{bucket}")
    yield account
    account.server.kill()


def environment(keys):
    return os.environ | {"CAIRN_ROOT_ACCESS_KEY": keys.access_key, "CAIRN_ROOT_SECRET_KEY": keys.secret_key}


class Viewer:
    def __init__(self, child):
        self.child, self.lines = child, queue.Queue()
        threading.Thread(target=lambda: [self.lines.put(line) for line in child.stdout], daemon=True).start()

    def line(self):
        return self.lines.get(timeout=30).removesuffix("\n")

    def request(self, response):
        """Skips to the line of the request that got `response`."""
        while (found := json.loads(self.line())["request"])["id"] != dict(response.headers)["x-amz-request-id"]:
            pass
        return found


@contextlib.contextmanager
def viewing(command, variables):
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    child = subprocess.Popen(command, env=variables, text=True, **pipes)
    try:
        yield Viewer(child)
    finally:
        child.kill()
        child.wait()


@contextlib.contextmanager
def trace(url, keys, *options):
    with viewing([BINARY, "trace", "--endpoint", url, *options], environment(keys)) as viewer:
        assert viewer.child.stderr.readline().startswith("Tracing")
        yield viewer


def longest_phase(request):
    assert abs(sum(request["phases"].values()) - request["duration_us"]) < 10
    return max(request["phases"], key=request["phases"].get)


def test_a_line_describes_the_request(account):
    with trace(account.url, account.root, "--json") as viewer:
        put = send(account.server.port, Request("PUT", "/bucket-one/a/b", account.root, os.urandom(100_000)))
        found = viewer.request(put)
        expected = {"operation": "PutObject", "bucket": "bucket-one", "key": "a/b", "user": "root", "status": 200}
        assert found.items() >= (expected | {"received": 100_000, "reason": None, "address": "127.0.0.1"}).items()
        assert found["phases"]["commit_us"] > 0 and found["phases"]["chunks_us"] > 0
        found = viewer.request(send(account.server.port, Request("GET", "/bucket-one/a/b", account.root)))
        assert (found["sent"], found["phases"]["commit_us"]) == (100_000, 0) and found["phases"]["lookup_us"] > 0


def test_a_refusal_shows_its_reason(account):
    _, keys = account.user(
        statement("Deny", "s3:PutObject", Sid="NoUploads"),
        statement("Allow", "s3:ListBucket"),
        statement("Allow", "s3:DeleteObject", "arn:aws:s3:::bucket-one/other"),
    )
    with trace(account.url, account.root, "--errors") as viewer:
        send(account.server.port, Request("PUT", "/bucket-one/k", keys, b"x"))
        line = viewer.line()
        assert " 403 PutObject /bucket-one/k " in line and "AccessDenied: " in line and "NoUploads" in line, line
        send(account.server.port, Request("GET", "/bucket-one/k", Keys(keys.access_key, "wrong")))
        line = viewer.line()
        assert f" key:{keys.access_key} 403 " in line and " SignatureDoesNotMatch: " in line, line
        send(
            account.server.port, Request("PUT", "/bucket-one/k", account.root, headers={"x-amz-copy-source": "gone/k"})
        )
        assert " 404 CopyObject /bucket-one/k from gone/k " in viewer.line()
        account.s3(keys).delete_objects(Bucket="bucket-one", Delete={"Objects": [{"Key": "a"}, {"Key": "b"}]})
        assert viewer.line().endswith(") 2 of its keys failed, the first with AccessDenied")
        send(account.server.port, login(Keys(keys.access_key, "wrong")))
        assert "the secret key is wrong" in viewer.line()
        send(account.server.port, form_upload(account, {"x-amz-meta-token": "other"}))
        assert "Policy Condition failed" in viewer.line()
        send(account.server.port, b"nonsense\r\n\r\n")
        assert "parsing the HTTP request" in viewer.line()


def test_each_filter_selects_only_its_requests(account):
    name, keys = account.user(attached="readwrite")
    account.s3().put_object(Bucket="bucket-one", Key="there", Body=b"x")
    for options, selected in [
        (["--errors"], Request("GET", "/bucket-one/missing", account.root)),
        (["--bucket", "s3://bucket-two/"], Request("HEAD", "/bucket-two", account.root)),
        (["--bucket", "bucket-two"], Request("GET", "/bucket-two/%ff", account.root)),
        (["--user", name], Request("GET", "/", keys)),
        (["--user", keys.access_key], Request("GET", "/", keys)),
    ]:
        with trace(account.url, account.root, "--json", *options) as viewer:
            for headers in [{}, {"if-none-match": "*"}]:
                send(account.server.port, Request("GET", "/bucket-one/there", account.root, headers=headers))
            response = send(account.server.port, selected)
            found = json.loads(viewer.line())["request"]
            assert found["id"] == dict(response.headers)["x-amz-request-id"], options


@pytest.mark.parametrize("size", [1_000, 1 << 20], ids=["inline", "chunks"])
def test_a_slow_upload_blames_the_client(account, size):
    request = Request("PUT", "/bucket-one/slow", account.root, os.urandom(size))
    with trace(account.url, account.root, "--json", "--min-duration", "1s", "--bucket", "bucket-one") as viewer:
        send(account.server.port, Request("HEAD", "/bucket-one", account.root))
        with connect(account.server.port) as connection:
            connection.sendall(head(request))
            for piece in [request.body[: size // 2], request.body[size // 2 :]]:
                time.sleep(PAUSE)
                connection.sendall(piece)
            assert begin_response(connection).status == 200
        found = json.loads(viewer.line())["request"]
        assert (found["operation"], longest_phase(found)) == ("PutObject", "client_us"), found


def test_a_slow_download_blames_the_client_and_an_abandoned_one_is_an_error(account):
    account.s3().put_object(Bucket="bucket-two", Key="large", Body=os.urandom(24 << 20))
    with trace(account.url, account.root, "--json", "--bucket", "bucket-two") as viewer:
        for reads_all in [True, False]:
            with connect(account.server.port, 64 << 10) as connection:
                connection.sendall(head(Request("GET", "/bucket-two/large", account.root)))
                with begin_response(connection) as response:
                    if reads_all:
                        time.sleep(3 * PAUSE)
                        assert len(response.read()) == 24 << 20
            found = json.loads(viewer.line())["request"]
            if reads_all:
                assert (longest_phase(found), found["reason"]) == ("client_us", None), found
            else:
                assert found["reason"] == "the connection ended during the response" and found["sent"] < 24 << 20


def form_upload(account, condition):
    """A browser's upload whose form does not meet this condition of its policy."""
    fields = account.s3().generate_presigned_post("bucket-one", "k", Conditions=[condition])["fields"]
    body, content_type = encode_multipart_formdata(fields | {"file": ("name", b"x")})
    return Request("POST", "/bucket-one", None, body, {"content-type": content_type})


def audit_line(account, response):
    request_id = dict(response.headers)["x-amz-request-id"]
    lines = eventually(lambda: [line for line in account.audit.read_text().split("\n")[:-1] if request_id in line])
    return json.loads(lines[0])


def test_a_key_that_no_longer_works_is_logged_with_its_user_and_the_cause(account):
    (name, _), (blocked_name, blocked) = account.user(), account.user()

    def expiring(ends):
        return ends, account.key(name, expires=time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(ends)))

    ends, expired = before_expiry(expiring)
    disabled = account.key(name)
    console = Console(account, disabled)
    session = account.sts(disabled).get_session_token()["Credentials"]
    temporary = Keys(session["AccessKeyId"], session["SecretAccessKey"])
    fields = account.s3(disabled).generate_presigned_post("bucket-one", "k")["fields"]
    form, content_type = encode_multipart_formdata(fields | {"file": ("name", b"x")})
    account.admin(f"POST keys/{disabled.access_key}/disable")
    account.admin(f"POST users/{blocked_name}/disable")
    token = {"x-amz-security-token": session["SessionToken"]}
    cookie = {"cookie": f"cairn-console={console.session.cookies['cairn-console']}"}
    upload = Request("POST", "/bucket-one", body=form, headers={"content-type": content_type})
    unknown, is_disabled = b"The AWS Access Key Id you provided does not exist", "the access key is disabled"
    identity = Request("GET", "/?Action=GetCallerIdentity", disabled, service="sts")
    of_session = f"the session comes from the access key {disabled.access_key}, which is disabled"
    with trace(account.url, account.root, "--json") as viewer:
        time.sleep(max(0, ends - time.time()))
        for keys, request, user, cause, shown_to_client in [
            (disabled, Request("GET", "/bucket-one/k", disabled), name, is_disabled, unknown),
            (disabled, Request("GET", "/_cairn/admin/v1/users", disabled), name, is_disabled, unknown),
            (disabled, upload, name, is_disabled, unknown),
            (disabled, identity, name, is_disabled, b"InvalidClientTokenId"),
            (disabled, login(disabled), name, is_disabled, b"the secret key is wrong"),
            (disabled, Request("GET", "/_cairn/console/users", headers=cookie), name, is_disabled, b"secret_key"),
            (expired, Request("GET", "/", expired, presigned=True), name, "the access key has expired", unknown),
            (blocked, Request("GET", "/", blocked), blocked_name, "the access key belongs to a disabled user", unknown),
            (temporary, Request("GET", "/", temporary, headers=token), name, of_session, unknown),
        ]:
            response = send(account.server.port, request)
            assert response.status == 403 and shown_to_client in response.body and user.encode() not in response.body
            who = {"access_key": keys.access_key, "user": user}
            assert viewer.request(response).items() >= (who | {"reason": cause}).items(), request
            assert audit_line(account, response).items() >= (who | {"because": cause, "allowed": False}).items()


def test_a_secret_in_the_place_of_a_name_reaches_no_log(account):
    name, keys = account.user(statement("Deny", "iam:*"))
    generated, chosen, key = keys.secret_key, "a chosen/secret!", account.key(name).access_key
    commands = [["key", verb, secret] for verb in ["disable", "info", "list"] for secret in [generated, chosen]]
    commands += [["key", "remove", chosen, "--yes"], ["user", "disable", chosen], ["policy", "info", generated]]
    commands += [["group", "attach", "staff", secret] for secret in [generated, chosen, "my-chosen_secret"]]
    commands += [["revoke", generated, "s3://bucket-one/k"]]
    commands += [["explain", "access", generated, "s3:GetObject", "bucket-one/k"]]
    with trace(account.url, account.root, "--json") as viewer:
        for command in commands:
            run(BINARY, *command, "--endpoint", account.url, env=environment(account.root), ok=False)
        assert account.signed(keys, "POST", f"admin/v1/keys/{quote(chosen, '')}/disable").status_code == 403
        account.admin(f"POST keys/{generated}/verify", {"salt": "", "sha256": ""})
        for iam in [account.iam(), account.iam(keys)]:
            for user, access_key in [(generated, key), (name, generated)]:
                with pytest.raises(ClientError):
                    iam.update_access_key(UserName=user, AccessKeyId=access_key, Status="Inactive")
        for call in [account.minio().user_disable, account.minio().delete_service_account]:
            with pytest.raises(Exception, match="404"):
                call(generated)
        send(account.server.port, Request("GET", f"/{generated}", account.root))
        last = send(account.server.port, Request("POST", f"/_cairn/admin/v1/keys/{key}/disable", keys))
        lines = [viewer.line()]
        while dict(last.headers)["x-amz-request-id"] not in lines[-1]:
            lines.append(viewer.line())
    assert audit_line(account, last)["key"] == f"admin/v1/keys/{key}/disable", "an existing key is no secret"
    logs = [*lines, *account.audit.read_text().splitlines(), *account.server.log.read_text().splitlines()]
    assert [line for line in logs if generated in line or "chosen" in line] == []


def test_no_secret_or_body_is_shown_and_odd_keys_are_text(account):
    secret, root = "Hidden" + "0" * 26, account.root
    customer_key = {
        "x-amz-server-side-encryption-customer-algorithm": "AES256",
        "x-amz-server-side-encryption-customer-key": base64.b64encode(secret.encode()).decode(),
        "x-amz-server-side-encryption-customer-key-md5": base64.b64encode(hashlib.md5(b"").digest()).decode(),
    }
    requests = [
        Request("GET", f"/bucket-one/k?note={secret}", root, presigned=True),
        Request("GET", "/bucket-one/k", Keys(secret, "swapped")),
        Request("GET", "/bucket-one/k", root, headers={"x-amz-security-token": secret}),
        Request("GET", "/bucket-one/k", headers={"authorization": secret, "cookie": secret}),
        Request("PUT", "/bucket-one/k", root, secret.encode(), customer_key),
        Request("PUT", "/bucket-one?policy", root, policy(statement(secret, "s3:*")).encode()),
        Request("POST", "/_cairn/admin/v1/replication/approve/bucket-one", root, json.dumps(secret).encode()),
        form_upload(account, {"x-amz-meta-token": secret}),
        Request("GET", f"/_cairn/admin/v1/keys/{secret}", root),
        Request("GET", f"/?Action={secret}", root, service="sts"),
        Request("GET", "/bucket-one/" + quote("a b\n\x1b[2J\u202e"), root),
    ]
    options = ["--errors", "--min-duration", "0s"]
    with trace(account.url, root, *options) as text, trace(account.url, root, *options, "--json") as as_json:
        responses = [send(account.server.port, request) for request in requests]
        assert all(secret.encode() in response.body for response in responses[6:8]), "these errors quote the body"
        for viewer in [text, as_json]:
            lines = [viewer.line()]
            while dict(responses[-1].headers)["x-amz-request-id"] not in lines[-1]:
                lines.append(viewer.line())
            assert len(lines) >= len(requests) and all(line.isprintable() for line in lines)
            for hidden in [secret, "X-Amz", root.secret_key, *customer_key.values()]:
                assert hidden not in "".join(lines), lines
        assert json.loads(lines[-1])["request"]["key"] == "a b\n\x1b[2J\u202e"


@pytest.mark.parametrize("change", ["rights", "secret"])
def test_a_viewer_needs_the_right_and_loses_the_trace_with_it(account, change):
    name, keys = account.user(attached="readwrite")
    refused = run(BINARY, "trace", "--endpoint", account.url, env=environment(keys), ok=False)
    assert "admin:ServerTrace" in refused.stderr
    account.set_policy(name, statement("Allow", "admin:ServerTrace"))
    with trace(account.url, keys) as viewer:
        account.admin(
            f"DELETE users/{name}/inline/test" if change == "rights" else f"POST keys/{keys.access_key}/secret"
        )
        assert viewer.child.wait(30) == 1
        assert "could not be authorized again: AccessDenied" in viewer.child.stderr.read()


def test_a_viewer_that_does_not_read_delays_nobody_and_is_told_what_it_lost(account):
    count, port = 8_000, account.server.port
    with connect(port, 4 << 10) as viewer, connect(port) as client:
        viewer.sendall(head(Request("GET", "/_cairn/admin/v1/trace?bucket=unread", account.root)))
        stream = begin_response(viewer)
        request = head(Request("HEAD", f"/unread/{'k' * 1000}", headers={"authorization": "nonsense"}))
        for _ in range(count):
            client.sendall(request)
            assert client.recv(4096).startswith(b"HTTP/1.1 400")
        shown = lost = 0
        deadline = time.monotonic() + 30
        while shown + lost < count and time.monotonic() < deadline:
            line = json.loads(stream.readline().strip() or "{}")
            shown, lost = shown + ("request" in line), lost + line.get("count", 0)
        stream.close()
    assert shown + lost == count and lost > 0


@pytest.mark.full
def test_mc_reads_the_same_trace(account, tmp_path):
    mc = Mc(account.service, account.root, tmp_path)
    for options in [[], ["--verbose", "--errors", "--response-duration", "1.5us"]]:
        with viewing(["mc", "admin", "trace", "c", *options], mc.environment) as viewer:
            request = Request("GET", "/bucket-one/%1B", account.root)
            eventually(lambda: send(account.server.port, request) and not viewer.lines.empty())  # noqa: B023
            lines = viewer.line()
            while not ("404 Not Found" in lines and "s3.GetObject" in lines and "/bucket-one/%1B" in lines):
                lines += viewer.line()
    _, keys = account.user(attached="readwrite")
    Mc(account.service, keys, tmp_path)("admin", "trace", "c", ok=False, timeout=30)


def metric(account, series):
    text = send(account.server.port, Request("GET", "/_cairn/metrics", account.root)).body.decode()
    return sum(float(line.split()[-1]) for line in text.splitlines() if line.startswith(series))


def open_and_close_stream(account, target, operation):
    """Returns once the server has counted the request."""
    completed = f'cairn_s3_requests_total{{operation="{operation}",status="200"}}'
    before = metric(account, completed)
    with connect(account.server.port) as viewer:
        # MinIO's admin clients sign without a region.
        viewer.sendall(head(Request("GET", target, account.root, region="" if target == MINIO_TRACE else REGION)))
        with begin_response(viewer) as response:
            assert response.status == 200
    eventually(lambda: metric(account, completed) > before)


@pytest.mark.parametrize(
    ("target", "operation"),
    [
        (MINIO_TRACE, "trace"),
        ("/_cairn/admin/v1/trace", "Admin"),
        ("/bucket-one?events=s3%3AObjectCreated%3A%2A", "ListenBucketNotification"),
    ],
)
def test_an_endless_response_has_no_latency(account, target, operation):
    timed = f'cairn_s3_request_seconds_count{{operation="{operation}"}}'
    before = metric(account, timed)
    open_and_close_stream(account, target, operation)
    assert metric(account, timed) == before


@pytest.mark.full
def test_the_consoles_plots_leave_out_traces(tmp_path):
    account = Account(tmp_path)
    try:
        port = account.server.port
        headers = {name.lower(): value for name, value in send(port, login(account.root)).headers}
        cookie = headers["set-cookie"].split(";")[0]

        def peak(plot):
            page = send(port, Request("GET", "/_cairn/console/cluster", headers={"cookie": cookie})).body.decode()
            return float(re.search(f"{plot}, peak ([0-9.]+)", page)[1])

        # The login is one request, in a sample of its own.
        eventually(lambda: peak("Requests"))
        for _ in range(5):
            open_and_close_stream(account, MINIO_TRACE, "trace")
        assert send(port, Request("GET", "/")).status == 403
        eventually(lambda: peak("Errors"))
        # One request in five seconds.
        assert peak("Requests") <= 0.2
    finally:
        account.server.kill()


def test_a_server_error_names_the_group_that_failed(tmp_path):
    cluster = Cluster(tmp_path, disks=1)
    try:
        send(cluster.gateway.port, Request("PUT", "/bucket", cluster.root))
        with trace(cluster.gateway.url, cluster.root, "--errors") as viewer:
            cluster.server.kill()
            assert send(cluster.gateway.port, Request("PUT", "/bucket/key", cluster.root, b"x")).status == 503
            assert "the metadata group has no reachable leader)" in viewer.line()
    finally:
        cluster.gateway.kill()
        cluster.server.kill()


def test_the_request_id_reaches_the_nodes_log_and_shutdown_ends_the_trace(tmp_path):
    cluster = Cluster(tmp_path, disks=1, RUST_LOG="info,openraft=error,cairn_storage_net::server=debug")
    try:
        port = cluster.gateway.port
        send(port, Request("PUT", "/bucket", cluster.root))
        with trace(cluster.gateway.url, cluster.root) as viewer:
            put = send(port, Request("PUT", "/bucket/key", cluster.root, os.urandom(9 << 20), presigned=True))
            request_id = dict(put.headers)["x-amz-request-id"]
            assert request_id in viewer.line()
            log = wait_for_log(cluster.server.log, f'request_id={request_id} path="/v1/groups/')
            assert log.count(f'request_id={request_id} path="/v1/disks/') >= 2
            assert cluster.gateway.stop() == 0
            assert viewer.child.wait(30) == 1 and "shutting down" in viewer.child.stderr.read()
        assert "X-Amz-Signature" not in cluster.gateway.log.read_text()
    finally:
        cluster.gateway.kill()
        cluster.server.kill()
