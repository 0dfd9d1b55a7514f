"""IAM, MinIO's admin API, Cairn's admin API and the console grant the same rights for the same effect."""

import functools
import html
import json
import re
import socket
import types

import pytest
import requests
from minio.error import MinioAdminException

from conftest import Keys
from harness.account import SECRET, Account, Console, arn, is_allowed, policy, statement
from harness.expect import error
from harness.tools import eventually
from s3.access.test_iam import unique
from s3.access.test_sessions import client, trust

TEXT = policy(statement("Allow", "s3:GetObject"))
OTHER_TEXT = policy(statement("Allow", "s3:PutObject"))


def minio_policy(c, name):
    return c.minio.policy_add(name, policy=json.loads(OTHER_TEXT))


# An IAM action, its `admin:` action, the entity that it acts on, and the call in IAM, in MinIO's API and in Cairn's.
# `c` has the three clients. `t` has a user with a key, a group and a policy, and a name that is free.
EFFECTS = [
    (
        "CreateUser",
        "CreateUser",
        "user/{t.new}",
        lambda c, t: c.iam.create_user(UserName=t.new),
        lambda c, t: c.minio.user_add(t.new, SECRET),
        lambda c, t: c.cairn("POST users", {"name": t.new}),
    ),
    (
        "GetUser",
        "GetUser",
        "user/{t.user}",
        lambda c, t: c.iam.get_user(UserName=t.user),
        lambda c, t: c.minio.user_info(t.user),
        lambda c, t: c.cairn(f"GET users/{t.user}"),
    ),
    (
        "ListUsers",
        "ListUsers",
        "user/*",
        lambda c, t: c.iam.list_users(),
        lambda c, t: c.minio.user_list(),
        lambda c, t: c.cairn("GET users"),
    ),
    (
        "UpdateUser",
        "UpdateUser",
        "user/{t.new}",
        lambda c, t: c.iam.update_user(UserName=t.user, NewUserName=t.new),
        None,
        lambda c, t: c.cairn(f"PATCH users/{t.user}", {"name": t.new}),
    ),
    (
        "UpdateAccessKey",
        "EnableUser",
        "user/{t.user}",
        None,
        lambda c, t: c.minio.user_disable(t.user),
        lambda c, t: c.cairn(f"POST users/{t.user}/disable"),
    ),
    (
        "DeleteUser",
        "DeleteUser",
        "user/{t.user}",
        None,
        lambda c, t: c.minio.user_remove(t.user),
        lambda c, t: c.cairn(f"DELETE users/{t.user}"),
    ),
    (
        "CreateAccessKey",
        "CreateServiceAccount",
        "user/{t.user}",
        lambda c, t: c.iam.create_access_key(UserName=t.user),
        None,
        lambda c, t: c.cairn(f"POST users/{t.user}/keys"),
    ),
    (
        "UpdateAccessKey",
        "UpdateServiceAccount",
        "user/{t.user}",
        lambda c, t: c.iam.update_access_key(UserName=t.user, AccessKeyId=t.key, Status="Inactive"),
        lambda c, t: c.minio.update_service_account(access_key=t.key, status="off"),
        lambda c, t: c.cairn(f"POST keys/{t.key}/disable"),
    ),
    (
        "DeleteAccessKey",
        "RemoveServiceAccount",
        "user/{t.user}",
        lambda c, t: c.iam.delete_access_key(UserName=t.user, AccessKeyId=t.key),
        lambda c, t: c.minio.delete_service_account(t.key),
        lambda c, t: c.cairn(f"DELETE keys/{t.key}"),
    ),
    (
        "ListAccessKeys",
        "ListServiceAccounts",
        "user/{t.user}",
        lambda c, t: c.iam.list_access_keys(UserName=t.user),
        lambda c, t: c.minio.list_service_account(t.user),
        lambda c, t: c.cairn(f"GET keys/{t.key}"),
    ),
    (
        "CreateGroup",
        "AddUserToGroup",
        "group/{t.new}",
        lambda c, t: c.iam.create_group(GroupName=t.new),
        lambda c, t: c.minio.group_add(t.new, [t.user]),
        lambda c, t: c.cairn(f"PUT groups/{t.new}"),
    ),
    (
        "AddUserToGroup",
        "AddUserToGroup",
        "group/{t.group}",
        lambda c, t: c.iam.add_user_to_group(GroupName=t.group, UserName=t.user),
        lambda c, t: c.minio.group_add(t.group, [t.user]),
        lambda c, t: c.cairn(f"PUT groups/{t.group}/members/{t.user}"),
    ),
    (
        "DetachGroupPolicy",
        "EnableGroup",
        "group/{t.group}",
        None,
        lambda c, t: c.minio.group_disable(t.group),
        lambda c, t: c.cairn(f"POST groups/{t.group}/disable"),
    ),
    (
        "GetGroup",
        "GetGroup",
        "group/{t.group}",
        lambda c, t: c.iam.get_group(GroupName=t.group),
        lambda c, t: c.minio.group_info(t.group),
        lambda c, t: c.cairn(f"GET groups/{t.group}"),
    ),
    (
        "CreatePolicyVersion",
        "CreatePolicy",
        "policy/{t.policy}",
        lambda c, t: c.iam.create_policy_version(
            PolicyArn=arn("policy", t.policy), PolicyDocument=OTHER_TEXT, SetAsDefault=True
        ),
        lambda c, t: minio_policy(c, t.policy),
        lambda c, t: c.cairn(f"PUT policies/{t.policy}", OTHER_TEXT),
    ),
    (
        "DeletePolicy",
        "DeletePolicy",
        "policy/{t.policy}",
        lambda c, t: c.iam.delete_policy(PolicyArn=arn("policy", t.policy)),
        lambda c, t: c.minio.policy_remove(t.policy),
        lambda c, t: c.cairn(f"DELETE policies/{t.policy}"),
    ),
    (
        "GetPolicy",
        "GetPolicy",
        "policy/{t.policy}",
        lambda c, t: c.iam.get_policy(PolicyArn=arn("policy", t.policy)),
        lambda c, t: c.minio.policy_info(t.policy),
        lambda c, t: c.cairn(f"GET policies/{t.policy}"),
    ),
    (
        "AttachUserPolicy",
        "AttachUserOrGroupPolicy",
        "user/{t.user}",
        lambda c, t: c.iam.attach_user_policy(UserName=t.user, PolicyArn=arn("policy", t.policy)),
        lambda c, t: c.minio.policy_set(t.policy, user=t.user),
        lambda c, t: c.cairn(f"PUT users/{t.user}/policies/{t.policy}"),
    ),
]


