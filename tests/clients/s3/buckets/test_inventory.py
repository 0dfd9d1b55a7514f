"""Inventory, metrics and analytics configurations, and the reports of inventories as others read them."""

import concurrent.futures
import csv
import gzip
import hashlib
import json
import time
import urllib.parse

import duckdb
import pytest
from conftest import Process
from harness.expect import error
from s3.encryption.test_secrets import store  # noqa: F401

TAGS = [{"Key": "k", "Value": "<&>"}, {"Key": "l", "Value": ""}]


def inventory(target, name="all", to=None, **more):
    destination = {"Bucket": f"arn:aws:s3:::{target}", "Format": "CSV", "Prefix": "lists", **(to or {})}
    return {
        "Id": name,
        "IsEnabled": True,
        "IncludedObjectVersions": "Current",
        "Schedule": {"Frequency": "Weekly"},
        "Destination": {"S3BucketDestination": destination},
        **more,
    }


def put(s3, bucket, configuration):
    s3.put_bucket_inventory_configuration(Bucket=bucket, Id=configuration["Id"], InventoryConfiguration=configuration)


@pytest.mark.parametrize("kind", ["Inventory", "Metrics", "Analytics"])
def test_a_configuration_comes_back_until_it_is_deleted(s3, bucket, kind):
    given = {
        "Inventory": inventory(bucket, to={"Encryption": {"SSES3": {}}}, OptionalFields=["ETag", "Size"]),
        "Metrics": {"Id": "all", "Filter": {"And": {"Prefix": " p ", "Tags": TAGS}}},
        "Analytics": {"Id": "all", "Filter": {"Tag": TAGS[0]}, "StorageClassAnalysis": {}},
    }[kind]
    name = f"{kind}Configuration"

    def call(verb, **more):
        return getattr(s3, f"{verb}_bucket_{kind.lower()}_configuration{'s' * (verb == 'list')}")(Bucket=bucket, **more)

    with error("InvalidArgument", 400):
        call("put", Id="another", **{name: given})
    call("put", Id="all", **{name: given})
    assert call("get", Id="all")[name] == given and call("list")[f"{name}List"] == [given]
    call("delete", Id="all")
    for verb in ["get", "delete"]:
        with error("NoSuchConfiguration", 404):
            call(verb, Id="all")


def test_of_many_at_once_all_are_kept_and_listed_in_pages(s3, bucket):
    def add(name):
        s3.put_bucket_metrics_configuration(Bucket=bucket, Id=name, MetricsConfiguration={"Id": name})

    names = [f"{number:03}" for number in range(102)]
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        list(pool.map(add, names[:4]))
    list(map(add, names[4:]))
    first = s3.list_bucket_metrics_configurations(Bucket=bucket)
    last = s3.list_bucket_metrics_configurations(Bucket=bucket, ContinuationToken=first["NextContinuationToken"])
    assert [one["Id"] for page in (first, last) for one in page["MetricsConfigurationList"]] == names
    assert (first["IsTruncated"], last["IsTruncated"]) == (True, False)


def test_an_inventory_that_would_not_be_made_is_refused(service, s3, bucket):
    root = service.client(service.cluster.root)
    root.create_bucket(Bucket=f"{bucket}-roots")
    for client, target in [(s3, "not-there"), (s3, f"{bucket}-roots"), (root, f"{bucket}-roots")]:
        with error("InvalidArgument", 400):
            put(client, bucket, inventory(target))
    for more in [{"to": {"Format": "ORC"}}, {"OptionalFields": ["ObjectAccessControlList"]}]:
        with error("NotImplemented", 501):
            put(s3, bucket, inventory(bucket, **more))
    with error("MalformedXML", 400):
        put(s3, bucket, inventory(bucket, Schedule={"Frequency": "Hourly"}))


def test_who_asks_for_an_inventory_is_judged_as_if_making_it(s3, bucket):
    deny, arn = {"Effect": "Deny", "Principal": "*"}, f"arn:aws:s3:::{bucket}"
    plain = {"Action": "s3:PutObject", "Condition": {"Null": {"s3:x-amz-server-side-encryption": "true"}}}
    statements = [deny | plain | {"Resource": f"{arn}/*"}, deny | {"Action": "s3:ListBucketVersions", "Resource": arn}]
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": statements}))
    encrypted = inventory(bucket, to={"Encryption": {"SSES3": {}}}, IsEnabled=False)
    put(s3, bucket, encrypted)
    with error("InvalidArgument", 400):
        put(s3, bucket, inventory(bucket))
    with error("AccessDenied", 403):
        put(s3, bucket, encrypted | {"IncludedObjectVersions": "All"})


def keys(s3, prefix):
    return [entry["Key"] for entry in s3.list_objects_v2(Bucket="reports", Prefix=prefix).get("Contents", [])]


