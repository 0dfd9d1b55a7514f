use cairn_storage_api::meta::record;
use cairn_storage_base::types::UserId;

use super::*;
use crate::identity::PolicyLibrary;
use crate::testing::{FakeCluster, request_from};

const PROVIDER: &str = "arn:aws:iam::000000000000:oidc-provider/id.example.com";

/// Whether an identity provider's user may assume a role whose trust policy has these statements.
fn can_assume_role(provider: &str, subject: &str, statements: &str) -> bool {
    let trust = format!(r#"{{"Version": "2012-10-17", "Statement": [{statements}]}}"#);
    let role = record::IamRole { id: UserId([1; 16]), name: "r".to_owned(), trust, ..record::IamRole::default() };
    let role = PolicyLibrary::new(&[], &[]).build_role(&role, &record::EntityDetails::NONE);
    let facts = [("id.example.com:sub".to_owned(), subject.to_owned())];
    let request = request_from(CallerIdentity::anonymous());
    let principal = Principal::Federated(provider);
    authorize_assume_role(
        &FakeCluster::default().gateway(),
        &request,
        &role,
        &principal,
        "sts:AssumeRoleWithWebIdentity",
        &facts,
    )
    .is_ok()
}

#[tokio::test]
async fn only_users_of_the_named_provider_can_assume_a_role() {
    let allow_statement = |principal: &str| {
        let action = r#""Action": "sts:AssumeRoleWithWebIdentity""#;
        let condition = r#""Condition": {"StringLike": {"id.example.com:sub": "b*"}}"#;
        format!(r#"{{"Effect": "Allow", "Principal": {principal}, {action}, {condition}}}"#)
    };
    let provider_allow = allow_statement(&format!(r#"{{"Federated": "{PROVIDER}"}}"#));
    assert!(can_assume_role(PROVIDER, "bob", &provider_allow));
    assert!(!can_assume_role(PROVIDER, "carla", &provider_allow));
    assert!(!can_assume_role("arn:aws:iam::000000000000:oidc-provider/other", "bob", &provider_allow));
    for others in [r#""*""#, r#"{"AWS": "*"}"#, r#"{"AWS": "000000000000"}"#, r#"{"Service": "id.example.com"}"#] {
        assert!(!can_assume_role(PROVIDER, "bob", &allow_statement(others)), "{others}");
    }
    let deny = r#"{"Effect": "Deny", "Principal": "*", "Action": "sts:*"}"#;
    assert!(
        !can_assume_role(PROVIDER, "bob", &format!("{provider_allow}, {deny}")),
        "a wildcard Deny applies to federated users"
    );
    assert!(!can_assume_role(PROVIDER, "bob", "?"), "an unreadable trust policy denies everyone");
}
