"""Runs every command that contacts a cluster beside two clusters, and checks which one it reaches, with whose keys."""

import contextlib
import re
import secrets
import threading
import types
from pathlib import Path

import pytest

from conftest import Keys, Service
from harness.minio_drives import unpack_fixture
from harness.own_client import DENIED, Client, Proxy
from harness.server_process import servers

REFERENCE = Path(__file__).parents[4] / "docs/reference/commands.md"
# These run a server, or work on local files or a backup repository.
WITHOUT_CLUSTER = {
    *["server", "storage", "gateway", "config check", "config show server"],
    *["backup list", "backup ls", "backup verify", "backup prune", "rebuild-index", "move-metadata", "recover"],
    *["alias set", "alias list", "alias remove", "completions", "man", "version"],
}
# {b} is a bucket's path, and {n} a new name. A line with `?` may be refused, because the cluster lacks what it names.
OBJECT_COMMANDS = """
mb {b} --with-versioning
put file {b}/a
cp {b}/a {b}/b
mv {b}/b {b}/c
get {b}/a copy
cat {b}/a
sync folder {b}/folder
mirror folder {b}/folder
diff folder {b}/folder
ls {b}
tree {b}
find {b}
stat {b}/a
du {b}
share {b}/a
rm {b}/c
undo {b}/c
mb {b}-gone
rb {b}-gone
""".strip().splitlines()
ADMIN_COMMANDS = """
bucket set {b} --compression zstd
bucket show {b}
bucket unset {b}
bucket deleted {b}-gone
bucket undelete {b}-gone ?
bucket purge {b}-gone ?
quota {b}
history window {b} 1h
history show {b}
snapshot create {b} first
snapshot list {b}
snapshot diff {b} first
snapshot restore {b}/a first
rewind {b} --to 2020-01-01T00:00:00Z ?
fork {b}@first {b}-fork
snapshot delete {b} first
snapshot schedule {b} daily --every 1d --keep 1
snapshot unschedule {b} daily
history purge {b}/c ?
user add {n}
user list
user info {n}
user set {n} --path /staff/
user disable {n}
user enable {n}
group add {n}
group list
group info {n}
group set {n} --path /staff/
group disable {n}
group enable {n}
user attach {n} --group {n}
user detach {n} --group {n}
group attach {n} {n}
group detach {n} {n}
group remove {n}
policy set {n} policy.json
policy list
policy info {n}
policy attach {n} --user {n}
policy detach {n} --user {n}
policy remove {n}
key add {n}
key list {n}
key create --app {n}-app --bucket {n}
key info MISSING ?
key set MISSING --no-expiry ?
key disable MISSING ?
key enable MISSING ?
key remove MISSING ?
key rotate ?
grant {n} read {b}/a
grants {b}
explain access {n} s3:GetObject {b}/a
revoke {n} {b}/a
user remove {n}
apply state.toml
export
fault add --error SlowDown --bucket s3://missing
fault list
fault clear
status ?
node list
node drain 99 ?
node undrain 99 ?
node remove 99 ?
disk list
disk drain 99 ?
disk undrain 99 ?
disk remove 99 ?
metadata-group pin 99 99 ?
metadata-group unpin 99 ?
config show
config set history-window 1h
upgrade status
upgrade finish
gc run
gc status
clock show
clock reset
trace ?
explain {b}/a
fsck
scrub start
scrub status
bench put --duration 10ms --connections 1
replication status {b} ?
replication verify {b} ?
replication resync {b} ?
replication approve {b} far/away ?
replication standby far ?
replication failover far ?
replication failback far ?
backup ./repository --key-file key
restore ./repository --key-file key --bucket s3://{n} --key a --overwrite
""".strip().splitlines()
IMPORTS = ["import", "import s3", "import minio"]
AUDITS = ["import verify", "import repair"]


@contextlib.contextmanager
def recorded_cluster(directory, name):
    keys = Keys(name, secrets.token_hex(20))
    with servers(directory, 1) as [server]:
        server.arguments.append("--allow-faults")
        server.start(CAIRN_ROOT_ACCESS_KEY=keys.access_key, CAIRN_ROOT_SECRET_KEY=keys.secret_key)
        server.wait_until_ready()
        with Proxy(server.ports["listen"]) as proxy:
            # A trace would never end.
            proxy.meddle(before=lambda request: DENIED if "/trace" in request.path else None)
            threading.Thread(target=proxy.serve_forever, args=[0.02], daemon=True).start()
            s3 = Service(server.url, server.ports["listen"], keys, None).client()
            yield types.SimpleNamespace(name=name, keys=keys, url=proxy.url, proxy=proxy, s3=s3)
            proxy.shutdown()


