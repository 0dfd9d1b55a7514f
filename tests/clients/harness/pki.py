"""A certificate authority for tests, and a server that speaks TLS."""

import datetime
import ipaddress
import os
import secrets

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from conftest import BINARY, Keys, Process, free_port
from harness.tools import run


def moment(seconds):
    return datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=seconds)


def subject(*names):
    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name) for name in names])


def read(file):
    return x509.load_pem_x509_certificate(file.read_bytes())


class Authority:
    def __init__(self, directory):
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.name = subject("Test authority")
        self.file = directory / "authority.pem"
        self.file.write_bytes(self.sign(self.name, self.key, 86_400, x509.BasicConstraints(True, None)))

    def sign(self, name, key, seconds, *extensions):
        serial = x509.random_serial_number()
        builder = x509.CertificateBuilder(self.name, name, key.public_key(), serial, moment(-60), moment(seconds))
        for extension in extensions:
            builder = builder.add_extension(extension, critical=False)
        return builder.sign(self.key, hashes.SHA256()).public_bytes(Encoding.PEM)

    def issue(self, *names, seconds=86_400, for_server=False):
        """A file with a certificate of these common names and its key."""
        key = ec.generate_private_key(ec.SECP256R1())
        usage = x509.ExtendedKeyUsageOID.SERVER_AUTH if for_server else x509.ExtendedKeyUsageOID.CLIENT_AUTH
        here = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
        certificate = self.sign(subject(*names), key, seconds, x509.ExtendedKeyUsage([usage]), here)
        file = self.file.with_name(f"{secrets.token_hex(8)}.pem")
        file.write_bytes(certificate + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
        return file

    def revoke(self, file):
        """Adds a revocation list to the authority's file."""
        revoked = x509.RevokedCertificateBuilder(read(file).serial_number, moment(-1)).build()
        builder = x509.CertificateRevocationListBuilder(self.name, moment(-1), moment(86_400))
        builder = builder.add_revoked_certificate(revoked).add_extension(x509.CRLNumber(1), critical=False)
        with self.file.open("ab") as out:
            out.write(builder.sign(self.key, hashes.SHA256()).public_bytes(Encoding.PEM))


class SecureServer(Process):
    """A `cairn server` over one directory, with a self-signed certificate."""

    def __init__(self, directory, *arguments):
        self.root = Keys("ROOTROOTROOTROOTROOT", secrets.token_hex(20))
        self.environment = {
            "CAIRN_ROOT_ACCESS_KEY": self.root.access_key,
            "CAIRN_ROOT_SECRET_KEY": self.root.secret_key,
            "CAIRN_RESERVE": "64MiB",
        }
        port, disk = free_port(), directory / "disk"
        addresses = ["--listen", f"127.0.0.1:{port}", "--rpc", f"127.0.0.1:{free_port()}"]
        arguments = ["server", disk, "--tls-self-signed", *addresses, *arguments]
        super().__init__(arguments, self.environment, port, directory / "server.log", disk / "tls-certificate.pem")

    def command(self, *words):
        return run(BINARY, *words, "--endpoint", self.url, "--ca", self.ca, env=os.environ | self.environment).stdout

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()
