"""The settings of buckets at the console, in a real browser, as a user and as the administrator."""

import json
import re

import pytest
import requests
from botocore.exceptions import ClientError
from playwright.sync_api import expect

from harness.browser import chromium, log_in, look, window  # noqa: F401
from harness.console_site import add, fill, go, name, page, press, put_many, s3, site  # noqa: F401

TAGS = [{"Key": "a=b", "Value": ""}, {"Key": "team", "Value": "stones"}]


def save(page):
    press(page, "Save")
    assert "done=saved" in page.url, page.get_by_role("alert").all_inner_texts()


def stored(s3, name, what, **more):
    return {key: value for key, value in getattr(s3, f"get_{what}")(Bucket=name, **more).items() if key != "ResponseMetadata"}


def cells(page, row):
    return page.get_by_role("row", name=row).locator("summary, .number")


def user_arn(page, user):
    """By the example on the page of the policy."""
    return re.search(r"arn:aws:iam::\w+:user/", page.content())[0] + user


def test_a_bucket_with_a_lock_and_a_quota_and_its_usage(site, page, s3, name):
    go(page, "buckets")
    page.locator("summary", has_text="New bucket").click()
    fill(page, {"Name": name, "Object Lock": True})
    press(page, "Create bucket")
    expect(page.get_by_role("alert")).to_contain_text("already exists")
    expect(page.get_by_label("Size limit")).to_have_count(int(site.is_root))
    fill(page, {"Name": "records"} | ({"Size limit": "1 MiB", "Object limit": "3"} if site.is_root else {}))
    press(page, "Create bucket")
    assert s3.get_object_lock_configuration(Bucket="records")["ObjectLockConfiguration"]["ObjectLockEnabled"] == "Enabled"
    for key in "aab":
        s3.put_object(Bucket="records", Key=key, Body=bytes(100 << 10))
    page.get_by_role("link", name="Usage").click()
    expect(page.locator("dd")).to_have_text(["2 200 KiB", "1 100 KiB", "0", "0"])
    page.look("usage")
    if not site.is_root:
        assert go(page, "settings", bucket="records", of="quota").status == 403
        return
    with pytest.raises(ClientError, match="QuotaExceeded"):
        put_many(s3, "records", ["c"])
    go(page, "settings", bucket="records", of="quota")
    expect(page.get_by_label("Size limit")).to_have_value("1 MiB")
    page.look("settings-quota")
    fill(page, {"Object limit": ""})
    save(page)
    put_many(s3, "records", ["c"])


@pytest.mark.full
def test_each_form_sets_what_it_says_and_saving_it_again_changes_nothing(page, s3, name):
    s3.create_bucket(Bucket="reports")
    report = {"Name": "all", "Bucket ARN": "arn:aws:s3:::reports"}
    queue = {"Target ARN": "arn:cairn:sqs::hook:webhook", "s3:ObjectCreated:*": True}
    # The subresource, the row that is added, what is filled in, boto3's name, and a part of what boto3 then reads.
    for of, row, values, what, part in [
        ("versioning", None, {"Keep earlier": True}, "bucket_versioning", "'Enabled'"),
        ("object-lock", None, {"Enable": True, "Days": "30", "Mode": ["GOVERNANCE"]}, "object_lock_configuration", "'Days': 30"),
        ("encryption", None, {"Algorithm": ["AES256"], "SSE-C": True}, "bucket_encryption", "['SSE-C']"),
        ("tagging", "Tag", {"Name": "team", "Value": "stones"}, "bucket_tagging", str(TAGS[1])),
        ("abac", None, {"Let policies": True}, "bucket_abac", "'Enabled'"),
        ("ownershipControls", None, {"Object ownership": ["ObjectWriter"]}, "bucket_ownership_controls", "ObjectWriter"),
        ("acl", "ACL entry", {"Or a group": ["AllUsers"], "Permission": ["READ"]}, "bucket_acl", "AllUsers'}, 'Permission': 'READ'"),
        ("publicAccessBlock", None, {"Block new public policies": True}, "public_access_block", "'BlockPublicPolicy': True"),
        ("cors", "Rule", {"GET": True, "Origins": "https://a.org\nhttps://b.org"}, "bucket_cors", "['https://a.org', 'https://b.org']"),
        ("website", None, {"Index document": "start.html"}, "bucket_website", "{'Suffix': 'start.html'}"),
        ("notification", "Queue", queue, "bucket_notification_configuration", "['s3:ObjectCreated:*']"),
        ("logging", None, {"Bucket": "reports"}, "bucket_logging", "'TargetBucket': 'reports'"),
        ("inventory", None, report | {"Frequency": ["Daily"], "Format": ["CSV"], "Or encrypt": True}, "bucket_inventory_configuration", "SSES3"),
        ("metrics", None, {"Name": "all", "Key prefix": "raw/"}, "bucket_metrics_configuration", "{'Prefix': 'raw/'}"),
        ("analytics", None, report, "bucket_analytics_configuration", ":::reports"),
    ]:
        go(page, "settings", bucket=name, of=of)
        if row:
            add(page, row, values)
        else:
            fill(page.locator("form.card"), values)
        save(page)
        more = {"Id": "all"} if values.get("Name") == "all" else {}
        before = stored(s3, name, what, **more)
        assert part in str(before) and page.get_by_label("XML").count() == 0, of
        page.look(f"settings-{of.lower()}")
        save(page)
        assert stored(s3, name, what, **more) == before

    page.get_by_text("Remove this configuration…").click()
    press(page, "Remove permanently")
    assert "AnalyticsConfigurationList" not in s3.list_bucket_analytics_configurations(Bucket=name)
    # With ABAC, tags change by other operations.
    go(page, "settings", bucket=name, of="tagging")
    fill(page, {"Remove when saving": True})
    add(page, "Tag", {"Name": "a=b"})
    save(page)
    assert s3.get_bucket_tagging(Bucket=name)["TagSet"] == TAGS[:1]
    go(page, "settings", bucket=name)
    for title in ["Versioning", "Object Lock", "Encryption", "Access by tags", "CORS", "Website", "Notifications", "Access log", "Inventory"]:
        expect(page.locator(f".tiles h2:has(a:text-is('{title}')) + p strong")).to_have_text("On")
    page.look("settings")
    page.get_by_text("Delete this bucket…").click()
    press(page, f"Delete {name}")
    assert name not in [one["Name"] for one in s3.list_buckets()["Buckets"]]


