"""Every text file gives the same result however it was saved, or an error that names the cause."""

# ruff: noqa: F811

import base64
import hmac
import json
import os
import secrets
import uuid
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCMSIV

from conftest import BINARY, Keys, Process, free_port
from harness.own_client import b, cairn, service  # noqa: F401
from harness.pki import Authority, SecureServer
from harness.saved import BOM, each_way, save
from harness.tools import make_file, run, tree
from s3.commands.test_client_encryption import keygen
from s3.encryption.test_secrets import store  # noqa: F401

POLICY = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}]}
# Nothing connects to it: `config check` only reads the files.
UNUSED = "https://127.0.0.1:1"


def admin(cluster, *words, ok=True):
    return run(BINARY, *words, "--endpoint", cluster.server.url, env=os.environ | cluster.environment, ok=ok)


@each_way
def test_policies(cluster, tmp_path, way):
    name, file = f"p{uuid.uuid4().hex}", save(tmp_path / "policy", json.dumps(POLICY, indent=2) + "\n", way)
    admin(cluster, "policy", "set", name, file)
    assert "s3:GetObject" in admin(cluster, "policy", "info", name).stdout
    cluster.add_user(name)
    key = json.loads(admin(cluster, "key", "add", name, "--policy", file, "--json").stdout)
    assert "s3:GetObject" in admin(cluster, "key", "info", key["access_key"]).stdout


@each_way
def test_the_files_of_a_server(tmp_path, way):
    authority = Authority(tmp_path)
    ca = str(save(tmp_path / "ca", authority.file.read_text(), way))
    own = str(save(tmp_path / "own", authority.issue("cairn", for_server=True).read_text(), way))
    common = {
        "tls_certificate": [own],
        "tls_key": [own],
        "tls_client_ca": ca,
        "event_webhook": [f"hook={UNUSED}"],
        "event_ca": ca,
        "event_token_file": str(save(tmp_path / "tokens", "# for the hook\nhook=token\n", way)),
        "kms_key_file": str(save(tmp_path / "kms", f"# rotated: never\nphotos:{'k' * 32}\n", way)),
    }
    vault = {"vault_url": UNUSED, "vault_ca": ca, "vault_token_file": str(save(tmp_path / "token", "token\n", way))}
    for services in [vault, {"kes_url": UNUSED, "kes_ca": ca, "kes_identity": own}]:
        text = "".join(f"{name} = {json.dumps(value)}\n" for name, value in (common | services).items())
        config = save(tmp_path / "config", text, way)
        assert "valid" in run(BINARY, "config", "check", "--config", config).stdout
        assert ca in run(BINARY, "config", "show", "server", "--config", config).stdout


def test_a_kms_key_is_the_same_however_its_file_is_saved(store, tmp_path):
    text = f"photos:{secrets.token_hex(32)}\n"
    s3 = store.start("--kms-key-file", save(tmp_path / "kms", text)).client()
    s3.create_bucket(Bucket="photos")
    s3.put_object(Bucket="photos", Key="a", Body=b"plain", ServerSideEncryption="aws:kms", SSEKMSKeyId="photos")
    s3 = store.start("--kms-key-file", save(tmp_path / "kms", f"# keys\n{text}", "utf-16le")).client()
    assert s3.get_object(Bucket="photos", Key="a")["Body"].read() == b"plain"


def test_a_kms_key_file_without_keys_or_with_cr_line_ends_is_refused(tmp_path):
    keys = f"photos:{'k' * 32}\rlogs:{'l' * 32}\r"
    file = save(tmp_path / "kms", "")
    for text, problem in [("", "has no key"), ("# none yet\n", "has no key"), (keys, "LF line ends")]:
        file.write_bytes(text.encode())
        assert problem in run(BINARY, "config", "check", "--kms-key-file", file, ok=False).stderr
    file.write_bytes(f"{keys}\n".encode())
    assert "valid" in run(BINARY, "config", "check", "--kms-key-file", file).stdout


@pytest.mark.parametrize("variable", ["CAIRN_BOOTSTRAP_EXPECT", "CAIRN_ROOT_ACCESS_KEY"])
def test_variables_from_a_crlf_file_are_named(variable):
    environment = os.environ | {"CAIRN_ROOT_ACCESS_KEY": "root", "CAIRN_ROOT_SECRET_KEY": "s" * 8, variable: "333\r"}
    message = run(BINARY, "config", "check", env=environment, ok=False).stderr
    assert f"a carriage return ends the value of {variable}." in message and "CRLF" in message


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    with SecureServer(tmp_path_factory.mktemp("secure")) as server:
        yield server


