"""OpenID Connect providers that are made by way of IAM, and what a gateway does not fetch for them."""

import base64
import http.server
import json
import socket
import ssl
import threading
import time

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from harness import pki
from conftest import Cluster
from harness.expect import error
from s3.access.test_abac import OWN_TEAM, new_role, statement, writes
from s3.access.test_iam import ACCOUNT, client_of, tags
from s3.access.test_sessions import client, trust, web_identity
from harness.tools import eventually

ASSUME = "sts:AssumeRoleWithWebIdentity"
TAGS = "https://aws.amazon.com/tags"
KEY = rsa.generate_private_key(65537, 2048)


def encoded(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def token(issuer, **claims):
    claims = {"iss": issuer, "sub": "blue", "aud": "s3", "exp": int(time.time()) + 3600} | claims
    text = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims))
    return f"{text}.{encoded(KEY.sign(text.encode(), padding.PKCS1v15(), hashes.SHA256()))}"


def thumbprint(file):
    return pki.read(file).fingerprint(hashes.SHA1()).hex()


class Documents(http.server.BaseHTTPRequestHandler):
    """Each path is an issuer. One answer serves as its discovery document and as its keys."""

    def do_GET(self):
        issuer = self.server.url + self.path.split("/.well-known")[0]
        key = {"kty": "RSA", "e": "AQAB", "n": encoded(KEY.public_key().public_numbers().n.to_bytes(256, "big"))}
        keys = "https://127.0.0.2" if self.path.startswith("/inward") else issuer
        body = json.dumps({"issuer": issuer, "jwks_uri": keys, "keys": [key]}).encode()
        if self.path == "/moved":
            body = b""
        self.send_response(200 if body else 302)
        self.send_header("Location", "/elsewhere")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """It sends its certificate, its authority's, and that of an authority that has signed neither."""
    authority, stranger = (pki.Authority(tmp_path_factory.mktemp("pki")) for _ in range(2))
    leaf = authority.issue("site", for_server=True)
    leaf.write_bytes(leaf.read_bytes() + authority.file.read_bytes() + stranger.file.read_bytes())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(leaf)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Documents) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.url = f"https://127.0.0.1:{server.server_port}"
        server.leaf, server.authority, server.stranger = leaf, authority.file, stranger.file
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def near(tmp_path_factory):
    """A cluster that may reach it."""
    cluster = Cluster(tmp_path_factory.mktemp("providers"), disks=1, CAIRN_OIDC_NETWORK="127.0.0.1/32")
    client_of(cluster.gateway, "s3", cluster.root).create_bucket(Bucket="teams")
    yield cluster
    cluster.stop()


@pytest.fixture
def iam(near):
    return client_of(near.gateway, "iam", near.root)


def register(iam, url, *pinned, actions=(ASSUME, "sts:TagSession")):
    """What names a new provider, and a role that trusts it."""
    made = iam.create_open_id_connect_provider(Url=url, ClientIDList=["s3"], ThumbprintList=[*map(thumbprint, pinned)])
    arn = made["OpenIDConnectProviderArn"]
    trusted = trust({"Federated": arn}, actions, StringEquals={f"{url.removeprefix('https://')}:sub": "blue"})
    role = new_role(iam, trusted, OWN_TEAM, statement("s3:*", "arn:aws:s3:::teams/${jwt:sub}"), team="red")
    return {"OpenIDConnectProviderArn": arn}, role


def test_a_provider_is_made_changed_and_deleted(iam):
    url, arn = "https://id.example.com/a/", f"arn:aws:iam::{ACCOUNT}:oidc-provider/id.example.com/a/"
    made = iam.create_open_id_connect_provider(Url=url, ClientIDList=["a", "b"], Tags=tags(a="1"))
    named = {"OpenIDConnectProviderArn": arn}
    assert (made["OpenIDConnectProviderArn"], made["Tags"]) == (arn, tags(a="1"))
    assert {"Arn": arn} in iam.list_open_id_connect_providers()["OpenIDConnectProviderList"]
    for added in "bc":
        iam.add_client_id_to_open_id_connect_provider(**named, ClientID=added)
    iam.remove_client_id_from_open_id_connect_provider(**named, ClientID="a")
    iam.update_open_id_connect_provider_thumbprint(**named, ThumbprintList=["a" * 40])
    with error("InvalidInput", 400):
        iam.tag_open_id_connect_provider(**named, Tags=tags(A="2"))
    iam.untag_open_id_connect_provider(**named, TagKeys=["a"])
    iam.tag_open_id_connect_provider(**named, Tags=tags(A="2"))
    shown = iam.get_open_id_connect_provider(**named)
    assert (shown["Url"], shown["ClientIDList"], shown["ThumbprintList"]) == (url[8:], ["b", "c"], ["a" * 40])
    assert shown["Tags"] == iam.list_open_id_connect_provider_tags(**named)["Tags"] == tags(A="2")
    with error("EntityAlreadyExists", 409):
        iam.create_open_id_connect_provider(Url=url)
    with error("LimitExceeded", 409):
        iam.update_open_id_connect_provider_thumbprint(**named, ThumbprintList=["a" * 40] * 6)
    for wrong in ("http://a", "https://", "https://a@b", "https://a?b", "https://a/../b", "https://a/" + "b" * 250):
        with error("ValidationError", 400):
            iam.create_open_id_connect_provider(Url=wrong)
    iam.delete_open_id_connect_provider(**named)
    with error("NoSuchEntity", 404):
        iam.get_open_id_connect_provider(**named)


