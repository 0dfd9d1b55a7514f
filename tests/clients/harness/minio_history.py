"""Runs a seeded sequence of operations on a real MinIO, and records every version that it then serves.

The operations are those that write or rewrite `xl.meta`. A seed fixes the scenario and the requests, but MinIO chooses
version IDs and pools at random.
"""

import collections
import contextlib
import dataclasses
import datetime
import hashlib
import json
import os
import random
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

import urllib3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

from conftest import REGION, Service
from harness.minio_contents import LOCKED_UNTIL, MIB, ROOT, content, writer
from harness.minio_server import RELEASES, running_minio
from harness.pages import program
from harness.tools import eventually, run

KIB = 1024
# MinIO's status for an intact version that it cannot read: parts that replaced an inline null version.
UNREADABLE = 503
# "toggled" starts without versioning, which is then enabled and suspended in turn.
BUCKETS = ("plain", "toggled", "versioned", "locked")
# If compression is on, it applies to the keys with this suffix.
COMPRESSED_SUFFIX = ".txt"
KEYS = ("a.txt", "dir/b", "dir/deep/c.txt", "ä +%25/日本", "y", "z")
CHECKSUMS = {
    "oldest": ("CRC32", "CRC32C", "SHA1", "SHA256"),
    "newest": ("CRC32", "CRC32C", "SHA1", "SHA256", "CRC64NVME"),
}
# Smaller than the first pool: the newest release lists no buckets while most of its drives are new.
ADDED_POOL = "added{1...4}"
EC_2 = {"MINIO_STORAGE_CLASS_STANDARD": "EC:2"}


@dataclasses.dataclass(frozen=True)
class Layout:
    name: str
    volumes: tuple[str, ...]
    data_shards: int
    variables: dict[str, str] = dataclasses.field(default_factory=dict)
    # What can happen between two rounds of operations, as names of the methods of `Deployment`.
    events: tuple[str, ...] = ("replace_drive", "heal_after_outage")


LAYOUTS = (
    Layout("one drive", ("drive1",), 1, events=()),
    Layout("2+2", ("drive{1...4}",), 2),
    Layout("6+2", ("drive{1...8}",), 6, EC_2),
    Layout("3+2", ("drive{1...5}",), 3),
    Layout("two sets", ("drive{1...8}",), 2, {"MINIO_ERASURE_SET_DRIVE_COUNT": "4"}),
    Layout("pools", ("drive{1...6}",), 4, EC_2, events=("add_pool", "decommission_pool", "remove_pool")),
)


@dataclasses.dataclass(frozen=True)
class Scenario:
    release: str
    layout: Layout
    is_compressed: bool
    event: str | None


def choose_scenario(seed: int) -> Scenario:
    """Cycles through the choices, so that any 48 consecutive seeds have each event on each release."""
    rest, release = divmod(seed, len(RELEASES))
    cycle, position = divmod(rest, len(LAYOUTS))
    layout = LAYOUTS[position]
    # Events are slow, so most seeds have none.
    events = (*layout.events, None, None, None, None)[:4]
    return Scenario(list(RELEASES)[release], layout, (cycle - position) % 3 == 1, events[(cycle + position) % 4])


@dataclasses.dataclass(frozen=True)
class ListedVersion:
    bucket: str
    key: str
    version_id: str
    is_latest: bool
    is_marker: bool
    size: int
    # The other fields of the listing that an import must keep.
    fields: dict[str, str | None]

    @property
    def address(self) -> dict[str, str]:
        return {"Bucket": self.bucket, "Key": self.key, "VersionId": self.version_id}