@pytest.fixture(scope="module")
def east(tmp_path_factory):
    with recorded_cluster(tmp_path_factory.mktemp("east"), "east") as site:
        yield site


@pytest.fixture(scope="module")
def west(tmp_path_factory):
    with recorded_cluster(tmp_path_factory.mktemp("west"), "west") as site:
        yield site


def variables_of_cairn(site):
    return {
        "CAIRN_ENDPOINT": site.url,
        "CAIRN_ROOT_ACCESS_KEY": site.keys.access_key,
        "CAIRN_ROOT_SECRET_KEY": site.keys.secret_key,
    }


@pytest.fixture
def cairn(east, west, tmp_path, monkeypatch):
    """Runs a command line. Both clusters have an alias, and AWS's and Cairn's variables name `east`."""
    monkeypatch.chdir(tmp_path)
    Path("folder").mkdir()
    files = dict.fromkeys(["file", "folder/file", "key"], secrets.token_hex(32))
    files["policy.json"] = '{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Action":"s3:*","Resource":"*"}]}'
    files["state.toml"] = "[buckets.declared]"
    for name, text in files.items():
        Path(name).write_text(text)
        Path(name).chmod(0o600)
    client = Client(east, tmp_path)
    client.env |= variables_of_cairn(east)
    for site in (east, west):
        client("alias", "set", site.name, site.url, site.keys.access_key, site.keys.secret_key)

    def run(line, **variables):
        for site in (east, west):
            site.proxy.seen.clear()
        child = client.start(*(word for word in line.split() if word != "?"), env=variables, text=True)
        out, err = child.communicate("", timeout=120)
        assert child.returncode == 0 or "?" in line, (line, out, err)
        for site in (east, west):
            signatures = [request.headers["Authorization"] for request in site.proxy.seen]
            assert all(f"Credential={site.name}/" in text for text in signatures if text), line
        reached = {site.name for site in (east, west) if site.proxy.seen or out.startswith(site.url + "/")}
        return types.SimpleNamespace(reached=reached, out=out, err=err, status=child.returncode)

    return run


@pytest.fixture
def name():
    return "n" + secrets.token_hex(4)


def test_every_command_of_the_reference_is_listed():
    usages = re.findall(r"^### cairn (.*)\n(?:.*\n)*?Usage: (.*)", REFERENCE.read_text(), re.MULTILINE)
    commands = {command for command, usage in usages if not usage.endswith("<COMMAND>")}
    lines = [*OBJECT_COMMANDS, *ADMIN_COMMANDS, *IMPORTS, *AUDITS, "health", *WITHOUT_CLUSTER]
    listed = {max((each for each in commands if f"{line} ".startswith(f"{each} ")), key=len) for line in lines}
    assert listed == commands


def test_an_alias_overrides_the_environment_in_every_command(cairn, name):
    for line in [*OBJECT_COMMANDS, *ADMIN_COMMANDS, "health"]:
        line = line.format(b=f"s3://{name}", n=name) + " --alias west"
        done = cairn(line, AWS_SESSION_TOKEN="of-east")
        assert done.reached == {"west"} and "choose with --alias" not in done.err, (line, done)


@pytest.mark.full
def test_a_bucket_after_an_alias_is_in_that_cluster_in_every_command(cairn, east, name):
    cairn(f"user add {name} --alias west")
    for line in OBJECT_COMMANDS + ADMIN_COMMANDS:
        if "{b}" in line:
            done = cairn(line.format(b=f"west/{name}", n=name))
            assert "west" in done.reached, (line, done)
            # Where the path could also be a folder of a bucket called west, the command looks for that bucket.
            assert [(each.method, each.path[-5:]) for each in east.proxy.seen] in ([], [("GET", "/west")]), line


@pytest.mark.full
def test_the_endpoint_flag_overrides_the_environment_in_every_command(cairn, east, west, name):
    elsewhere = {"CAIRN_ENDPOINT": west.url, "AWS_ENDPOINT_URL": west.url}
    for line in OBJECT_COMMANDS + ADMIN_COMMANDS:
        done = cairn(line.format(b=f"s3://{name}", n=name) + f" --endpoint {east.url}", **elsewhere)
        assert done.reached == {"east"} and "choose with --alias" not in done.err, (line, done)


