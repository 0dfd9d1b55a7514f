"""The commented example in the declared-state files of the compose cluster and the Debian package."""

import re

from conftest import Keys, Service
from harness.pages import TOP


def example(path):
    """The text of that file, with the example enabled."""
    header, commented = (TOP / path).read_text().split("\n\n")
    return f"{header}\n\n{re.sub('(?m)^# ?', '', commented)}"


def check_example(url, secret_key):
    """Checks that the example's user can write to its bucket, which is versioned."""
    s3 = Service(url, 0, Keys("APPACCESSKEY", secret_key), None).client()
    assert s3.put_object(Bucket="photos", Key="key", Body=b"body")["VersionId"] != "null"
