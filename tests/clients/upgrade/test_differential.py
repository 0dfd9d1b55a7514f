"""The previous release and this one respond alike to the same requests, on every API, and write the same audit log.

Status, headers and bodies are compared after ids and times are masked. `EXPECTED` lists the changelog's differences.
"""

import collections
import contextlib
import json
import re

import pytest

from conftest import BINARY
from harness import differential_requests as corpus
from harness.admin_api import fields
from harness.pages import TOP
from harness.ports import free_port
from harness.releases import PREVIOUS_RELEASE
from harness.server_process import ROOT, Server
from harness.tools import run
from harness.wire import HOST, Request, send

pytestmark = pytest.mark.full

IDS_AND_TIMES = [
    r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z| UTC)?",
    r"\w{3}, \d\d \w{3} \d{4} [\d:]{8} GMT",
    r"\d{8}T\d{6}Z",
    r"\b1\d{12}\b",
    r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b",
    # Request and host ids, users' ids and signatures. An ETag is preceded by a quote, and stays.
    r"(?<!quot;)(?<!ETag: \")\b([0-9A-F]{16}|[0-9a-f]{32}|[0-9a-f]{64})\b",
    r"(?<=\\n)[0-9a-f]{64}",
    r"([0-9a-f]{2} ){20,}[0-9a-f]{2}",
    r"\b[A-Z0-9]{20,21}\b",
    r'(?<=secret_key":")[^"]+',
    r"(?<=cairn-console=)[^;]+",
    r"(?<=localhost:)\d+",
]
MASK = re.compile("|".join(f"(?:{pattern})" for pattern in IDS_AND_TIMES))

# These describe the process or its disks. JSON must keep its fields, and other bodies are not compared.
MEASURED_JSON = re.compile(r"/_cairn/(metrics|admin/v1/(status|clock|upgrade|gc|scrub|site|config)[\w/]*)")
MEASURED_PAGES = re.compile(r"/_cairn/console/(overview|cluster|protection|explain|audit)\?.*")
# A phrase of the changelog, the paths below /_cairn/ that it concerns, and the statuses before and after.
EXPECTED = [("contradicts their multipart ETag", "admin/v1/fsck/etags", {405}, {400})]


def is_expected(request, old, new):
    path = getattr(request, "target", "").replace("%2F", "/").removeprefix("/_cairn/")
    return any(path.startswith(paths) and old in before and new in after for _, paths, before, after in EXPECTED)


def comparable(request, response, is_measured):
    headers = [f"{name}: {value}" for name, value in response.headers]
    body = response.body.decode(errors="backslashreplace")
    # MinIO's API encrypts some responses, with a random salt.
    is_opaque = is_measured or (getattr(request, "region", None) == "" and "\\x" in body)
    if is_opaque or MASK.search(body) or "<ListMultipartUploadsResult" in body:
        headers = [re.sub(r"^Content-Length: \d+", "Content-Length: *", line) for line in headers]
    masked = sorted(MASK.sub("*", line) for line in headers)
    return response.status, response.continued, masked, "" if is_opaque else MASK.sub("*", body)


def difference(request, old, new):
    """Describes how two responses differ, or returns None."""
    target = getattr(request, "target", "").replace("%2F", "/")
    is_measured = (old.status == 200 and MEASURED_JSON.fullmatch(target)) or MEASURED_PAGES.fullmatch(target)
    if is_measured and old.body.startswith(b"{") and new.status == 200:
        before, after = ({field.split(":")[0] for field in fields(json.loads(it.body), "")} for it in (old, new))
        if lost := {field for field in before - after if "[]" not in field}:
            return f"lost fields {lost}"
    for before, after in zip(comparable(request, old, is_measured), comparable(request, new, is_measured), strict=True):
        if before != after:
            before, after = str(before), str(after)
            same = next((at for at, pair in enumerate(zip(before, after, strict=False)) if pair[0] != pair[1]), 0)
            return " became ".join(repr(text[max(0, same - 60) : same + 120]) for text in (before, after))
    return None


