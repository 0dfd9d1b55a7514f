"""One table of faults, run against every kind of service that a server calls.

Each service is behind a load balancer. During a fault, a request that needs the service gets an error that invites a
retry, and queued work stays queued. Afterwards everything works again without a restart, and nothing has been lost.
"""

import concurrent.futures
import contextlib
import json
import shutil
import socket
import time
import traceback
import types
import uuid

import botocore.exceptions
import pytest

from harness.brokers import JetStream, Kafka, Mosquitto, Nats, PostgreSql, RabbitMq, Redis
from harness.expect import error
from harness.load_balancer import HOST, LoadBalancer
from harness.mock_services import Handler, send_events, serving
from harness.oidc_keys import encode, jwk, sign
from harness.pki import Authority
from harness.sites import Site, replicate, rule, status, versioned_bucket
from harness.tools import eventually, run
from integrations.test_brokers import LOGIN, histories
from integrations.test_kes import Kes
from integrations.test_vault import POLICY, Vault, get, put, soon
from s3.access.test_sessions import web_identity

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(not shutil.which("vault"), reason="Vault is not installed"),
    pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated"),
]

# In seconds. A replication transfer is abandoned after two minutes without progress.
RECOVERY_TIMEOUT = 240


class KeepAliveKes(Kes):
    protocol_version = "HTTP/1.1"


class Integration:
    """A server, and one service that it calls through `balancer`. A subclass has `start`, `begin` and `is_done`.

    `begin(name)` creates work that needs the service, and `is_done(name)` returns whether that work has succeeded.
    `ca` is the file that the server trusts, and `certificate` is a server certificate for mocks.
    """

    protocol = "https"

    def __init__(self, stack, directory, ca, certificate):
        self.stack, self.directory, self.ca, self.certificate = stack, directory, ca, certificate
        self.balancer = stack.enter_context(LoadBalancer())
        self.url = f"{self.protocol}://{HOST}:{self.balancer.port}"
        self.site = Site(directory)
        stack.callback(self.site.kill)
        self.start()

    def __str__(self):
        return type(self).__name__

    def start_mock(self, handler=Handler, **attributes):
        self.balancer.backend = self.stack.enter_context(serving(handler, self.certificate, **attributes)).server_port

    def start_recorder(self):
        """Starts a mock that accepts every request, and adds its body to `received`."""
        self.received = []
        self.start_mock(respond=lambda _, body: (200, self.received.append(body.decode())))

    def begin(self, name):
        self.site.s3.put_object(Bucket="bucket", Key=name)

    def meet_fault(self, name):
        self.begin(name)
        eventually(lambda: self.balancer.disrupted, RECOVERY_TIMEOUT)
        assert not self.is_done(name)

    def recover(self, name):
        eventually(lambda: self.is_done(name), RECOVERY_TIMEOUT)
        assert not any(queue["lost"] for queue in json.loads(self.site.cairn("status", "--json"))["events"])


class EventWebhook(Integration):
    def start(self):
        self.start_recorder()
        self.site.start("--event-webhook", f"target={self.url}", "--event-ca", self.ca)
        send_events(self.site.s3, "bucket", "target:webhook")

    def is_done(self, name):
        return any(name in body for body in self.received)


class AuditWebhook(EventWebhook):
    def start(self):
        self.start_recorder()
        self.site.environment["SSL_CERT_FILE"] = str(self.ca)
        self.site.start("--audit-webhook", self.url).s3.create_bucket(Bucket="bucket")


class Replication(Integration):
    protocol = "http"

    def start(self):
        self.target = Site(self.directory / "target")
        self.stack.callback(self.target.kill)
        self.balancer.backend = self.target.start().port
        self.site.add_target("target", self.url, self.target.keys)
        versioned_bucket(self.site.start().s3, self.target.s3, name="bucket")
        replicate(self.site.s3, "bucket", rule("target", "bucket"))

    def is_done(self, name):
        return status(self.target.s3, "bucket", name) == "REPLICA"


class Broker(Integration):
    protocol = "tcp"

    def __init__(self, kind, *arguments):
        self.kind = kind
        super().__init__(*arguments)

    def __str__(self):
        return self.kind.__name__

    def start(self):
        self.broker = self.stack.enter_context(self.kind.running(public_port=self.balancer.port))
        self.balancer.backend = self.broker.tls_port
        url = self.broker.url(login=LOGIN)
        self.site.start(
            f"--event-broker=target={url}", "--event-ca", self.broker.ca, "--event-identity", self.broker.identity
        )
        send_events(self.site.s3, "bucket", f"target:{self.broker.kind}")

    def is_done(self, name):
        return name in histories(self.broker, "bucket")


class KeyService(Integration):
    def start_site(self, *flags):
        self.site.start(*flags).s3.create_bucket(Bucket="sealed")
        self.s3 = self.site.client(self.site.port, retries={"total_max_attempts": 1})

    def begin(self, name):
        # Concurrent requests leave several connections in the pool.
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(lambda _: put(self.s3, name), range(8)))

    def meet_fault(self, name):
        with error("ServiceUnavailable", 503):
            put(self.s3, name)

    def recover(self, name):
        put(self.s3, name)
        assert get(self.s3, name) == b"text"


