"""What a user types before reading the manual either works, or names the right command."""

# ruff: noqa: F811

import datetime
import json
import uuid

from harness.own_client import b, cairn, service  # noqa: F401


def test_the_first_screen_of_help_is_short_and_names_the_rest(cairn):
    short, full = (cairn("server", flag).decode() for flag in ("--help", "--help-all"))
    assert short == cairn("server", "-h").decode() and "--help-all" in short
    assert "--gc-grace" in full and "--gc-grace" not in short


def test_an_alias_may_follow_an_admin_command(cairn, cluster):
    cairn("alias", "set", "near", cluster.server.url, cluster.root.access_key, cluster.root.secret_key)
    assert "root" in cairn("user", "ls", "near").decode()
    assert "AccessDenied" in cairn.fails("user", "ls")
    assert "unexpected argument 'far'" in cairn.fails("status", "far", status=2)
    assert "use `cairn ls`" in cairn.fails("bucket", "list", status=2)


def test_an_invalid_bucket_name_gets_its_rule(cairn):
    assert "only lowercase letters" in cairn.fails("mb", "s3://my_bucket")
    assert "3 to 63 characters" in cairn.fails("mb", "s3://ab")


def test_du_of_a_store_shows_each_bucket(cairn, b):
    cairn("put", f"{b}/a", input=b"12345")
    assert {"path": str(b), "objects": 1, "size": 5} in cairn.json("du", "s3://")


def test_a_health_check_of_a_bare_address_names_the_path(cairn, cluster):
    assert "/_cairn/health/ready" in cairn.fails("health", cluster.server.url)


def test_times_may_be_dates_or_durations(cairn, b, cluster):
    user = f"u{uuid.uuid4().hex}"
    as_root = {"CAIRN_ENDPOINT": cluster.server.url} | cluster.environment
    cairn("user", "add", user, env=as_root)

    def expiry(text):
        key = json.loads(cairn("key", "add", user, "--expires", text, "--json", env=as_root))
        return datetime.datetime.fromisoformat(key["expires"])

    assert expiry("2099-01-01") == datetime.datetime(2099, 1, 1, tzinfo=datetime.UTC)
    assert (expiry("30d") - datetime.datetime.now(datetime.UTC)).days == 29
    assert "such as 30d" in cairn.fails("key", "add", user, "--expires", "soon", status=2)
    cairn("put", f"{b}/a", input=b"")
    assert [len(cairn.json("find", b, flag, "2020-01-01")) for flag in ("--newer-than", "--older-than")] == [1, 0]
    assert "minutes or months" in cairn.fails("rm", "-r", b, "--older-than", "6m ago", status=2)
