"""An effect gets the same verdict through every API that can cause it: the verdict that the policy gives.

The cases are generated: effect x place of the policy x form of the policy x way (`effects.py`). Root then checks
whether the effect happened. `test_account_rights.py` covers the other changes to users, groups and policies.
"""

import dataclasses
import pathlib
import re
import types
from collections.abc import Callable

import pytest
from minio.error import MinioAdminException

from conftest import WEBSITES
from harness.account import Account, Console, arn, is_allowed, policy, statement
from harness.effects import (
    PAST_READS,
    PUBLICATIONS,
    READS,
    TAG,
    TAG_XML,
    TAGGINGS,
    WRITES,
    Attempt,
    Caller,
    Denied,
    Way,
    snapshot,
)
from s3.access.test_iam import unique
from s3.access.test_sessions import trust


@dataclasses.dataclass
class Effect:
    actions: list[str]
    ways: list[Way]
    happened: Callable[[Attempt], bool]
    # Matches the rows of the operation table that can cause the effect.
    rows: str
    # A condition key of the effect's own, whose value is "marked" in every way.
    key: str | None = None
    ownership: str = "BucketOwnerEnforced"


EFFECTS = {
    "read": Effect(
        ["s3:GetObject", "s3:GetObjectVersion"],
        READS,
        Attempt.was_read,
        r'GET_OBJECT|"s3:GetObject"|P::Source|P::Rename',
        "s3:ExistingObjectTag/class",
    ),
    "write": Effect(["s3:PutObject"], WRITES, Attempt.was_written, "PUT_OBJECT"),
    "tag": Effect(
        ["s3:PutObjectTagging", "s3:PutObjectVersionTagging"],
        TAGGINGS,
        Attempt.was_tagged,
        '"s3:PutObjectTagging"|P::Tags|P::Rename',
        "s3:RequestObjectTag/class",
    ),
    "set ACL": Effect(
        ["s3:PutObjectAcl", "s3:PutObjectVersionAcl"],
        PUBLICATIONS,
        Attempt.was_published,
        r"(?s)(PUT_OBJECT|PutObjectAcl).*(P::Acl|P::Rename)",
        ownership="ObjectWriter",
    ),
}


@dataclasses.dataclass
class Form:
    """The statements of a policy about the effect, and whether an Allow and a Deny among them apply."""

    name: str
    statements: list[dict]
    allows: bool
    denies: bool = False