class VersionReader:
    """Reads versions without boto3, which separates delete markers from versions and rejects wrong checksums."""

    def __init__(self, service: Service) -> None:
        self.url = service.url
        self.signer = S3SigV4Auth(Credentials(service.keys.access_key, service.keys.secret_key), "s3", REGION)
        self.connections = urllib3.PoolManager(retries=False, timeout=60)

    def get(self, path: str, **query: str) -> Any:
        url = f"{self.url}/{quote(path)}?{urlencode(query, quote_via=quote)}"
        request = AWSRequest("GET", url, headers={"x-amz-checksum-mode": "ENABLED"})
        self.signer.add_auth(request)
        return self.connections.request("GET", url, headers=dict(request.headers), decode_content=False)

    def get_xml(self, path: str, **query: str) -> ElementTree.Element:
        response = self.get(path, **query)
        assert response.status == 200, (path, query, response.data)
        return ElementTree.fromstring(response.data)

    def list_versions(self, bucket: str) -> list[ListedVersion]:
        """Lists by key, and each key's versions and delete markers from the newest to the oldest."""
        listing = self.get_xml(bucket, versions="")
        assert listing.findtext("{*}IsTruncated") == "false"
        versions = []
        for entry in listing:
            fields = {child.tag.partition("}")[2]: child.text or "" for child in entry}
            if "VersionId" in fields:
                is_marker = entry.tag.endswith("}DeleteMarker")
                kept = ["LastModified"] if is_marker else ["LastModified", "ETag", "Size", "StorageClass"]
                version = ListedVersion(
                    bucket=bucket,
                    key=fields["Key"],
                    version_id=fields["VersionId"],
                    is_latest=fields["IsLatest"] == "true",
                    is_marker=is_marker,
                    size=int(fields.get("Size", 0)),
                    fields={f"listed {name}": fields.get(name) for name in kept},
                )
                versions.append(version)
        return versions

    def read_object(self, path: str, **query: str) -> dict[str, Any]:
        """Returns the status, and for an object also its hash, its tags and all headers, by their lower-case names."""
        response = self.get(path, **query)
        if response.status != 200:
            return {"status": response.status}
        tags = self.get_xml(path, tagging="", **query).iterfind(".//{*}Tag")
        return {name.lower(): value for name, value in response.headers.items()} | {
            "status": response.status,
            "sha256": hashlib.sha256(response.data).hexdigest(),
            "tags": {tag.findtext("{*}Key"): tag.findtext("{*}Value") for tag in tags},
        }

    def read_all(self) -> dict[str, Any]:
        """Returns the listed versions of each `BUCKET/KEY`, and the response to a GET without a version ID."""
        paths = [f"{bucket}/{key}" for bucket in BUCKETS for key in KEYS]
        keys = {path: {"current": self.read_object(path), "versions": []} for path in paths}
        for version in (version for bucket in BUCKETS for version in self.list_versions(bucket)):
            path = f"{version.bucket}/{version.key}"
            response = {} if version.is_marker else self.read_object(path, versionId=version.version_id)
            identity = {"marker": version.is_marker, "version ID": version.version_id}
            keys[path]["versions"].append(identity | version.fields | response)
        return keys