@each_way
def test_certificates_to_trust(secure, cairn, way):
    ca = save("ca", secure.ca.read_text(), way)
    keys = {"AWS_ACCESS_KEY_ID": secure.root.access_key, "AWS_SECRET_ACCESS_KEY": secure.root.secret_key}
    assert b"root" in cairn("user", "list", "--endpoint", secure.url, "--ca", ca, env=keys)
    assert cairn("ls", "--endpoint", secure.url, "--ca", ca, env=keys) == b""


@each_way
@pytest.mark.parametrize("kind", ["x25519", "ed25519"])
def test_age_recipients_and_identities(cairn, b, way, kind):
    recipients = save("recipients", keygen("key", kind) + "\n", way)
    cairn("put", f"{b}/a", "--encrypt-to", recipients, input=b"plain")
    assert cairn("cat", f"{b}/a", "--identity", save("identity", Path("key").read_text(), way)) == b"plain"


@each_way
def test_aliases_and_aws_profiles(cairn, service, b, way):
    b["a"], keys = b"plain", service.keys
    cairn("alias", "set", "home", service.url, keys.access_key, input=f"{BOM}{keys.secret_key} \r\n".encode())
    aliases = cairn.home / ".config/cairn/aliases.toml"
    save(aliases, aliases.read_text(), way)
    assert cairn("cat", f"home/{b.name}/a") == b"plain"
    (cairn.home / ".aws").mkdir()
    text = f"[work]\naws_access_key_id = {keys.access_key}\naws_secret_access_key = {keys.secret_key}\n"
    save(cairn.home / ".aws/credentials", text, way)
    assert cairn("cat", f"{b}/a", "--profile", "work") == b"plain"


def test_the_key_that_signs_an_import_report(cluster, store, tmp_path):
    source = store.start()
    name = f"signed-{uuid.uuid4().hex}"
    source.client().create_bucket(Bucket=name)
    pem = run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256").stdout
    env = {"CAIRN_SOURCE_ACCESS_KEY": store.root.access_key, "CAIRN_SOURCE_SECRET_KEY": store.root.secret_key}
    report, key = tmp_path / "report", save(tmp_path / "key", pem, "utf-16le")
    flags = ["--endpoint", cluster.server.url, "--report", report, "--signing-key", key]
    run(BINARY, "import", source.url, name, *flags, env=os.environ | cluster.environment | env)
    run("openssl", "dgst", "-sha256", "-prverify", save(key, pem), "-signature", f"{report}.sig", report)


def test_a_broken_aws_file_is_not_taken_for_absent(cairn, b):
    b["a"] = b"plain"
    env = {"AWS_CONFIG_FILE": str(save("config", "[default]\nregion us-east-1\n"))}
    message = cairn.fails("cat", f"{b}/a", "--profile", "default", env=env)
    assert "config is not valid" in message and "line 2" in message
    # With keys and endpoint from the environment the command can do without it.
    out, warning = cairn.run("cat", f"{b}/a", env=env)
    assert out == b"plain" and "config is not valid" in warning


def test_other_encodings_are_refused_with_the_cause(cluster, tmp_path):
    file = save(tmp_path / "file", "")
    file.write_bytes("# Schlüssel\n".encode("latin-1"))
    for flag in ["--config", "--kms-key-file", "--event-token-file"]:
        assert f"{file}: line 1 is not UTF-8" in run(BINARY, "config", "check", flag, file, ok=False).stderr
    assert "line 1 is not UTF-8" in admin(cluster, "policy", "set", "latin", file, ok=False).stderr
    file.write_bytes(b"\x30\x82\x01\x0a")
    assert "DER" in run(BINARY, "config", "check", "--tls-certificate", file, "--tls-key", file, ok=False).stderr


class Generated:
    """A server that generates its cluster secret and root credentials."""

    def __init__(self, directory):
        self.directory, self.disk, self.server = directory, directory / "disk", None

    def arguments(self):
        self.port, self.rpc = free_port(), f"127.0.0.1:{free_port()}"
        return ["server", self.disk, "--reserve", "64MiB", "--listen", f"127.0.0.1:{self.port}", "--rpc", self.rpc]

    def start(self):
        self.server = Process(self.arguments(), {}, self.port, self.directory / "server.log")

    def root(self):
        lines = (self.disk / "root-credentials").read_text().splitlines()
        return Keys(*(line.split("=")[1] for line in lines[1:]))