def forms(actions, resource, key=None):
    """The first three have no conditions."""
    allow, deny = statement("Allow", actions, resource), statement("Deny", actions, resource)
    conditions = [
        ({"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}, True),
        ({"Bool": {"aws:SecureTransport": "true"}}, False),
        *([({"StringEquals": {key: "marked"}}, True), ({"StringNotEquals": {key: "marked"}}, False)] if key else []),
    ]
    yield Form("Allow", [allow], True)
    yield Form("no Allow", [], False)
    yield Form("Allow and Deny", [allow, deny], True, True)
    for condition, holds in conditions:
        yield Form(f"Allow if {condition}", [allow | {"Condition": condition}], holds)
        yield Form(f"Deny if {condition}", [allow, deny | {"Condition": condition}], True, holds)


class Subject:
    """A user with a group, a role, two more keys and console logins. Each `by_` method puts a policy in one place."""

    def __init__(self, account):
        self.account, self.port, self.iam = account, account.server.port, account.iam()
        self.name, self.keys = account.user()
        self.group, self.role, self.sts = unique("group"), unique("role"), account.sts(self.keys)
        account.admin(f"PUT groups/{self.group}")
        account.admin(f"PUT groups/{self.group}/members/{self.name}")
        self.iam.create_role(RoleName=self.role, AssumeRolePolicyDocument=trust({"AWS": arn("user", self.name)}))
        self.plain_key, self.narrowed_key = account.key(self.name), account.key(self.name)
        self.logins = {
            keys.access_key: Console(account, keys) for keys in [self.keys, self.plain_key, self.narrowed_key]
        }
        self.root = Caller(self.port, (account.root.access_key, account.root.secret_key))
        self.bucket = None

    def set(self, user=(), group=(), bucket=(), principal=None):
        """Replaces the policies of the user, the group and the bucket. A policy needs at least one statement."""
        federate = statement("Allow", "sts:GetFederationToken")
        self.account.set_policy(self.name, federate, *user)
        self.account.admin(f"PUT groups/{self.group}/inline/test", policy(federate, *group))
        if self.bucket:
            principal = {"Principal": principal or {"AWS": arn("user", self.name)}}
            text = policy(*(one | principal for one in bucket))
            response = self.root.send(
                "PUT" if bucket else "DELETE", f"/{self.bucket}?policy", body=text if bucket else ""
            )
            assert response.status in (200, 204), response

    def everything(self):
        if not self.bucket:
            return [statement("Allow", ["iam:*", "admin:*"])]
        return [statement("Allow", "s3:*", f"arn:aws:s3:::{self.bucket}{end}") for end in ["", "/*"]]

    def with_key(self, keys):
        return Caller(self.port, (keys.access_key, keys.secret_key), self.logins[keys.access_key])

    def with_session(self, response):
        return Caller(
            self.port, [response["Credentials"][name] for name in ["AccessKeyId", "SecretAccessKey", "SessionToken"]]
        )

    def by_user(self, statements):
        self.set(user=statements)
        return self.with_key(self.keys)

    def by_group(self, statements):
        self.set(group=statements)
        return self.with_key(self.keys)

    def by_bucket(self, statements):
        self.set(bucket=statements)
        return self.with_key(self.keys)

    def by_public_bucket(self, statements):
        # A Deny for everyone binds root too, which has to prepare and check the objects.
        not_root = {"StringNotLike": {"aws:PrincipalArn": "arn:aws:iam::*:root"}}
        self.set(bucket=[one | {"Condition": one.get("Condition", {}) | not_root} for one in statements], principal="*")
        return Caller(self.port)

    def by_user_of_service_account(self, statements):
        self.set(user=statements)
        return self.with_key(self.plain_key)

    def by_user_of_session(self, statements):
        self.set(user=statements)
        return self.with_session(self.sts.get_session_token())

    def by_key(self, statements):
        self.set(user=self.everything())
        self.account.admin(f"PATCH keys/{self.narrowed_key.access_key}", {"policy": policy(*statements)})
        return self.with_key(self.narrowed_key)

    def by_session(self, statements):
        self.set(user=self.everything())
        return self.with_session(
            self.sts.assume_role(RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="test", Policy=policy(*statements))
        )

    def by_federation(self, statements):
        self.set(user=self.everything())
        return self.with_session(self.sts.get_federation_token(Name="guest", Policy=policy(*statements)))

    def by_role(self, statements):
        # The user's own rights do not count in the role.
        self.set(user=self.everything())
        self.iam.put_role_policy(RoleName=self.role, PolicyName="test", PolicyDocument=policy(*statements))
        return self.with_session(self.sts.assume_role(RoleArn=arn("role", self.role), RoleSessionName="test"))

    def by_bucket_against_user(self, statements):
        self.set(user=self.everything(), bucket=statements)
        return self.with_key(self.keys)

    def by_user_against_bucket(self, statements):
        self.set(user=statements, bucket=self.everything())
        return self.with_key(self.keys)


PLACES = [name.removeprefix("by_") for name in vars(Subject) if name.startswith("by_")]
# All places share one evaluator, so two of them are enough for the conditions.
PLACES_WITH_CONDITIONS = ["user", "public_bucket"]


@pytest.fixture(scope="module")
def subject(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("CAIRN_WEBSITE_DOMAIN", WEBSITES)
        account = Account(tmp_path_factory.mktemp("verdicts"))
    try:
        yield Subject(account)
    finally:
        account.server.kill()


def outcome(subject, caller, effect, way):
    """Whether the server reported success, and whether the effect happened."""
    attempt = Attempt(subject.root, caller, subject.bucket)
    if way.existing is not None:
        attempt.existing(way.existing)
    try:
        way.act(attempt)
    except Denied:
        return False, effect.happened(attempt)
    return True, effect.happened(attempt)


@pytest.mark.parametrize(
    ("effect", "place"),
    [
        pytest.param(
            effect, place, id=f"{name}-{place}", marks=[] if name == "read" or place == "user" else pytest.mark.full
        )
        for name, effect in EFFECTS.items()
        for place in PLACES
    ],
)
@pytest.mark.sample(3)
def test_an_effect_on_an_object_has_the_policys_verdict_in_every_api(subject, effect, place):
    subject.bucket = unique("bucket").lower()
    assert subject.root.send("PUT", f"/{subject.bucket}", {"x-amz-object-ownership": effect.ownership}).status == 200
    site = "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>"
    assert subject.root.send("PUT", f"/{subject.bucket}?website", body=site).status == 200
    bucket = f"arn:aws:s3:::{subject.bucket}"
    all_else = [
        {"Effect": "Allow", "NotAction": effect.actions, "Resource": [bucket, f"{bucket}/*"]},
        statement("Allow", effect.actions, f"{bucket}/open/*"),
    ]
    all_forms = list(forms(effect.actions, f"{bucket}/guarded/*", effect.key))
    wrong = []
    for form in all_forms if place in PLACES_WITH_CONDITIONS else all_forms[:3]:
        caller = getattr(subject, f"by_{place}")(all_else + form.statements)
        expected = (form.allows or "_against_" in place) and not form.denies
        for way in (way for way in effect.ways if way.is_open_to(caller)):
            try:
                succeeded, happened = outcome(subject, caller, effect, way)
            except AssertionError as unexpected:
                wrong.append(f"{form.name}: {way.name}: {unexpected}")
                continue
            if (succeeded, happened) != (expected, expected):
                wrong.append(f"{form.name}: {way.name}: {expected=}, {succeeded=}, {happened=}")
        caller.connection.close()
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    "place", ["user", *(pytest.param(p, marks=pytest.mark.full) for p in ["group", "bucket", "role"])]
)
@pytest.mark.parametrize("tagged", [pytest.param("always", marks=pytest.mark.full), "before", "since", "until deleted"])
def test_reading_the_past_has_the_policys_verdict_in_views_forks_and_restores(subject, place, tagged):
    subject.bucket, effect = unique("bucket").lower(), EFFECTS["read"]
    assert subject.root.send("PUT", f"/{subject.bucket}").status == 200
    bucket, wrong = f"arn:aws:s3:::{subject.bucket}", []
    all_else = [{"Effect": "Allow", "NotAction": effect.actions, "Resource": [bucket, f"{bucket}/*"]}]
    if place != "bucket":
        all_else.append(statement("Allow", "s3:*", "arn:aws:s3:::fork-*"))
    all_forms = list(forms(effect.actions, f"{bucket}/*", effect.key))
    if tagged != "always":
        allow, deny = all_forms[2].statements
        all_forms = [
            Form(f"Deny if {value}", [allow, deny | {"Condition": {"StringEquals": {effect.key: value}}}], True, holds)
            for value, holds in [("marked", True), ("other", False)]
        ]
    for form in all_forms:
        caller = getattr(subject, f"by_{place}")(all_else + form.statements)
        attempt, expected = Attempt(subject.root, caller, subject.bucket), form.allows and not form.denies
        path = f"/{subject.bucket}/{attempt.key}"
        attempt.existing(TAG if tagged in ("always", "before") else {})
        with snapshot(attempt) as name:
            if tagged == "before":
                assert subject.root.send("DELETE", f"{path}?tagging").status == 204
            else:
                attempt.as_root("PUT", attempt.key, "?tagging", body=TAG_XML)
            if tagged == "until deleted":
                assert subject.root.send("DELETE", path).status == 204
            for way, read in PAST_READS.items():
                attempt.received, attempt.confidential, succeeded = "", [attempt.secret], True
                try:
                    read(attempt, name)
                except Denied:
                    succeeded = False
                if (succeeded, attempt.was_read()) != (expected, expected):
                    wrong.append(f"{form.name}: {way}: {expected=}, {succeeded=}")
                subject.root.send("DELETE", f"/{subject.bucket}/{attempt.other}")
        subject.root.send("DELETE", path)
        caller.connection.close()
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("effect", EFFECTS.values(), ids=EFFECTS)
def test_every_operation_that_can_cause_an_effect_has_a_way(effect):
    gateway = pathlib.Path(__file__).parents[4] / "gateway"
    table = (gateway / "protocol/src/table/mod.rs").read_text()
    refused = re.findall(r"O::(\w+) => bucket!\(object::refused::", (gateway / "ops/src/dispatch.rs").read_text())
    rows = [row for row in table.split("spec(O::")[1:] if re.search(effect.rows, row)]
    operations = {row.partition(",")[0] for row in rows} - set(refused)
    assert len(operations) >= 5, "the pattern no longer fits the table"
    assert operations <= {re.match(r"\w+", way.name)[0] for way in effect.ways}


# The `iam:` and the `admin:` action of a change to a disabled key, its state afterwards, and the call in each API.
KEY_CHANGES = {
    "enable": (
        "iam:UpdateAccessKey",
        "admin:UpdateServiceAccount",
        ["Active"],
        {
            "IAM": lambda c, user, key: c.iam.update_access_key(UserName=user, AccessKeyId=key, Status="Active"),
            "MinIO": lambda c, user, key: c.minio.update_service_account(access_key=key, status="on"),
            "Cairn": lambda c, user, key: c.admin(f"POST keys/{key}/enable"),
            "console": lambda c, user, key: c.console.post(
                f"user?name={user}", do="key-on", what=key
            ).raise_for_status(),
        },
    ),
    "delete": (
        "iam:DeleteAccessKey",
        "admin:RemoveServiceAccount",
        [],
        {
            "IAM": lambda c, user, key: c.iam.delete_access_key(UserName=user, AccessKeyId=key),
            "MinIO": lambda c, user, key: c.minio.delete_service_account(key),
            "Cairn": lambda c, user, key: c.admin(f"DELETE keys/{key}"),
            "console": lambda c, user, key: c.console.post(
                f"user?name={user}", do="key-delete", what=key
            ).raise_for_status(),
        },
    ),
}


@pytest.mark.parametrize("place", ["user", "key"])
@pytest.mark.parametrize("change", KEY_CHANGES)
@pytest.mark.sample(4)
def test_a_change_of_a_key_has_the_policys_verdict_in_every_api(subject, change, place):
    iam_action, admin_action, changed, calls = KEY_CHANGES[change]
    account, subject.bucket = subject.account, None
    keys = subject.narrowed_key if place == "key" else subject.keys
    clients = types.SimpleNamespace(
        iam=account.iam(keys),
        minio=account.minio(keys),
        admin=lambda route: account.admin(route, keys=keys),
        console=subject.logins[keys.access_key],
    )
    user, key = account.user()[0], None
    all_forms = list(forms([admin_action], "*"))[: None if place in PLACES_WITH_CONDITIONS else 3]
    for name, denies in [(user, True), ("another", False)]:
        statements = [statement("Allow", admin_action), statement("Deny", iam_action, arn("user", name))]
        all_forms.append(Form(f"Deny of {iam_action} on {name}", statements, True, denies))
    for form in all_forms:
        getattr(subject, f"by_{place}")([statement("Allow", "admin:GetUser"), *form.statements])
        expected = form.allows and not form.denies
        for api, call in calls.items():
            if not key:
                key = account.key(user).access_key
                account.admin(f"POST keys/{key}/disable")
            try:
                succeeded = is_allowed(call, clients, user, key)
            except MinioAdminException as refusal:
                # A caller that may manage only its own keys is not told that another user's key exists.
                assert "XMinioInvalidIAMCredentials" in str(refusal)
                succeeded = False
            listed = subject.iam.list_access_keys(UserName=user)["AccessKeyMetadata"]
            state = [one["Status"] for one in listed if one["AccessKeyId"] == key]
            assert (succeeded, state) == (expected, changed if expected else ["Inactive"]), (form.name, api)
            key = None if expected else key