class Workload:
    """Sends random requests to MinIO. Each operation picks or creates a valid target."""

    def __init__(self, seed: int, scenario: Scenario) -> None:
        self.chance = random.Random(seed)
        self.scenario = scenario
        self.log: list[str] = []
        self.completed: collections.Counter[str] = collections.Counter()
        # The uploaded bytes, by bucket, key and version ID.
        self.bodies: dict[tuple[str, str, str], bytes] = {}
        self.versioning = "Suspended"
        self.pending_checksums: dict[str, list[str | None]] = collections.defaultdict(list)

    def connect(self, minio: Service) -> None:
        self.s3 = writer(minio)
        self.reader = VersionReader(minio)

    def call(self, method: str, **arguments: Any) -> Any:
        """Sends a request, and logs it as a line that starts with `BUCKET/KEY`."""
        path = f"{arguments['Bucket']}/{arguments.get('Key', '')}"
        shown = {name: len(value) if name == "Body" else value for name, value in arguments.items()}
        shown = {name: value for name, value in shown.items() if name not in ("Bucket", "Key", "UploadId")}
        self.log.append(f"{path} {method} {shown}")
        response = getattr(self.s3, method)(**arguments)
        self.log[-1] += f" -> {response.get('VersionId')}"
        return response

    def write(self, method: str, body: bytes, **arguments: Any) -> None:
        """Sends a request that creates or replaces a version, which must then have these bytes."""
        version_id = self.call(method, **arguments).get("VersionId", "null")
        self.bodies[arguments["Bucket"], arguments["Key"], version_id] = body

    def get_body(self, version: ListedVersion) -> bytes:
        return self.bodies[version.bucket, version.key, version.version_id]

    def create_buckets(self) -> None:
        for bucket in BUCKETS:
            self.call("create_bucket", Bucket=bucket, ObjectLockEnabledForBucket=bucket == "locked")
        self.call("put_bucket_versioning", Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
        for key in KEYS:
            body = self.choose_body()
            self.write("put_object", body, Bucket="toggled", Key=key, Body=body)

    def run_round(self) -> None:
        """Runs each operation as often as `OPERATIONS` says, in a random order."""
        names = [name for name, count in OPERATIONS.items() for _ in range(count)]
        self.chance.shuffle(names)
        for name in names:
            try:
                getattr(self, name)()
            except ClientError as error:
                # The oldest release copies locks even into buckets without Object Lock, and enforces them there.
                is_locked = "WORM protected" in str(error)
                if error.response["ResponseMetadata"]["HTTPStatusCode"] != UNREADABLE and not is_locked:
                    raise
                self.log[-1] += f" -> {error}"
            else:
                self.completed[name] += 1

    def choose_body(self, size: int | None = None) -> bytes:
        if size is None:
            # MinIO inlines shards of up to 128 KiB, or 16 KiB in a versioned bucket. A block has 1 MiB.
            low, high = (limit * KIB * self.scenario.layout.data_shards for limit in (16, 128))
            limit = self.chance.choice([low, high, MIB]) + self.chance.choice([-1, 0, 1])
            between = [self.chance.randrange(*bounds) for bounds in [(2, low), (low, high), (low, high)]]
            size = self.chance.choice([self.chance.choice([0, 1, 2 * MIB + 3]), limit, limit, *between])
        return self.chance.choice([self.chance.randbytes, lambda size: content(self.chance, size)])(size)

    def choose_checksum(self, purpose: str) -> str | None:
        """Returns each algorithm, and None, once for this purpose before it repeats any."""
        pending = self.pending_checksums[purpose]
        if not pending:
            pending += [None, *CHECKSUMS[self.scenario.release]]
            self.chance.shuffle(pending)
        return pending.pop()

    def choose_key(self, buckets: tuple[str, ...] = BUCKETS) -> dict[str, str]:
        return {"Bucket": self.chance.choice(buckets), "Key": self.chance.choice(KEYS)}

    def choose_attributes(self, bucket: str) -> dict[str, Any]:
        number = self.chance.randrange(1000)
        optional = [
            {"Metadata": {"mtime": f"{number}.5", "Two-Words": "a b"}},
            {"Tagging": f"tag={number}&spaced=a%20b"},
            {"CacheControl": f"max-age={number}"},
            {"ContentDisposition": f'attachment; filename="{number}.bin"'},
            {"ContentEncoding": "br", "ContentLanguage": "de"},
            {"Expires": LOCKED_UNTIL + datetime.timedelta(days=number)},
            {"StorageClass": self.chance.choice(["STANDARD", "REDUCED_REDUNDANCY"])},
        ]
        if bucket == "locked":
            mode = self.chance.choice(["GOVERNANCE", "COMPLIANCE"])
            optional.append({"ObjectLockMode": mode, "ObjectLockRetainUntilDate": LOCKED_UNTIL})
            optional.append({"ObjectLockLegalHoldStatus": "ON"})
        attributes: dict[str, Any] = {"ContentType": self.chance.choice(["font/x-test", "model/x-test"])}
        for attribute in optional:
            attributes |= attribute if self.chance.random() < 0.3 else {}
        return attributes

    def choose_version(
        self, buckets: tuple[str, ...] = BUCKETS, accepts: Callable[[ListedVersion], bool] = lambda _: True
    ) -> ListedVersion:
        """Picks a version other than a delete marker. Uploads objects until there is an acceptable one."""
        bucket = self.chance.choice(buckets)
        for _ in range(50):
            listed = self.reader.list_versions(bucket)
            if candidates := [version for version in listed if not version.is_marker and accepts(version)]:
                return self.chance.choice(candidates)
            self.put_object((bucket,))
        raise AssertionError(f"no acceptable version in {bucket}")

    def survives_copy_onto_itself(self, version: ListedVersion) -> bool:
        """MinIO can drop the compression marker of an object whose shards it keeps, and then serves raw S2 itself.

        The oldest release always does so. The newest does for objects of up to 4 KiB, which it compresses as parts.
        """
        may_be_compressed = self.scenario.is_compressed and version.key.endswith(COMPRESSED_SUFFIX)
        return not may_be_compressed or (self.scenario.release == "newest" and version.size > 4 * KIB)

    def put_object(self, buckets: tuple[str, ...] = BUCKETS) -> None:
        at = self.choose_key(buckets)
        checksum = {"ChecksumAlgorithm": algorithm} if (algorithm := self.choose_checksum("put")) else {}
        body = self.choose_body()
        self.write("put_object", body, **at, **checksum, **self.choose_attributes(at["Bucket"]), Body=body)

    def upload_parts(self, parts: list[dict[str, Any]], algorithm: str | None = None) -> None:
        """Creates an object from parts. Each has a `Body`, and may have the `CopySource` that holds those bytes."""
        at = self.choose_key()
        checksum = {"ChecksumAlgorithm": algorithm} if algorithm else {}
        is_full_object = algorithm == "CRC64NVME" or (
            self.scenario.release == "newest" and algorithm in ("CRC32", "CRC32C") and self.chance.random() < 0.5
        )
        kind = {"ChecksumType": "FULL_OBJECT"} if is_full_object else {}
        upload = self.call("create_multipart_upload", **at, **checksum, **kind, **self.choose_attributes(at["Bucket"]))
        at["UploadId"] = upload["UploadId"]
        numbers = sorted(self.chance.sample(range(1, 12), len(parts)))
        uploaded = []
        for number, part in zip(numbers, parts, strict=True):
            if "CopySource" in part:
                source = {name: value for name, value in part.items() if name != "Body"}
                response = self.call("upload_part_copy", **at, **source, PartNumber=number)["CopyPartResult"]
            else:
                response = self.call("upload_part", **at, **checksum, **part, PartNumber=number)
            names = ["ETag", f"Checksum{algorithm}"] if algorithm else ["ETag"]
            uploaded.append({"PartNumber": number} | {name: response[name] for name in names})
        body = b"".join(part["Body"] for part in parts)
        self.write("complete_multipart_upload", body, **at, **kind, MultipartUpload={"Parts": uploaded})

    def upload_one_part(self) -> None:
        self.upload_parts([{"Body": self.choose_body()}], self.choose_checksum("parts"))

    def upload_several_parts(self) -> None:
        sizes = [5 * MIB + self.chance.choice([0, 1, 999])] * self.chance.choice([1, 1, 1, 2])
        self.upload_parts([{"Body": self.choose_body(size)} for size in [*sizes, None]], self.choose_checksum("parts"))

    def copy_part(self) -> None:
        source = self.choose_version(accepts=lambda version: version.size > 1)
        part: dict[str, Any] = {"CopySource": source.address, "Body": self.get_body(source)}
        if self.chance.random() < 0.5:
            first = self.chance.randrange(source.size - 1)
            part |= {"CopySourceRange": f"bytes={first}-{source.size - 1}", "Body": part["Body"][first:]}
        self.upload_parts([part, {"Body": self.choose_body()}] if len(part["Body"]) >= 5 * MIB else [part])

    def copy(self, source: ListedVersion, at: dict[str, str], *, names_version: bool, **arguments: Any) -> None:
        address = source.address if names_version else {"Bucket": source.bucket, "Key": source.key}
        self.write("copy_object", self.get_body(source), **at, CopySource=address, **arguments)

    def choose_replacement(self, bucket: str) -> dict[str, Any]:
        attributes = self.choose_attributes(bucket) | {"MetadataDirective": "REPLACE"}
        return attributes | ({"TaggingDirective": "REPLACE"} if "Tagging" in attributes else {})

    def replace_metadata(self) -> None:
        source = self.choose_version(accepts=lambda it: it.is_latest and self.survives_copy_onto_itself(it))
        at = {"Bucket": source.bucket, "Key": source.key}
        self.copy(source, at, names_version=self.chance.random() < 0.3, **self.choose_replacement(source.bucket))

    def change_storage_class(self) -> None:
        source = self.choose_version(accepts=lambda version: version.is_latest)
        other = "REDUCED_REDUNDANCY" if source.fields["listed StorageClass"] == "STANDARD" else "STANDARD"
        self.copy(source, {"Bucket": source.bucket, "Key": source.key}, names_version=False, StorageClass=other)

    def copy_to_other_key(self) -> None:
        source = self.choose_version()
        while (at := self.choose_key()) == {"Bucket": source.bucket, "Key": source.key}:
            pass
        replacement = self.choose_replacement(at["Bucket"]) if self.chance.random() < 0.3 else {}
        self.copy(source, at, names_version=not source.is_latest, **replacement)

    def restore_version(self) -> None:
        buckets = self.list_versioned_buckets()
        source = self.choose_version(buckets, lambda it: not it.is_latest and self.survives_copy_onto_itself(it))
        replacement = self.choose_replacement(source.bucket) if self.chance.random() < 0.3 else {}
        self.copy(source, {"Bucket": source.bucket, "Key": source.key}, names_version=True, **replacement)

    def list_versioned_buckets(self) -> tuple[str, ...]:
        return ("versioned", "locked", "toggled") if self.versioning == "Enabled" else ("versioned", "locked")

    def put_tags(self) -> None:
        tags = [{"Key": "changed", "Value": str(self.chance.randrange(1000))}, {"Key": "a b", "Value": "c-d/e"}]
        self.call("put_object_tagging", **self.choose_version().address, Tagging={"TagSet": tags})

    def delete_tags(self) -> None:
        self.call("delete_object_tagging", **self.choose_version().address)

    def change_retention(self) -> None:
        at = self.choose_version(("locked",)).address
        mode = self.s3.head_object(**at).get("ObjectLockMode")
        # Each date is later than all earlier ones, so that it may extend a COMPLIANCE retention.
        until = LOCKED_UNTIL + datetime.timedelta(days=len(self.log))
        modes = {"COMPLIANCE": ["COMPLIANCE"], "GOVERNANCE": ["GOVERNANCE", None]}
        mode = self.chance.choice(modes.get(mode, ["GOVERNANCE", "COMPLIANCE"]))
        retention = {"Mode": mode, "RetainUntilDate": until} if mode else {}
        self.call("put_object_retention", **at, Retention=retention, BypassGovernanceRetention=True)

    def change_legal_hold(self) -> None:
        at = self.choose_version(("locked",)).address
        status = "OFF" if self.s3.head_object(**at).get("ObjectLockLegalHoldStatus") == "ON" else "ON"
        self.call("put_object_legal_hold", **at, LegalHold={"Status": status})

    def delete_key(self) -> None:
        version = self.choose_version()
        self.call("delete_object", Bucket=version.bucket, Key=version.key)

    def delete_version(self) -> None:
        self.call("delete_object", **self.choose_version(("versioned", "toggled")).address)

    def delete_marker(self) -> None:
        version = self.choose_version(self.list_versioned_buckets())
        if not any(listed.is_marker for listed in self.reader.list_versions(version.bucket)):
            self.call("delete_object", Bucket=version.bucket, Key=version.key)
        markers = [listed for listed in self.reader.list_versions(version.bucket) if listed.is_marker]
        self.call("delete_object", **self.chance.choice(markers).address)

    def delete_unreadable_versions(self) -> None:
        for version in (version for bucket in BUCKETS for version in self.reader.list_versions(bucket)):
            if self.reader.get(f"{version.bucket}/{version.key}", versionId=version.version_id).status == UNREADABLE:
                self.call("delete_object", **version.address)

    def toggle_versioning(self) -> None:
        self.versioning = "Suspended" if self.versioning == "Enabled" else "Enabled"
        self.call("put_bucket_versioning", Bucket="toggled", VersioningConfiguration={"Status": self.versioning})


# The methods of `Workload` that a round calls, and how often.
OPERATIONS = {
    "put_object": 6,
    "upload_one_part": 3,
    "upload_several_parts": 1,
    "copy_part": 1,
    "replace_metadata": 7,
    "change_storage_class": 2,
    "copy_to_other_key": 4,
    "restore_version": 3,
    "put_tags": 2,
    "delete_tags": 1,
    "change_retention": 2,
    "change_legal_hold": 1,
    "delete_key": 3,
    "delete_version": 1,
    "delete_marker": 1,
    "toggle_versioning": 2,
}


class Deployment(contextlib.ExitStack):
    """A MinIO that can restart on other drives. It is killed when the context ends."""

    def __init__(self, directory: Path, scenario: Scenario, workload: Workload) -> None:
        super().__init__()
        self.directory = directory
        self.scenario = scenario
        self.workload = workload
        self.volumes = [str(directory / volume) for volume in scenario.layout.volumes]
        self.returned_drive: Path | None = None

    def start(self) -> None:
        variables = dict(self.scenario.layout.variables)
        if self.scenario.is_compressed:
            variables |= {"MINIO_COMPRESSION_ENABLE": "on", "MINIO_COMPRESSION_EXTENSIONS": COMPRESSED_SUFFIX}
        minio = running_minio(self.directory, ROOT, *self.volumes, release=self.scenario.release, **variables)
        self.minio = self.enter_context(minio)
        self.workload.connect(self.minio)
        # MinIO reports that it is healthy before it has loaded the buckets' settings.
        eventually(lambda: self.workload.reader.get("").status == 200)

    def restart(self) -> None:
        self.close()
        self.start()

    def run_admin_command(self, *words: str) -> str:
        alias = self.minio.url.replace("://", f"://{ROOT.access_key}:{ROOT.secret_key}@")
        environment = os.environ | {"MC_HOST_old": alias, "HOME": str(self.directory)}
        return run(program("mc"), "--json", "admin", *words, env=environment).stdout

    def choose_drive(self) -> Path:
        drives = sorted(self.directory.glob("drive?"))
        self.workload.chance.shuffle(drives)
        # With several sets, nearly all keys may hash to one.
        return max(drives, key=lambda drive: len(list_objects(drive)))

    def replace_drive(self) -> None:
        """Empties a drive, and waits until MinIO has healed it on its own."""
        drive = self.choose_drive()
        self.close()
        objects = list_objects(drive)
        shutil.rmtree(drive)
        drive.mkdir()
        self.start()
        eventually(lambda: list_objects(drive) >= objects and not is_healing(drive), 180)

    @contextlib.contextmanager
    def running_without(self, drive: Path) -> Iterator[None]:
        """Restarts MinIO with this drive offline. Stops it at the end, and puts the drive back."""
        self.close()
        unplugged = drive.rename(self.directory / "unplugged")
        # MinIO would create and format a missing directory.
        drive.touch()
        self.start()
        yield
        self.close()
        drive.unlink()
        unplugged.rename(drive)

    def heal_after_outage(self) -> None:
        """Runs a round without one drive, for which MinIO raises the parity. Then heals with `mc admin heal`."""
        self.returned_drive = self.choose_drive()
        with self.running_without(self.returned_drive):
            self.workload.run_round()
        stale = read_object_metadata(self.returned_drive)
        self.start()
        self.run_admin_command("heal", "--recursive", "--force", "old")
        assert read_object_metadata(self.returned_drive) != stale

    def add_pool(self) -> None:
        self.volumes.append(str(self.directory / ADDED_POOL))
        self.restart()
        eventually(lambda: all((self.directory / "added1" / bucket).is_dir() for bucket in BUCKETS))

    def decommission_pool(self) -> None:
        """Moves everything to a new pool. The old one stays on MinIO's command line."""

        def is_complete() -> bool:
            status = json.loads(self.run_admin_command("decommission", "status", "old", self.volumes[0]))
            assert not status["decommissionInfo"]["failed"], status
            return bool(status["decommissionInfo"]["complete"])

        self.workload.delete_unreadable_versions()
        self.add_pool()
        self.run_admin_command("decommission", "start", "old", self.volumes[0])
        eventually(is_complete, 180)
        assert list_objects(self.directory / "added1")

    def remove_pool(self) -> None:
        self.decommission_pool()
        del self.volumes[0]
        self.restart()

    def read_all(self) -> dict[str, Any]:
        # Healing can leave the old tags and locks on a drive that missed a change, and MinIO may then serve those.
        with self.running_without(self.returned_drive) if self.returned_drive else contextlib.nullcontext():
            return self.workload.reader.read_all()


def find_object_metadata(drive: Path) -> Iterator[Path]:
    return (file for bucket in BUCKETS for file in (drive / bucket).rglob("xl.meta"))


def list_objects(drive: Path) -> set[Path]:
    return {file.parent for file in find_object_metadata(drive)}


def read_object_metadata(drive: Path) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in find_object_metadata(drive)}


