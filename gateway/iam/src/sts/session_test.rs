use super::*;

fn keyring(key: &str) -> Keyring {
    Keyring::new([key]).unwrap()
}

fn sample_session() -> StsSession {
    let issuer = SessionIssuer::Key { access_key: "a".to_owned(), secret: [1; 16] };
    StsSession::new(issuer, SessionIdentity::User, Some("{}".to_owned()), 900)
}

fn error_code(unsealed: Result<StsSession, S3Error>) -> Code {
    unsealed.err().unwrap().code
}

#[test]
fn a_token_unseals_only_under_its_keyring_and_for_its_key() {
    let own_keyring = keyring("a master key of ours");
    let credentials = sample_session().seal_into_credentials(&own_keyring).unwrap();
    let unsealed = StsSession::unseal(&own_keyring, &credentials.access_key, &credentials.token).unwrap();
    assert!(unsealed.secret_key == credentials.secret_key && unsealed.expires_ms == credentials.expires_ms);
    assert!(unsealed.by == sample_session().by && unsealed.policy.as_deref() == Some("{}"));
    assert!(!credentials.token.contains(&credentials.secret_key));
    let other_keyring = keyring("a master key of theirs");
    assert_eq!(
        error_code(StsSession::unseal(&other_keyring, &credentials.access_key, &credentials.token)),
        Code::InvalidToken
    );
    assert_eq!(error_code(StsSession::unseal(&own_keyring, "ASIAOTHER", &credentials.token)), Code::InvalidToken);
    assert_eq!(sample_session().seal_into_credentials(&Keyring::default()).err().unwrap().code, Code::InternalError);
}

#[test]
fn a_session_ends_at_its_expiry_time() {
    let keys = keyring("a master key of ours");
    let ended = StsSession { expires_ms: now_ms(), ..sample_session() }.seal_into_credentials(&keys).unwrap();
    assert_eq!(error_code(StsSession::unseal(&keys, &ended.access_key, &ended.token)), Code::ExpiredToken);
}

#[test]
fn the_token_of_the_largest_session_is_accepted() {
    let keys = keyring("a master key of ours");
    let text = |len: usize| "x".repeat(len);
    let longest = StsSession {
        by: SessionIssuer::Provider { issuer: text(2_048) },
        acts: SessionIdentity::Subject { name: text(255), policies: vec![text(128); 20] },
        policy: Some("\u{10000}".repeat(2_048)),
        facts: vec![(text(2 << 10), text(2 << 10))],
        ..sample_session()
    };
    let credentials = longest.seal_into_credentials(&keys).unwrap();
    assert!(
        StsSession::unseal(&keys, &credentials.access_key, &credentials.token).is_ok(),
        "{} bytes",
        credentials.token.len()
    );
}

#[test]
fn a_bound_session_belongs_to_one_user_and_one_creation_of_its_key() {
    let keys = keyring("a master key of ours");
    // The root group's clock is ahead of the gateway's.
    let key = KeyInstance { user: UserId([1; 16]), created_ms: now_ms() + 60_000 };
    let credentials = sample_session().bind_to_key(key).seal_into_credentials(&keys).unwrap();
    let unsealed = StsSession::unseal(&keys, &credentials.access_key, &credentials.token).unwrap();
    assert!(unsealed.was_issued_to(key));
    assert!(!unsealed.was_issued_to(KeyInstance { user: UserId([2; 16]), ..key }));
    assert!(!unsealed.was_issued_to(KeyInstance { created_ms: key.created_ms + 1, ..key }));
    assert!(unsealed.condition_keys().is_empty());
    assert!(unsealed.extras == SessionExtras::default(), "the token has nothing that level 1 refuses");
}

#[test]
fn an_unbound_session_does_not_belong_to_a_younger_key() {
    let unbound = StsSession { began_ms: now_ms() - 600_000, ..sample_session() };
    let belongs = |created_ms| unbound.was_issued_to(KeyInstance { user: UserId([1; 16]), created_ms });
    assert!(belongs(0) && belongs(unbound.began_ms + CLOCK_TOLERANCE_MS));
    assert!(!belongs(unbound.began_ms + CLOCK_TOLERANCE_MS + 1) && !belongs(now_ms()));
    assert!(belongs(now_ms() + 3_600_000), "a wrong clock ends no session");
}

/// Gateways of other releases read this format, so a change needs a new sealing purpose.
#[test]
fn the_encoding_of_a_session_is_frozen() {
    let secret_key = "s".to_owned();
    let issuer = sample_session().by;
    let facts = vec![("k".to_owned(), "v".to_owned())];
    let user = StsSession {
        secret_key,
        began_ms: 300,
        expires_ms: 301,
        by: issuer,
        acts: SessionIdentity::User,
        policy: None,
        facts,
        ..sample_session()
    };
    let encode = |session: &StsSession| postcard::to_stdvec(session).unwrap();
    let start = [&[1, b's', 172, 2, 173, 2][..], &[0, 1, b'a'], &[1; 16]].concat();
    assert_eq!(encode(&user), [&start[..], &[0], &[0, 1, 1, b'k', 1, b'v']].concat());
    let role = SessionIdentity::Role { name: "r".to_owned(), id: UserId([2; 16]), session: "w".to_owned() };
    let role = encode(&StsSession { acts: role, ..user.clone() });
    assert_eq!(role, [&start[..], &[1, 1, b'r'], &[2; 16], &[1, b'w'], &[0, 1, 1, b'k', 1, b'v']].concat());
    let subject = SessionIdentity::Subject { name: "n".to_owned(), policies: vec!["p".to_owned()] };
    let issuer = SessionIssuer::Provider { issuer: "i".to_owned() };
    let subject = encode(&StsSession { acts: subject, by: issuer, policy: Some("t".to_owned()), ..user });
    assert_eq!(subject[6..], [1, 1, b'i', 2, 1, b'n', 1, 1, b'p', 1, 1, b't', 1, 1, b'k', 1, b'v']);
}
