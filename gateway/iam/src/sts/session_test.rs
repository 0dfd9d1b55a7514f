use super::*;

fn keyring(key: &str) -> Keyring {
    Keyring::new([key]).unwrap()
}

fn session() -> Session {
    let by = SessionIssuer::Key { access_key: "a".to_owned(), secret: [1; 16] };
    Session::begin(by, SessionIdentity::User, Some("{}".to_owned()), 900)
}

fn code(opened: Result<Session, S3Error>) -> Code {
    opened.err().unwrap().code
}

#[test]
fn a_token_opens_under_its_keyring_and_for_its_key() {
    let ours = keyring("a master key of ours");
    let made = session().seal(&ours).unwrap();
    let opened = Session::open(&ours, &made.access_key, &made.token).unwrap();
    assert!(opened.secret_key == made.secret_key && opened.expires_ms == made.expires_ms);
    assert!(opened.by == session().by && opened.policy.as_deref() == Some("{}"));
    assert!(!made.token.contains(&made.secret_key));
    let theirs = keyring("a master key of theirs");
    assert_eq!(code(Session::open(&theirs, &made.access_key, &made.token)), Code::InvalidToken);
    assert_eq!(code(Session::open(&ours, "ASIAOTHER", &made.token)), Code::InvalidToken);
    assert_eq!(session().seal(&Keyring::default()).err().unwrap().code, Code::InternalError);
}

#[test]
fn a_session_ends_at_its_time() {
    let keys = keyring("a master key of ours");
    let ended = Session { expires_ms: now_ms(), ..session() }.seal(&keys).unwrap();
    assert_eq!(code(Session::open(&keys, &ended.access_key, &ended.token)), Code::ExpiredToken);
}

#[test]
fn the_token_of_the_largest_session_is_accepted() {
    let keys = keyring("a master key of ours");
    let text = |len: usize| "x".repeat(len);
    let longest = Session {
        by: SessionIssuer::Provider { issuer: text(2_048) },
        acts: SessionIdentity::Subject { name: text(255), policies: vec![text(128); 20] },
        policy: Some("\u{10000}".repeat(2_048)),
        facts: vec![(text(2 << 10), text(2 << 10))],
        ..session()
    };
    let made = longest.seal(&keys).unwrap();
    assert!(Session::open(&keys, &made.access_key, &made.token).is_ok(), "{} bytes", made.token.len());
}

#[test]
fn a_bound_session_belongs_to_one_user_and_one_creation_of_its_key() {
    let keys = keyring("a master key of ours");
    // The root group's clock is ahead of the gateway's.
    let key = KeyInstance { user: UserId([1; 16]), created_ms: now_ms() + 60_000 };
    let made = session().bound_to(key).seal(&keys).unwrap();
    let opened = Session::open(&keys, &made.access_key, &made.token).unwrap();
    assert!(opened.was_issued_to(key));
    assert!(!opened.was_issued_to(KeyInstance { user: UserId([2; 16]), ..key }));
    assert!(!opened.was_issued_to(KeyInstance { created_ms: key.created_ms + 1, ..key }));
    assert!(opened.condition_keys().is_empty());
    assert!(opened.extras == Extras::default(), "the token has nothing that level 1 refuses");
}

#[test]
fn an_unbound_session_does_not_belong_to_a_younger_key() {
    let unbound = Session { began_ms: now_ms() - 600_000, ..session() };
    let belongs = |created_ms| unbound.was_issued_to(KeyInstance { user: UserId([1; 16]), created_ms });
    assert!(belongs(0) && belongs(unbound.began_ms + CLOCK_TOLERANCE_MS));
    assert!(!belongs(unbound.began_ms + CLOCK_TOLERANCE_MS + 1) && !belongs(now_ms()));
    assert!(belongs(now_ms() + 3_600_000), "a wrong clock ends no session");
}

/// Gateways of other releases read this format, so a change needs a new sealing purpose.
#[test]
fn the_form_of_a_session_is_frozen() {
    let (secret_key, by) = ("s".to_owned(), session().by);
    let facts = vec![("k".to_owned(), "v".to_owned())];
    let user = Session {
        secret_key,
        began_ms: 300,
        expires_ms: 301,
        by,
        acts: SessionIdentity::User,
        policy: None,
        facts,
        ..session()
    };
    let form = |session: &Session| postcard::to_stdvec(session).unwrap();
    let start = [&[1, b's', 172, 2, 173, 2][..], &[0, 1, b'a'], &[1; 16]].concat();
    assert_eq!(form(&user), [&start[..], &[0], &[0, 1, 1, b'k', 1, b'v']].concat());
    let role = SessionIdentity::Role { name: "r".to_owned(), id: UserId([2; 16]), session: "w".to_owned() };
    let role = form(&Session { acts: role, ..user.clone() });
    assert_eq!(role, [&start[..], &[1, 1, b'r'], &[2; 16], &[1, b'w'], &[0, 1, 1, b'k', 1, b'v']].concat());
    let subject = SessionIdentity::Subject { name: "n".to_owned(), policies: vec!["p".to_owned()] };
    let by = SessionIssuer::Provider { issuer: "i".to_owned() };
    let subject = form(&Session { acts: subject, by, policy: Some("t".to_owned()), ..user });
    assert_eq!(subject[6..], [1, 1, b'i', 2, 1, b'n', 1, 1, b'p', 1, 1, b't', 1, 1, b'k', 1, b'v']);
}