def is_healing(drive: Path) -> bool:
    """The oldest release deletes its progress file at the end. The newest sets `Finished`, in MessagePack."""
    try:
        return b"Finished\xc3" not in (drive / ".minio.sys/buckets/.healing.bin").read_bytes()
    except FileNotFoundError:
        return False


@dataclasses.dataclass
class History:
    # The arguments that MinIO last ran with.
    volumes: list[str]
    # The result of `VersionReader.read_all`.
    served: dict[str, Any]
    # The SHA-256 of the bytes that were uploaded, by `BUCKET/KEY/VERSION-ID`.
    uploaded: dict[str, str]
    log: list[str]
    # The number of completed operations, by their names in `OPERATIONS`.
    completed: dict[str, int]


def generate_history(directory: Path, seed: int) -> History:
    """Creates MinIO's drives in `directory`: a round of operations, the scenario's event, and another round."""
    scenario = choose_scenario(seed)
    workload = Workload(seed, scenario)
    with Deployment(directory, scenario, workload) as deployment:
        try:
            deployment.start()
            workload.create_buckets()
            workload.run_round()
            if scenario.event:
                workload.log.append(f"{scenario.event} starts")
                getattr(deployment, scenario.event)()
                workload.log.append(f"{scenario.event} ends")
            workload.run_round()
            metadata = (file.read_bytes() for drive in directory.iterdir() for file in find_object_metadata(drive))
            assert any(b"klauspost/compress/s2" in data for data in metadata) == scenario.is_compressed
            uploaded = {"/".join(at): hashlib.sha256(body).hexdigest() for at, body in workload.bodies.items()}
            return History(deployment.volumes, deployment.read_all(), uploaded, workload.log, dict(workload.completed))
        finally:
            (directory / "operations.log").write_text("\n".join(workload.log))