@pytest.fixture
def generated(tmp_path):
    generated = Generated(tmp_path)
    generated.start()
    generated.server.stop()
    yield generated
    generated.server.kill()


def test_generated_secrets_survive_being_saved_by_an_editor(generated):
    texts = {name: (generated.disk / name).read_text() for name in ["cluster-secret", "root-credentials"]}
    root = generated.root()
    env = os.environ | {"CAIRN_ROOT_ACCESS_KEY": root.access_key, "CAIRN_ROOT_SECRET_KEY": root.secret_key}
    for way, comment in [("bom", ""), ("utf-16le", ""), ("crlf", "# copy this to each gateway\n")]:
        for name, text in texts.items():
            save(generated.disk / name, comment + text, way)
        generated.start()
        assert "root" in run(BINARY, "user", "list", "--endpoint", generated.server.url, env=env).stdout
        generated.server.stop()
        assert {name: (generated.disk / name).read_text() for name in texts} == texts


@pytest.mark.parametrize(
    "name, content, cause",
    [
        ("cluster-secret", b"cut off\n", "at least 16"),
        ("cluster-secret", b"\xff" * 65, "not UTF-8"),
        ("root-credentials", b"CAIRN_ROOT_ACCESS_KEY=abc\n", "no line CAIRN_ROOT_SECRET_KEY"),
    ],
)
def test_an_unusable_secret_stops_the_start_and_is_not_replaced(generated, name, content, cause):
    (generated.disk / name).write_bytes(content)
    message = run(BINARY, *generated.arguments(), ok=False, timeout=20).stderr
    assert name in message and cause in message
    assert (generated.disk / name).read_bytes() == content


SECRET = "0123456789abcdef" * 4
STRAY = {"bom": f"{BOM}{SECRET}\n", "comment": f"# names of the backup\r\n{SECRET}\r\n"}


def old_name(file_text, name):
    """The stored form of a name as release 0.1.0 derived it, which src/cli/client/src/names.rs describes."""
    key = hmac.digest(file_text.strip().encode(), b"cairn names v1", "sha256")
    padded = [segment.encode().ljust(-(-len(segment) // 16) * 16, b"/") for segment in name.split("/")]
    sealed = [AESGCMSIV(key).encrypt(bytes(12), segment, None) for segment in padded]
    return "/".join(base64.urlsafe_b64encode(segment).decode().rstrip("=") for segment in sealed)


@pytest.mark.parametrize("text, way", [(STRAY["bom"], None), (STRAY["comment"], None), (SECRET, "utf-16le")])
def test_new_names_are_encrypted_under_the_bare_names_key(cairn, b, text, way):
    cairn("put", f"{b}/taxes/a", "--encrypt-to", keygen("key"), "--names-key", save("names", text, way))
    assert b.keys() == [old_name(SECRET, "taxes/a")]


@pytest.mark.parametrize("written, now", [("bom", STRAY["bom"]), ("comment", STRAY["comment"]), ("bom", SECRET)])
def test_mirror_recognizes_names_under_the_old_derivation(cairn, b, written, now):
    names, recipient = ("--names-key", save("names", now)), keygen("key")
    # The same bucket has another folder under the bare secret.
    b.fill(old_name(STRAY[written], "taxes/gone"), old_name(SECRET, "other/a"))
    for seed, name in enumerate(["a", "sub/b", "sub/c"]):
        make_file(Path("src", name), 20, seed)
    up = ("mirror", "src", f"{b}/taxes", "--encrypt-to", recipient, *names)
    assert "old form of --names-key" in cairn.run(*up)[1]
    expected = [old_name(STRAY[written], f"taxes/{name}") for name in ["a", "sub/b", "sub/c"]]
    assert sorted(b.keys()) == sorted([*expected, old_name(SECRET, "other/a")])
    assert cairn.json(*up) == []
    cairn("mirror", f"{b}/taxes", "out", "--identity", "key", *names)
    assert tree(Path("out")) == tree(Path("src"))
    assert [line["name"] for line in cairn.json("ls", f"{b}/other/", *names)] == ["a"]
    assert "different forms" in cairn.fails("mirror", f"{b}/taxes", f"{b}/other", *names)
