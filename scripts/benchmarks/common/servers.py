"""The kinds of server that the benchmarks start. `scripts/bench --help` describes them."""

import contextlib
import os
import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from .launcher import BenchError, Launcher, address, free_port
from .network import ADDRESSES, private_network
from .signing import KEY, SECRET

# The program of each kind that is not Cairn.
PEERS = {"minio": "minio", "garage": "garage", "seaweedfs": "weed"}
PEERS |= {f"{peer}3": program for peer, program in PEERS.items()}
PEERS |= {"minio3_coded": "minio", "minio3_coded_tls": "minio", "minio_tls": "minio", "seaweedfs_tls": "weed"}
CLUSTERS = ["nodes", "nodes_coded", "nodes_coded_tls", "sustained"]
CLUSTERS += ["uncached_nodes", "uncached_nodes_coded", "uncached_nodes_coded_tls"]
CLUSTERS += ["cluster", "rounds", "cached", "hot", "uncached", "cluster_coded", "uncached_coded"]
CLUSTERS += ["minio3", "minio3_coded", "minio3_coded_tls", "garage3", "seaweedfs3"]
CAIRN_TLS = "--tls-certificate public.crt --tls-key private.key"
NO_CHUNK_CACHE = "--recent-chunks 0"
KINDS = {"server", "single", "tls", "sse", "coded", "coded6", "floor", *CLUSTERS, *PEERS}


class Setup(NamedTuple):
    kind: str
    # The round-trip time between hosts.
    delay_ms: int
    program: str

    @classmethod
    def parse(cls, name: str, cairn: str) -> "Setup":
        """Parses KIND[@Nms][=PROGRAM], and checks that the program exists."""
        parsed = re.fullmatch(r"(\w+)(?:@(\d+)ms)?(?:=(.+))?", name)
        if not parsed or parsed[1] not in KINDS:
            raise BenchError(f"there is no kind of server {name}; see scripts/bench --help")
        kind, delay, program = parsed.groups()
        if delay and kind not in CLUSTERS:
            raise BenchError(f"{name}: only a server with several nodes can have a delay between them")
        default = os.path.join(os.path.dirname(cairn), "examples/floor") if kind == "floor" else PEERS.get(kind, cairn)
        program = os.path.abspath(program) if program else default
        if not shutil.which(program):
            raise BenchError(f"cannot find the program {program}" + ("; run `make floor`" if kind == "floor" else ""))
        return cls(kind, int(delay or 0), program)

    def needs_network(self) -> bool:
        return self.delay_ms > 0 or self.kind.startswith("minio3")

    def is_countable(self) -> bool:
        """Counting needs plain HTTP, and a server that returns the bytes that it was sent."""
        return not self.kind.endswith(("tls", "floor"))