def report(s3, name):
    """The manifest of the first report, and its one file."""

    def read(key):
        return s3.get_object(Bucket="reports", Key=key)["Body"].read()

    deadline = time.monotonic() + 60
    while not (whole := [key for key in keys(s3, f"lists/source/{name}/") if key.endswith("Z/manifest.checksum")]):
        assert time.monotonic() < deadline, "no report"
        time.sleep(0.1)
    text = read(whole[0].replace("checksum", "json"))
    assert read(whole[0]).decode() == hashlib.md5(text).hexdigest()
    manifest = json.loads(text)
    [file] = manifest["files"]
    data = read(file["key"])
    assert (file["size"], file["MD5checksum"]) == (len(data), hashlib.md5(data).hexdigest())
    assert read(keys(s3, f"lists/source/{name}/hive/dt=")[0]).decode() == f"s3://reports/{file['key']}"
    return manifest, data


def test_one_of_two_gateways_reports_what_the_bucket_holds(store, tmp_path):  # noqa: F811
    day = 30
    s3 = store.start("--lifecycle-day", f"{day}s").client()
    store.run("gateway", Process, "--join", f"127.0.0.1:{store.rpc}", "--lifecycle-day", f"{day}s")
    s3.create_bucket(Bucket="source", ObjectLockEnabledForBucket=True)
    s3.create_bucket(Bucket="reports")
    odd = 'in/a "b",\n+ü'
    s3.put_object(Bucket="source", Key=odd, Body=b"1")
    s3.put_object(Bucket="source", Key=odd, Body=b"22", ServerSideEncryption="AES256", ObjectLockLegalHoldStatus="ON")
    s3.put_object(Bucket="source", Key="out", Body=b"333")
    # A page ends between the two versions of one key.
    s3.delete_objects(Bucket="source", Delete={"Objects": [{"Key": f"gone/{number}"} for number in range(999)]})
    # Cairn's own reading and writing crosses no network.
    clear = {"Effect": "Deny", "Principal": "*", "Condition": {"Bool": {"aws:SecureTransport": "false"}}}
    clear |= {"Action": "s3:PutObject", "Resource": "arn:aws:s3:::reports/*/manifest.*"}
    s3.put_bucket_policy(Bucket="reports", Policy=json.dumps({"Statement": clear}))
    # Not as a week ends, when a second report is due.
    left = -(time.time() + 4 * day) % (7 * day)
    time.sleep(left if left < 20 else 0)
    fields = ["ObjectLockLegalHoldStatus", "EncryptionStatus", "Size"]
    to = {"Format": "Parquet", "Encryption": {"SSES3": {}}}
    put(s3, "source", inventory("reports", "a-disabled", IsEnabled=False))
    put(s3, "source", inventory("reports", "csv", Filter={"Prefix": "in/"}, OptionalFields=fields))
    manifest, data = report(s3, "csv")
    assert manifest["fileSchema"] == "Bucket, Key, Size, EncryptionStatus, ObjectLockLegalHoldStatus"
    [row] = csv.reader(gzip.decompress(data).decode().splitlines())
    assert list(map(urllib.parse.unquote_plus, row)) == ["source", odd, "2", "SSE-S3", "ON"]

    fields += ["ETag", "LastModifiedDate"]
    put(s3, "source", inventory("reports", "parquet", to, IncludedObjectVersions="All", OptionalFields=fields))
    manifest, data = report(s3, "parquet")
    assert s3.head_object(Bucket="reports", Key=manifest["files"][0]["key"])["ServerSideEncryption"] == "AES256"
    assert (len(keys(s3, "lists/source/csv/data/")), keys(s3, "lists/source/a-disabled/")) == (1, [])
    (tmp_path / "rows.parquet").write_bytes(data)
    table = duckdb.read_parquet(str(tmp_path / "rows.parquet"))
    assert len(table.filter("is_delete_marker and size is null")) == 999
    # Readers skip files by these statistics.
    statistics = "select stats_min_value, stats_max_value, stats_null_count from parquet_metadata(?) where path_in_schema = ?"
    for column in ["key", "size", "is_latest"]:
        expected = table.aggregate(f"min({column})::text, max({column})::text, count(*) - count({column})").fetchall()
        assert duckdb.execute(statistics, [str(tmp_path / "rows.parquet"), column]).fetchall() == expected
    columns = "key, version_id, is_latest, size, e_tag, epoch_ms(last_modified_date) // 1000"
    assert table.filter("not is_delete_marker").select(columns).fetchall() == [
        (one["Key"], one["VersionId"], one["IsLatest"], one["Size"], one["ETag"][1:-1], int(one["LastModified"].timestamp()))
        for one in s3.list_object_versions(Bucket="source", KeyMarker="h")["Versions"]
    ]
