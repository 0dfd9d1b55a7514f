"""A cluster of three nodes never acknowledges an upload on one, even when the others are out."""

import os

import pytest

from harness.expect import error
from harness.server_process import servers
from harness.tools import eventually


@pytest.mark.full
@pytest.mark.parametrize("remedy", ["return", "remove"])
def test_uploads_fail_while_two_of_three_nodes_are_out(remedy, tmp_path):
    with servers(tmp_path, 3, 1, 1) as nodes:
        for node in nodes:
            node.start(CAIRN_OUT_AFTER="5s")
        survivor, content = nodes[0], os.urandom(100_000)
        survivor.wait_until_healthy()
        s3 = survivor.service.client()
        s3.create_bucket(Bucket="photos")
        s3.put_object(Bucket="photos", Key="old", Body=content)
        upload = {"Bucket": "photos", "Key": "parts"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=content)["ETag"]}

        def has_settled(out):
            status = survivor.status()
            states = [disk["state"] for disk in status.get("disks", [])]
            return states.count("out") == out and all(it["kind"] != "voters-moving" for it in status["problems"])

        # One after the other, so that the voters move to the survivor's disks and the metadata keeps its majority.
        for out in (1, 2):
            nodes[out].kill()
            eventually(lambda out=out: has_settled(out))

        for body in (content[::-1], b"inline"):
            with error("ServiceUnavailable", 503):
                s3.put_object(Bucket="photos", Key="new", Body=body)
        with error("ServiceUnavailable", 503):
            s3.copy_object(Bucket="photos", Key="new", CopySource="photos/old")
        with error("ServiceUnavailable", 503):
            s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        assert s3.get_object(Bucket="photos", Key="old")["Body"].read() == content
        status = survivor.status()
        assert (status["health"], status["condition"]) == ("unavailable", "writes-fail")
        assert status["problems"][0]["kind"] == "too-few-nodes"

        if remedy == "return":
            nodes[1].start()
        else:
            lost = next(node["id"] for node in status["nodes"] if not node["up"])
            eventually(lambda: survivor.command("node", "remove", lost, "--force", "--yes", ok=None))
        eventually(lambda: survivor.status().get("health") == "degraded")
        s3.put_object(Bucket="photos", Key="new", Body=content[::-1])
