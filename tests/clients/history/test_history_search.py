"""The routes that find a change to undo, and the cost of listing a view."""

import pathlib
import urllib.parse

import pytest

from harness.account import Account, statement
from harness.history import Bucket, Cairn
from harness.tools import put_keys


@pytest.fixture(scope="module")
def account(tmp_path_factory):
    account = Account(tmp_path_factory.mktemp("history-search"))
    yield account
    account.server.kill()


@pytest.fixture
def cairn(account):
    return Cairn(account.url, account.root)


@pytest.fixture
def b(account):
    return Bucket.create(account.s3())


@pytest.fixture
def get(account, b):
    def get(route, status=200, keys=account.root, **query):
        query = {name.replace("_", "-"): value for name, value in query.items()}
        query = urllib.parse.urlencode(query, quote_via=urllib.parse.quote)
        response = account.signed(keys, "GET", f"history/{b}/{route}?{query}")
        assert response.status_code == status, response.text
        return response.json() if response.ok else response.text

    return get


def test_a_delete_is_found_in_the_window_with_the_second_before_it(cairn, b, get):
    assert get("activity")["bins"] == []
    objects = b.fill({"a/1": b"one", "a/2": b"two", "b é": b"three", "kept": b"old"})
    cairn("history", "window", b, "1h")
    start_ms = cairn.next_second(b).timestamp() * 1000
    del b["a/1"], b["a/2"], b["b é"]
    b["kept"] = b"newer"

    (whole,) = get("activity", bins=1)["bins"]
    assert (whole["writes"], whole["deletes"]) == (1, 3) and whole["first_delete_ms"] >= start_ms
    assert not any(each["deletes"] for each in get("activity", to_ms=whole["first_delete_ms"])["bins"])
    assert get("activity", from_ms=2**64 - 1)["bins"] == []

    first = get("deleted-keys", delimiter="/", limit=1)
    assert (first["prefixes"], first["keys"]) == (["a/"], [])
    second = get("deleted-keys", delimiter="/", limit=1, start=first["next"])
    assert ([each["key"] for each in second["keys"]], second["next"]) == (["b é"], None)
    found = {each["key"]: b.at(each["point"])[each["key"]] for each in get("deleted-keys")["keys"]}
    found["kept"] = b.at(get("previous", key="kept")["previous"]["point"])["kept"]
    assert found == objects
    assert get("previous", key="never") == {"current": None, "previous": None}


def test_a_search_needs_valid_parameters_and_the_right_to_list_the_prefix(account, b, get):
    for route, query in [
        ("activity", {"bins": 0}),
        ("activity", {"from_ms": "yesterday"}),
        ("activity", {"from_ms": 2, "to_ms": 1}),
        ("deleted-keys", {"limit": -1}),
        ("deleted-keys", {"start": "k" * 1025}),
        ("previous", {}),
    ]:
        assert "InvalidArgument" in get(route, 400, **query)
    own_prefix = statement("Allow", "s3:ListBucket", Condition={"StringLike": {"s3:prefix": "own/*"}})
    _, keys = account.user(own_prefix, statement("Allow", ["s3:ListSnapshots", "s3:ReadSnapshot"]))
    _, without_past = account.user(own_prefix, statement("Allow", "s3:ListSnapshots"))
    for caller, path, status in [(keys, "own/k", 200), (keys, "other/k", 403), (without_past, "own/k", 403)]:
        get("deleted-keys", status, caller, prefix=path)
        get("previous", status, caller, key=path)


@pytest.mark.full
def test_listing_a_view_costs_little_more_after_many_new_keys(account, cairn, b):
    def cpu_ticks():
        return sum(map(int, pathlib.Path(f"/proc/{account.server.child.pid}/stat").read_text().split()[13:15]))

    def listing_cost():
        before = cpu_ticks()
        assert all(b.at("one").keys() == ["old"] for _ in range(100))
        return cpu_ticks() - before

    b["old"] = b"old"
    cairn("snapshot", "create", b, "one")
    alone = listing_cost()
    put_keys(account.service, b, [f"new/{number}" for number in range(8_000)])
    assert listing_cost() < 4 * max(alone, 5)
