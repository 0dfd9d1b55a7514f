"""Runs a real Garage server on loopback. Its region is `garage`."""

import contextlib
import secrets

from conftest import Keys, Service, free_port
from harness.pages import program, running
from harness.tools import eventually, run


@contextlib.contextmanager
def running_garage(directory, keys=None):
    keys = keys or Keys(f"GK{secrets.token_hex(12)}", secrets.token_hex(32))
    port, config = free_port(), directory / "garage.toml"
    config.write_text(f"""
        metadata_dir = "{directory}/meta"
        data_dir = "{directory}/data"
        replication_factor = 1
        rpc_bind_addr = "127.0.0.1:{free_port()}"
        rpc_secret = "{secrets.token_hex(32)}"
        s3_api = {{ s3_region = "garage", api_bind_addr = "127.0.0.1:{port}" }}
    """)
    command = [program("garage"), "--config", config]
    with running(*command, "server"):
        eventually(lambda: run(*command, "status", ok=None).returncode == 0)
        run(*command, "layout", "assign", "-z", "here", "-c", "1G", run(*command, "node", "id", "-q").stdout[:16])
        run(*command, "layout", "apply", "--version", "1")
        run(*command, "key", "import", "--yes", keys.access_key, keys.secret_key)
        run(*command, "key", "allow", "--create-bucket", keys.access_key)
        yield Service(f"http://127.0.0.1:{port}", port, keys, None)
