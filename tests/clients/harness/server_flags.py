"""Extra gateways with their own flags, their metrics, and certificates for the internal port."""

import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import requests
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from conftest import Cluster, Keys, Process, Service, free_port
from harness.pki import Authority, subject
from harness.saved import save


@pytest.fixture
def gateway(cluster: Cluster, user: Keys, tmp_path: Path) -> Iterator[Callable[..., Service]]:
    """Starts another gateway with these flags, for the user of the tests."""
    started = []

    def start(*flags: str | Path, **variables: str) -> Service:
        port = free_port()
        arguments = ["gateway", "--listen", f"127.0.0.1:{port}", "--join", f"127.0.0.1:{cluster.rpc}", *flags]
        started.append(Process(arguments, cluster.environment | variables, port, tmp_path / f"{port}.log"))
        return Service(started[-1].url, port, user, cluster)

    yield start
    for process in started:
        process.kill()


def metric(port: int, name: str) -> float:
    text = requests.get(f"http://127.0.0.1:{port}/metrics", timeout=10).text
    return sum(float(value) for value in re.findall(rf"^{name}\S* (\S+)$", text, re.MULTILINE))


def internal_certificate_flags(tmp_path: Path) -> list[str | Path]:
    authority, key = Authority(tmp_path), ec.generate_private_key(ec.SECP256R1())
    usage = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH, x509.ExtendedKeyUsageOID.CLIENT_AUTH])
    name = x509.SubjectAlternativeName([x509.DNSName("cairn.internal")])
    certificate = authority.sign(subject("node"), key, 86_400, usage, name)
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return [
        *("--rpc-ca", save(tmp_path / "ca", authority.file.read_text(), "bom")),
        *("--rpc-certificate", save(tmp_path / "certificate", certificate.decode(), "utf-16le")),
        *("--rpc-key", save(tmp_path / "key", private.decode(), "blanks")),
    ]