@pytest.mark.parametrize(
    ("of_objects", "of_admin"),
    [
        pytest.param(["ls"], ["user list"], id="some"),
        pytest.param(OBJECT_COMMANDS, ADMIN_COMMANDS, id="all", marks=pytest.mark.full),
    ],
)
def test_a_command_says_which_of_the_environments_two_clusters_it_uses(cairn, east, west, name, of_objects, of_admin):
    west.s3.create_bucket(Bucket=name)
    west.s3.put_object(Bucket=name, Key="a", Body=b"a")
    aws, own = f"{east.url} (AWS_ENDPOINT_URL)", f"{west.url} (CAIRN_ENDPOINT)"
    for lines, site, notice in [(of_objects, "east", f"{aws}, not {own}"), (of_admin, "west", f"{own}, not {aws}")]:
        for line in lines:
            done = cairn(line.format(b=f"s3://{name}", n=name), **variables_of_cairn(west))
            assert done.reached == {site} and done.err.count(f"using {notice}") == 1, (line, done)


def test_the_notice_ignores_spelling_and_hides_passwords(cairn, east, west):
    assert cairn("user list", AWS_ENDPOINT_URL=east.url.replace("127.0.0.1", "localhost") + "/").err == ""
    notice = cairn("user list", AWS_ENDPOINT_URL=west.url.replace("//", "//me:password@")).err
    assert west.url in notice and "password" not in notice
    assert "AWS_PROFILE" in cairn("user list", AWS_ENDPOINT_URL=None, AWS_PROFILE="west").err


@pytest.mark.parametrize("command", IMPORTS)
def test_an_import_reads_one_alias_and_writes_to_another(cairn, east, west, name, command):
    east.s3.create_bucket(Bucket=name)
    east.s3.put_object(Bucket=name, Key="a", Body=b"a")
    # The source is no MinIO, so its identities cannot be read.
    may_fail = "?" if "minio" in command else ""
    assert cairn(f"{command} east s3://{name} --alias west {may_fail}").reached == {"east", "west"}
    assert {request.method for request in east.proxy.seen} <= {"GET", "HEAD"}
    assert may_fail or west.s3.get_object(Bucket=name, Key="a")["Body"].read() == b"a"


@pytest.mark.parametrize("command", AUDITS)
def test_an_audit_of_directories_uses_its_alias(cairn, tmp_path, command):
    unpack_fixture(tmp_path, "minio-copies")
    assert cairn(f"{command} {tmp_path}/drive{{1...4}} --alias west ?").reached == {"west"}


def test_an_unknown_alias_or_a_second_cluster_is_refused_before_any_request(cairn, east):
    for line, cause in [
        *((" ".join([*command, "--alias", "north"]), "no alias") for command in [["status"], ["ls"], ["health"]]),
        ("user list --alias=", "no alias"),
        (f"user list --alias west --endpoint {east.url}", "--endpoint"),
        (f"quota west/photos --endpoint {east.url}", "--endpoint"),
        ("quota west/photos --alias east", "one cluster"),
        ("fork photos west/copy", "one cluster"),
        ("fork east/photos west/copy", "one cluster"),
    ]:
        done = cairn(f"{line} ?")
        assert done.status != 0 and cause in done.err and not done.reached, (line, done)


def test_a_new_alias_does_not_redirect_a_path_in_a_bucket_of_that_name(cairn, east, west, name):
    cairn(f"alias set {name} {west.url} west {west.keys.secret_key}")
    line = f"snapshot diff {name}/folder first ?"
    assert "west" in cairn(line).reached
    east.s3.create_bucket(Bucket=name)
    done = cairn(line)
    assert done.reached == {"east"} and f"s3://folder --alias {name}" in done.err


def test_an_admin_command_reads_the_profile_of_an_alias(cairn, west):
    Path(".aws").mkdir()
    Path(".aws/credentials").write_text(f"[ops]\naws_access_key_id=west\naws_secret_access_key={west.keys.secret_key}")
    cairn(f"alias set ops {west.url} --profile ops")
    assert cairn("user list --alias ops").reached == {"west"}


def test_a_new_local_path_that_looks_remote_gets_a_warning(cairn, east, name):
    east.s3.create_bucket(Bucket=name)
    east.s3.put_object(Bucket=name, Key="a", Body=b"a")
    assert "is the local path ./offsite:vault" in cairn(f"sync s3://{name} offsite:vault").err


def test_the_suggested_undo_reaches_the_cluster_of_the_removal(cairn, east, west, name):
    cairn(f"mb east/{name} --with-versioning")
    cairn(f"put file east/{name}/a")
    done = cairn(f"rm s3://{name}/a")
    [undo] = re.findall(r"cairn (undo .*)", done.out + done.err)
    assert cairn(undo, AWS_ENDPOINT_URL=west.url).reached == {"east"}
