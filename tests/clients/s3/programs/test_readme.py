"""The README's commands work when pasted into a shell."""

import pytest

from harness.readme_examples import CLIENTS, README, run_example


@pytest.mark.parametrize("client", CLIENTS)
def test_the_example_uploads_a_file_and_reads_it_back(client, service, s3, bucket, tmp_path):
    if client == "aws":
        # This example creates the bucket.
        s3.delete_bucket(Bucket=bucket)
    run_example(client, service, bucket, README.read_bytes(), tmp_path)