def test_its_tokens_give_a_role_that_names_it_and_nothing_else(near, iam, site):
    url, other = f"{site.url}/one", f"{site.url}/other"
    named, role = register(iam, url, site.authority)
    register(iam, other, site.authority)
    session = web_identity(near, token(url), **role)
    assert writes(near.gateway, session, "teams") == ["red"], "jwt:sub is the operator's provider's alone"
    for wrong, asked in ((token(url, policy="readwrite"), {}), (token(other), role), (token(url, sub="eve"), role)):
        with error("AccessDenied", 403):
            web_identity(near, wrong, **asked)
    for wrong in (token(url, aud="another"), token(url, azp="another"), token(f"{site.url}/unknown"), token(url)[:-10] + "A" * 10):
        with error("InvalidIdentityToken", 400):
            web_identity(near, wrong, **role)
    iam.remove_client_id_from_open_id_connect_provider(**named, ClientID="s3")
    with error("InvalidIdentityToken", 400):
        web_identity(near, token(url), **role)
    iam.delete_open_id_connect_provider(**named)
    register(iam, url, site.authority)
    with error("InvalidAccessKeyId", 403):
        client(near.gateway, "s3", session["Credentials"]).put_object(Bucket="teams", Key="red")


def test_no_role_is_for_all_of_github(iam):
    github = "token.actions.githubusercontent.com"
    principal = {"Federated": f"arn:aws:iam::{ACCOUNT}:oidc-provider/{github}"}
    with error("MalformedPolicyDocument", 400):
        new_role(iam, trust(principal, [ASSUME], StringEquals={f"{github}:aud": "s3"}), OWN_TEAM)
    subject = f"{github}:sub"
    good, bare = trust(principal, [ASSUME], StringLike={subject: "repo:ours/app:*"}), trust(principal, [ASSUME])
    for wide in [
        *(trust(principal, [ASSUME], StringLike={subject: ["repo:ours/app:*", any]}) for any in ("*", "repo:*", "repo:*/*:*")),
        *(trust(principal, [ASSUME], StringLike={subject: any}) for any in ("repo:*/app:*", "repo:*:environment:prod", "*:prod")),
        *(trust(principal, [ASSUME], StringLike={subject: any}) for any in ("repo:ours*", "repo:our?/app:*", "repo:ours-*/app:*")),
        *(trust(principal, [ASSUME], StringLike={subject: any}) for any in ("repository_owner:*", "repository_owner_id:12*")),
        trust(principal, [ASSUME], StringNotEquals={subject: "repo:theirs/app:pull_request"}),
        trust(principal, [ASSUME], Null={subject: "false"}),
        trust(principal, [ASSUME], StringEquals={f"{github}:aud": subject}),
        bare.replace("/", "\\/"),
        json.dumps({"Statement": json.loads(good)["Statement"] + json.loads(bare)["Statement"]}),
    ]:
        with error("MalformedPolicyDocument", 400) as caught:
            new_role(iam, wide, OWN_TEAM)
        assert "narrows" in str(caught.value)
    new_role(iam, good, OWN_TEAM)
    narrow = ["repo:ours/*", "repo:ours@12/app*", "repository_owner:ours", "repository_owner_id:12:*"]
    new_role(iam, trust(principal, [ASSUME], StringLike={subject: narrow}), OWN_TEAM)


def test_a_token_brings_session_tags(near, iam, site):
    url = f"{site.url}/tags"
    _, role = register(iam, url, site.leaf)
    nested = {TAGS: {"principal_tags": {"team": ["blue"]}, "transitive_tag_keys": ["team"]}}
    for claims in (nested, {f"{TAGS}/principal_tags/team": "blue"}):
        assert writes(near.gateway, web_identity(near, token(url, **claims), **role), "teams") == ["blue"]
    for wrong in ("text", {"principal_tags": {"team": ["red", "blue"]}}, {"principal_tags": {"team": ["*"]}}):
        with error("InvalidIdentityToken", 400):
            web_identity(near, token(url, **{TAGS: wrong}), **role)
    _, role = register(iam, url + "2", site.leaf, actions=ASSUME)
    with error("AccessDenied", 403):
        web_identity(near, token(url + "2", **nested), **role)


def test_keys_come_by_no_unknown_certificate_no_redirect_and_from_no_private_address(near, iam, site):
    for path, *pinned in (["none"], ["stranger", site.stranger], ["moved", site.leaf], ["inward", site.leaf]):
        _, role = register(iam, f"{site.url}/{path}", *pinned)
        with error("IDPCommunicationError", 400):
            web_identity(near, token(f"{site.url}/{path}"), **role)
    assert eventually(lambda: "127.0.0.2 is neither public" in near.gateway.log.read_text())


def test_an_authority_of_the_system_needs_no_thumbprint(site, tmp_path):
    cluster = Cluster(tmp_path, disks=1, CAIRN_OIDC_NETWORK="127.0.0.1", SSL_CERT_FILE=str(site.authority))
    try:
        _, role = register(client_of(cluster.gateway, "iam", cluster.root), site.url)
        assert web_identity(cluster, token(site.url), **role)["SubjectFromWebIdentityToken"] == "blue"
    finally:
        cluster.stop()


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "2130706433", "[::ffff:127.0.0.1]"])
def test_by_default_nothing_on_this_machine_is_asked(cluster, host):
    iam = client_of(cluster.gateway, "iam", cluster.root)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"https://{host}:{listener.getsockname()[1]}"
        arn = iam.create_open_id_connect_provider(Url=url)["OpenIDConnectProviderArn"]
        try:
            with error("IDPCommunicationError", 400):
                web_identity(cluster, token(url))
        finally:
            iam.delete_open_id_connect_provider(OpenIDConnectProviderArn=arn)
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()
