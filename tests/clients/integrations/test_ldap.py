"""People of a directory get temporary credentials by name and password: OpenLDAP's server, asked by MinIO's client."""

import contextlib
import json
import os
import pathlib
import re
import shlex
import socket
import subprocess
import sys
import textwrap
import time

import pytest
import requests
from minio import Minio
from minio.credentials import LdapIdentityProvider

from conftest import BINARY, free_port
from harness.expect import error
from harness.pages import DOCS
from harness.pki import Authority
from s3.access.test_iam import client_of, document
from s3.encryption.test_secrets import Store
from harness.tools import eventually, run, wait_for_log

UNPACKED = pathlib.Path(f"{sys.prefix}-slapd")
BASE = "dc=example,dc=org"

CONFIGURATION = """
    include {root}/etc/ldap/schema/core.schema
    include {root}/etc/ldap/schema/cosine.schema
    include {root}/etc/ldap/schema/inetorgperson.schema
    include {root}/etc/ldap/schema/nis.schema
    {more}
    modulepath {root}/usr/lib/ldap
    moduleload back_mdb
    pidfile {directory}/pid
    access to attrs=userPassword by anonymous auth by * none
    access to * by dn.exact="cn=reader,dc=example,dc=org" read by * none
    database mdb
    suffix "dc=example,dc=org"
    directory {directory}/data
"""

PEOPLE = """
    dn: dc=example,dc=org
    objectClass: domain
    dc: example

    dn: cn=reader,dc=example,dc=org
    objectClass: organizationalRole
    objectClass: simpleSecurityObject
    cn: reader
    userPassword: looks people up

    dn: uid=anna,dc=example,dc=org
    objectClass: inetOrgPerson
    uid: anna
    uid: a.example
    mail: anna@example.org
    cn: Anna
    sn: Example
    userPassword: annas password

    dn: uid=bert,dc=example,dc=org
    objectClass: inetOrgPerson
    uid: bert
    cn: Bert
    sn: Example
    userPassword: berts password

    dn: uid=carla,dc=example,dc=org
    objectClass: inetOrgPerson
    uid: carla
    mail: carla@example.org
    mail: bert
    cn: Carla
    sn: Example
    userPassword: carlas password

    dn: cn=readonly,dc=example,dc=org
    objectClass: groupOfNames
    cn: readonly
    member: uid=carla,dc=example,dc=org
    member: uid=anna,dc=example,dc=org

    dn: cn=cooks,dc=example,dc=org
    objectClass: groupOfNames
    cn: cooks
    member: uid=anna,dc=example,dc=org
    member: uid=bert,dc=example,dc=org

    dn: cn=barred,dc=example,dc=org
    objectClass: posixGroup
    cn: barred
    gidNumber: 1
    memberUid: anna

    dn: cn=readwrite,dc=example,dc=org
    objectClass: posixGroup
    cn: readwrite
    gidNumber: 2
    memberUid: bert
"""


@contextlib.contextmanager
def slapd(path, more="", entries=(), base=BASE):
    """The URL of a server with these further lines of configuration and further entries, whose suffix is `base`."""
    if not UNPACKED.exists():
        pytest.skip("slapd is not installed")
    (path / "data").mkdir()
    configuration = textwrap.dedent(CONFIGURATION.format(root=UNPACKED, directory=path, more=more))
    (path / "slapd.conf").write_text(configuration.replace(BASE, base))
    (path / "people.ldif").write_text("\n".join([textwrap.dedent(PEOPLE).lstrip(), *entries]).replace(BASE, base))
    libraries = [*UNPACKED.glob("usr/lib/*-linux-gnu*"), UNPACKED / "usr/lib/ldap"]
    environment = os.environ | {"LD_LIBRARY_PATH": ":".join(map(str, libraries))}
    configured = ["-f", str(path / "slapd.conf")]
    server = UNPACKED / "usr/sbin/slapd"
    subprocess.run([server, "-Ta", "-q", *configured, "-l", str(path / "people.ldif")], env=environment, check=True)
    port = free_port()
    child = subprocess.Popen([server, "-d0", *configured, "-h", f"ldap://127.0.0.1:{port}"], env=environment)
    try:
        eventually(lambda: is_listening(port))
        yield f"ldap://127.0.0.1:{port}"
    finally:
        child.terminate()
        child.wait(20)


