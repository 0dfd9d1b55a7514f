//! Tests of how IAM policies are managed, and of what they allow.

use super::*;

#[tokio::test]
async fn policies_grant_access_and_a_deny_wins() {
    let fixture = new_fixture().await;
    let is_allowed =
        async |action: &str, name: &str| fixture.call_iam(&fixture.ann, action, &[("UserName", name)]).await.0;
    let put = async |name: &str, text: &str| {
        let inline = [("UserName", "ann"), ("PolicyName", name), ("PolicyDocument", text)];
        fixture.call_as_root("PutUserPolicy", &inline).await;
    };
    fixture.call_as_root("CreateUser", &[("UserName", "bea")]).await;
    put("one", &policy_document("Allow", "iam:GetUser", "arn:aws:iam::000000000000:user/${aws:username}")).await;
    assert_eq!((is_allowed("GetUser", "ann").await, is_allowed("GetUser", "bea").await), (200, 403));
    assert_eq!(fixture.call_iam(&fixture.ann, "GetUser", &[]).await.0, 200, "the caller itself");
    assert_eq!(is_allowed("ListAccessKeys", "ann").await, 403);
    put("two", &policy_document("Allow", "iam:*", "*")).await;
    assert_eq!((is_allowed("GetUser", "bea").await, is_allowed("ListAccessKeys", "ann").await), (200, 200));
    put("three", &policy_document("Deny", "iam:List*", "*")).await;
    assert_eq!((is_allowed("GetUser", "bea").await, is_allowed("ListAccessKeys", "ann").await), (200, 403));
    let simulate = async |action: &str| {
        let params = [("PolicySourceArn", "arn:aws:iam::000000000000:user/ann"), ("ActionNames.member.1", action)];
        element_text(&fixture.call_as_root("SimulatePrincipalPolicy", &params).await, "EvalDecision").to_owned()
    };
    assert_eq!(simulate("iam:GetUser").await, "allowed");
    assert_eq!(simulate("iam:ListUsers").await, "explicitDeny");
    assert_eq!(simulate("s3:GetObject").await, "implicitDeny");
}

#[tokio::test]
async fn a_narrowed_key_of_root_is_no_administrator_and_one_of_a_user_is_narrowed() {
    let fixture = new_fixture().await;
    let text = policy_document("Allow", "iam:*", "*");
    fixture
        .call_as_root("PutUserPolicy", &[("UserName", "ann"), ("PolicyName", "all"), ("PolicyDocument", &text)])
        .await;
    let table = crate::identities::load_user_table(&fixture.cluster.gateway, root_test_pass()).await.unwrap();
    for (name, narrowing, status) in [
        ("root", policy_document("Allow", "*", "*"), 403),
        ("ann", policy_document("Allow", "iam:Get*", "*"), 200),
        ("ann", policy_document("Allow", "s3:*", "*"), 403),
    ] {
        let user = table.users.iter().find(|user| user.name == name).unwrap().id;
        let (access_key, secret_key) = cairn_gateway_core::identity::new_user::generate_key_pair();
        let key = cairn_storage_api::meta::record::AccessKey {
            policy: Some(narrowing),
            ..cairn_storage_api::meta::record::AccessKey::new(user, access_key.clone(), secret_key.clone(), 0)
        };
        crate::identities::apply_change_and_refresh(
            &fixture.cluster.gateway,
            root_test_pass(),
            RootCommand::AddKey { key },
        )
        .await
        .unwrap();
        let signer = (access_key, secret_key);
        assert_eq!(fixture.call_iam(&signer, "GetUser", &[]).await.0, status, "{name}");
        assert_eq!(fixture.call_iam(&signer, "ListUsers", &[]).await.0, 403, "{name}");
        assert_eq!(fixture.call_sts_action(&signer, "GetCallerIdentity").await.0, 200, "{name}");
    }
}

