"""The client guide, the recipes and the first steps, pasted into a shell as they are."""

import os
import tempfile

import pytest

from conftest import REGION, Process, free_port
from harness.pages import DOCS, PATH, follow, program, section
from s3.encryption.test_secrets import store
from harness.tools import require_fuse, run

# Sections, and the programs that they need beyond those of all tests.
PLAIN = {
    "aws-cli": [],
    "curl": [],
    "docker-registry": ["docker-registry", "oras"],
    "duckdb": ["duckdb"],
    "mc": ["mc"],
    "opentofu": ["tofu"],
    "rclone": [],
    "restic": ["restic"],
    "s3cmd": [],
    "sdks": [],
    "the-cairn-client": [],
}
LIBRARIES = ["delta-rs", "pyiceberg"]


def sections(path):
    """The text below each heading of the second level, by the heading's anchor."""
    parts = (part.split("\n\n", 1) for part in (DOCS / path).read_text().split("\n## ")[1:])
    return {heading.lower().replace(" ", "-"): text for heading, text in parts}


def page(name):
    return (sections("guide/clients.md") | sections("reference/recipes.md"))[name]


def common(store, url):
    return {
        "AWS_ACCESS_KEY_ID": store.root.access_key,
        "AWS_SECRET_ACCESS_KEY": store.root.secret_key,
        "AWS_DEFAULT_REGION": REGION,
        "AWS_ENDPOINT_URL": url,
    }


@pytest.fixture
def variables(store):
    store.disks = store.disks[:1]
    return common(store, store.start().url)


@pytest.fixture
def home():
    # Short enough for the name of a socket.
    with tempfile.TemporaryDirectory() as directory:
        yield directory


def test_each_recipe_says_at_its_top_whether_it_is_run():
    tops = dict.fromkeys([*PLAIN, *LIBRARIES, "pgbackrest", "s3fs", "spark"], "Tested with")
    # See test_client_libraries.py.
    tops |= dict.fromkeys(["gitlab", "kopia", "loki", "mountpoint", "velero"], "Only its S3 library")
    for name, text in sections("reference/recipes.md").items():
        assert text.startswith(tops.get(name, "Not tested.")), name


@pytest.mark.parametrize("text", ["```sh\nfalse\ntrue\n```", "```python\n1 / 0\n```", "```sh\necho a\n```\n```text\nb\n```"])
def test_a_page_that_is_wrong_fails(text, home):
    with pytest.raises(AssertionError):
        follow(text, home, {})


@pytest.mark.needs("curl")
def test_the_first_steps_work(store, home):
    text = section("guide/start.md", "Store and share a file") + section("guide/start.md", "Look inside")
    follow(text, home, common(store, store.start().url))


@pytest.mark.needs("age")
@pytest.mark.full
def test_the_examples_of_client_side_encryption_work(variables, home):
    follow(page("encrypt-before-uploading"), home, variables)


@pytest.mark.parametrize("name", PLAIN)
@pytest.mark.full
def test_the_page_of_a_program_works(name, variables, home):
    for needed in PLAIN[name]:
        program(needed)
    text = page(name).replace("localhost:5000", f"localhost:{free_port()}")
    # conda-forge builds the extension itself, so DuckDB has not signed it.
    follow(text.replace("\nduckdb ", "\nduckdb -unsigned "), home, variables)


@pytest.mark.parametrize("name", LIBRARIES)
@pytest.mark.full
def test_the_page_of_a_library_works(name, variables, home):
    follow(page(name), home, variables, python=program("python", "python/bin"))


@pytest.mark.full
def test_the_page_of_the_aws_cli_works_with_version_2(variables, home):
    follow(page("aws-cli"), home, variables | {"PATH": f"{program('aws', 'aws/bin').parent}:{PATH}"})


@pytest.mark.full
def test_the_page_of_spark_works(variables, home):
    spark, jars = program("spark-submit", "spark/bin").parent, program("packages", "s3a").parent
    # They were downloaded beforehand.
    text = page("spark").replace('--packages "org.apache.hadoop:hadoop-aws:$HADOOP_VERSION"', f"--driver-class-path '{jars}/*'")
    options = f"-XX:TieredStopAtLevel=1 -Dspark.ui.enabled=false -Djava.io.tmpdir={home}"
    follow(text, home, variables | {"PATH": f"{spark}:{PATH}", "SPARK_LOCAL_IP": "127.0.0.1", "SPARK_SUBMIT_OPTS": options})


@pytest.mark.full
def test_the_page_of_s3fs_works(variables, home):
    program("s3fs")
    require_fuse()
    follow(page("s3fs"), home, variables, cleanup="fusermount3 -uz mount")


@pytest.mark.full
def test_the_page_of_pgbackrest_works(store, home):
    program("pgbackrest")
    program("initdb")
    # PostgreSQL refuses root, and another user could not reach the programs in root's home.
    wrapper = ["unshare", "--map-user=65534", "--map-group=65534"] if os.geteuid() == 0 else []
    if run(*wrapper, "true", ok=None).returncode:
        pytest.skip("root cannot have a user namespace here")
    ca = store.disks[0] / "tls-certificate.pem"
    flags = ["--rpc", f"127.0.0.1:{free_port()}", "--tls-self-signed"]
    service = store.run("server", lambda *given: Process(*given, ca=ca), store.disks[0], *flags)
    variables = common(store, f"https://localhost:{service.port}") | {"AWS_CA_BUNDLE": str(ca)}
    follow(page("pgbackrest"), home, variables, wrapper=wrapper, cleanup="pg_ctl stop -D pgdata -m immediate")