def is_listening(port):
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    with slapd(tmp_path_factory.mktemp("slapd")) as url:
        yield url


@pytest.fixture
def start(tmp_path):
    """Starts a server of its own with a directory's URL and further flags."""
    store = Store(tmp_path)
    store.disks = store.disks[:1]

    def start(url, *flags, **variables):
        store.environment |= {"CAIRN_LDAP_BIND_PASSWORD": "looks people up"} | variables
        store.service = store.start("--ldap-url", url, "--ldap-user-base", BASE, *flags)
        return store

    yield start
    store.stop()


@pytest.fixture(scope="module")
def store(directory, tmp_path_factory):
    store = Store(tmp_path_factory.mktemp("ldap"))
    store.environment["CAIRN_LDAP_BIND_PASSWORD"] = "looks people up"
    flags = ("--ldap-url", directory, "--ldap-bind-dn", f"cn=reader,{BASE}", "--ldap-user-base", BASE)
    store.service = store.start(*flags)
    s3 = store.service.client()
    s3.create_bucket(Bucket="shared")
    s3.put_object(Bucket="shared", Key="a", Body=b"x")
    yield store
    for process in store.processes:
        process.stop()


def ask(store, name, password):
    asked = {"LDAPUsername": name, "LDAPPassword": password}
    form = {"Action": "AssumeRoleWithLDAPIdentity", "Version": "2011-06-15", **asked}
    return requests.post(store.service.url, data=form)


def test_who_signs_in_has_the_policies_that_groups_name(store):
    provider = LdapIdentityProvider(store.service.url, "anna", "annas password")
    client = Minio(store.service.url.removeprefix("http://"), credentials=provider, secure=False, region="us-east-1")
    assert client.get_object("shared", "a").read() == b"x"
    with pytest.raises(Exception, match="AccessDenied"):
        client.remove_object("shared", "a")


def test_withheld_forms_from_one_address_block_no_login_from_another(store):
    head = b"POST /?Action=AssumeRoleWithLDAPIdentity HTTP/1.1\r\nHost: localhost\r\n"
    head += b"Content-Length: 1000\r\nExpect: 100-continue\r\n\r\n"
    with contextlib.ExitStack() as stack:
        statuses = []
        for _ in range(300):
            connection = socket.create_connection(("127.0.0.1", store.service.port), 60, ("127.0.0.2", 0))
            stack.enter_context(connection).sendall(head)
            statuses.append(connection.recv(4096).split()[1])
        assert "<Credentials>" in ask(store, "anna", "annas password").text
    # STS reports throttling with 400.
    assert set(statuses) == {b"100", b"400"}


@pytest.mark.parametrize(
    "name, password",
    [("anna", "berts password"), ("anna", ""), ("nobody", "x"), ("*", "annas password"), ("anna)(uid=*", "x"), ("bert", "berts password")],
)
def test_nobody_else_gets_anything(store, name, password):
    answer = ask(store, name, password)
    assert answer.status_code in (400, 403) and "<Credentials>" not in answer.text, answer.text
    if name == "bert":
        assert "policy" in answer.text, "he is who he says, and no group of his has the name of one"


READER = ("--ldap-bind-dn", f"cn=reader,{BASE}")