def test_saving_drops_nothing_that_a_client_has_set(page, s3, name):
    rule = {
        "Status": "Disabled",
        "Filter": {"And": {"Prefix": " a<", "Tags": TAGS, "ObjectSizeLessThan": 9}},
        "Expiration": {"Date": "2099-01-01T00:00:00Z"},
        "Transitions": [{"Days": 0, "StorageClass": "STANDARD_IA"}],
        "NoncurrentVersionExpiration": {"NoncurrentDays": 2, "NewerNoncurrentVersions": 3},
    }
    filters = {"Key": {"FilterRules": [{"Name": "Suffix", "Value": ".jpg"}]}}
    topic = {"TopicArn": "arn:cairn:sns::hook:webhook", "Events": ["s3:ObjectCreated:Copy"], "Filter": filters}
    # A form cannot tell an empty prefix from none.
    website = {"IndexDocument": {"Suffix": "i"}, "RoutingRules": [{"Redirect": {"HostName": "h", "ReplaceKeyPrefixWith": ""}}]}
    for of, what, configuration, is_xml in [
        ("lifecycle", "bucket_lifecycle_configuration", {"Rules": [rule] * 12}, False),
        ("lifecycle", "bucket_lifecycle_configuration", {"Rules": [rule | {"Filter": {"Prefix": "a\nb"}}]}, True),
        ("notification", "bucket_notification_configuration", {"TopicConfigurations": [topic]}, False),
        ("website", "bucket_website", website, True),
    ]:
        getattr(s3, f"put_{what}")(Bucket=name, **{f"{of.title()}Configuration": configuration})
        before = stored(s3, name, what)
        go(page, "settings", bucket=name, of=of)
        assert page.get_by_label("XML").count() == is_xml, of
        save(page)
        assert stored(s3, name, what) == before

    meanwhile = {"IndexDocument": {"Suffix": "other"}}
    s3.put_bucket_website(Bucket=name, WebsiteConfiguration=meanwhile)
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("Nothing was saved")
    assert stored(s3, name, "bucket_website") == meanwhile


