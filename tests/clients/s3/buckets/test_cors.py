"""CORS: what a browser is told before and after a request for a page of another origin, at every gateway."""

import pytest
import requests

from harness.expect import error
from harness.tools import run

PAGE = "http://page.example"
RULES = {
    "CORSRules": [
        {
            "ID": "first",
            "AllowedOrigins": ["http://*.example"],
            "AllowedMethods": ["GET", "PUT"],
            "AllowedHeaders": ["content-type", "x-amz-*"],
            "ExposeHeaders": ["ETag"],
            "MaxAgeSeconds": 600,
        },
        {"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]},
    ]
}


def preflight(url, origin=PAGE, method="PUT", headers=None):
    asked = {"Origin": origin, "Access-Control-Request-Method": method}
    if headers:
        asked["Access-Control-Request-Headers"] = headers
    return requests.options(url, headers=asked, timeout=10)


def test_rules_come_back_as_they_were_put(s3, bucket, service):
    with error("NoSuchCORSConfiguration", 404):
        s3.get_bucket_cors(Bucket=bucket)
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration=RULES)
    assert s3.get_bucket_cors(Bucket=bucket)["CORSRules"] == RULES["CORSRules"]
    shown = run("aws", "s3api", "get-bucket-cors", "--bucket", bucket, env=service.environment()).stdout
    assert "http://*.example" in shown
    for wrong in [{"AllowedMethods": ["PATCH"]}, {"AllowedOrigins": ["*.*"]}, {"ExposeHeaders": ["*"]}]:
        with error("InvalidRequest", 400):
            rule = {"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]} | wrong
            s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
    s3.delete_bucket_cors(Bucket=bucket)
    with error("NoSuchCORSConfiguration", 404):
        s3.get_bucket_cors(Bucket=bucket)


def test_a_browser_asks_first_and_then_puts(s3, bucket, service):
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration=RULES)
    url = s3.generate_presigned_url("put_object", Params={"Bucket": bucket, "Key": "k"}, ExpiresIn=60)
    asked = preflight(url, headers="Content-Type,X-Amz-Meta-A")
    assert (asked.status_code, asked.content) == (200, b"")
    assert asked.headers["Access-Control-Allow-Origin"] == PAGE
    assert asked.headers["Access-Control-Allow-Methods"] == "GET, PUT"
    assert asked.headers["Access-Control-Allow-Headers"] == "content-type, x-amz-meta-a"
    assert asked.headers["Access-Control-Max-Age"] == "600" and "Origin" in asked.headers["Vary"]
    put = requests.put(url, data=b"body", headers={"Origin": PAGE}, timeout=10)
    assert (put.status_code, put.headers["Access-Control-Allow-Origin"]) == (200, PAGE)
    assert put.headers["Access-Control-Expose-Headers"] == "ETag"
    denied = requests.get(f"{service.url}/{bucket}/k", headers={"Origin": PAGE}, timeout=10)
    assert (denied.status_code, denied.headers["Access-Control-Allow-Origin"]) == (403, PAGE), "a page sees why"
    everybody = requests.get(f"{service.url}/{bucket}/k", headers={"Origin": "http://other"}, timeout=10)
    assert everybody.headers["Access-Control-Allow-Origin"] == "*"
    assert "Access-Control-Allow-Credentials" not in everybody.headers
    assert "Access-Control-Allow-Origin" not in requests.get(f"{service.url}/{bucket}/k", timeout=10).headers


@pytest.mark.parametrize("options", [{"origin": "http://other"}, {"method": "DELETE"}, {"headers": "range"}])
def test_what_no_rule_allows_is_forbidden(s3, bucket, service, options):
    url = f"{service.url}/{bucket}/k"
    assert "CORS is not enabled" in preflight(url, **options).text
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration=RULES)
    answer = preflight(url, **options)
    assert answer.status_code == 403 and "<Code>AccessForbidden</Code>" in answer.text
    assert "Access-Control-Allow-Origin" not in answer.headers


def test_a_new_rule_holds_at_the_other_gateway_within_a_second(s3, bucket, cluster):
    import time

    urls = [f"{process.url}/{bucket}/k" for process in (cluster.server, cluster.gateway)]
    assert [preflight(url).status_code for url in urls] == [403, 403]
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration=RULES)
    time.sleep(1.1)
    assert [preflight(url).status_code for url in urls] == [200, 200]
