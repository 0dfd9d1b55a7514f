"""People of a directory get temporary credentials by name and password: OpenLDAP's server, asked by MinIO's client."""

import os
import pathlib
import subprocess
import sys
import textwrap
import time

import pytest
import requests
from minio import Minio
from minio.credentials import LdapIdentityProvider

from conftest import free_port
from expect import error
from test_secrets import Store

UNPACKED = pathlib.Path(f"{sys.prefix}-slapd")
BASE = "dc=example,dc=org"

CONFIGURATION = """
    include {root}/etc/ldap/schema/core.schema
    include {root}/etc/ldap/schema/cosine.schema
    include {root}/etc/ldap/schema/inetorgperson.schema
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
    cn: Anna
    sn: Example
    userPassword: annas password

    dn: uid=bert,dc=example,dc=org
    objectClass: inetOrgPerson
    uid: bert
    cn: Bert
    sn: Example
    userPassword: berts password

    dn: cn=readonly,dc=example,dc=org
    objectClass: groupOfNames
    cn: readonly
    member: uid=anna,dc=example,dc=org

    dn: cn=cooks,dc=example,dc=org
    objectClass: groupOfNames
    cn: cooks
    member: uid=anna,dc=example,dc=org
    member: uid=bert,dc=example,dc=org
"""


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    if not UNPACKED.exists():
        pytest.skip("slapd is not installed")
    path = tmp_path_factory.mktemp("slapd")
    (path / "data").mkdir()
    (path / "slapd.conf").write_text(textwrap.dedent(CONFIGURATION.format(root=UNPACKED, directory=path)))
    (path / "people.ldif").write_text(textwrap.dedent(PEOPLE).lstrip())
    libraries = [*UNPACKED.glob("usr/lib/*-linux-gnu*"), UNPACKED / "usr/lib/ldap"]
    environment = os.environ | {"LD_LIBRARY_PATH": ":".join(map(str, libraries))}
    configured = ["-f", str(path / "slapd.conf")]
    server = UNPACKED / "usr/sbin/slapd"
    subprocess.run([server, "-Ta", *configured, "-l", str(path / "people.ldif")], env=environment, check=True)
    port = free_port()
    child = subprocess.Popen([server, "-d0", *configured, "-h", f"ldap://127.0.0.1:{port}"], env=environment)
    yield f"ldap://127.0.0.1:{port}"
    child.terminate()
    child.wait(20)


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


@pytest.mark.parametrize(
    "name, password",
    [("anna", "berts password"), ("anna", ""), ("nobody", "x"), ("*", "annas password"), ("anna)(uid=*", "x"), ("bert", "berts password")],
)
def test_nobody_else_gets_anything(store, name, password):
    answer = ask(store, name, password)
    assert answer.status_code in (400, 403) and "<Credentials>" not in answer.text, answer.text
    if name == "bert":
        assert "policy" in answer.text, "he is who he says, and no group of his has the name of one"


def test_a_directory_that_does_not_answer_is_told_and_no_password_is_logged(store, directory):
    log = b"".join(path.read_bytes() for path in store.directory.glob("*.log"))
    assert b"annas password" not in log and b"looks people up" not in log
    gone = store.start("--ldap-url", "ldap://127.0.0.1:1", "--ldap-user-base", BASE)
    store.service = gone
    begun = time.monotonic()
    assert "IDPCommunicationError" in ask(store, "anna", "annas password").text
    assert time.monotonic() - begun < 15
