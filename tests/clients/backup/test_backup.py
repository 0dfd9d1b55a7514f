"""The backup and the restore of buckets, by the commands of docs/reference/backup.md."""

import json
import os

import pytest

from conftest import BINARY, Keys
from harness.pages import blocks, follow, section
from harness.tools import run
from s3.encryption.test_secrets import Store

BUCKET = "my-bucket"


@pytest.fixture
def sites(tmp_path_factory):
    """The primary and the backup, with one disk each."""
    sites = [Store(tmp_path_factory.mktemp(name)) for name in ("primary", "backup")]
    for site in sites:
        site.disks = site.disks[:1]
        site.service = site.start()
    yield sites
    for site in sites:
        site.stop()


def variables(sites, source, target):
    keys = {"CAIRN_SOURCE_ACCESS_KEY": source.root.access_key, "CAIRN_SOURCE_SECRET_KEY": source.root.secret_key}
    return target.environment | keys | {"PRIMARY": sites[0].service.url, "BACKUP": sites[1].service.url}


def documented(sites, step):
    """Runs the page's command for "backup" or "restore"."""
    _, command = blocks(section("reference/backup.md", "Buckets"))[step == "restore"]
    source, target = sites if step == "backup" else reversed(sites)
    follow(f"```sh\n{command}```", sites[0].directory, variables(sites, source, target))


def take(sites, source, target, *flags, ok=True):
    command = [BINARY, "import", source.service.url, *flags, "--endpoint", target.service.url, "--json"]
    return json.loads(run(*command, env=os.environ | variables(sites, source, target), ok=ok).stdout)


def damage(site, *samples):
    """Flips a bit wherever the disk holds one of these byte strings."""
    site.stop()
    found = set()
    for path in site.disks[0].rglob("*"):
        if path.is_file() and path.name != "ballast":
            content = path.read_bytes()
            for sample in samples:
                if (at := content.find(sample)) >= 0:
                    found.add(sample)
                    with path.open("r+b") as file:
                        file.seek(at)
                        file.write(bytes([sample[0] ^ 1]))
    assert found == set(samples)
    site.service = site.start()


def read(site, key, bucket=BUCKET, **more):
    return site.service.client().get_object(Bucket=bucket, Key=key, **more)["Body"].read()


def test_the_restore_replaces_damaged_objects_and_no_others(sites):
    primary, backup = sites
    s3 = primary.service.client()
    s3.create_bucket(Bucket=BUCKET)
    bodies = {"intact": os.urandom(100_000), "small": os.urandom(100_000), "parts": os.urandom(9 << 20)}
    for key, body in bodies.items():
        (primary.directory / key).write_bytes(body)
        s3.upload_file(str(primary.directory / key), BUCKET, key)
    documented(sites, "backup")
    # The first fails with a status, and the second after most of its body.
    damage(primary, bodies["small"][1000:1032], bodies["parts"][-1032:-1000])
    documented(sites, "restore")
    assert {key: read(primary, key) == body for key, body in bodies.items()} == dict.fromkeys(bodies, True)
    damage(primary, bodies["intact"][1000:1032])
    told = take(sites, backup, primary, "--repair")
    assert [told[name] for name in ("there_already", "versions_copied", "versions_repaired", "problems")] == [
        2,
        1,
        1,
        [],
    ]


def test_a_damaged_earlier_version_fails_the_restore_until_it_may_overwrite(sites):
    primary, backup = sites
    s3 = primary.service.client()
    s3.create_bucket(Bucket=BUCKET)
    s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
    bodies = [os.urandom(100_000) for _ in range(2)]
    earlier, _ = (s3.put_object(Bucket=BUCKET, Key="a", Body=body)["VersionId"] for body in bodies)
    documented(sites, "backup")
    damage(primary, bodies[0][1000:1032])
    told = take(sites, backup, primary, "--repair", ok=False)
    assert told["there_already"] == 0 and f"{earlier} is damaged" in told["problems"][0]
    told = take(sites, backup, primary, "--repair", "--overwrite")
    assert told["versions_repaired"] == 1 and earlier in told["problems"][0]
    newest = primary.service.client().list_object_versions(Bucket=BUCKET)["Versions"][:2]
    assert [read(primary, "a", VersionId=version["VersionId"]) for version in newest] == bodies[::-1]
    assert take(sites, backup, primary, "--repair")["there_already"] == 1


def add_user(site, name):
    user = site.cairn(site.service, "user", "add", name)
    return site.service.client(Keys(user["access_key"], user["secret_key"]))


def test_a_users_bucket_is_written_to_only_with_any_owner(sites):
    primary, backup = sites
    anna, s3 = add_user(primary, "anna"), backup.service.client()
    for client in (anna, s3):
        client.create_bucket(Bucket=BUCKET)
    s3.put_object(Bucket=BUCKET, Key="a", Body=b"a")
    assert "belongs to another user" in take(sites, backup, primary, BUCKET, ok=False)["problems"][0]
    assert anna.list_objects_v2(Bucket=BUCKET)["KeyCount"] == 0
    take(sites, backup, primary, BUCKET, "--any-owner")
    assert anna.get_object(Bucket=BUCKET, Key="a")["Body"].read() == b"a"


def test_the_buckets_of_users_are_backed_up_and_restored(sites):
    primary, backup = sites
    anna, bert = add_user(primary, "anna"), add_user(primary, "bert")
    anna.create_bucket(Bucket=BUCKET, ObjectOwnership="ObjectWriter")
    allow = {"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam::000000000000:user/bert"}, "Action": "s3:PutObject"}
    policy = {"Version": "2012-10-17", "Statement": [allow | {"Resource": f"arn:aws:s3:::{BUCKET}/*"}]}
    anna.put_bucket_policy(Bucket=BUCKET, Policy=json.dumps(policy))
    anna.put_object(Bucket=BUCKET, Key="annas", Body=b"a", Tagging="a=1")
    bert.put_object(Bucket=BUCKET, Key="berts", Body=b"b")
    documented(sites, "backup")
    assert [read(backup, key) for key in ("annas", "berts")] == [b"a", b"b"]
    anna.delete_object(Bucket=BUCKET, Key="annas")
    anna.put_bucket_ownership_controls(
        Bucket=BUCKET, OwnershipControls={"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    )
    documented(sites, "restore")
    assert anna.get_object(Bucket=BUCKET, Key="annas")["Body"].read() == b"a"


@pytest.mark.parametrize("action", ["s3:*", "s3:ListBucketVersions", "s3:GetObject*"])
@pytest.mark.sample(3)
def test_a_bucket_that_denies_root_fails_the_backup(sites, action):
    primary, backup = sites
    anna = add_user(primary, "anna")
    anna.create_bucket(Bucket=BUCKET)
    anna.put_object(Bucket=BUCKET, Key="a", Body=b"a")
    deny = {"Effect": "Deny", "Principal": {"AWS": "arn:aws:iam::000000000000:root"}, "Action": action}
    deny["Resource"] = [f"arn:aws:s3:::{BUCKET}", f"arn:aws:s3:::{BUCKET}/*"]
    anna.put_bucket_policy(Bucket=BUCKET, Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    told = take(sites, primary, backup, "--overwrite", ok=False)
    assert told["failed"] and told["problems"][0].startswith(BUCKET) and "AccessDenied" in told["problems"][0]
