"""pytest fixtures. No server starts until a test requests one of them."""

import uuid
from collections.abc import Iterator

import pytest

from . import Server, serve


@pytest.fixture(scope="session")
def cairn_server() -> Iterator[Server]:
    """One Cairn server for the session. Override this fixture to pass other arguments to `cairn_s3.serve`."""
    with serve() as server:
        yield server


@pytest.fixture
def cairn(cairn_server: Server, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    """The session's server, with the AWS_* variables pointing at it. Clears its fault rules after the test."""
    for name in ["AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN"]:
        monkeypatch.delenv(name, raising=False)
    for name, value in cairn_server.environment.items():
        monkeypatch.setenv(name, value)
    yield cairn_server
    cairn_server.run("fault", "clear")


@pytest.fixture
def cairn_bucket(cairn: Server) -> str:
    """The name of a new, empty bucket."""
    name = f"test-{uuid.uuid4()}"
    cairn.run("mb", f"s3://{name}")
    return name
