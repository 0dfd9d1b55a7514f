"""Real programs that depend on how a response is spelled, or that spell their requests unusually."""

import os
import random

import pytest

from conftest import REGION
from harness.pages import TOP, program
from harness.server_process import servers
from harness.tools import make_file, run

pytestmark = pytest.mark.full


def test_samtools_stores_and_reads_back_a_file(service, s3, bucket, tmp_path):
    samtools = program("samtools", "samtools/usr/bin")
    [libraries] = samtools.parents[1].glob("lib/*-linux-gnu")
    environment = {
        "AWS_ACCESS_KEY_ID": service.keys.access_key,
        "AWS_SECRET_ACCESS_KEY": service.keys.secret_key,
        "AWS_DEFAULT_REGION": REGION,
        "HOME": str(tmp_path),
        "HTS_PATH": str(libraries / "htslib"),
        "HTS_S3_ADDRESS_STYLE": "path",
        "HTS_S3_HOST": f"127.0.0.1:{service.port}",
        "LD_LIBRARY_PATH": str(libraries),
    }
    generator = random.Random(1)
    sequences = ("".join(generator.choices("ACGT", k=1000)) for _ in range(5000))
    reads = "".join(f"read{number}\t4\t*\t0\t0\t*\t*\t0\t0\t{bases}\t*\n" for number, bases in enumerate(sequences))
    (tmp_path / "reads.sam").write_text(f"@SQ\tSN:c\tLN:99\n{reads}")
    url = f"s3+http://{bucket}/reads.bam"
    # Uncompressed, so that it takes two parts.
    run(samtools, "view", "-u", "-o", url, tmp_path / "reads.sam", env=environment)
    assert s3.head_object(Bucket=bucket, Key="reads.bam")["ETag"].endswith('-2"')
    is_unchanged = run(samtools, "view", url, env=environment).stdout == reads
    assert is_unchanged


def test_mc_uploads_a_large_file_only_if_its_key_is_free(service, s3, bucket, tmp_path):
    host = service.url.replace("://", f"://{service.keys.access_key}:{service.keys.secret_key}@")
    environment = {"MC_HOST_c": host, "MC_CONFIG_DIR": str(tmp_path / "mc"), "PATH": os.environ["PATH"]}
    put = [program("mc"), "put", "--if-not-exists", tmp_path / "file", f"c/{bucket}/key"]
    make_file(tmp_path / "file", 20 << 20, seed=1)
    run(*put, env=environment)
    etag = s3.head_object(Bucket=bucket, Key="key")["ETag"]
    assert etag.endswith('-2"')
    make_file(tmp_path / "file", 20 << 20, seed=2)
    assert "pre-conditions" in run(*put, env=environment, ok=False).stderr
    assert s3.head_object(Bucket=bucket, Key="key")["ETag"] == etag


@pytest.mark.needs("java")
def test_minio_java_finds_the_etag_of_a_multipart_upload(tmp_path):
    class_path = program("minio-8.5.7.jar", "minio-java").with_name("*")
    upload = ["java", "-cp", class_path, TOP / "tests/clients/libraries/MinioUpload.java"]
    make_file(tmp_path / "file", 6 << 20)
    with servers(tmp_path, 1) as [server]:
        server.start(CAIRN_MINIO_DEFAULTS="on", CAIRN_BUCKETS="media")
        server.wait_until_ready()
        etag = run(*upload, "media", "key", tmp_path / "file", env=server.service.environment()).stdout.strip()
        assert etag.endswith('-2"')
        assert server.service.client().head_object(Bucket="media", Key="key")["ETag"] == etag
