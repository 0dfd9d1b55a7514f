"""The Docker image and compose.yaml, on a real engine."""

import shutil

import pytest

from conftest import BINARY
from harness.pages import TOP
from harness.tools import run


@pytest.mark.full
@pytest.mark.isolated
@pytest.mark.timeout(1800)
def test_the_compose_cluster_survives_the_loss_of_a_node_and_a_gateway():
    output = run(TOP / "docker/prove", shutil.which(BINARY), timeout=1800).stdout
    if output.startswith("skipped: "):
        pytest.skip(output.removeprefix("skipped: ").strip())
    assert "proved: the image" in output