class Pair:
    """One server of each release."""

    def __init__(self, servers, ports):
        self.servers, self.ports, self.differences = servers, ports, []
        self.statuses = collections.Counter()
        # The requests with a difference from `EXPECTED`, whose audit lines differ too.
        self.excepted_ids = set()

    def compare(self, requests, new_requests=None):
        requests = list(requests)
        for request, new_request in zip(requests, new_requests or requests, strict=True):
            old, new = send(self.ports[0], request), send(self.ports[1], new_request)
            self.statuses[old.status] += 1
            found = difference(request, old, new)
            if found and is_expected(request, old.status, new.status):
                self.excepted_ids |= {dict(response.headers)["x-amz-request-id"] for response in (old, new)}
            elif found:
                name = request[:80] if isinstance(request, bytes) else f"{request.method} {request.target[:100]}"
                self.differences.append(f"{name}: {found}")
        return old, new

    def audit_lines(self):
        """Stops the servers, and returns the lines of each one's audit log."""
        for server in self.servers:
            server.stop()
            lines = [json.loads(line) for line in (server.log.parent / "audit").read_text().splitlines()]
            lines = [line for line in lines if line["request_id"] not in self.excepted_ids]
            # The sizes of responses are compared with their headers.
            lines = [line | {"duration_us": 0, "sent": 0} for line in lines]
            yield collections.Counter(MASK.sub("*", json.dumps(line)) for line in lines)


@contextlib.contextmanager
def started(directory, console_ports=None):
    binaries = [run(TOP / "scripts/build-old-release", PREVIOUS_RELEASE, timeout=3600).stdout.strip(), BINARY]
    servers = [Server(directory / name, 1) for name in ("old", "new")]
    try:
        for number, server in enumerate(servers):
            server.arguments += ["--domain", HOST, "--website-domain", corpus.WEBSITES, "--allow-faults"]
            server.arguments += ["--audit-file", server.log.parent / "audit"]
            if console_ports:
                server.arguments += ["--console-address", f"127.0.0.1:{console_ports[number]}"]
            server.start([binaries[number]])
            server.wait_until_ready()
        pair = Pair(servers, [server.ports["listen"] for server in servers])
        pair.compare(corpus.setup())
        assert set(pair.statuses) <= {200, 204}
        pair.statuses.clear()
        yield pair
        assert not pair.differences, f"{len(pair.differences)} differences:\n" + "\n".join(pair.differences[:40])
        old, new = pair.audit_lines()
        assert (list(old - new)[:5], list(new - old)[:5]) == ([], [])
        print(f"{pair.statuses.total()} requests: {dict(pair.statuses)}")
    finally:
        for server in servers:
            server.kill()


@pytest.mark.parametrize(
    ("requests", "statuses"),
    [
        (corpus.s3, {200, 204, 206, 304, 400, 403, 404, 405, 411, 412, 416}),
        (corpus.unread_bodies, {200, 204, 400, 403, 405}),
        (corpus.malformed, {200, 400, 403}),
        (corpus.website, {200, 302, 400, 403, 404, 405}),
        (corpus.health, {200, 403, 405}),
        (corpus.admin_changes, {200, 204, 400, 403, 500}),
        (corpus.admin_routes, {200, 204, 400, 403, 404, 405}),
        (corpus.minio_admin, {200, 400, 403, 404, 501}),
        (corpus.iam_and_sts, {200, 400, 403, 404}),
        (corpus.console, {200, 303, 400, 403, 404}),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_both_releases_respond_alike(tmp_path, requests, statuses):
    with started(tmp_path) as pair:
        pair.compare(requests())
        assert statuses <= set(pair.statuses)


@pytest.mark.parametrize("keys", [ROOT, corpus.ANNA], ids=["root", "user"])
def test_the_console_responds_alike_after_a_login(tmp_path, keys):
    with started(tmp_path) as pair:
        pair.compare([corpus.login(corpus.WRONG_SECRET)])
        sessions = []
        for port, response in zip(pair.ports, pair.compare([corpus.login(keys)]), strict=True):
            cookie = dict(response.headers)["Set-Cookie"].split(";")[0]
            page = send(port, Request("GET", "/_cairn/console", headers={"cookie": cookie})).body.decode()
            sessions.append(corpus.console(cookie, re.search('name="csrf" value="([0-9a-f]+)"', page)[1]))
        pair.compare(*sessions)
        assert {200, 303, 400, 403, 404, 405} <= set(pair.statuses)


def test_a_port_of_its_own_for_the_console_responds_alike(tmp_path):
    console_ports = [free_port(), free_port()]
    with started(tmp_path, console_ports) as pair:
        pair.compare(corpus.other_ports())
        pair.ports = console_ports
        pair.compare(corpus.other_ports())
        assert {200, 303, 400, 403} <= set(pair.statuses)


def test_the_changelog_lists_each_expected_difference():
    changelog = " ".join((TOP / "CHANGELOG.md").read_text().split())
    assert [phrase for phrase, *_ in EXPECTED if phrase not in changelog] == []
