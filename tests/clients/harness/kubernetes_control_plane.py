"""A real Kubernetes control plane on loopback: etcd, the API server and the controller manager."""

import contextlib
import json
import secrets
import subprocess

import requests
from cryptography.hazmat.primitives import serialization

from harness.pages import TOOLS, program, running
from harness.pki import Authority
from harness.ports import free_port
from harness.tools import eventually, run

CONTROLLERS = [
    "deployment",
    "disruption",
    "garbagecollector",
    "job",
    "pvc-protection",
    "replicaset",
    "serviceaccount",
    "statefulset",
]


class ControlPlane:
    """An administrator's access to the API server. `stack` stops the servers."""

    def __init__(self, directory, stack):
        self.directory = directory
        self.port = free_port()
        self.url = f"https://127.0.0.1:{self.port}"
        self.authority = Authority(directory)
        self.token = secrets.token_hex(20)
        self.kubeconfig = directory / "kubeconfig"
        self.write_kubeconfig(self.kubeconfig, "default")
        self._stack = stack
        self._start_api_server(self._start_etcd())
        self._start(
            "kube-controller-manager",
            f"--kubeconfig={self.kubeconfig}",
            f"--controllers={','.join(CONTROLLERS)}",
            f"--flex-volume-plugin-dir={directory}/plugins",
            "--leader-elect=false",
            "--bind-address=127.0.0.1",
            "--secure-port=0",
        )

    def write_kubeconfig(self, path, namespace):
        cluster = {"server": self.url, "certificate-authority": str(self.authority.file)}
        settings = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin", "namespace": namespace}}],
            "current-context": "test",
        }
        path.touch(0o600)
        path.write_text(json.dumps(settings))

    def request(self, method, path, body=None):
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        with requests.Session() as session:
            session.trust_env = False
            return session.request(
                method, self.url + path, json=body, headers=headers, verify=self.authority.file, timeout=60
            )

    def call(self, method, path, body=None):
        """The JSON response to a request that must succeed."""
        response = self.request(method, path, body)
        assert response.ok, response.text
        return response.json()

    def _start(self, name, *arguments):
        log = self._stack.enter_context((self.directory / f"{name}.log").open("w"))
        return self._stack.enter_context(running(program(name), *arguments, stdout=log, stderr=subprocess.STDOUT))

    def _start_etcd(self):
        clients = f"http://127.0.0.1:{free_port()}"
        peers = f"http://127.0.0.1:{free_port()}"
        self._start(
            "etcd",
            f"--data-dir={self.directory}/etcd",
            f"--listen-client-urls={clients}",
            f"--advertise-client-urls={clients}",
            f"--listen-peer-urls={peers}",
            f"--initial-advertise-peer-urls={peers}",
            f"--initial-cluster=default={peers}",
        )
        return clients

    def _start_api_server(self, etcd_url):
        certificate = self.authority.issue("kubernetes", for_server=True)
        signing_key = self.directory / "accounts.key"
        key_options = (serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption())
        signing_key.write_bytes(self.authority.key.private_bytes(serialization.Encoding.PEM, *key_options))
        tokens = self.directory / "tokens"
        tokens.write_text(f"{self.token},admin,admin,system:masters\n")
        server = self._start(
            "kube-apiserver",
            f"--etcd-servers={etcd_url}",
            "--bind-address=127.0.0.1",
            f"--secure-port={self.port}",
            "--advertise-address=127.0.0.1",
            # The reconciler refuses a loopback address.
            "--endpoint-reconciler-type=none",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={certificate}",
            f"--token-auth-file={tokens}",
            "--authorization-mode=RBAC",
            f"--service-account-key-file={signing_key}",
            f"--service-account-signing-key-file={signing_key}",
            f"--service-account-issuer={self.url}",
            "--service-cluster-ip-range=127.88.0.0/24",
        )

        def is_ready():
            assert server.poll() is None, (self.directory / "kube-apiserver.log").read_text()[-3000:]
            with contextlib.suppress(OSError):
                return self.request("GET", "/readyz").ok

        eventually(is_ready, 300)


class Namespace:
    """A new namespace under the `restricted` Pod Security Standard, and the only environment for helm and kubectl."""

    def __init__(self, control_plane, directory):
        self.control_plane = control_plane
        self.directory = directory
        self.name = f"test-{secrets.token_hex(4)}"
        self.api = f"/api/v1/namespaces/{self.name}"
        self.kubeconfig = directory / "kubeconfig"
        control_plane.write_kubeconfig(self.kubeconfig, self.name)
        self.environment = {"KUBECONFIG": str(self.kubeconfig), "HOME": str(directory), "PATH": f"{TOOLS}/bin"}
        metadata = {"name": self.name, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
        control_plane.call("POST", "/api/v1/namespaces", {"metadata": metadata})
        eventually(lambda: control_plane.request("GET", f"{self.api}/serviceaccounts/default").ok, 300)

    def helm(self, *arguments, ok=True):
        return run(program("helm"), "--kubeconfig", self.kubeconfig, *arguments, env=self.environment, ok=ok)

    def kubectl(self, *arguments, ok=True):
        return run(program("kubectl"), "--kubeconfig", self.kubeconfig, *arguments, env=self.environment, ok=ok)

    def objects(self, resource):
        """The objects of a core resource, such as `pods`, by name."""
        items = self.control_plane.call("GET", f"{self.api}/{resource}")["items"]
        return {item["metadata"]["name"]: item for item in items}
