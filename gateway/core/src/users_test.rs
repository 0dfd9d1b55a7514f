use cairn_storage_base::types::{Epoch, RecoveryEvent};
use futures::future::join_all;

use super::*;
use crate::gateway::Gateway;
use crate::testing::FakeCluster;

/// Returns a gateway that knows one user, `anna`, at the start of a polling interval.
async fn setup() -> (FakeCluster, Gateway) {
    // Twice: at first the paused clock may be behind the timer's origin.
    for _ in 0..2 {
        sleep(timer::until_next_tick(POLL_INTERVAL)).await;
    }
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    fake.add_user("anna", false);
    assert!(is_known(&gateway, "anna").await);
    (fake, gateway)
}

async fn is_known(gateway: &Gateway, name: &str) -> bool {
    let result = gateway.find_access_key(&format!("KEY{name}")).await.unwrap();
    result.is_some_and(|cached_key| {
        cached_key.caller.name == name && cached_key.sealed_secret_key == format!("secret of {name}")
    })
}

async fn is_unavailable(gateway: &Gateway, name: &str) -> bool {
    let result = gateway.find_access_key(&format!("KEY{name}")).await;
    result.is_err_and(|error| error.code == Code::ServiceUnavailable)
}

#[tokio::test(start_paused = true)]
async fn known_users_need_no_query_and_an_unchanged_table_is_not_resent() {
    let (fake, gateway) = setup().await;
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(10) {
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
    gateway.users().poller.state.send_modify(|state| {
        state.table.as_mut().unwrap().confirmed_at -= MAX_FRESH_AGE + Duration::from_millis(1);
    });
    let started = Instant::now();
    assert!(!is_known(&gateway, "anna").await);
    assert!(started.elapsed() <= 2 * MIN_QUERY_INTERVAL + Duration::from_millis(5), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_user_created_elsewhere_is_known_immediately() {
    let (fake, gateway) = setup().await;
    for name in ["ben", "cleo", "dora"] {
        assert!(!is_known(&gateway, name).await);
        let user = fake.add_user(name, false);
        let started = Instant::now();
        assert!(is_known(&gateway, name).await);
        assert!(started.elapsed() <= MIN_QUERY_INTERVAL + Duration::from_millis(5), "{:?}", started.elapsed());
        assert_eq!(gateway.look_up_display_name(user.id).await.unwrap(), format!("{name}'s name"));
    }
    assert_eq!(gateway.look_up_display_name(UserId::random()).await.unwrap(), "");
}

#[tokio::test(start_paused = true)]
async fn a_local_change_is_seen_by_the_next_request() {
    let (fake, gateway) = setup().await;
    fake.0.lock().users[0].secret_key = "another".to_owned();
    gateway.refresh_users().await;
    let started = Instant::now();
    let cached_key = gateway.find_access_key("KEYanna").await.unwrap().unwrap();
    assert_eq!((cached_key.sealed_secret_key.as_str(), started.elapsed()), ("another", Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn without_a_root_leader_known_users_work_for_an_hour_and_unknown_keys_get_503() {
    let (fake, gateway) = setup().await;
    fake.0.lock().is_leaderless = true;
    let started = Instant::now();
    let mut waited = Duration::ZERO;
    while started.elapsed() < MAX_STALE_AGE - Duration::from_secs(10) {
        let requested_at = Instant::now();
        assert!(is_known(&gateway, "anna").await);
        waited += requested_at.elapsed();
        sleep(Duration::from_millis(100)).await;
    }
    assert!(waited <= REFRESH_TIMEOUT, "{waited:?} in all");
    let requested_at = Instant::now();
    assert!(is_unavailable(&gateway, "ben").await);
    assert!(requested_at.elapsed() <= QUERY_TIMEOUT + Duration::from_millis(5));

    sleep(Duration::from_secs(11)).await;
    let requested_at = Instant::now();
    assert!(is_unavailable(&gateway, "anna").await && is_unavailable(&gateway, "ben").await);
    assert!(requested_at.elapsed() <= 2 * QUERY_TIMEOUT + Duration::from_millis(5));

    fake.0.lock().is_leaderless = false;
    sleep(QUERY_TIMEOUT).await;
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
    sleep(QUERY_TIMEOUT + Duration::from_millis(50)).await;
    assert!(!is_known(&gateway, "anna").await);
}

#[tokio::test(start_paused = true)]
async fn a_gateway_that_starts_without_a_leader_waits_for_one_until_a_timeout() {
    let fake = FakeCluster::default();
    fake.add_user("anna", false);
    fake.0.lock().is_leaderless = true;
    let gateway = fake.gateway();
    let started = Instant::now();
    assert!(is_unavailable(&gateway, "anna").await);
    assert!(started.elapsed() <= QUERY_TIMEOUT + Duration::from_millis(5));
    fake.0.lock().is_leaderless = false;
    assert!(is_known(&gateway, "anna").await);
}

#[tokio::test(start_paused = true)]
async fn waiting_requests_share_one_query() {
    let (fake, gateway) = setup().await;
    sleep(Duration::from_millis(100)).await;
    let before = fake.0.lock().user_queries;
    let lookups: Vec<_> = (0..1_000)
        .map(|_| {
            let gateway = gateway.clone();
            tokio::spawn(async move { is_known(&gateway, "nobody").await })
        })
        .collect();
    assert!(join_all(lookups).await.into_iter().all(|cached_key| !cached_key.unwrap()));
    assert_eq!(fake.0.lock().user_queries - before, 1);
}

#[tokio::test(start_paused = true)]
async fn invalid_keys_cause_bounded_queries_and_do_not_delay_known_users() {
    let (fake, gateway) = setup().await;
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(5) {
        let unknown_names: Vec<_> = (0..100).map(|number| format!("{number}")).collect();
        let result = join_all(unknown_names.iter().map(|name| is_known(&gateway, name))).await;
        assert!(!result.contains(&true));
        let asked = Instant::now();
        assert!(is_known(&gateway, "anna").await);
        assert_eq!(asked.elapsed(), Duration::ZERO);
    }
    let asked = fake.0.lock().user_queries;
    assert!(asked <= 5 * 50 + 5, "{asked} queries in five seconds");
    assert_eq!(fake.0.lock().tables_sent, 1);
}

#[tokio::test(start_paused = true)]
async fn an_epoch_reused_after_a_recovery_is_not_mistaken_for_the_cached_one() {
    let (fake, gateway) = setup().await;
    fake.0.lock().user_epoch = Some(7);
    sleep(Duration::from_secs(1)).await;
    assert!(is_known(&gateway, "anna").await);
    {
        let mut state = fake.0.lock();
        state.users.clear();
        state.generation = state.generation.with_recovery(RecoveryEvent { id: 1, last: Epoch(1), first: Epoch(1_000) });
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

fn access_key_for(user: &cairn_storage_api::meta::record::UserRecord, access_key: &str) -> AccessKey {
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
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let keys = [
        access_key_for(&anna, "GOOD"),
        AccessKey { disabled: true, ..access_key_for(&anna, "DISABLED") },
        AccessKey { expires_ms: Some(1), ..access_key_for(&anna, "EXPIRED") },
        AccessKey { expires_ms: Some(u64::MAX), ..access_key_for(&anna, "LATER") },
        AccessKey { user: UserId([9; 16]), ..access_key_for(&anna, "NOBODYS") },
    ];
    fake.0.lock().identities.keys = keys.to_vec();
    for (access_key, opens) in
        [("GOOD", true), ("LATER", true), ("DISABLED", false), ("EXPIRED", false), ("NOBODYS", false)]
    {
        let cached_key = gateway.find_access_key(access_key).await.unwrap();
        assert_eq!(cached_key.is_some(), opens, "{access_key}");
        assert!(cached_key.is_none_or(
            |cached_key| cached_key.caller.name == "anna" && cached_key.sealed_secret_key == "secret of a key"
        ));
    }
    let disabled = UserRights { disabled: true, ..UserRights::default() };
    fake.0.lock().identities.rights = vec![(anna.id, disabled)];
    sleep(Duration::from_secs(1)).await;
    for access_key in ["GOOD", "LATER", "KEYanna"] {
        assert!(gateway.find_access_key(access_key).await.unwrap().is_none(), "{access_key}");
    }
    assert_eq!(gateway.look_up_display_name(anna.id).await.unwrap(), "anna's name", "a disabled user still exists");
}

#[tokio::test(start_paused = true)]
async fn a_key_policy_restricts_the_key_but_not_its_user() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let policy = r#"{"Statement": {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}}"#;
    fake.0.lock().identities.keys =
        vec![AccessKey { policy: Some(policy.to_owned()), ..access_key_for(&anna, "NARROW") }];
    let rights = async |access_key: &str| {
        gateway.find_access_key(access_key).await.unwrap().unwrap().caller.rights().narrowing.len() == 1
    };
    assert!(rights("NARROW").await && !rights("KEYanna").await);
}

/// Anna's key is sealed under this gateway's master key, and the other users' keys under a different one.
#[tokio::test(start_paused = true)]
async fn secrets_under_a_missing_master_key_get_503_and_lock_out_the_gateway_if_all_are() {
    let fake = FakeCluster::default();
    let local_keyring = crate::testing::test_gateway_settings().keyring;
    let other = Keyring::new(["another master key"]).unwrap();
    for (name, keyring) in [("anna", &local_keyring), ("ben", &other), ("cleo", &other)] {
        fake.add_user(name, false);
        let mut state = fake.0.lock();
        let user = state.users.last_mut().unwrap();
        user.secret_key = keyring.seal_secret_key(&user.access_key, &user.secret_key).unwrap();
    }
    let gateway = fake.gateway();
    assert!(!gateway.lacks_all_user_master_keys());
    let secret = async |access_key: &str| {
        let cached_key = gateway.find_access_key(access_key).await.unwrap().unwrap();
        cached_key
            .unseal_secret_key(&local_keyring, access_key)
            .map(|secret| secret.to_string())
            .map_err(|error| error.code)
    };
    assert_eq!(secret("KEYanna").await.unwrap(), "secret of anna");
    assert_eq!(secret("KEYben").await.unwrap_err(), Code::ServiceUnavailable);
    assert!(gateway.find_access_key("KEYdora").await.unwrap().is_none());
    assert!(!gateway.lacks_all_user_master_keys());
    fake.0.lock().users.remove(0);
    sleep(Duration::from_secs(1)).await;
    assert!(gateway.lacks_all_user_master_keys());
    fake.add_user("dora", false);
    sleep(Duration::from_secs(1)).await;
    assert!(!gateway.lacks_all_user_master_keys());
}

#[tokio::test(start_paused = true)]
async fn a_pushed_change_applies_before_the_next_poll() {
    let (fake, gateway) = setup().await;
    for secret in ["one", "two", "three"] {
        fake.0.lock().users[0].secret_key = secret.to_owned();
        fake.0.lock().user_change_available.notify_one();
        sleep(POLL_INTERVAL / 5).await;
        assert_eq!(gateway.find_access_key("KEYanna").await.unwrap().unwrap().sealed_secret_key, secret);
    }
}