#[tokio::test]
async fn policies_are_created_attached_and_removed() {
    let fixture = new_fixture().await;
    let first = policy_document("Allow", "s3:GetObject", "*");
    let second = policy_document("Allow", "s3:*", "*");
    let arn = "arn:aws:iam::000000000000:policy/p";
    let params_by_name = [("PolicyArn", arn)];
    let new = [("PolicyName", "p"), ("PolicyDocument", first.as_str())];
    assert_eq!(element_text(&fixture.call_as_root("CreatePolicy", &new).await, "Arn"), arn);
    assert_eq!(
        fixture.expect_error(&fixture.root, "CreatePolicy", &new).await,
        status_and_code(409, "EntityAlreadyExists")
    );
    for (name, text, expected) in [
        ("readonly", first.as_str(), status_and_code(409, "EntityAlreadyExists")),
        ("q", "{", status_and_code(400, "MalformedPolicyDocument")),
        ("q/r", first.as_str(), status_and_code(400, "ValidationError")),
    ] {
        let new = [("PolicyName", name), ("PolicyDocument", text)];
        assert_eq!(fixture.expect_error(&fixture.root, "CreatePolicy", &new).await, expected, "{name}");
    }
    let version = [params_by_name[0], ("VersionId", "v1")];
    assert_eq!(element_text(&fixture.call_as_root("GetPolicyVersion", &version).await, "Document"), uri_encode(&first));
    let other = [params_by_name[0], ("VersionId", "v2")];
    assert_eq!(
        fixture.expect_error(&fixture.root, "GetPolicyVersion", &other).await,
        status_and_code(404, "NoSuchEntity")
    );
    let set = [params_by_name[0], ("PolicyDocument", second.as_str()), ("SetAsDefault", "true")];
    fixture.call_as_root("CreatePolicyVersion", &set).await;
    fixture.call_as_root("DeletePolicyVersion", &version).await;
    assert_eq!(element_text(&fixture.call_as_root("GetPolicyVersion", &other).await, "Document"), uri_encode(&second));
    assert_eq!(fixture.call_as_root("ListPolicyVersions", &params_by_name).await.matches("<VersionId>").count(), 1);

    let readonly = "arn:aws:iam::aws:policy/readonly";
    let ann = ("UserName", "ann");
    for arn in [arn, readonly] {
        fixture.call_as_root("AttachUserPolicy", &[ann, ("PolicyArn", arn)]).await;
    }
    for wrong in ["arn:aws:iam::000000000000:policy/readonly", "arn:aws:iam::aws:policy/p", "arn:aws:iam::aws:policy/x"]
    {
        let wrong = [ann, ("PolicyArn", wrong)];
        assert_eq!(
            fixture.expect_error(&fixture.root, "AttachUserPolicy", &wrong).await,
            status_and_code(404, "NoSuchEntity")
        );
    }
    let attached = fixture.call_as_root("ListAttachedUserPolicies", &[ann]).await;
    assert!(attached.contains(arn) && attached.contains(readonly), "{attached}");
    assert_eq!(element_text(&fixture.call_as_root("GetPolicy", &params_by_name).await, "AttachmentCount"), "1");
    let local = fixture.call_as_root("ListPolicies", &[("Scope", "Local")]).await;
    assert_eq!((local.matches("<member>").count(), element_text(&local, "PolicyName")), (1, "p"));
    let used = fixture.call_as_root("ListPolicies", &[("OnlyAttached", "true")]).await;
    assert_eq!(used.matches("<member>").count(), 2);
    assert_eq!(
        fixture.expect_error(&fixture.root, "DeletePolicy", &params_by_name).await,
        status_and_code(409, "DeleteConflict")
    );
    let builtin = [("PolicyArn", readonly)];
    assert_eq!(
        fixture.expect_error(&fixture.root, "DeletePolicy", &builtin).await,
        status_and_code(400, "UnmodifiableEntity")
    );
    let attached = [ann, params_by_name[0]];
    fixture.call_as_root("DetachUserPolicy", &attached).await;
    assert_eq!(
        fixture.expect_error(&fixture.root, "DetachUserPolicy", &attached).await,
        status_and_code(404, "NoSuchEntity")
    );
    fixture.call_as_root("DeletePolicy", &params_by_name).await;
    assert_eq!(
        fixture.expect_error(&fixture.root, "GetPolicy", &params_by_name).await,
        status_and_code(404, "NoSuchEntity")
    );
    let not_an_arn = [("PolicyArn", "p")];
    assert_eq!(
        fixture.expect_error(&fixture.root, "GetPolicy", &not_an_arn).await,
        status_and_code(400, "ValidationError")
    );
}

#[tokio::test]
async fn a_policy_that_was_stored_before_its_name_was_built_in_keeps_its_meaning() {
    let fixture = new_fixture().await;
    let put =
        RootCommand::PutPolicy { name: "IAMFullAccess".into(), text: policy_document("Allow", "iam:ListUsers", "*") };
    fixture.cluster.gateway.root_command(root_test_pass(), put).await.unwrap().unwrap();
    let stored = ("PolicyArn", "arn:aws:iam::000000000000:policy/IAMFullAccess");
    let built_in = ("PolicyArn", "arn:aws:iam::aws:policy/IAMFullAccess");
    fixture.call_as_root("AttachUserPolicy", &[("UserName", "ann"), stored]).await;

    assert_eq!(fixture.call_iam(&fixture.ann, "ListUsers", &[]).await.0, 200);
    assert_eq!(fixture.call_iam(&fixture.ann, "ListGroups", &[]).await.0, 403);
    assert_eq!(element_text(&fixture.call_as_root("GetPolicy", &[stored]).await, "Arn"), stored.1);
    assert_eq!(fixture.call_iam(&fixture.root, "GetPolicy", &[built_in]).await.0, 404);

    fixture.call_as_root("DetachUserPolicy", &[("UserName", "ann"), stored]).await;
    fixture.call_as_root("DeletePolicy", &[stored]).await;
    fixture.call_as_root("GetPolicy", &[built_in]).await;
}
