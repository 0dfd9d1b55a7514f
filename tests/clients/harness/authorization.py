"""Helpers for tests of what a second user may do."""

import json
import secrets
from dataclasses import dataclass
from typing import Any

Json = dict[str, Any]


@dataclass
class Guest:
    """A user who does not own the bucket."""

    name: str
    keys: Any
    s3: Any

    @classmethod
    def create(cls, service: Any) -> "Guest":
        name = f"guest-{secrets.token_hex(4)}"
        keys = service.cluster.add_user(name)
        return cls(name, keys, service.client(keys))

    def statement(self, effect: str, action: str | list[str], condition: Json | None = None) -> Json:
        principal = {"AWS": f"arn:aws:iam::000000000000:user/{self.name}"}
        return {"Effect": effect, "Principal": principal, "Action": action} | (
            {"Condition": condition} if condition else {}
        )


def document(*statements: Json) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def set_policy(s3: Any, bucket: str, *statements: Json) -> None:
    """A statement without a Resource is about the bucket and all its objects."""
    everything = {"Resource": [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"]}
    s3.put_bucket_policy(Bucket=bucket, Policy=document(*[everything | statement for statement in statements]))


def create_bucket(s3: Any, **options: Any) -> str:
    name = f"test-{secrets.token_hex(8)}"
    s3.create_bucket(Bucket=name, **options)
    return name


def finish_upload(s3: Any, upload: Json, **part_options: Any) -> None:
    """Uploads one part and completes the upload that CreateMultipartUpload returned."""
    place = {name: upload[name] for name in ("Bucket", "Key", "UploadId")}
    etag = s3.upload_part(**place, PartNumber=1, Body=b"part", **part_options)["ETag"]
    s3.complete_multipart_upload(**place, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
