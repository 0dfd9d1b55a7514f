use cairn_storage_base::types::{Epoch, Recovered};
use futures::future::join_all;

use super::*;
use crate::gateway::Gateway;
use crate::testing::Fake;

/// Returns a gateway that knows one user, `anna`, at the start of a polling interval.
async fn setup() -> (Fake, Gateway) {
    // Twice: at first the paused clock may be behind the timer's origin.
    for _ in 0..2 {
        sleep(timer::until_next(POLL_INTERVAL)).await;
    }
    let fake = Fake::default();
    let gateway = fake.gateway();
    fake.add_user("anna", false);
    assert!(is_known(&gateway, "anna").await);
    (fake, gateway)
}

async fn is_known(gateway: &Gateway, name: &str) -> bool {
    let found = gateway.user_by_access_key(&format!("KEY{name}")).await.unwrap();
    found.is_some_and(|known| known.caller.name == name && known.kept_secret_key == format!("secret of {name}"))
}

async fn is_unavailable(gateway: &Gateway, name: &str) -> bool {
    let found = gateway.user_by_access_key(&format!("KEY{name}")).await;
    found.is_err_and(|error| error.code == Code::ServiceUnavailable)
}

#[tokio::test(start_paused = true)]
async fn known_users_need_no_query_and_an_unchanged_table_is_not_resent() {
    let (fake, gateway) = setup().await;
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(10) {
        for _ in 0..1_000 {
            assert!(is_known(&gateway, "anna").await);
        }
        sleep(Duration::from_millis(100)).await;
    }
    let state = fake.0.lock();
    assert!((20..=22).contains(&state.user_queries), "{} queries", state.user_queries);
    assert_eq!((state.tables_sent, state.root_queries), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_user_who_was_removed_elsewhere_is_refused_within_a_second() {
    let (fake, gateway) = setup().await;
    for phase in (0..1_000).step_by(30) {
        fake.add_user("ben", false);
        assert!(is_known(&gateway, "ben").await);
        sleep(Duration::from_millis(phase)).await;
        fake.0.lock().users.pop();
        sleep(Duration::from_millis(999)).await;
        assert!(!is_known(&gateway, "ben").await, "removed {phase} ms later");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_refreshes_a_stale_table() {
    let (fake, gateway) = setup().await;
    fake.0.lock().users.clear();
    // As if the task had slept for too long.
    gateway.users().shared.state.send_modify(|state| {
        state.table.as_mut().unwrap().confirmed -= MAX_FRESH_AGE + Duration::from_millis(1);
    });
    let begun = Instant::now();
    assert!(!is_known(&gateway, "anna").await);
    assert!(begun.elapsed() <= 2 * QUERY_GAP + Duration::from_millis(5), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_user_created_elsewhere_is_known_immediately() {
    let (fake, gateway) = setup().await;
    for name in ["ben", "cleo", "dora"] {
        assert!(!is_known(&gateway, name).await);
        let user = fake.add_user(name, false);
        let begun = Instant::now();
        assert!(is_known(&gateway, name).await);
        assert!(begun.elapsed() <= QUERY_GAP + Duration::from_millis(5), "{:?}", begun.elapsed());
        assert_eq!(gateway.display_name(user.id).await.unwrap(), format!("{name}'s name"));
    }
    assert_eq!(gateway.display_name(UserId::random()).await.unwrap(), "");
}

#[tokio::test(start_paused = true)]
async fn a_change_of_our_own_is_seen_by_the_next_request() {
    let (fake, gateway) = setup().await;
    fake.0.lock().users[0].secret_key = "another".to_owned();
    gateway.refresh_users().await;
    let begun = Instant::now();
    let known = gateway.user_by_access_key("KEYanna").await.unwrap().unwrap();
    assert_eq!((known.kept_secret_key.as_str(), begun.elapsed()), ("another", Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn without_a_root_leader_known_users_work_for_an_hour_and_unknown_keys_get_503() {
    let (fake, gateway) = setup().await;
    fake.0.lock().is_leaderless = true;
    let begun = Instant::now();
    let mut waited = Duration::ZERO;
    while begun.elapsed() < MAX_STALE_AGE - Duration::from_secs(10) {
        let asked = Instant::now();
        assert!(is_known(&gateway, "anna").await);
        waited += asked.elapsed();
        sleep(Duration::from_millis(100)).await;
    }
    assert!(waited <= REFRESH_WAIT, "{waited:?} in all");
    let asked = Instant::now();
    assert!(is_unavailable(&gateway, "ben").await);
    assert!(asked.elapsed() <= QUERY_WAIT + Duration::from_millis(5));

    sleep(Duration::from_secs(11)).await;
    let asked = Instant::now();
    assert!(is_unavailable(&gateway, "anna").await && is_unavailable(&gateway, "ben").await);
    assert!(asked.elapsed() <= 2 * QUERY_WAIT + Duration::from_millis(5));

    fake.0.lock().is_leaderless = false;
    sleep(QUERY_WAIT).await;
    assert!(is_known(&gateway, "anna").await);
}

#[tokio::test(start_paused = true)]
async fn a_change_while_there_was_no_leader_is_seen_by_the_first_request_after_the_response() {
    let (fake, gateway) = setup().await;
    fake.0.lock().is_leaderless = true;
    sleep(Duration::from_secs(60)).await;
    assert!(is_known(&gateway, "anna").await);
    fake.0.lock().is_leaderless = false;
    fake.0.lock().users.clear();
    // The query in flight still fails.
    sleep(QUERY_WAIT + Duration::from_millis(50)).await;
    assert!(!is_known(&gateway, "anna").await);
}

#[tokio::test(start_paused = true)]
async fn a_gateway_that_starts_without_a_leader_waits_for_it_and_not_for_ever() {
    let fake = Fake::default();
    fake.add_user("anna", false);
    fake.0.lock().is_leaderless = true;
    let gateway = fake.gateway();
    let begun = Instant::now();
    assert!(is_unavailable(&gateway, "anna").await);
    assert!(begun.elapsed() <= QUERY_WAIT + Duration::from_millis(5));
    fake.0.lock().is_leaderless = false;
    assert!(is_known(&gateway, "anna").await);
}

#[tokio::test(start_paused = true)]
async fn waiting_requests_share_one_query() {
    let (fake, gateway) = setup().await;
    sleep(Duration::from_millis(100)).await;
    let before = fake.0.lock().user_queries;
    let asking: Vec<_> = (0..1_000)
        .map(|_| {
            let gateway = gateway.clone();
            tokio::spawn(async move { is_known(&gateway, "nobody").await })
        })
        .collect();
    assert!(join_all(asking).await.into_iter().all(|known| !known.unwrap()));
    assert_eq!(fake.0.lock().user_queries - before, 1);
}

#[tokio::test(start_paused = true)]
async fn invalid_keys_cause_bounded_queries_and_do_not_delay_known_users() {
    let (fake, gateway) = setup().await;
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(5) {
        let made_up: Vec<_> = (0..100).map(|number| format!("{number}")).collect();
        let found = join_all(made_up.iter().map(|name| is_known(&gateway, name))).await;
        assert!(!found.contains(&true));
        let asked = Instant::now();
        assert!(is_known(&gateway, "anna").await);
        assert_eq!(asked.elapsed(), Duration::ZERO);
    }
    let asked = fake.0.lock().user_queries;
    assert!(asked <= 5 * 50 + 5, "{asked} queries in five seconds");
    assert_eq!(fake.0.lock().tables_sent, 1);
}

#[tokio::test(start_paused = true)]
async fn an_epoch_that_comes_back_after_a_recovery_is_not_taken_for_the_known_one() {
    let (fake, gateway) = setup().await;
    fake.0.lock().user_epoch = Some(7);
    sleep(Duration::from_secs(1)).await;
    assert!(is_known(&gateway, "anna").await);
    {
        let mut state = fake.0.lock();
        state.users.clear();
        state.generation = state.generation.next(Recovered { id: 1, last: Epoch(1), first: Epoch(1_000) });
    }
    sleep(Duration::from_secs(1)).await;
    assert!(!is_known(&gateway, "anna").await);
    let sent = fake.0.lock().tables_sent;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(fake.0.lock().tables_sent, sent, "the table is sent once, not on every poll");
}

#[tokio::test(start_paused = true)]
async fn a_dropped_gateway_stops_polling() {
    let (fake, gateway) = setup().await;
    drop(gateway);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(Arc::strong_count(&fake.0), 1, "no reference to the cluster remains");
}

fn key_of(user: &cairn_storage_api::meta::record::UserRecord, access_key: &str) -> AccessKey {
    AccessKey {
        access_key: access_key.to_owned(),
        secret_key: "secret of a key".to_owned(),
        user: user.id,
        description: String::new(),
        created_ms: 0,
        disabled: false,
        expires_ms: None,
        policy: None,
    }
}

#[tokio::test(start_paused = true)]
async fn only_enabled_unexpired_keys_of_enabled_users_are_valid() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let keys = [
        key_of(&anna, "GOOD"),
        AccessKey { disabled: true, ..key_of(&anna, "DISABLED") },
        AccessKey { expires_ms: Some(1), ..key_of(&anna, "EXPIRED") },
        AccessKey { expires_ms: Some(u64::MAX), ..key_of(&anna, "LATER") },
        AccessKey { user: UserId([9; 16]), ..key_of(&anna, "NOBODYS") },
    ];
    fake.0.lock().identities.keys = keys.to_vec();
    for (access_key, opens) in
        [("GOOD", true), ("LATER", true), ("DISABLED", false), ("EXPIRED", false), ("NOBODYS", false)]
    {
        let known = gateway.user_by_access_key(access_key).await.unwrap();
        assert_eq!(known.is_some(), opens, "{access_key}");
        assert!(known.is_none_or(|known| known.caller.name == "anna" && known.kept_secret_key == "secret of a key"));
    }
    let disabled = UserRights { disabled: true, ..UserRights::default() };
    fake.0.lock().identities.rights = vec![(anna.id, disabled)];
    sleep(Duration::from_secs(1)).await;
    for access_key in ["GOOD", "LATER", "KEYanna"] {
        assert!(gateway.user_by_access_key(access_key).await.unwrap().is_none(), "{access_key}");
    }
    assert_eq!(gateway.display_name(anna.id).await.unwrap(), "anna's name", "a disabled user still exists");
}

#[tokio::test(start_paused = true)]
async fn a_key_is_narrowed_and_its_user_is_not() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let policy = r#"{"Statement": {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}}"#;
    fake.0.lock().identities.keys = vec![AccessKey { policy: Some(policy.to_owned()), ..key_of(&anna, "NARROW") }];
    let rights = async |access_key: &str| {
        gateway.user_by_access_key(access_key).await.unwrap().unwrap().caller.rights().narrowing.len() == 1
    };
    assert!(rights("NARROW").await && !rights("KEYanna").await);
}

/// Anna's key is sealed under this gateway's master key, and the other users' keys under a different one.
#[tokio::test(start_paused = true)]
async fn secrets_under_a_missing_master_key_get_503_and_lock_out_the_gateway_if_all_are() {
    let fake = Fake::default();
    let (here, other) = (crate::testing::settings().keyring, Keyring::new(["another master key"]).unwrap());
    for (name, keyring) in [("anna", &here), ("ben", &other), ("cleo", &other)] {
        fake.add_user(name, false);
        let mut state = fake.0.lock();
        let user = state.users.last_mut().unwrap();
        user.secret_key = keyring.seal_secret_key(&user.access_key, &user.secret_key).unwrap();
    }
    let gateway = fake.gateway();
    assert!(!gateway.is_locked_out());
    let secret = async |access_key: &str| {
        let known = gateway.user_by_access_key(access_key).await.unwrap().unwrap();
        known.secret_key(&here, access_key).map(|secret| secret.to_string()).map_err(|error| error.code)
    };
    assert_eq!(secret("KEYanna").await.unwrap(), "secret of anna");
    assert_eq!(secret("KEYben").await.unwrap_err(), Code::ServiceUnavailable);
    assert!(gateway.user_by_access_key("KEYdora").await.unwrap().is_none());
    assert!(!gateway.is_locked_out());
    fake.0.lock().users.remove(0);
    sleep(Duration::from_secs(1)).await;
    assert!(gateway.is_locked_out());
    fake.add_user("dora", false);
    sleep(Duration::from_secs(1)).await;
    assert!(!gateway.is_locked_out());
}

#[tokio::test(start_paused = true)]
async fn a_pushed_change_applies_before_the_next_poll() {
    let (fake, gateway) = setup().await;
    for secret in ["one", "two", "three"] {
        fake.0.lock().users[0].secret_key = secret.to_owned();
        fake.0.lock().push.notify_one();
        sleep(POLL_INTERVAL / 5).await;
        assert_eq!(gateway.user_by_access_key("KEYanna").await.unwrap().unwrap().kept_secret_key, secret);
    }
}
