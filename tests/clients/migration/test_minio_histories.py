"""Imports the directories that seeded histories leave in a real MinIO, and compares each version with what it served.

CAIRN_IMPORT_SEEDS selects other seeds than the first 50, as in `7,100-199`.
"""

import collections
import json
import os
import re

import pytest

from conftest import BINARY
from harness.minio_drives import ROOT_VARIABLES, empty_target, run_import
from harness.minio_history import LAYOUTS, OPERATIONS, UNREADABLE, VersionReader, choose_scenario, generate_history
from harness.minio_server import RELEASES
from harness.tools import run

pytestmark = pytest.mark.full

DEFAULT_SEEDS = range(50)
# These describe the server or the request, or are IDs that each store assigns.
IGNORED_FIELDS = re.compile(
    "version ID|x-amz-version-id|date|server|x-amz-request-id|x-amz-id-2|vary|x-ratelimit-.*|x-minio-compressed"
    "|strict-transport-security|x-content-type-options|x-xss-protection|content-security-policy"
)
# Like S3, Cairn computes a checksum for every object and states its type. MinIO may have neither, or not return them.
CHECKSUM_PREFIX = "x-amz-checksum-"
LEGAL_HOLD = "x-amz-object-lock-legal-hold"
LOCK_MODE = "x-amz-object-lock-mode"


def select_seeds():
    if not (selection := os.environ.get("CAIRN_IMPORT_SEEDS")):
        return DEFAULT_SEEDS
    bounds = [span.split("-") for span in selection.split(",")]
    return [seed for span in bounds for seed in range(int(span[0]), int(span[-1]) + 1)]


def describe_seed(seed):
    scenario = choose_scenario(seed)
    words = [str(seed), scenario.release, scenario.layout.name, scenario.is_compressed and "compressed", scenario.event]
    return "-".join(filter(None, words))


def normalize(version):
    """Drops the milliseconds of the listed time, which Cairn does not list, and a legal hold that was released."""
    seconds = version.get("listed LastModified", "").partition(".")[0]
    return version | {"listed LastModified": seconds, LEGAL_HOLD: version.get(LEGAL_HOLD, "OFF")}


def compare_fields(original, copy):
    """Returns both values of each field that differs."""
    original, copy = normalize(original), normalize(copy)
    names = original.keys() | {name for name in copy if not name.startswith(CHECKSUM_PREFIX)}
    values = {name: (original.get(name), copy.get(name)) for name in names if not IGNORED_FIELDS.fullmatch(name)}
    return {name: values[name] for name in sorted(values) if values[name][0] != values[name][1]}


def name_attribute(bucket, original, field):
    """Returns the import's name for a field that a copy may lack, or None if nothing excuses a difference in it."""
    if field in ("etag", "listed ETag"):
        return "the ETag"
    if field.startswith(CHECKSUM_PREFIX):
        [header] = (name for name in original if name.startswith(CHECKSUM_PREFIX) and not name.endswith("-type"))
        return f"the {header.removeprefix(CHECKSUM_PREFIX).upper()} checksum"
    # The oldest release copies locks even into buckets without Object Lock.
    if field.startswith("x-amz-object-lock-") and bucket != "locked":
        return "the legal hold" if field == LEGAL_HOLD else f"the {original.get(LOCK_MODE)} retention"
    return None


def count_named_versions(not_copied):
    """Returns the number of versions that the import has named, by bucket and attribute."""
    matches = (re.match(r"(\w+): (the .+?) of (?:(\d+) versions, such as )?", line) for line in not_copied)
    return collections.Counter({(match[1], match[2]): int(match[3] or 1) for match in matches if match})


def find_differences(history, imported):
    """Yields `BUCKET/KEY`, a version's position or another label, MinIO's response, and the fields that differ."""
    for path, served in history.served.items():
        originals, copies = served["versions"], imported[path]["versions"]
        markers = tuple([version["marker"] for version in versions] for versions in (originals, copies))
        if markers[0] != markers[1]:
            yield path, "listing", {}, {"which entries are delete markers": markers}
            continue
        for position, (original, copy) in enumerate(zip(originals, copies, strict=True)):
            if original.get("status") == UNREADABLE:
                # Only the listing and the upload are known.
                original = original | {"status": 200, "sha256": history.uploaded[f"{path}/{original['version ID']}"]}
                copy = {name: copy.get(name) for name in original}
            yield path, position, original, compare_fields(original, copy)
        if served["current"]["status"] != UNREADABLE:
            yield path, "current", served["current"], compare_fields(served["current"], imported[path]["current"])


def describe_unnamed_differences(history, imported, not_copied):
    """The import names an attribute with a count per bucket, which must cover all versions that differ in it."""
    lines = []
    affected = collections.defaultdict(set)
    for path, position, original, differences in find_differences(history, imported):
        bucket = path.partition("/")[0]
        for field, values in differences.items():
            if attribute := name_attribute(bucket, original, field):
                affected[bucket, attribute].add((path, 0 if position == "current" else position))
            else:
                lines.append(f"{path} [{position}] {original.get('version ID', '')}: {field} is {values}")
    named = count_named_versions(not_copied)
    return lines + [f"{at[1]} differs in {sorted(found)}" for at, found in affected.items() if len(found) > named[at]]


def check_history(history):
    """Checks that every operation succeeded, and that MinIO served the bytes that were uploaded."""
    assert history.completed.keys() == OPERATIONS.keys()
    assert sum(history.completed.values()) > 1.8 * sum(OPERATIONS.values())
    objects = {
        f"{path}/{version['version ID']}": version
        for path, served in history.served.items()
        for version in served["versions"]
        if not version["marker"]
    }
    hashes = {at: version["sha256"] for at, version in objects.items() if version["status"] != UNREADABLE}
    assert hashes == {at: history.uploaded[at] for at in hashes}
    assert len(hashes) > max(20, 0.9 * len(objects))


def check_import(directory, history):
    check_history(history)
    object_count = sum(not version["marker"] for key in history.served.values() for version in key["versions"])
    with empty_target(directory) as target:
        result = run_import(target, *history.volumes)
        imported = VersionReader(target.service).read_all()
        differences = describe_unnamed_differences(history, imported, result["not_copied"])
        assert not differences, "\n".join([*differences, str(result)])
        assert (result["failed"], result["problems"]) == (0, []), result
        assert result["evidence"]["none"] == 0 and sum(result["evidence"].values()) == object_count, result
        command = ["import", "verify", *history.volumes, "--endpoint", target.url, "--json"]
        json.loads(run(BINARY, *command, env=os.environ | ROOT_VARIABLES).stdout)


@pytest.mark.parametrize("seed", select_seeds(), ids=describe_seed)
def test_every_version_reads_as_it_did_from_minio(tmp_path, seed):
    """After a failure, `operations.log` in the test's directory has the requests for each key."""
    check_import(tmp_path, generate_history(tmp_path, seed))


@pytest.mark.parametrize("release", RELEASES)
def test_the_default_seeds_cover_each_layout_and_event(release):
    scenarios = [scenario for scenario in map(choose_scenario, DEFAULT_SEEDS) if scenario.release == release]
    for layout in LAYOUTS:
        on_layout = [scenario for scenario in scenarios if scenario.layout == layout]
        assert {scenario.event for scenario in on_layout} == {None, *layout.events}
        assert {scenario.is_compressed for scenario in on_layout} == {False, True}