def test_no_spelling_or_alias_of_a_name_escapes_a_group_that_denies(directory, start):
    filters = ("--ldap-user-filter", "(|(uid=%s)(mail=%s))", "--ldap-group-filter", "(|(member=%d)(memberUid=%s))")
    store = start(directory, *READER, *filters)
    s3 = store.service.client()
    s3.create_bucket(Bucket="shared")
    for key in ("open", "barred"):
        s3.put_object(Bucket="shared", Key=key, Body=b"x")
    deny = {"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::shared/barred"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [deny]})
    client_of(store.service, "iam", store.root).create_policy(PolicyName="barred", PolicyDocument=policy)
    for name in ["anna", "ANNA", " anna", "\N{FULLWIDTH LATIN SMALL LETTER A}nna", "a.example", "Anna@example.org"]:
        provider = LdapIdentityProvider(store.service.url, name, "annas password")
        client = Minio(store.service.url.removeprefix("http://"), credentials=provider, secure=False, region="us-east-1")
        assert client.get_object("shared", "open").read() == b"x"
        with pytest.raises(Exception, match="AccessDenied"):
            client.get_object("shared", "barred")

    # Carla's `mail` has Bert's name, and nothing shows whether a group with that member is his or hers.
    refused = ask(store, "carla", "carlas password")
    assert refused.status_code == 403 and "make that name unique" in refused.text
    assert "unique" not in ask(store, "carla", "a wrong password").text


def test_a_name_that_cannot_be_read_from_the_directory_is_not_guessed(start, tmp_path):
    with slapd(tmp_path, "access to attrs=uid by * search") as url:
        store = start(url, *READER, "--ldap-group-filter", "(|(member=%d)(memberUid=%s))")
        assert "IDPCommunicationError" in ask(store, "ANNA", "annas password").text
    wait_for_log(tmp_path / "server.log", "let ldap_bind_dn read them")


def test_a_bind_error_is_logged_and_starttls_satisfies_a_directory_that_demands_tls(start, tmp_path):
    authority = Authority(tmp_path)
    pem = authority.issue("directory", for_server=True)
    more = [f"TLSCertificateFile {pem}", f"TLSCertificateKeyFile {pem}", "security simple_bind=128"]
    more += ["access to attrs=userPassword by anonymous auth", "access to * by * read"]
    with slapd(tmp_path, "\n    ".join(more)) as url:
        refused = ask(start(url), "anna", "annas password")
        wait_for_log(tmp_path / "server.log", "confidentialityRequired")
        assert "IDPCommunicationError" in refused.text
        untrusting = start(url, "--ldap-starttls=on")
        assert "IDPCommunicationError" in ask(untrusting, "anna", "annas password").text
        store = start(url, "--ldap-starttls=on", SSL_CERT_FILE=str(authority.file))
        assert "<Credentials>" in ask(store, "anna", "annas password").text
        logged = (tmp_path / "server.log").read_text().count("LDAP")
        assert ask(store, "anna", "wrong").status_code == 403
        store.stop()
        assert (tmp_path / "server.log").read_text().count("LDAP") == logged, "a wrong password is no warning"


def test_starttls_never_falls_back_to_plain_text(directory, start, tmp_path):
    store = start(directory, *READER, "--ldap-starttls=on")
    assert "IDPCommunicationError" in ask(store, "anna", "annas password").text
    wait_for_log(tmp_path / "server.log", "StartTLS")


def test_a_directory_that_does_not_answer_is_told_and_no_password_is_logged(store, directory):
    log = b"".join(path.read_bytes() for path in store.directory.glob("*.log"))
    assert b"annas password" not in log and b"looks people up" not in log
    gone = store.start("--ldap-url", "ldap://127.0.0.1:1", "--ldap-user-base", BASE)
    store.service = gone
    begun = time.monotonic()
    assert "IDPCommunicationError" in ask(store, "anna", "annas password").text
    assert time.monotonic() - begun < 15


