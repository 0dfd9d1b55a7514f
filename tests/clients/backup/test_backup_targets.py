"""Backups and restores act on the intended place and cluster, and `cairn status` reports the last backup."""

import datetime
import re
import shutil
import time
from types import SimpleNamespace

import pytest

from harness.history import Cairn
from harness.restore_site import Repository, Site, flip
from harness.saved import save


@pytest.fixture(scope="module")
def disaster(tmp_path_factory):
    """Backups of a lost cluster, then two of its empty replacement, then one after a write to the replacement."""
    directory = tmp_path_factory.mktemp("disaster")
    repository, old, new = Repository(directory), Site(directory / "old"), Site(directory / "new")

    def back_up(site):
        return site.cairn("backup", *repository.words, "--json")

    try:
        for site in (old, new):
            site.start("--metadata-groups", "1").s3.create_bucket(Bucket="photos")
        # A small object has no chunk, so only the metadata shows that this backup is not empty.
        old.s3.put_object(Bucket="photos", Key="cat", Body=b"old")
        lost = back_up(old)
        old.kill()
        first_status, began = new.cairn("status"), int(time.time())
        _, empty = back_up(new), back_up(new)
        shutil.copytree(repository.path, directory / "before-write")
        new.s3.put_object(Bucket="photos", Key="cat", Body=b"new")
        back_up(new)
        yield SimpleNamespace(
            site=new,
            key=repository.words[2],
            before_write=directory / "before-write",
            after_write=repository.path,
            lost=lost,
            empty=empty,
            first_status=first_status,
            began=began,
        )
    finally:
        old.kill()
        new.kill()


@pytest.fixture
def cairn(disaster, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    cairn = Cairn(disaster.site.process.url, disaster.site.root)
    cairn.env |= {"CAIRN_BACKUP_KEY_FILE": str(disaster.key), "XDG_CONFIG_HOME": str(tmp_path)}
    return cairn


CAT = ["--bucket", "photos", "--key", "cat", "--to", "-"]


@pytest.mark.parametrize(
    "line", ["nas:/backup", "offsite:vault", "typo/vault", "status", "--init me@nas:backup", "--json list"]
)
def test_no_repository_is_created_at_a_remote_path_or_a_guessed_command(cairn, tmp_path, line):
    assert f"write ./{line.split()[-1]}" in cairn.fails("backup", *line.split())
    assert list(tmp_path.iterdir()) == []


def test_an_existing_repository_with_a_remote_name_works_with_a_warning(cairn):
    assert "remote location" in cairn.fails("backup", "list", "nas:/backup")
    assert "warning" not in cairn.run("backup", "./nas:/backup").stderr
    assert "a path on this machine" in cairn.run("backup", "nas:/backup").stderr
    restored = cairn.run("restore", "nas:/backup", *CAT, typed="")
    assert restored.stdout == "new" and "Which backup?" not in restored.stderr


def test_a_restore_creates_no_directory_with_a_remote_name(cairn, disaster, tmp_path):
    (tmp_path / "cairn").mkdir()
    save(tmp_path / "cairn" / "aliases.toml", f'[offsite]\nurl = "{disaster.site.process.url}"\n')
    files = ["--bucket", "s3://photos/", "--to"]
    for words in ([*files, "nas:/files"], [*files, "offsite/photos"], ["disk1", "node2:/disk2"]):
        assert f"write ./{words[-1]}" in cairn.fails("restore", disaster.after_write, *words)
    assert [path.name for path in tmp_path.iterdir()] == ["cairn"]
    (tmp_path / "a:b").mkdir()
    cairn("restore", disaster.after_write, *files, "a:b")
    assert (tmp_path / "a:b" / "cat").read_text() == "new"


@pytest.mark.parametrize(
    ("command", "words"),
    [("restore", ["disk"]), ("restore", ["--bucket", "photos", "--as", "back"]), ("restore", CAT), ("backup ls", [])],
)
def test_a_script_does_not_get_the_backup_of_an_empty_replacement(cairn, disaster, tmp_path, command, words):
    refusal = cairn.fails(*command.split(), disaster.before_write, *words)
    assert "2 clusters" in refusal and f"{disaster.empty['cluster']}  no objects" in refusal
    assert f"`--backup {disaster.lost['name']}` for the data" in refusal
    assert list(tmp_path.iterdir()) == []


def test_a_script_gets_the_newest_backup_if_it_has_objects(cairn, disaster):
    done = cairn.run("restore", disaster.after_write, *CAT)
    assert done.stdout == "new" and disaster.lost["cluster"] in done.stderr
    assert cairn("restore", disaster.after_write, *CAT, "--yes", typed="2") == "new"


def test_a_terminal_is_asked_which_cluster_to_restore(cairn, disaster):
    assert "no backup was chosen" in cairn.fails("restore", disaster.after_write, *CAT, typed="3")
    text = cairn("restore", disaster.before_write, "new disk", "--reserve", "64MiB", typed="2")
    assert f"Restored backup {disaster.lost['name']}" in text and "1 object version" in text
    assert "cairn server 'new disk'" in text


@pytest.mark.full
@pytest.mark.parametrize("file", ["backups/{}", "metadata/{}/1-frames-0"])
def test_damage_to_another_clusters_backup_prevents_no_restore(cairn, disaster, tmp_path, file):
    copy = shutil.copytree(disaster.after_write, tmp_path / "copy")
    flip(copy / file.format(disaster.lost["name"]))
    done = cairn.run("restore", copy, *CAT)
    assert done.stdout == "new" and "damaged" in done.stderr


@pytest.mark.parametrize("rule", ["--keep-last=1", pytest.param("--keep-within=1s", marks=pytest.mark.full)])
def test_a_prune_keeps_the_backup_of_a_lost_cluster(cairn, disaster, tmp_path, rule):
    copy = shutil.copytree(disaster.before_write, tmp_path / "copy")
    cairn("backup", "prune", copy, rule)
    assert cairn("restore", copy, *CAT, "--backup", disaster.lost["name"]) == "old"


def test_an_empty_listing_states_what_it_checked(cairn, disaster):
    for word, note in [("photos", "has no current objects"), ("--damaged", "--read-data")]:
        done = cairn.run("backup", "ls", disaster.before_write, "--backup", disaster.empty["name"], word)
        assert done.stdout == "" and note in done.stderr


def test_status_shows_the_last_backup_or_that_there_is_none(cairn, disaster):
    assert "\nLast backup: none" in disaster.first_status
    [shown] = re.findall(r"^Last backup: (\S+)Z \(.+ ago\)$", cairn("status"), re.MULTILINE)
    assert disaster.began <= datetime.datetime.fromisoformat(shown + "+00:00").timestamp() <= time.time()
