"""A pytest plugin that selects the tests of `make test` and `make test-full`, and skips those that lack a program.

The markers are described in `pytest.ini`.
"""

import contextlib
import shutil

import pytest

# Installed with apt, which needs root.
SYSTEM_PROGRAMS = {
    "age",
    "age-keygen",
    "curl",
    "nginx",
    "openssl",
    "pebble",
    "pebble-challtestsrv",
    "rclone",
    "s3cmd",
    "ssh-keygen",
}


def pytest_addoption(parser):
    parser.addoption("--full", action="store_true", help="also run the tests that only `make test-full` runs")


def is_full_only(item):
    if item.get_closest_marker("full"):
        return True
    # The gateway is the default path, because only there is every command and query encoded for the network.
    path = item.callspec.params.get("service") if hasattr(item, "callspec") else None
    return path == "server" and not item.get_closest_marker("both_paths")


def pytest_collection_modifyitems(config, items):
    for item in items:
        for program in [program for marker in item.iter_markers("needs") for program in marker.args]:
            item.add_marker(pytest.mark.skipif(not shutil.which(program), reason=f"{program} is not installed"))
    if not config.getoption("full"):
        config.hook.pytest_deselected(items=[item for item in items if is_full_only(item)])
        items[:] = [item for item in items if not is_full_only(item)]


@contextlib.contextmanager
def skip_on_missing_program():
    try:
        yield
    except FileNotFoundError as error:
        if error.filename in SYSTEM_PROGRAMS and not shutil.which(error.filename):
            pytest.skip(f"{error.filename} is not installed")
        raise


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup():
    with skip_on_missing_program():
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    with skip_on_missing_program():
        return (yield)