def test_a_lifecycle_is_told_in_words_and_counted_before_it_is_saved(page, s3, name):
    s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    put_many(s3, name, ["logs/a", "logs/a", "logs/b", "other"], Tagging="keep=no")
    put_many(s3, name, ["logs/c"])
    go(page, "settings", bucket=name, of="lifecycle")
    rule = add(page, "Rule", {"Name": "old logs", "Key prefix": "logs/"})
    add(rule, "Required tag", {"Name": "keep", "Value": "no"})
    press(page, "Preview")
    expect(page.get_by_role("alert")).to_contain_text("At least one action")
    fill(page, {"Or from this date": "2020-01-01", "Days after being replaced": "7"})
    press(page, "Preview")
    expect(page.get_by_text("Objects whose key begins with “logs/”, tagged keep=no")).to_be_visible()
    expect(page.get_by_text("Earlier versions are permanently removed 7 days after being replaced.")).to_be_visible()
    expect(cells(page, "Objects deleted")).to_have_text(["2", "2"])
    expect(cells(page, "Earlier versions")).to_have_text(["0", "1"])
    page.look("settings-lifecycle")
    with pytest.raises(ClientError, match="NoSuchLifecycleConfiguration"):
        s3.get_bucket_lifecycle_configuration(Bucket=name)

    put_many(s3, name, [f"logs/{number}" for number in range(200)], Tagging="keep=no")
    fill(page, {"Or from this date": "", "Days after upload": "10"})
    press(page, "Save")
    with pytest.raises(ClientError, match="NoSuchLifecycleConfiguration"):
        s3.get_bucket_lifecycle_configuration(Bucket=name)
    press(page, "Save rules that delete data")
    expect(page.get_by_text("The count is partial")).to_be_visible()
    expect(cells(page, "Objects deleted")).to_have_text(["≥ 0", "≥ 200"])
    assert s3.get_bucket_lifecycle_configuration(Bucket=name)["Rules"][0]["Expiration"] == {"Days": 10}


@pytest.mark.user_role
def test_a_policy_is_checked_and_rehearsed_without_telling_who_exists(site, page, s3, name):
    ben = site.client(site.cluster.add_user("ben"))
    site.cluster.add_user("carla")
    put_many(s3, name, ["public/a"])
    go(page, "settings", bucket=name, of="policy")
    named = {"AWS": [user_arn(page, "ben"), user_arn(page, "nobody")]}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{name}/public/*"},
        {"Effect": "Allow", "Principal": named, "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{name}/*"},
    ]}, indent=2)
    fill(page, {"Policy (JSON)": (wrong := policy.replace("GetObject", "Fly"))})
    for button in ["Preview", "Save"]:
        press(page, button)
        expect(page.get_by_role("alert")).to_contain_text("Statement")
        expect(page.get_by_label("Policy (JSON)")).to_have_value(wrong)
    for key, read in [("private", "no"), ("public/a", "yes")]:
        fill(page, {"Policy (JSON)": policy, "Object key for the preview": key})
        press(page, "Preview")
        expect(cells(page, "Anyone")).to_have_text(["no", read, "no", "no", "no"])
        expect(cells(page, "ben")).to_have_text(["no", read, "yes", "no", "no"])
    rows = set(page.get_by_role("rowheader").all_inner_texts())
    assert ({"ben", "carla", "nobody *"} if site.is_root else {"ben *", "nobody *"}) <= rows
    assert ("carla" in page.content()) == site.is_root
    page.look("settings-policy")
    assert requests.get(f"{site.url}/{name}/public/a").status_code == 403
    save(page)
    put_many(ben, name, ["from-ben"])


@pytest.mark.user_role
def test_who_may_not_is_told_so(chromium, site, s3, name):
    put_many(s3, name, ["a", "secret"])
    with window(chromium, site.url) as page:
        log_in(page, stranger := site.cluster.add_user("stranger"))
        for place in ["objects", "object", "compare", "usage", "settings", "zip", "download"]:
            assert go(page, place, bucket=name, key="a").status == 403, place
        for of in ["policy", "lifecycle", "inventory", "quota"]:
            assert go(page, "settings", bucket=name, of=of).status == 403, of
        expect(page.get_by_text("You do not have permission to do this")).to_be_visible()
        look(page, "denied")

        actions = ["s3:GetLifecycleConfiguration", "s3:GetBucketPolicy", "s3:ListBucket", "s3:GetObject"]
        resources = [f"arn:aws:s3:::{name}", f"arn:aws:s3:::{name}/a"]
        statement = {"Effect": "Allow", "Principal": {"CanonicalUser": stranger.user_id}, "Action": actions, "Resource": resources}
        s3.put_bucket_policy(Bucket=name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        go(page, "settings", bucket=name)
        expect(page.locator(".tiles a")).to_have_text(["Public read access", "Lifecycle", "Policy"])
        go(page, "settings", bucket=name, of="lifecycle")
        add(page, "Rule", {"Days after upload": "1"})
        press(page, "Preview")
        expect(page.get_by_text("No counts are available")).to_be_visible()
        press(page, "Save")
        expect(page.get_by_text("You do not have permission to do this")).to_be_visible()
        cookies = {one["name"]: one["value"] for one in page.context.cookies()}
        with pytest.raises((requests.exceptions.ChunkedEncodingError, requests.ConnectionError)):
            requests.get(f"{site.url}/_cairn/console/zip?bucket={name}", cookies=cookies)
