"""`cairn restore --metadata-only` and `--chunks` restore a backup onto a running cluster of new nodes."""

# ruff: noqa: F811

import secrets
import shutil
import signal

import pytest
from botocore.exceptions import ClientError

from harness.restore_nodes import SIZES, back_up, is_intact, problems, small, start_without_chunks, status  # noqa: F401
from harness.restore_site import (
    MIB,
    Repository,
    content,
    flip,
    sites,  # noqa: F401
    status_of,
)
from harness.tools import eventually
from harness.volumes import volume  # noqa: F401


def test_a_cluster_is_degraded_and_names_the_remedy_until_its_chunks_are_back(small, sites):
    site = start_without_chunks(sites(1), small)
    with pytest.raises(ClientError, match=r"ServiceUnavailable.*has not been restored"):
        site.s3.get_object(Bucket="bucket", Key="kept")
    assert is_intact(site, "inline", SIZES["inline"])
    for words in (["backup", *small.words], ["fsck", "--repair"], ["status"]):
        assert "cairn restore REPOSITORY --chunks" in site.cairn(*words, ok=None if words == ["status"] else False)
    report = status(site)
    assert (report["health"], report["condition"], report["queued_repairs"]) == ("degraded", "restoring", 0)

    for setting in (["--redundancy", "4+2"], ["--failures", "2"]):
        assert "cannot change" in site.cairn("restore", *small.words, "--chunks", *setting, ok=False)

    site.s3.delete_object(Bucket="bucket", Key="deleted")
    site.s3.put_object(Bucket="bucket", Key="new", Body=content(MIB, "new"))
    report = site.cairn("restore", *small.words, "--chunks", "--workers", "2", "--json")
    assert (report["restored"], report["chunks"], report["lost_chunks"]) == (2, 3, 0)
    assert is_intact(site, "kept", SIZES["kept"]) and is_intact(site, "new", MIB)
    eventually(lambda: status(site)["health"] == "healthy")
    assert "awaits no chunks" in site.cairn("restore", *small.words, "--chunks", ok=False)


@pytest.mark.full
def test_another_repository_supplies_chunks_only_on_request(small, sites, tmp_path):
    site, other = start_without_chunks(sites(1), small), back_up(tmp_path / "other", SIZES)
    words = ["restore", *other.words, "--chunks"]
    assert "which is not in" in site.cairn(*words, "--allow-missing", ok=False)
    assert "restore-unfinished" in problems(site)
    [index] = other.files("backups")
    assert site.cairn(*words, "--backup", index.name, "--json")["restored"] == 3


@pytest.mark.full
@pytest.mark.parametrize("flag", ["--allow-missing", "--abandon"])
def test_a_damaged_repository_leaves_the_cluster_degraded_until_the_loss_is_healed(small, sites, tmp_path, flag):
    site, damaged = start_without_chunks(sites(1), small), Repository(tmp_path)
    shutil.copytree(small.path, damaged.path)
    flip(damaged.files("chunks")[-1])
    words = ["restore", *damaged.words, "--chunks"]
    refusal = site.cairn(*words, ok=False)
    assert "s3://bucket/largest" in refusal and "--allow-missing" in refusal
    assert "restore-unfinished" in problems(site) and is_intact(site, "kept", SIZES["kept"])

    if flag == "--abandon":
        shutil.rmtree(damaged.path)
        words.append("--yes")
    assert site.cairn(*words, flag, "--json")["lost_chunks"] == 1
    assert status(site)["health"] == "degraded"
    eventually(lambda: "data-lost" in problems(site))
    assert status_of(site.s3.get_object, Bucket="bucket", Key="largest") == 500
    assert site.cairn("restore", *small.words, "--damaged", "--json")["restored"] == 1
    eventually(lambda: status(site)["health"] == "healthy")


@pytest.mark.full
def test_three_nodes_that_are_each_too_small_take_a_backup_despite_a_kill(volume, sites, tmp_path):
    disk_mib, sizes = 128, {str(number): 8 * MIB for number in range(33)}
    chunks = sum(sizes.values()) // MIB
    assert sum(sizes.values()) > 2 * disk_mib * MIB
    names = ["CLUSTER_SECRET", "MASTER_KEY", "ROOT_SECRET_KEY"]
    variables = {f"CAIRN_{name}": secrets.token_hex(32) for name in names}
    variables |= {"CAIRN_ROOT_ACCESS_KEY": secrets.token_hex(10), "CAIRN_RESERVE": "8MiB"}
    first, second, third = nodes = [sites(**variables) for _ in range(3)]
    for node in nodes:
        node.disks = [volume(disk_mib), volume(disk_mib)]
        node.variables |= {"CAIRN_JOIN": ",".join(peer.rpc for peer in nodes), "CAIRN_BOOTSTRAP_EXPECT": "3"}
    repository = back_up(tmp_path / "old", sizes, **variables)
    words = ["restore", *repository.words, "--chunks"]

    start_without_chunks(first, repository, "--redundancy", "4+2")
    assert "too few disks for 4+2" in first.cairn(*words, ok=False)
    second.start()
    third.start()
    eventually(lambda: status(first)["redundancy_in_effect"] == "4+2" and problems(first) == {"restore-unfinished"})
    assert status(first)["queued_repairs"] == 0

    def used():
        return sum(shutil.disk_usage(disk).used for node in nodes for disk in node.disks)

    halfway = used() + sum(sizes.values()) * 3 // 4
    restore = first.spawn(first.environment(), *words, "--workers", "2")
    try:
        eventually(lambda: used() >= halfway or restore.poll() is not None)
    finally:
        restore.kill()
    first.kill()
    assert restore.wait() == -signal.SIGKILL
    first.start()
    # The kill may have left a chunk with too few shards, which repair reports until the restore has stored it again.
    eventually(lambda: "restore-unfinished" in problems(second) and all(disk["up"] for disk in status(second)["disks"]))
    assert "data-lost" not in problems(second)

    report = second.cairn(*words, "--json")
    assert report["chunks"] == chunks and 0 < report["restored"] < chunks * 3 // 4
    eventually(lambda: status(third)["health"] == "healthy")
    found = third.cairn("fsck", "--json")
    assert found["clean"] and found["copies"] == 6 * chunks
    assert all(is_intact(third, key, size) for key, size in sizes.items())