class VaultKeys(KeyService):
    def start(self):
        vault = Vault(self.directory)
        self.stack.enter_context(vault.child)
        self.stack.callback(vault.child.kill)
        soon(lambda: vault.ask("sys/mounts/transit", type="transit"))
        vault.ask("sys/policies/acl/cairn", policy=POLICY)
        vault.ask("transit/keys/photos")
        vault.new_token()
        self.balancer.backend = vault.port
        both = self.directory / "both.pem"
        both.write_text(self.ca.read_text() + vault.ca.read_text())
        self.start_site("--vault-url", f"{self.url}/v1/transit", "--vault-token-file", vault.token, "--vault-ca", both)


class KesKeys(KeyService):
    def start(self):
        self.start_mock(KeepAliveKes, keys={"photos": {}}, failure=None)
        identity = Authority(self.directory).issue("cairn")
        identity.chmod(0o600)
        self.start_site("--kes-url", self.url, "--kes-identity", identity, "--kes-ca", self.ca)


class OpenIdConnect(Integration):
    """Each login uses a signing key that the server has not seen yet."""

    def start(self):
        discovery = {"issuer": self.url, "jwks_uri": f"{self.url}/keys"}
        self.keys = []
        self.start_mock(respond=lambda path, _: (200, {"keys": self.keys} if path == "/keys" else discovery))
        self.site.environment["SSL_CERT_FILE"] = str(self.ca)
        self.site.start("--oidc-issuer", self.url, "--oidc-client-id", "s3")

    def begin(self, name):
        self.keys.append(jwk("ES256") | {"kid": name})

    def log_in(self, name):
        """Returns the error code, if any."""
        claims = {"iss": self.url, "sub": "bob", "aud": "s3", "exp": int(time.time()) + 600, "policy": "readwrite"}
        message = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "ES256", "kid": name}, claims))
        try:
            web_identity(
                types.SimpleNamespace(gateway=self.site), f"{message}.{encode(sign('ES256', message.encode()))}"
            )
        except botocore.exceptions.ClientError as refusal:
            return refusal.response["Error"]["Code"]
        return None

    def is_done(self, name):
        return self.log_in(name) is None

    def meet_fault(self, name):
        self.begin(name)
        # The server fetches keys at most every ten seconds.
        eventually(lambda: not self.is_done(name) and self.balancer.disrupted)
        assert self.log_in(name) == "IDPCommunicationError"


def in_parallel(integrations, step):
    """Runs `step` for each integration, and reports all that fail."""
    with concurrent.futures.ThreadPoolExecutor(len(integrations)) as pool:
        results = {str(integration): pool.submit(step, integration) for integration in integrations}
    failed = {name: result.exception() for name, result in results.items() if result.exception()}
    assert not failed, "\n".join(
        f"{name}: {''.join(traceback.format_exception(cause))}" for name, cause in failed.items()
    )


def check_working(integration):
    name = uuid.uuid4().hex
    integration.begin(name)
    integration.recover(name)


@pytest.fixture(scope="module")
def services(tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("authority"))
    trust = authority.file, authority.issue("mock", for_server=True)
    with contextlib.ExitStack() as stack:
        kinds = [EventWebhook, AuditWebhook, Replication, VaultKeys, KesKeys, OpenIdConnect]
        services = [kind(stack, tmp_path_factory.mktemp("site"), *trust) for kind in kinds]
        brokers = [Nats, JetStream, Mosquitto, Redis, PostgreSql, RabbitMq, Kafka]
        yield services + [Broker(kind, stack, tmp_path_factory.mktemp("site"), *trust) for kind in brokers]


@contextlib.contextmanager
def down(service):
    with socket.socket() as closed:
        closed.bind((HOST, 0))
        service.balancer.divert(closed.getsockname()[1])
        yield


@contextlib.contextmanager
def hung_and_replaced(service):
    service.balancer.hang()
    yield


@contextlib.contextmanager
def responding(service, code, certificate):
    """For a broker, this is a server of the wrong protocol."""
    with serving(Handler, certificate if service.protocol != "http" else None, respond=lambda *_: (code, "")) as server:
        service.balancer.divert(server.server_port)
        yield


def untrusted(service):
    directory = service.directory / "impostor"
    directory.mkdir()
    return responding(service, 502, Authority(directory).issue("impostor", for_server=True))


FAULTS = {
    "down": down,
    "overloaded": lambda service: responding(service, 503, service.certificate),
    "throttling": lambda service: responding(service, 429, service.certificate),
    "misrouted": lambda service: responding(service, 404, service.certificate),
    "untrusted": untrusted,
    "hung_and_replaced": hung_and_replaced,
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_loses_nothing_and_ends_when_the_service_is_back(services, fault):
    def survive(service):
        check_working(service)
        name = uuid.uuid4().hex
        try:
            with FAULTS[fault](service):
                service.meet_fault(name)
                # Lets the request that has just connected receive its error.
                time.sleep(1)
        finally:
            service.balancer.restore()
        service.recover(name)

    in_parallel(services, survive)


@pytest.mark.parametrize("kind", [EventWebhook, KesKeys])
def test_a_self_signed_certificate_from_openssl_is_trusted_if_the_ca_file_lists_it(kind, tmp_path):
    ca, key, both = (tmp_path / name for name in ("certificate.pem", "key.pem", "both.pem"))
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={HOST}", "-out", ca, "-keyout", key)
    both.write_text(ca.read_text() + key.read_text())
    with contextlib.ExitStack() as stack:
        check_working(kind(stack, tmp_path / "site", ca, both))