def test_policies_see_the_login_name_as_the_directory_spells_it(directory, start):
    store = start(directory, *READER)
    store.service.client().create_bucket(Bucket="homes")
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::homes/${ldap:username}"}
    for key in ("anna", "bert"):
        store.service.client().put_object(Bucket="homes", Key=key, Body=b"x")
    store.service.client().put_bucket_policy(Bucket="homes", Policy=json.dumps({"Version": "2012-10-17", "Statement": deny}))
    provider = LdapIdentityProvider(store.service.url, "ANNA", "annas password")
    client = Minio(store.service.url.removeprefix("http://"), credentials=provider, secure=False, region="us-east-1")
    assert client.get_object("homes", "bert").read() == b"x"
    with pytest.raises(Exception, match="AccessDenied"):
        client.get_object("homes", "anna")

    # The directory accepts this spelling, but Cairn cannot tell which of the user's names it stands for.
    wide = "\N{FULLWIDTH LATIN SMALL LETTER A}nna"
    provider = LdapIdentityProvider(store.service.url, wide, "annas password")
    client = Minio(store.service.url.removeprefix("http://"), credentials=provider, secure=False, region="us-east-1")
    with pytest.raises(Exception, match="AccessDenied"):
        client.get_object("homes", "anna")
    homes = document("Allow", "s3:PutObject", "arn:aws:s3:::homes/${ldap:username}")
    client_of(store.service, "iam", store.root).create_policy(PolicyName="cooks", PolicyDocument=homes)
    assert "as the directory spells it" in ask(store, wide, "annas password").text


def unit(name):
    return f"dn: ou={name},{BASE}\nobjectClass: organizationalUnit\nou: {name}\n"


def person(name):
    attributes = f"objectClass: inetOrgPerson\nuid: {name}\ncn: {name}\nsn: {name}\nuserPassword: secret\n"
    return f"dn: uid={name},ou=people,{BASE}\n{attributes}"


def group(name, *members):
    attributes = "".join(f"member: uid={member},ou=people,{BASE}\n" for member in members)
    return f"dn: cn={name},ou=groups,{BASE}\nobjectClass: groupOfNames\ncn: {name}\n{attributes}"


def test_the_command_of_the_guide_finds_all_groups_or_says_why_not(tmp_path):
    base, guide = "dc=example,dc=com", (DOCS / "guide/access.md").read_text()
    entries = [unit("people"), unit("groups"), *map(person, ["spaced", "paged", "beyond", "hidden", "alone"])]
    entries += [group(f"g{number}", "beyond", *["paged"] * (number < 500)) for number in range(600)]
    entries += [group("S3 Users", "spaced", "paged", "beyond", "hidden"), group("unreadable", "hidden")]
    # Without pages, the limit is OpenLDAP's default of 500.
    more = ["sizelimit size.prtotal=600", f'access to dn="cn=unreadable,ou=groups,{BASE}" attrs=cn by * none']
    store = Store(tmp_path)
    store.disks = store.disks[:1]
    store.environment["CAIRN_LDAP_BIND_PASSWORD"] = "looks people up"
    with slapd(tmp_path, "\n    ".join(more), entries, base) as url, contextlib.ExitStack() as stack:
        stack.callback(store.stop)
        flags = re.search(r"cairn server DIR\.\.\. (--ldap-url .*)", guide.replace("\\\n", ""))[1]
        store.service = store.start(*shlex.split(flags.replace("ldaps://ldap.example.com", url)))
        (tmp_path / "policy.json").write_text(document("Allow", "s3:GetObject"))

        def set_policy(name, ok):
            command = [BINARY, "policy", "set", name, tmp_path / "policy.json", "--endpoint", store.service.url]
            return run(*command, env=os.environ | store.environment, ok=ok)

        set_policy("S3+Users", ok=True)
        for name, expected in [
            ("spaced", "<Credentials>"),
            ("paged", "<Credentials>"),
            ("beyond", "Raise its size limit"),
            ("hidden", "shows no cn"),
            ("alone", "Check --ldap-group-base"),
        ]:
            assert expected in ask(store, name, "secret").text, name
        assert "name the policy S3+Users" in set_policy("S3 Users", ok=False).stderr


def test_groups_behind_a_referral_are_not_taken_for_none(start, tmp_path):
    referral = f"dn: ou=emea,{BASE}\nobjectClass: referral\nobjectClass: extensibleObject\nou: emea\n"
    referral += f"ref: ldap://127.0.0.1:1/ou=emea,{BASE}\n"
    with slapd(tmp_path, entries=[referral]) as url:
        refused = ask(start(url, *READER), "anna", "annas password")
    assert refused.status_code == 403 and "a base without referrals" in refused.text
