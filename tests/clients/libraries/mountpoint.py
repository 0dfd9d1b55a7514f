"""Takes the arguments of `mount-s3`, and uses the bucket through mountpoint-s3-client, which AWS wraps for Python."""

import os
import sys

from s3torchconnectorclient._mountpoint_s3_client import MountpointS3Client

bucket, after = sys.argv[1], dict(zip(sys.argv, sys.argv[1:]))
client = MountpointS3Client(after["--region"], endpoint=after["--endpoint-url"], force_path_style="--force-path-style" in sys.argv)
for size in (0, 100, 17 << 20):
    body, upload = os.urandom(size), client.put_object(bucket, "folder/a b")
    upload.write(body)
    upload.close()
    assert client.head_object(bucket, "folder/a b").size == size
    assert b"".join(client.get_object(bucket, "folder/a b")) == body
assert [page.common_prefixes for page in client.list_objects(bucket, delimiter="/")] == [["folder/"]]
client.delete_object(bucket, "folder/a b")
assert not any(page.object_info for page in client.list_objects(bucket))