class Server(Launcher):
    """Has a method that starts each kind. The S3 endpoint is on host 0, where the clients run."""

    def launch_as(self, kind: str, cairn: str) -> "Server":
        """Starts the processes, and waits until they accept uploads."""
        try:
            getattr(self, kind)()
            # Twice: SeaweedFS holds its second bucket back until some seconds after its start.
            for _ in range(2):
                self.until_done(cairn, "bench", *self.flags, "put", "--duration", "200ms")
        except BenchError:
            self.stop()
            raise
        return self

    def server(self, more: str = "") -> None:
        self.start(f"server 1 2 3 {more} --listen {self.listen} --rpc {address()}")

    def single(self) -> None:
        self.start(f"server 1 --listen {self.listen} --rpc {address()}")

    def coded(self) -> None:
        self.server("4 --redundancy 2+2")

    def coded6(self) -> None:
        self.server("4 5 6 --redundancy 4+2")

    def sse(self) -> None:
        self.server("--encrypt on")

    def make_certificate(self) -> None:
        # Under the names that MinIO looks for.
        make = "openssl req -x509 -newkey rsa:2048 -nodes -keyout private.key -out public.crt -subj /CN=bench"
        names = ",".join(f"IP:{ip}" for ip in ["127.0.0.1", *ADDRESSES])
        self.until_done(*make.split(), "-addext", f"subjectAltName={names}", "-addext", "basicConstraints=CA:FALSE")
        self.certificate = self.directory / "public.crt"

    def tls(self) -> None:
        self.make_certificate()
        self.server(CAIRN_TLS)

    def nodes(self, more: str = "", disks: int = 1) -> None:
        nodes = [f"{self.ip_of(host)}:{free_port()}" for host in range(3)]
        for number, node in enumerate(nodes):
            directories = " ".join(f"{number}-{disk}" for disk in range(disks))
            addresses = f"--listen {address() if number else self.listen} --rpc {node} --join {','.join(nodes)}"
            self.start(f"server {directories} {addresses} --bootstrap-expect 3 {more}", number)
        self.wait_until_healthy()

    def nodes_coded(self, more: str = "") -> None:
        self.nodes(f"--redundancy 4+2 {more}", disks=2)

    def nodes_coded_tls(self, more: str = "") -> None:
        self.make_certificate()
        self.nodes_coded(f"{CAIRN_TLS} {more}")

    def uncached_nodes(self) -> None:
        self.nodes(NO_CHUNK_CACHE)

    def uncached_nodes_coded(self) -> None:
        self.nodes_coded(NO_CHUNK_CACHE)

    def uncached_nodes_coded_tls(self) -> None:
        self.nodes_coded_tls(NO_CHUNK_CACHE)

    def cluster(self, of_nodes: str = "", of_gateway: str = "", disks: int = 1) -> None:
        nodes = [f"{self.ip_of(host)}:{free_port()}" for host in range(1, 4)]
        for number, node in enumerate(nodes):
            directories = " ".join(f"{number}-{disk}" for disk in range(disks))
            self.start(
                f"storage {directories} --rpc {node} --join {','.join(nodes)} --bootstrap-expect 3 {of_nodes}",
                number + 1,
            )
        self.start(f"gateway --listen {self.listen} --join {','.join(nodes)} {of_gateway}")
        self.wait_until_healthy()

    def rounds(self) -> None:
        self.cluster(of_nodes="--leases off")

    def hot(self) -> None:
        self.cluster(of_gateway="--recent-chunks 512MiB")

    def uncached(self) -> None:
        self.cluster(of_gateway=NO_CHUNK_CACHE)

    def cluster_coded(self) -> None:
        self.cluster(of_nodes="--redundancy 4+2", disks=2)

    def uncached_coded(self) -> None:
        self.cluster(of_nodes="--redundancy 4+2", of_gateway=NO_CHUNK_CACHE, disks=2)

    def sustained(self) -> None:
        self.metrics = []
        self.nodes_coded("--gc-grace 20s")

    def floor(self) -> None:
        origin = address()
        self.start(f"origin {origin}")
        self.start(f"proxy {self.listen} {origin}")

    def cached(self) -> None:
        self.cluster(of_gateway="--read-cache 64MiB")

    def minio(self, more: str = "") -> None:
        self.start(f"server ./{{1...4}} --address {self.listen} --console-address {address()} {more}")

    def minio_tls(self) -> None:
        self.make_certificate()
        self.minio("--certs-dir .")

    def minio3(self) -> None:
        # In a container MinIO refuses nodes at loopback addresses.
        nodes = [f"{ADDRESSES[host if self.has_separate_hosts() else 0]}:{free_port()}" for host in range(3)]
        self.listen = nodes[0]
        scheme, certificates = ("https", "--certs-dir .") if self.certificate else ("http", "")
        drives = " ".join(
            f"{scheme}://{node}{self.directory}/{at}{drive}" for at, node in enumerate(nodes) for drive in "ab"
        )
        for host, node in enumerate(nodes):
            self.start(f"server {drives} --address {node} --console-address {address()} {certificates}", host)
        trust = ["--cacert", str(self.certificate)] if self.certificate else []
        for node in nodes:
            self.until_done("curl", "-sSf", *trust, "--noproxy", "*", f"{scheme}://{node}/minio/health/cluster")

    def minio3_coded(self) -> None:
        self.environment["MINIO_STORAGE_CLASS_STANDARD"] = "EC:2"
        self.minio3()

    def minio3_coded_tls(self) -> None:
        self.make_certificate()
        self.minio3_coded()

    def garage(self, nodes: int = 1) -> None:
        def garage(step: str, node: int = 0) -> str:
            return self.until_done(self.program, "-c", f"{node}.toml", *step.split())

        for node in range(nodes):
            rpc = f"{self.ip_of(node)}:{free_port()}"
            (self.directory / f"{node}.toml").write_text(f"""
                metadata_dir = "meta{node}"
                data_dir = "data{node}"
                metadata_fsync = true
                data_fsync = true
                replication_factor = {nodes}
                compression_level = "none"
                rpc_bind_addr = "{rpc}"
                rpc_public_addr = "{rpc}"
                rpc_secret = "{SECRET}"
                s3_api = {{ s3_region = "us-east-1", api_bind_addr = "{address() if node else self.listen}" }}
            """)
            self.start(f"-c {node}.toml server", node)
            name = garage("node id -q", node)
            if node:
                garage(f"node connect {name}")
            garage(f"layout assign -z {node} -c 1T {name[:16]}")
        for step in [
            "layout apply --version 1",
            f"key import --yes {KEY} {SECRET}",
            f"key allow --create-bucket {KEY}",
        ]:
            garage(step)

    def garage3(self) -> None:
        self.garage(nodes=3)

    def seaweedfs(self, nodes: int = 1, more: str = "") -> None:
        ports = {role: (free_port(), free_port()) for role in ["master", "volume", "filer"]}
        ports["s3"] = (int(self.listen.split(":")[1]), free_port())
        for role, (http, grpc) in ports.items():
            self.leftovers += [Path(f"/tmp/seaweedfs-{role}-{name}.sock") for name in (http, f"grpc-{grpc}")]
        flags = " ".join(f"-{role}.port={http} -{role}.port.grpc={grpc}" for role, (http, grpc) in ports.items())
        flags += " -s3 -s3.ip.bind=127.0.0.1 -s3.port.iceberg=0 -master.telemetry=false"
        flags += f" -volume.max=100 -master.defaultReplication=00{nodes - 1}"
        self.start(f"server -dir=. -ip={self.ip_of(0)} {flags} {more}")
        master = "{}:{}.{}".format(self.ip_of(0), *ports["master"])
        for node in range(1, nodes):
            (self.directory / str(node)).mkdir()
            listen = f"-ip={self.ip_of(node)} -port={free_port()} -port.grpc={free_port()}"
            self.start(f"volume -dir={node} -max=100 {listen} -master={master}", node)

    def seaweedfs3(self) -> None:
        self.seaweedfs(nodes=3)

    def seaweedfs_tls(self) -> None:
        self.make_certificate()
        self.seaweedfs(more="-s3.cert.file=public.crt -s3.key.file=private.key")


@contextlib.contextmanager
def prepared(setup: Setup, parent: str | Path, *, isolated: bool) -> Iterator[Server]:
    """Yields a server that is not yet started, on an empty directory. Afterwards stops it and removes its data."""
    with (
        tempfile.TemporaryDirectory(dir=os.path.abspath(parent)) as directory,
        private_network(setup.delay_ms) if isolated else contextlib.nullcontext() as network,
    ):
        server = Server(setup.program, directory, network)
        try:
            yield server
        finally:
            server.stop()