@pytest.fixture(scope="module")
def account(tmp_path_factory):
    account = Account(tmp_path_factory.mktemp("account"))
    yield account
    account.server.kill()


@pytest.fixture(scope="module")
def actor(account):
    name, keys = account.user()
    cairn = functools.partial(account.admin, keys=keys)
    return types.SimpleNamespace(name=name, keys=keys, iam=account.iam(keys), minio=account.minio(keys), cairn=cairn)


@pytest.fixture(scope="module")
def console(account, actor):
    return Console(account, actor.keys)


def targets(account):
    t = types.SimpleNamespace(user=account.user()[0], group=unique("group"), policy=unique("policy"), new=unique("new"))
    t.key = account.key(t.user).access_key
    account.admin(f"PUT groups/{t.group}")
    account.admin(f"PUT policies/{t.policy}", TEXT)
    return t


def state(account, t):
    paths = [f"users/{t.user}", f"users/{t.new}", f"groups/{t.group}", f"groups/{t.new}", f"policies/{t.policy}"]
    responses = [account.signed(account.root, "GET", f"admin/v1/{path}") for path in paths]
    return [response.ok and response.json() for response in responses]


@pytest.mark.parametrize("effect", EFFECTS, ids=[f"{effect[0]}-{effect[1]}" for effect in EFFECTS])
@pytest.mark.sample(3)
def test_an_effect_has_one_verdict_in_every_api(account, actor, effect):
    iam_action, admin_action, entity, *calls = f"iam:{effect[0]}", f"admin:{effect[1]}", *effect[2:]
    calls = {api: call for api, call in zip(["IAM", "MinIO", "Cairn"], calls, strict=True) if call}
    t, both = targets(account), statement("Allow", ["iam:*", "admin:*"])
    before = state(account, t)
    for statements in [
        [both, statement("Deny", iam_action, arn(*entity.format(t=t).split("/")))],
        [both, statement("Deny", admin_action)],
        [{"Effect": "Allow", "NotAction": "iam:*", "Resource": "*"}],
    ]:
        account.set_policy(actor.name, *statements)
        for api, call in calls.items():
            try:
                assert not is_allowed(call, actor, t), (api, statements)
            except MinioAdminException as refusal:
                # Those who manage only their own keys are not told that another user's key exists.
                assert "XMinioInvalidIAMCredentials" in str(refusal) and "NotAction" in statements[0]
    assert state(account, t) == before

    account.set_policy(
        actor.name, statement("Allow", admin_action), statement("Deny", iam_action, arn("user", "another"))
    )
    is_change = not effect[0].startswith(("Get", "List"))
    for api, call in calls.items():
        assert is_allowed(call, actor, t), api
        if is_change:
            assert state(account, t) != before, api
            before = state(account, t := targets(account))


