"""A pytest plugin that selects the default tests or those of `make test-full`, and skips those that lack a program.

The markers are described in `pytest.ini`.
"""

import collections
import contextlib
import gc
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
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    if item.get_closest_marker("user_role"):
        return parameters["site"] != "user"
    # The administrator's pages have all that a user's have.
    if parameters.get("site") == "user" and not item.get_closest_marker("both_roles"):
        return True
    # The gateway is the default path, because only there is every command and query encoded for the network.
    return parameters.get("service") == "server" and not item.get_closest_marker("both_paths")


def default_tier(items):
    combinations = collections.defaultdict(list)
    for item in items:
        if not is_full_only(item):
            combinations[item.nodeid.partition("[")[0]].append(item)
    kept = set()
    for group in combinations.values():
        sample = group[0].get_closest_marker("sample")
        kept.update(group[:: sample.args[0] if sample else 1])
    return kept


def pytest_collection_modifyitems(config, items):
    for item in items:
        for program in [program for marker in item.iter_markers("needs") for program in marker.args]:
            item.add_marker(pytest.mark.skipif(not shutil.which(program), reason=f"{program} is not installed"))
    if not config.getoption("full"):
        kept = default_tier(items)
        config.hook.pytest_deselected(items=[item for item in items if item not in kept])
        items[:] = [item for item in items if item in kept]
    start_long_files_first(items)


def start_long_files_first(items):
    """A worker runs a whole file, so a long one that starts late would leave the other workers idle."""
    counts = collections.Counter(item.path for item in items)
    slow = {item.path for item in items if item.get_closest_marker("slow")}
    items.sort(key=lambda item: (item.path not in slow, -counts[item.path], item.path))


def pytest_collection_finish():
    # Otherwise the collector keeps scanning the imported modules and botocore's service models.
    gc.freeze()
    gc.set_threshold(50_000)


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
