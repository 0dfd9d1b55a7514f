"""The ways into the console and out of it: OpenID Connect, a port of its own, CSRF tokens, logins that end."""

import base64
import contextlib
import hashlib
import re
import time
import uuid
from urllib.parse import parse_qs, urlparse

import flask
import oidc_provider_mock
import pytest
import requests
from playwright.sync_api import expect

from harness.browser import chromium, log_in, look, window  # noqa: F401
from conftest import Cluster, Process, Service, free_port
from s3.access.test_iam import client_of, document

HOME = "/_cairn/console"


@pytest.fixture(scope="module")
def provider():
    """On another site than the console. It knows nothing of PKCE and takes any secret, so both are checked here."""
    users = [
        oidc_provider_mock.User(sub="u-1", claims={"policy": "readwrite", "preferred_username": "bob"}),
        oidc_provider_mock.User(sub="admin", claims={"policy": "lists-users"}),
        oidc_provider_mock.User(sub="distributed", claims={"_claim_names": {"policy": "src1"}}),
        oidc_provider_mock.User(sub="carla", claims={}),
        oidc_provider_mock.User(sub="large", claims={"policy": "readwrite", "groups": ["g" * 13_000]}),
        oidc_provider_mock.User(sub="grouped", claims={"policy": "readwrite", "groups": [str(uuid.uuid4()) for _ in range(200)]}),
    ]
    with oidc_provider_mock.run_server_in_thread(user_claims=users, require_nonce=True) as server:
        challenges = []

        @server.app.before_request
        def check():
            request = flask.request
            if request.path == "/oauth2/authorize":
                assert request.args["code_challenge_method"] == "S256"
                challenges.append(request.args["code_challenge"])
            if request.path == "/oauth2/token":
                digest = hashlib.sha256(request.form["code_verifier"].encode()).digest()
                assert base64.urlsafe_b64encode(digest).decode().rstrip("=") == challenges[-1]
                assert (request.authorization.username, request.authorization.password) == ("console", "hush")

        yield f"http://localhost:{server.server_port}"


@pytest.fixture(scope="module")
def store(provider, tmp_path_factory):
    oidc = {"CAIRN_OIDC_ISSUER": provider, "CAIRN_OIDC_CLIENT_ID": "console,cli", "CAIRN_OIDC_CLIENT_SECRET": "hush"}
    store = Cluster(tmp_path_factory.mktemp("login"), disks=1, **oidc)
    s3 = Service(store.server.url, store.server.port, store.root, store).client()
    s3.create_bucket(Bucket="photos")
    s3.put_object(Bucket="photos", Key="a", Body=b"stones")
    yield store
    store.stop()


@pytest.fixture
def gateway(store, tmp_path):
    """Starts one more, which has counted no attempts to log in."""
    with contextlib.ExitStack() as stack:

        def start(*flags):
            port = free_port()
            arguments = ["gateway", "--listen", f"127.0.0.1:{port}", "--join", f"127.0.0.1:{store.rpc}", *flags]
            process = Process(arguments, store.environment, port, tmp_path / f"{port}.log")
            stack.callback(process.stop)
            return process.url

        yield start


def at_provider(url, form, change=lambda asked: asked):
    """A client that has been to the provider, and the address to which it is sent back."""
    client = requests.Session()
    asked = client.post(f"{url}{HOME}/oidc", headers={"origin": url}).headers["refresh"].removeprefix("0; url=")
    return client, requests.post(change(asked), data=form, allow_redirects=False).headers["location"]


def share(page):
    page.goto(f"{HOME}/object?bucket=photos&key=a")
    page.get_by_role("button", name="Create link").click()
    return page.get_by_label("Shared link", exact=True).input_value()


def test_the_provider_vouches_for_who_has_no_key(chromium, gateway):
    with window(chromium, gateway()) as page:
        page.route("https://cdn.jsdelivr.net/**", lambda route: route.abort())
        page.goto(f"{HOME}/objects?bucket=photos")
        look(page, "login-oidc")
        page.get_by_role("button", name="Continue with localhost").click()
        page.get_by_role("button", name="u-1").first.click()
        expect(page.get_by_role("heading", name="photos")).to_be_visible()
        expect(page.get_by_title("Logged in as")).to_have_text("bob")
        link = share(page)
        assert requests.get(link).content == b"stones"
        assert int(parse_qs(urlparse(link).query)["X-Amz-Expires"][0]) <= 12 * 3600, "it ends with the login"
        assert [page.goto(f"{HOME}/{path}").status for path in ["users", "cluster", "audit"]] == [403] * 3


@pytest.mark.full
def test_a_user_in_200_groups_logs_in_and_out(chromium, gateway):
    with window(chromium, gateway()) as page:
        page.route("https://cdn.jsdelivr.net/**", lambda route: route.abort())
        page.goto(f"{HOME}/objects?bucket=photos")
        page.get_by_role("button", name="Continue with localhost").click()
        page.get_by_role("button", name="grouped").first.click()
        expect(page.get_by_role("heading", name="photos")).to_be_visible()
        assert requests.get(share(page)).content == b"stones"
        page.get_by_role("button", name="Log out").click()
        expect(page.get_by_role("button", name="Continue with localhost")).to_be_visible()
        assert not [cookie for cookie in page.context.cookies() if cookie["name"].startswith("cairn-console")]