def test_a_deny_of_iam_keeps_a_user_from_changing_its_own_keys(account):
    name, keys = account.user(statement("Deny", "iam:*"))
    key, minio = account.key(name, expires="2999-01-01T00:00:00Z", policy=TEXT).access_key, account.minio(keys)
    account.admin(f"POST keys/{key}/disable")
    before = account.admin(f"GET users/{name}")
    for change in [
        {"status": "on"},
        {"expiration": "1970-01-01T00:00:00Z"},
        {"policy": json.loads(OTHER_TEXT)},
        {"secret_key": SECRET},
    ]:
        assert not is_allowed(functools.partial(minio.update_service_account, access_key=key, **change)), change
    for call, *arguments in [
        [minio.add_service_account],
        [minio.delete_service_account, key],
        [minio.get_service_account, key],
    ]:
        assert not is_allowed(call, *arguments), call
    assert account.admin(f"GET users/{name}") == before

    account.set_policy(name, statement("Deny", "iam:CreateAccessKey"))
    assert not is_allowed(lambda: minio.update_service_account(access_key=key, expiration="1970-01-01T00:00:00Z"))
    minio.update_service_account(access_key=key, status="on")


def test_a_deny_by_tags_applies_to_minios_api(account, actor):
    protected, other = account.user()[0], account.user()[0]
    account.iam().tag_user(UserName=protected, Tags=[{"Key": "protected", "Value": "yes"}])
    deny = statement("Deny", "iam:*", Condition={"StringEquals": {"iam:ResourceTag/protected": "yes"}})
    account.set_policy(actor.name, statement("Allow", "*"), deny)
    assert [is_allowed(actor.minio.user_disable, name) for name in (protected, other)] == [False, True]


def test_a_deny_that_exempts_one_api_leaves_that_api_open(account, actor):
    for service, call in [("admin:*", actor.minio.group_list), ("iam:*", actor.iam.list_groups)]:
        account.set_policy(
            actor.name, statement("Allow", service), {"Effect": "Deny", "NotAction": service, "Resource": "*"}
        )
        assert is_allowed(call), service


# The routes that are not about identities. A bad id or value shows that the request got past authorization.
ROUTES = {
    "ServerInfo": ["GET status", "GET upgrade", "GET clock", "GET config", "GET gc", "GET scrub"],
    "Decommission": ["POST nodes/x/drain", "POST disks/x/undrain"],
    "ConfigUpdate": ["POST config/gc-grace"],
    "ResetClock": ["POST clock/reset"],
    "CollectGarbage": ["POST gc/groups"],
    "Heal": ["POST scrub/start", "POST fsck/groups/x"],
    "ReplicationDiff": ["POST replication/verify/none"],
    "ResyncReplication": ["POST replication/resync/none"],
    "InspectData": ["GET explain"],
    "ExplainAccess": ["GET access"],
    "GetBucketQuota": ["GET quota/none"],
    "SetBucketQuota": ["DELETE quota/none"],
    "GetStorageRules": ["GET storage-rules/none"],
    "SetStorageRules": ["PUT storage-rules/none"],
    "GetUserQuota": ["GET user-quota/none"],
    "SetUserQuota": ["DELETE user-quota/none"],
    "Prometheus": ["GET metrics"],
}
ROOTS_ROUTES = [
    "POST nodes/x/remove",
    "POST disks/x/remove",
    "POST disks/x/drain?force=",
    "POST replication/resync/none?force=",
    "POST replication/approve/none",
    "POST keys/rotate",
    "POST keys/none/verify",
    "PUT keys/none",
    "POST upgrade/finish",
    "GET gc/early",
    "GET gc/early/size",
    "POST gc/early/groups",
    "POST gc/early/disks",
    "POST restore/cluster/1",
    "DELETE restore/cluster",
]


