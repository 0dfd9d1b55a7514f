"""The commands of docs/guide/undo-and-backup.md, pasted into a shell with only the variables that the page names."""

# ruff: noqa: F811

import pytest

from harness.pages import DOCS, follow
from s3.encryption.test_secrets import store  # noqa: F401

# Times, and the names of undo snapshots and backups.
TIMES = r"\d{4}-?\d\d-?\d\d[T-]\d\d:?\d\d:?\d\dZ?(-[0-9a-f]{6})?"
# `cairn undo` names the second that it restored from, or a snapshot that was taken within that second.
VARYING = f"(daily-)?{TIMES}|(?<=[(])before-deploy"


@pytest.mark.full
@pytest.mark.needs("openssl")
def test_the_guide_works_and_its_restored_cluster_has_every_object(store, tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    text = (DOCS / "guide/undo-and-backup.md").read_text().replace("/mnt/", f"{home}/").replace("/srv/", f"{home}/")
    undo_and_backup, disaster = text.split("\n## Restore the cluster\n")

    def check(service, bucket):
        s3 = service.client()
        for key in ("2025/cat.txt", "2025/dog.txt", "2025/index.txt"):
            assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == (home / key).read_bytes()
        assert s3.get_object(Bucket="notes", Key="cat.txt")["Body"].read() == b"meow\n"

    service = store.start()
    keys = {"AWS_ACCESS_KEY_ID": store.root.access_key, "AWS_SECRET_ACCESS_KEY": store.root.secret_key}
    undo_and_backup = undo_and_backup.replace("http://127.0.0.1:9000", service.url)
    follow(undo_and_backup, home, keys | {"AWS_ENDPOINT_URL": service.url}, varying=VARYING)
    check(service, "photos")
    check(service, "photos-restored")
    store.stop()

    # The new machine has none of the old secrets. The small reserve spares the test's disk.
    store.environment = {"CAIRN_RESERVE": "64MiB"}
    follow(disaster, home, store.environment | {"CAIRN_BACKUP_KEY_FILE": str(home / "backup.key")})
    store.disks = [home / disk.name for disk in store.disks]
    check(store.start(), "photos")
