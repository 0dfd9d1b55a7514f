use cairn_storage_api::meta::record;
use cairn_storage_base::types::UserId;

use super::*;
use crate::identity::Library;
use crate::testing::{Fake, request_of};

const PROVIDER: &str = "arn:aws:iam::000000000000:oidc-provider/id.example.com";

/// Whether an identity provider's user may assume a role whose trust policy has these statements.
fn may(provider: &str, subject: &str, statements: &str) -> bool {
    let trust = format!(r#"{{"Version": "2012-10-17", "Statement": [{statements}]}}"#);
    let role = record::Role { id: UserId([1; 16]), name: "r".to_owned(), trust, ..record::Role::default() };
    let role = Library::new(&[], &[]).role(&role, &record::Details::NONE);
    let facts = [("id.example.com:sub".to_owned(), subject.to_owned())];
    let (request, asks) = (request_of(Identity::anonymous()), Principal::Federated(provider));
    authorize_assume_role(&Fake::default().gateway(), &request, &role, &asks, "sts:AssumeRoleWithWebIdentity", &facts)
        .is_ok()
}

#[tokio::test]
async fn only_users_of_the_named_provider_can_assume_a_role() {
    let allow = |principal: &str| {
        let action = r#""Action": "sts:AssumeRoleWithWebIdentity""#;
        let condition = r#""Condition": {"StringLike": {"id.example.com:sub": "b*"}}"#;
        format!(r#"{{"Effect": "Allow", "Principal": {principal}, {action}, {condition}}}"#)
    };
    let named = allow(&format!(r#"{{"Federated": "{PROVIDER}"}}"#));
    assert!(may(PROVIDER, "bob", &named));
    assert!(!may(PROVIDER, "carla", &named));
    assert!(!may("arn:aws:iam::000000000000:oidc-provider/other", "bob", &named));
    for others in [r#""*""#, r#"{"AWS": "*"}"#, r#"{"AWS": "000000000000"}"#, r#"{"Service": "id.example.com"}"#] {
        assert!(!may(PROVIDER, "bob", &allow(others)), "{others}");
    }
    let deny = r#"{"Effect": "Deny", "Principal": "*", "Action": "sts:*"}"#;
    assert!(!may(PROVIDER, "bob", &format!("{named}, {deny}")), "a wildcard Deny applies to federated users");
    assert!(!may(PROVIDER, "bob", "?"), "an unreadable trust policy denies everyone");
}