def open_routes(account, keys, token=None):
    def is_open(route):
        method, path = route.split(" ")
        return (
            account.signed(keys, method, path if path == "metrics" else f"admin/v1/{path}", token=token).status_code
            != 403
        )

    return list(filter(is_open, sum(ROUTES.values(), []) + ROOTS_ROUTES))


def test_each_admin_route_needs_its_own_action(account, actor):
    for action, routes in ROUTES.items():
        account.set_policy(actor.name, statement("Allow", f"admin:{action}"))
        assert open_routes(account, actor.keys) == routes
    for grant in [
        statement("Allow", "*"),
        statement("Allow", ["s3:*", "iam:*"]),
        {"Effect": "Allow", "NotAction": "s3:*", "Resource": "*"},
    ]:
        account.set_policy(actor.name, grant)
        assert open_routes(account, actor.keys) == [], grant


def test_an_administrator_is_not_root(account):
    name, keys = account.user(attached="consoleAdmin")
    assert open_routes(account, keys) == sum(ROUTES.values(), [])
    assert open_routes(account, account.key(name, policy=policy(statement("Allow", "admin:Heal")))) == ROUTES["Heal"]
    session = account.sts(keys).get_session_token()["Credentials"]
    assert open_routes(account, Keys(session["AccessKeyId"], session["SecretAccessKey"]), session["SessionToken"]) == []

    roots_key = account.key("root", policy=TEXT).access_key
    before = account.admin("GET users/root")
    for route, body in [
        ("POST users/root/keys", ""),
        ("GET users/root", ""),
        ("PUT users/root/inline/p", TEXT),
        (f"GET keys/{account.root.access_key}", ""),
        (f"POST keys/{roots_key}/secret", ""),
        (f"POST keys/{roots_key}/disable", ""),
        (f"PATCH keys/{roots_key}", {"policy": ""}),
        (f"DELETE keys/{roots_key}", ""),
    ]:
        assert not is_allowed(account.admin, route, body, keys), route
    assert account.admin("GET users/root") == before
    names = [user["name"] for user in account.admin("GET users", keys=keys)["users"]]
    assert name in names and "root" not in names


def test_only_root_sets_roots_quota(account, actor):
    account.set_policy(actor.name, statement("Allow", "admin:SetUserQuota"))
    assert is_allowed(actor.cairn, f"POST user-quota/{account.user()[0]}?bytes=1")
    assert not is_allowed(actor.cairn, "POST user-quota/root?bytes=1")
    assert account.admin("POST user-quota/root?objects=1000000")["bytes"] is None
    assert not is_allowed(actor.cairn, "DELETE user-quota/root")
    account.admin("DELETE user-quota/root")


@pytest.mark.parametrize("revoked", [None, "policy", "user", "key", "roots key"])
def test_a_change_is_refused_if_its_right_is_revoked_before_its_body_arrives(account, revoked):
    name, new = "root" if revoked == "roots key" else account.user(attached="consoleAdmin")[0], unique("late")
    keys, body = account.key(name), json.dumps({"name": new})
    headers = dict(account.sign(keys, "POST", "admin/v1/users", body).headers)
    headers |= {"Host": account.url.removeprefix("http://"), "Content-Length": len(body), "Expect": "100-continue"}
    head = "".join(f"{header}: {value}\r\n" for header, value in headers.items())
    routes = {"policy": f"DELETE users/{name}/policies/consoleAdmin", "user": f"POST users/{name}/disable"}
    with socket.create_connection(("127.0.0.1", account.server.port), 30) as client, client.makefile("rb") as response:
        client.sendall(f"POST /_cairn/admin/v1/users HTTP/1.1\r\n{head}\r\n".encode())
        # The server asks for the body once it has admitted the request.
        assert b" 100 " in response.readline() and response.readline() == b"\r\n"
        if revoked:
            account.admin(routes.get(revoked, f"DELETE keys/{keys.access_key}"))
        client.sendall(body.encode())
        assert response.readline().split()[1] == (b"403" if revoked else b"200")
    assert account.signed(account.root, "GET", f"admin/v1/users/{new}").ok == (not revoked)


