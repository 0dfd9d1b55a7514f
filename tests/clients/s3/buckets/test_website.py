"""Websites of buckets, at hosts of their own, as S3's website endpoints serve them."""

import json

import pytest
import requests
from conftest import WEBSITES
from harness.expect import error

INDEX = {"IndexDocument": {"Suffix": "index.html"}}


@pytest.fixture
def ask(service, bucket):
    """Asks for a page of the bucket's website."""

    def ask(path, method="GET", headers=(), host=f"{bucket}.{WEBSITES}"):
        headers = {"Host": f"{host}:{service.port}"} | dict(headers)
        return requests.request(method, service.url + path, headers=headers, allow_redirects=False, timeout=30)

    return ask


def publish(s3, bucket, actions=("s3:GetObject",)):
    """Everybody may read the pages; with ListBucket, learn which are missing."""
    resource = {"s3:GetObject": f"arn:aws:s3:::{bucket}/*", "s3:ListBucket": f"arn:aws:s3:::{bucket}"}
    statements = [
        {"Effect": "Allow", "Principal": "*", "Action": action, "Resource": resource[action]} for action in actions
    ]
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))


def put(s3, bucket, key, body, **said):
    s3.put_object(Bucket=bucket, Key=key, Body=body, ContentType="text/html", **said)


def test_pages_are_shown_to_everybody_where_the_policy_lets(s3, bucket, ask):
    put(s3, bucket, "index.html", b"<p>home")
    put(s3, bucket, "a b/index.html", b"<p>inside")
    put(s3, bucket, "big", b"x" * 100_000)
    missing = ask("/")
    assert missing.status_code == 404 and "NoSuchWebsiteConfiguration" in missing.text
    s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=INDEX)
    denied = ask("/")
    assert denied.status_code == 403 and "<li>Code: AccessDenied</li>" in denied.text
    assert denied.headers["Content-Type"].startswith("text/html")
    publish(s3, bucket)
    home = ask("/")
    assert (home.status_code, home.text, home.headers["Content-Type"]) == (200, "<p>home", "text/html")
    assert ask("/a%20b/").text == "<p>inside"
    # A directory without its slash, for whom links would lead elsewhere.
    moved = ask("/a%20b")
    assert (moved.status_code, moved.headers["Location"]) == (302, "/a%20b/")
    head = ask("/big", "HEAD")
    assert (head.status_code, head.headers["Content-Length"], head.content) == (200, "100000", b"")
    part = ask("/big", headers={"Range": "bytes=10-19"})
    assert (part.status_code, part.text) == (206, "x" * 10)
    assert ask("/", headers={"If-None-Match": home.headers["ETag"]}).status_code == 304
    s3.delete_bucket_website(Bucket=bucket)
    with error("NoSuchWebsiteConfiguration", 404):
        s3.get_bucket_website(Bucket=bucket)


@pytest.mark.parametrize("actions, status", [(["s3:GetObject"], 403), (["s3:GetObject", "s3:ListBucket"], 404)])
def test_an_error_comes_with_the_page_that_is_for_it(s3, bucket, ask, actions, status):
    publish(s3, bucket, actions)
    s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=INDEX | {"ErrorDocument": {"Key": "oops"}})
    plain = ask("/none")
    assert plain.status_code == status and f"<h1>{status} " in plain.text
    put(s3, bucket, "oops", b"<p>sorry")
    for headers in [{}, {"Range": "bytes=0-1"}, {"If-None-Match": "*"}]:
        page = ask("/none", headers=headers)
        assert (page.status_code, page.text) == (status, "<p>sorry")
    assert ask("/none", "HEAD").status_code == status


def test_redirects_of_rules_of_objects_and_of_all(service, s3, bucket, ask):
    publish(s3, bucket, ["s3:GetObject", "s3:ListBucket"])
    rules = [
        {"Condition": {"KeyPrefixEquals": "docs/"}, "Redirect": {"ReplaceKeyPrefixWith": "documents/"}},
        {
            "Condition": {"HttpErrorCodeReturnedEquals": "404", "KeyPrefixEquals": "old"},
            "Redirect": {"HostName": "example.org", "Protocol": "https", "HttpRedirectCode": "307"},
        },
    ]
    website = INDEX | {"RoutingRules": rules}
    s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=website)
    answer = s3.get_bucket_website(Bucket=bucket)
    assert {name: answer[name] for name in website} == website
    own = f"http://{bucket}.{WEBSITES}:{service.port}"
    put(s3, bucket, "old-but-there", b"here")
    put(s3, bucket, "moved", b"", WebsiteRedirectLocation="https://example.org/new")
    for path, status, location in [
        ("/docs/a?b=c", 301, f"{own}/documents/a?b=c"),
        ("/older", 307, "https://example.org/older"),
        ("/moved", 301, "https://example.org/new"),
    ]:
        answer = ask(path)
        assert (answer.status_code, answer.headers.get("Location")) == (status, location), path
    assert ask("/old-but-there").text == "here" and ask("/other").status_code == 404
    everything = {"RedirectAllRequestsTo": {"HostName": "example.net"}}
    s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=everything)
    assert ask("/a/b").headers["Location"] == "http://example.net/a/b"


def test_a_website_host_is_for_pages_and_nothing_else(service, s3, bucket, ask):
    publish(s3, bucket)
    s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=INDEX)
    put(s3, bucket, "_cairn/health/live", b"a page")
    put(s3, bucket, "index.html", b"home")
    assert ask("/_cairn/health/live").text == "a page"
    # No list, and no other version: there are no parameters.
    assert ask("/?list-type=2").text == "home" and ask("/index.html?acl").text == "home"
    for method in ["PUT", "POST", "DELETE", "OPTIONS"]:
        assert ask("/index.html", method).status_code == 405
    # Neither a presigned URL opens anything there, nor a header.
    put(s3, bucket, "secret", b"secret")
    s3.delete_bucket_policy(Bucket=bucket)
    url = s3.generate_presigned_url("get_object", Params={"Bucket": bucket, "Key": "secret"})
    assert ask("/secret?" + url.split("?")[1]).status_code == 403
    # What is no bucket is no website, and S3 is where it was.
    assert ask("/", host=f"nobodys.{WEBSITES}").status_code == 404
    assert ask(f"/{bucket}/index.html", host="localhost").text.startswith("<?xml")


def test_a_bucket_may_be_called_as_its_host(service, s3, ask):
    name = WEBSITES
    s3.create_bucket(Bucket=name)
    try:
        publish(s3, name)
        s3.put_bucket_website(Bucket=name, WebsiteConfiguration=INDEX)
        put(s3, name, "index.html", b"whole")
        assert ask("/", host=WEBSITES).text == "whole"
    finally:
        s3.delete_object(Bucket=name, Key="index.html")
        s3.delete_bucket(Bucket=name)


def test_what_no_website_can_be_is_refused(s3, bucket):
    for wrong, code in [
        ({"IndexDocument": {"Suffix": "a/b"}}, "InvalidArgument"),
        ({"ErrorDocument": {"Key": "e"}}, "MalformedXML"),
        (INDEX | {"RedirectAllRequestsTo": {"HostName": "h"}}, "InvalidRequest"),
        (INDEX | {"RoutingRules": [{"Redirect": {"HttpRedirectCode": "200"}}]}, "InvalidRequest"),
    ]:
        with error(code, 400):
            s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=wrong)