def test_a_login_begun_at_one_gateway_ends_at_another_and_only_once(store, gateway):
    iam = client_of(Service(store.server.url, store.server.port, store.root, store), "iam", store.root)
    iam.create_policy(PolicyName="lists-users", PolicyDocument=document("Allow", "iam:ListUsers"))
    first, second = gateway(), gateway()
    client, back = at_provider(first, {"sub": "admin"})
    attempt = client.cookies.get_dict()
    assert requests.get(back).status_code == 403, "in another browser"
    assert client.get(back.replace("state=", "state=x")).status_code == 403
    assert client.get(back.replace(first, second)).status_code == 200
    assert [client.get(f"{first}{HOME}/{path}").status_code for path in ["users", "groups"]] == [200, 403]
    again = requests.get(back, cookies=attempt)
    assert not again.ok and not again.cookies


def test_the_cookies_of_other_applications_block_no_login(store):
    url = store.gateway.url

    def cookies(jar):
        own = "; ".join(f"{name}={value}" for name, value in jar.items())
        return {"cookie": "city=Zürich; ".encode() + own.encode() + b"; latin=\xfc"}

    client, back = at_provider(url, {"sub": "u-1"})
    form = {"access_key": store.root.access_key, "secret_key": store.root.secret_key}
    for login in [
        requests.post(f"{url}{HOME}/login", data=form, headers={"origin": url}, allow_redirects=False),
        requests.get(back, headers=cookies(client.cookies)),
    ]:
        assert requests.get(f"{url}{HOME}/objects?bucket=photos", headers=cookies(login.cookies)).status_code == 200


def test_what_the_provider_does_not_vouch_for_is_no_login(gateway):
    url = gateway()
    for form, nonce, said in [
        ({"sub": "u-1"}, "nonce=x", "not valid for this login"),
        ({"sub": "carla"}, "nonce=", "no usable policy"),
        ({"sub": "large"}, "nonce=", "fit into the login cookie"),
        ({"sub": "distributed"}, "nonce=", "put it into the token"),
        ({"action": "deny"}, "nonce=", "did not let you in"),
    ]:
        client, back = at_provider(url, form, lambda asked: asked.replace("nonce=", nonce))
        assert said in client.get(back).text and "cairn-console" not in client.cookies
    url = gateway("--oidc-issuer", "http://127.0.0.1:1")
    assert "does not answer" in requests.post(f"{url}{HOME}/oidc", headers={"origin": url}).text


@pytest.mark.parametrize("is_named", [False, True])
def test_a_port_of_its_own_has_the_console_alone_and_shares_links_to_s3(chromium, store, gateway, is_named):
    address = f"127.0.0.1:{free_port()}"
    s3 = gateway("--console", address, *(["--console-s3-url", store.server.url] if is_named else []))
    assert requests.get(s3 + HOME).status_code == 403
    assert requests.get(f"http://{address}/").url.endswith(HOME)
    for path in ["photos/a", "_cairn/admin/v1/status", "_cairn/metrics"]:
        assert "console only" in requests.get(f"http://{address}/{path}").text
    with window(chromium, f"http://{address}") as page:
        log_in(page, store.root)
        link = share(page)
    assert link.startswith(f"{store.server.url if is_named else s3}/") and requests.get(link).content == b"stones"


def test_on_a_port_of_its_own_the_commands_to_paste_name_the_s3_port(chromium, store, gateway):
    address = f"127.0.0.1:{free_port()}"
    s3 = gateway("--console", address)
    with window(chromium, f"http://{address}") as page:
        log_in(page, store.add_user("newcomer"))
        assert f"export AWS_ENDPOINT_URL={s3}\n" in page.locator("#start-commands").input_value()


def test_logging_out_needs_the_token_and_ends_copies_of_the_cookie(chromium, store, gateway):
    url = gateway()
    with window(chromium, url) as page:
        log_in(page, store.root)
        copy = {cookie["name"]: cookie["value"] for cookie in page.context.cookies()}
        page.locator("header [name=csrf]").evaluate("field => field.value = '0'.repeat(32)")
        page.get_by_role("button", name="Log out").click()
        expect(page.get_by_role("alert")).to_contain_text("another login")
        assert requests.get(f"{url}{HOME}/users", cookies=copy).status_code == 200
        page.goto(HOME)
        page.get_by_role("button", name="Log out").click()
        expect(page.get_by_label("Secret key")).to_be_visible()
        assert requests.get(f"{url}{HOME}/users", cookies=copy).status_code == 403


def test_a_login_ends_by_itself_at_every_gateway(store, gateway):
    url = gateway("--console-session", "1s")
    form = {"access_key": store.root.access_key, "secret_key": store.root.secret_key}
    answer = requests.post(f"{url}{HOME}/login", data=form, headers={"origin": url}, allow_redirects=False)
    cookie = re.match("cairn-console=[^;]+", answer.headers["set-cookie"])[0]
    deadline = time.monotonic() + 60
    while requests.get(f"{store.server.url}{HOME}/users", headers={"cookie": cookie}).status_code != 403:
        assert time.monotonic() < deadline
        time.sleep(0.1)