@pytest.mark.parametrize("denied", ["admin:UpdatePolicyAssociation", "admin:AttachUserOrGroupPolicy"])
def test_a_deny_of_either_name_for_attaching_applies_in_every_api(account, actor, denied):
    t = targets(account)
    account.set_policy(actor.name, statement("Allow", "admin:*"), statement("Deny", denied))
    for call in [
        lambda: actor.iam.attach_user_policy(UserName=t.user, PolicyArn=arn("policy", t.policy)),
        lambda: actor.minio.attach_policy([t.policy], user=t.user),
        lambda: actor.minio.policy_set(t.policy, user=t.user),
        lambda: actor.cairn(f"PUT users/{t.user}/policies/{t.policy}"),
        lambda: actor.cairn(f"PUT groups/{t.group}/inline/p", TEXT),
    ]:
        assert not is_allowed(call)


def test_adding_a_user_again_does_not_avoid_a_deny_of_enabling(account, actor):
    name = unique("minio")
    account.set_policy(actor.name, statement("Allow", "admin:*"), statement("Deny", "admin:EnableUser"))
    for _ in range(2):
        actor.minio.user_add(name, SECRET)
    account.admin(f"POST users/{name}/disable")
    assert not is_allowed(actor.minio.user_add, name, SECRET)
    assert json.loads(account.minio().user_info(name))["status"] == "disabled"


def test_the_secret_of_a_first_key_is_not_a_service_account(account, actor):
    first = account.user()[1].access_key
    for actions, expected in [
        (["admin:UpdateServiceAccount"], False),
        (["admin:UpdateServiceAccount", "admin:CreateUser"], True),
    ]:
        account.set_policy(actor.name, statement("Allow", actions))
        assert is_allowed(actor.cairn, f"POST keys/{first}/secret") == expected


def test_each_console_page_needs_its_own_action(account, actor, console):
    account.s3().create_bucket(Bucket="explained")
    account.s3().put_object(Bucket="explained", Key="k", Body=b"stones")
    disk = account.admin("GET status")["disks"][0]["id"]
    pages = {
        "ListUsers": "users",
        "GetUser": f"user?name={actor.name}",
        "ListServiceAccounts": "keys",
        "ListGroups": "groups",
        "ListUserPolicies": "policies",
        "ServerInfo": "cluster",
        "Decommission": f"change?kind=disks&id={disk}&action=drain",
        "InspectData": "explain?bucket=explained&key=k",
        "GetAuditLog": "audit",
    }
    removal = f"change?kind=disks&id={disk}&action=remove"
    for action, expected in [*((action, [page]) for action, page in pages.items()), ("*", list(pages.values()))]:
        account.set_policy(actor.name, statement("Allow", f"admin:{action}"))
        statuses = {page: console.get(page).status_code for page in [*pages.values(), removal]}
        assert statuses == {page: 200 if page in expected else 403 for page in statuses}, action
    assert console.post(removal).status_code == 403
    account.set_policy(actor.name, statement("Allow", "*"))
    assert [console.get(page).status_code for page in ["cluster", "audit", pages["InspectData"]]] == [403] * 3


def test_a_console_administrator_manages_users(account):
    console, name = Console(account, account.user(attached="consoleAdmin")[1]), unique("made")
    menu = console.get("buckets").text
    assert all(f">{place}</a>" in menu for place in ["Users", "Groups", "Policies", "Cluster", "Audit log"])
    assert console.post("users", do="make", name=name).status_code == 303
    assert console.post(f"user?name={name}", do="attach", arn="arn:aws:iam::aws:policy/readonly").status_code == 303
    assert console.post(f"user?name={name}", do="disable").status_code == 303
    user = account.admin(f"GET users/{name}")
    assert (user["policies"], user["disabled"]) == (["readonly"], True)
    eventually(lambda: f"<code>{name} readonly</code>" in console.get(f"audit?who={name}&kind=changes").text)


@pytest.mark.parametrize("successor", ["another user", "the same user"])
def test_a_session_does_not_come_back_with_a_new_key_of_the_same_name_and_secret(account, successor):
    (name, first), role = account.user(attached="readwrite"), unique("role")
    keys, bucket = Keys(unique("key"), SECRET), unique("bucket")
    account.minio(first).add_service_account(access_key=keys.access_key, secret_key=SECRET)
    account.iam().create_role(
        RoleName=role, AssumeRolePolicyDocument=trust({"AWS": [arn("user", name), arn("role", role)]})
    )
    account.s3().create_bucket(Bucket=bucket)
    account.s3().put_object(Bucket=bucket, Key="k", Body=b"stones")

    def assume(sts):
        return client(account, "sts", sts.assume_role(RoleArn=arn("role", role), RoleSessionName="test")["Credentials"])

    sessions = [client(account, "sts", account.sts(keys).get_session_token()["Credentials"]), assume(account.sts(keys))]
    sessions.append(assume(sessions[-1]))
    shared = Console(account, keys).post(f"object?bucket={bucket}&key=k", do="share", seconds="3600").text
    link = html.unescape(re.search('"(http[^"]*X-Amz-Signature[^"]*)"', shared)[1])
    assert requests.get(link).content == b"stones" and all(session.get_caller_identity() for session in sessions)

    if successor == "another user":
        account.admin(f"DELETE users/{name}")
        first = account.user(attached="readwrite")[1]
    else:
        account.admin(f"DELETE keys/{keys.access_key}")
    account.minio(first).add_service_account(access_key=keys.access_key, secret_key=SECRET)
    assert client(account, "sts", account.sts(keys).get_session_token()["Credentials"]).get_caller_identity()
    for session in sessions:
        with error("InvalidClientTokenId", 403):
            session.get_caller_identity()
    assert requests.get(link).status_code == 403


def test_an_audit_line_names_what_was_acted_on(account):
    (name, keys), role, group, iam = account.user(), unique("role"), unique("group"), account.iam()
    iam.attach_user_policy(UserName=name, PolicyArn="arn:aws:iam::aws:policy/readonly")
    key = iam.create_access_key(UserName=name)["AccessKey"]["AccessKeyId"]
    iam.create_role(RoleName=role, AssumeRolePolicyDocument=trust({"AWS": arn("user", name)}))
    session = account.sts(keys).assume_role(RoleArn=arn("role", role), RoleSessionName="build-7")["Credentials"][
        "AccessKeyId"
    ]
    assert not is_allowed(lambda: account.iam(keys).delete_role(RoleName=role))
    assert not is_allowed(account.minio(keys).user_remove, name)
    with pytest.raises(MinioAdminException):
        account.minio().delete_service_account("a-secret-by-mistake")
    account.minio().group_add(group, [name])
    account.minio().detach_policy(["readonly"], user=name)
    account.minio().delete_service_account(key)
    account.admin("POST users", {"name": f"{name}-2"})
    account.admin(f"POST keys/{keys.access_key}/secret")
    account.minio().user_disable(name)
    expected = [
        ("AttachUserPolicy", 200, {"user": name, "policy": "readonly"}),
        ("CreateAccessKey", 200, {"user": name, "access_key": key}),
        ("AssumeRole", 200, {"role": role, "session": "build-7", "access_key": session}),
        ("DeleteRole", 403, {"role": role}),
        ("remove-user", 403, {"user": name}),
        ("update-group-members", 200, {"group": group, "user": name}),
        ("idp/builtin/policy/detach", 200, {"user": name, "policy": "readonly"}),
        ("delete-service-account", 204, {"user": name, "access_key": key}),
        ("Admin", 200, {"user": f"{name}-2"}),
        ("Admin", 200, {"user": name, "access_key": keys.access_key}),
        ("set-user-status", 200, {"user": name}),
    ]

    def targets_of(line):
        return {field.removeprefix("target_"): value for field, value in line.items() if field.startswith("target_")}

    last = account.s3().list_buckets()["ResponseMetadata"]["RequestId"]
    eventually(lambda: last in account.audit.read_text())
    lines = [json.loads(line) for line in account.audit.read_text().split("\n")[:-1]]
    found = [(line["operation"], line.get("status"), targets_of(line)) for line in lines]
    assert [line for line in expected if line not in found] == []
    assert "a-secret-by-mistake" not in account.audit.read_text()
