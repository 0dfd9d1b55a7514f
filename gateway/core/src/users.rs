//! The gateway's cache of users and access keys. Each gateway holds the root group's entire user table, so a known
//! user's request needs no query and is not blocked while the root group has no leader.
//!
//! Changes are pushed by long polling: the root group's leader holds one query from each gateway until the users change
//! ([`watch_user_changes`]), and the gateway then fetches the table. No guarantee relies on long polling, because the lack of a
//! response may also mean a lost connection.
//!
//! A change takes effect on every gateway within one second. A response reflects everything committed before its query
//! was sent, so the table's age is measured from the start of the last query that confirmed it. The gateway polls every
//! half second. If the table still gets older than [`MAX_FRESH_AGE`], a request triggers a poll and waits up to
//! [`REFRESH_TIMEOUT`]; the two add up to one second. Only if the root group fails, or does not respond within
//! `REFRESH_TIMEOUT`, is the stale table used, up to the age [`MAX_STALE_AGE`]. The query then stays pending or is
//! retried, and requests do not wait for it. A late response is as old as its query: if that exceeds `MAX_FRESH_AGE`,
//! the next request triggers another poll.
//!
//! An unknown access key may belong to a user just created through another gateway, so it is rejected only after a
//! query that started after the request arrived. One task sends all queries in sequence, with [`MIN_QUERY_INTERVAL`] between
//! them, and waiting requests share the next one. Invalid access keys thus cause at most 50 queries per second, and the
//! responses are small as long as no user changes.

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_gateway_policy::{Policy, builtin};
use cairn_gateway_protocol::auth::SigningKeyCache;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{AccessKey, EntityDetails, IamEntityKind, OidcProvider, UserRights};
use cairn_storage_api::seal::{Keyring, secret_sealing_key_id};
use cairn_storage_base::request_context::mark_client_caused;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{GenerationStamp, ROOT_GROUP, UserId, now_ms};
use cairn_storage_base::{runtime, timer};
use futures::future::BoxFuture;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use zeroize::Zeroizing;

use crate::identity::{self, CachedRole, Caller, CallerIdentity, IdentityPolicies, PolicyLibrary};

/// The interval at which the user table is polled in the background.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum age at which the cached user table is used without a new query, while the root group is responding.
const MAX_FRESH_AGE: Duration = Duration::from_millis(750);

/// How long requests wait for the root group before they continue with the stale user table.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(250);

/// Maximum age at which the cached user table is used while the root group is unavailable. Documented in
/// `docs/guide/access.md`.
const MAX_STALE_AGE: Duration = Duration::from_secs(3_600);

/// How long a request waits if it cannot continue without a response from the root group.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Minimum time between the end of one query for the user table and the start of the next.
const MIN_QUERY_INTERVAL: Duration = Duration::from_millis(20);

/// A cached access key: its user, restricted by the key's policy, and its secret, which only signature verification
/// uses.
pub struct CachedAccessKey {
    pub caller: Caller,
    /// The secret as the root group stores it. It is unsealed on first use, not for all users on every table change.
    sealed_secret_key: String,
    unsealed_secret_key: OnceLock<Zeroizing<String>>,
    /// Signing keys derived from this secret. The secret never changes: a rotated key gets a new `CachedAccessKey`.
    pub signing_key: SigningKeyCache,
    /// When the access key was created, which distinguishes it from an earlier key of the same name. 0 for a session.
    pub created_ms: u64,
    /// When the access key expires, if ever.
    expires_ms: Option<u64>,
}

impl CachedAccessKey {
    fn new(caller: Caller, sealed_secret_key: String, created_ms: u64, expires_ms: Option<u64>) -> Self {
        Self {
            caller,
            sealed_secret_key,
            unsealed_secret_key: OnceLock::new(),
            signing_key: SigningKeyCache::default(),
            created_ms,
            expires_ms,
        }
    }

    /// Builds the entry for temporary credentials.
    pub fn for_session(caller: Caller, secret_key: String, expires_ms: u64) -> Self {
        Self::new(caller, secret_key, 0, Some(expires_ms))
    }

    /// Returns the unsealed secret. `access_key` must be the access key under which this entry was found.
    ///
    /// # Errors
    /// `ServiceUnavailable` if this gateway lacks the master key. Another gateway may have it.
    pub fn unseal_secret_key(&self, keyring: &Keyring, access_key: &str) -> Result<&str, S3Error> {
        if let Some(secret_key) = self.unsealed_secret_key.get() {
            return Ok(secret_key);
        }
        let secret_key = keyring.unseal_secret_key(access_key, &self.sealed_secret_key).map_err(|error| {
            tracing::debug!(access_key, %error, "failed to unseal secret key");
            // Anyone can name this key, and the status reports the missing master key itself.
            mark_client_caused();
            let message = "The secret of this access key is sealed under a master key that this server does not have.";
            S3Error::with_message(Code::ServiceUnavailable, message)
        })?;
        Ok(self.unsealed_secret_key.get_or_init(|| secret_key))
    }

    fn is_unexpired(&self, now_ms: u64) -> bool {
        self.expires_ms.is_none_or(|expires_ms| now_ms < expires_ms)
    }
}

/// An access key that exists, whether or not it can be used.
pub struct AccessKeyStatus {
    pub owner: Caller,
    /// When the access key was created.
    pub created_ms: u64,
    /// Why the access key cannot be used, if that is so.
    pub problem: Option<AccessKeyProblem>,
}

/// Why an existing access key is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessKeyProblem {
    Disabled,
    Expired,
    UserDisabled,
}

/// This gateway's cached view of the users.
pub struct UserCache {
    client: Client,
    poller: Arc<UserPoller>,
    /// The polling task, started on first use.
    poll_tasks: OnceLock<[AbortOnDropHandle<()>; 2]>,
}

#[derive(Default)]
struct UserPoller {
    keyring: Keyring,
    state: watch::Sender<UserCacheState>,
    /// Notified when a request is waiting for a poll of the root group.
    poll_requested: Notify,
}

#[derive(Default)]
struct UserCacheState {
    table: Option<UserIndex>,
    /// Sequence number of the last query sent for the user table.
    last_sent_query: u64,
    /// Sequence number of the last query that got a response.
    last_completed_query: u64,
    /// Whether the last query failed or is overdue.
    is_root_unresponsive: bool,
}

/// An access key that is disabled, or whose user is. It authenticates nothing.
#[derive(Clone, Copy)]
struct DisabledAccessKey {
    user: UserId,
    created_ms: u64,
}

/// A snapshot of all users, indexed for lookup.
struct UserIndex {
    /// The version number of the user table. Compare it only for equality, and only within one cluster generation,
    /// because a disaster recovery reuses the numbers.
    epoch: u64,
    generation: GenerationStamp,
    /// When the last query was sent that confirmed this table to be current.
    confirmed_at: Instant,
    by_access_key: HashMap<String, Arc<CachedAccessKey>>,
    disabled_keys: HashMap<String, DisabledAccessKey>,
    by_id: HashMap<UserId, Caller>,
    by_name: HashMap<String, Caller>,
    disabled: HashSet<UserId>,
    root: Option<Caller>,
    /// Roles by name.
    roles: HashMap<String, Arc<CachedRole>>,
    providers: HashMap<String, Arc<OidcProvider>>,
    /// The names of managed policies, by ARN.
    policy_names: HashMap<String, String>,
    library: PolicyLibrary,
    /// For each secret key that this gateway cannot decrypt, the id of its master key.
    missing_master_keys: Vec<String>,
}

impl UserCacheState {
    /// Returns the user table unless it is older than `max_age`.
    fn table_no_older_than(&self, max_age: Duration) -> Option<&UserIndex> {
        self.table.as_ref().filter(|table| table.confirmed_at.elapsed() <= max_age)
    }

    /// Returns the user table if it may be used without a new query.
    fn usable_table(&self) -> Option<&UserIndex> {
        self.table_no_older_than(if self.is_root_unresponsive { MAX_STALE_AGE } else { MAX_FRESH_AGE })
    }
}

impl UserIndex {
    fn new(
        table: UserTable,
        keyring: &Keyring,
        epoch: u64,
        generation: GenerationStamp,
        confirmed_at: Instant,
    ) -> Self {
        let UserTable { users, rights, keys, groups, policies, roles, details, providers } = table;
        let details = |entity, name: &str| EntityDetails::find_or_default(&details, entity, name);
        let mut by_access_key = HashMap::with_capacity(users.len());
        let mut by_id = HashMap::with_capacity(users.len());
        let library = PolicyLibrary::new(&policies, &groups);
        let rights: HashMap<UserId, UserRights> = rights.into_iter().collect();
        let disabled: HashSet<UserId> =
            rights.iter().filter(|(_, rights)| rights.disabled).map(|(id, _)| *id).collect();
        let mut disabled_keys = HashMap::new();
        for user in users {
            let caller = CallerIdentity::from_user(&user, details(IamEntityKind::User, &user.name))
                .with_rights(library.policies_for_user(user.id, rights.get(&user.id)));
            let caller = Arc::new(caller);
            by_id.insert(user.id, caller.clone());
            if disabled.contains(&user.id) {
                disabled_keys.insert(user.access_key, DisabledAccessKey { user: user.id, created_ms: user.created_ms });
            } else {
                let cached_key = CachedAccessKey::new(caller, user.secret_key, user.created_ms, None);
                by_access_key.insert(user.access_key, Arc::new(cached_key));
            }
        }
        for key in keys {
            if key.disabled || disabled.contains(&key.user) {
                disabled_keys.insert(key.access_key, DisabledAccessKey { user: key.user, created_ms: key.created_ms });
                continue;
            }
            let Some(caller) = by_id.get(&key.user) else { continue };
            let caller = match key.policy {
                Some(_) => Arc::new(caller.with_rights(caller.rights().restricted_by_key(&key))),
                None => caller.clone(),
            };
            let AccessKey { access_key, secret_key, created_ms, expires_ms, .. } = key;
            by_access_key
                .insert(access_key, Arc::new(CachedAccessKey::new(caller, secret_key, created_ms, expires_ms)));
        }
        let missing_master_keys =
            by_access_key.values().filter(|cached_key| !keyring.has_master_key_for(&cached_key.sealed_secret_key));
        let missing_master_keys = missing_master_keys
            .map(|cached_key| secret_sealing_key_id(&cached_key.sealed_secret_key).unwrap_or_default())
            .collect();
        let by_name = by_id.values().map(|caller| (caller.name.clone(), caller.clone())).collect();
        let root = by_id.values().find(|caller| caller.is_root()).cloned();
        let roles = roles
            .into_iter()
            .map(|role| {
                (role.name.clone(), Arc::new(library.build_role(&role, details(IamEntityKind::Role, &role.name))))
            })
            .collect();
        let providers = providers.into_iter().map(|provider| (provider.name.clone(), Arc::new(provider))).collect();
        let mut policy_names: HashMap<_, _> = builtin::BUILTIN_POLICIES
            .iter()
            .map(|(name, _)| (identity::built_in_policy_arn(name), (*name).to_owned()))
            .collect();
        for name in policies.into_iter().map(|policy| policy.name) {
            policy_names.remove(&identity::built_in_policy_arn(&name));
            policy_names.insert(
                identity::entity_arn(IamEntityKind::Policy, &details(IamEntityKind::Policy, &name).path, &name),
                name,
            );
        }
        Self {
            epoch,
            generation,
            confirmed_at,
            by_access_key,
            disabled_keys,
            by_id,
            by_name,
            disabled,
            root,
            roles,
            providers,
            policy_names,
            library,
            missing_master_keys,
        }
    }
}

impl UserCache {
    pub(crate) fn new(client: Client, keyring: Keyring) -> Self {
        Self { client, poller: Arc::new(UserPoller { keyring, ..UserPoller::default() }), poll_tasks: OnceLock::new() }
    }

    /// Returns the id of the master key of each cached secret key that this gateway cannot decrypt.
    pub(crate) fn missing_master_keys(&self) -> Vec<String> {
        self.poller.state.borrow().table.as_ref().map(|table| table.missing_master_keys.clone()).unwrap_or_default()
    }

    /// Whether the cached user table has access keys, and this gateway lacks the master key for all of their secrets.
    pub(crate) fn lacks_all_master_keys(&self) -> bool {
        let state = self.poller.state.borrow();
        state.table.as_ref().is_some_and(|table| {
            !table.missing_master_keys.is_empty() && table.missing_master_keys.len() == table.by_access_key.len()
        })
    }

    /// Looks up an access key.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the root group is unavailable, and the access key is unknown or the user table is too
    /// old.
    pub async fn find_unexpired_key_or_refresh(
        &self,
        access_key: &str,
    ) -> Result<Option<Arc<CachedAccessKey>>, S3Error> {
        let find = |table: &UserIndex| table.by_access_key.get(access_key).cloned();
        if let Some(cached_key) = self.lookup_in_fresh_table(find).await? {
            return Ok(Some(cached_key).filter(|cached_key| cached_key.is_unexpired(now_ms())));
        }
        if !self.refresh().await {
            return Err(Code::ServiceUnavailable.into());
        }
        Ok(self.lookup_in_fresh_table(find).await?.filter(|cached_key| cached_key.is_unexpired(now_ms())))
    }

    /// Describes an access key for the logs. Returns `None` if the cached user table does not have it. Never waits.
    pub fn key_status(&self, access_key: &str) -> Option<AccessKeyStatus> {
        let state = self.poller.state.borrow();
        let table = state.table.as_ref()?;
        if let Some(cached_key) = table.by_access_key.get(access_key) {
            let key_problem = (!cached_key.is_unexpired(now_ms())).then_some(AccessKeyProblem::Expired);
            return Some(AccessKeyStatus {
                owner: cached_key.caller.clone(),
                created_ms: cached_key.created_ms,
                problem: key_problem,
            });
        }
        let DisabledAccessKey { user, created_ms } = *table.disabled_keys.get(access_key)?;
        let key_problem =
            if table.disabled.contains(&user) { AccessKeyProblem::UserDisabled } else { AccessKeyProblem::Disabled };
        Some(AccessKeyStatus { owner: table.by_id.get(&user)?.clone(), created_ms, problem: Some(key_problem) })
    }

    /// Looks up a user by id. A user created through another gateway may be unknown for up to one second.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the root group is unavailable and the table is too old.
    pub(crate) async fn find_by_id(&self, id: UserId) -> Result<Option<Caller>, S3Error> {
        self.lookup_in_fresh_table(|table| table.by_id.get(&id).cloned()).await
    }

    /// Looks up a user by name, and also returns whether the user is disabled.
    ///
    /// # Errors
    /// As [`Self::find_by_id`].
    pub async fn find_user_and_disabled_flag(&self, name: &str) -> Result<Option<(Caller, bool)>, S3Error> {
        self.lookup_in_fresh_table(|table| {
            let caller = table.by_name.get(name)?;
            Some((caller.clone(), table.disabled.contains(&caller.id)))
        })
        .await
    }

    /// Returns the root user.
    ///
    /// # Errors
    /// As [`Self::find_by_id`], and also if there is no root user.
    pub async fn look_up_root_user(&self) -> Result<Caller, S3Error> {
        self.lookup_in_fresh_table(|table| table.root.clone()).await?.ok_or_else(|| Code::ServiceUnavailable.into())
    }

    /// Looks up a role by name, including one that was just created.
    ///
    /// # Errors
    /// As [`Self::find_unexpired_key_or_refresh`].
    pub async fn find_role(&self, name: &str) -> Result<Option<Arc<CachedRole>>, S3Error> {
        self.lookup_or_refresh(|table| table.roles.get(name).cloned()).await
    }

    /// Looks up an OIDC provider created through IAM by name, including one that was just created.
    pub async fn find_oidc_provider_or_refresh(&self, name: &str) -> Result<Option<Arc<OidcProvider>>, S3Error> {
        self.lookup_or_refresh(|table| table.providers.get(name).cloned()).await
    }

    /// Whether any OIDC provider has been created through IAM.
    pub(crate) async fn has_oidc_providers_or_refresh(&self) -> Result<bool, S3Error> {
        Ok(self.lookup_or_refresh(|table| (!table.providers.is_empty()).then_some(())).await?.is_some())
    }

    /// Returns the managed policies with these ARNs, if all of them exist.
    pub async fn find_all_policies_or_refresh(&self, arns: &[String]) -> Result<Option<Vec<Arc<Policy>>>, S3Error> {
        self.lookup_or_refresh(|table| {
            let names: Option<Vec<_>> = arns.iter().map(|arn| table.policy_names.get(arn).cloned()).collect();
            Some(table.library.policies_for_guest(&names?, &[]).user)
        })
        .await
    }

    /// Looks up an entry, and on a miss refreshes the table and tries again, in case it was just created.
    async fn lookup_or_refresh<T>(&self, find: impl Fn(&UserIndex) -> Option<T> + Copy) -> Result<Option<T>, S3Error> {
        if let Some(entry) = self.lookup_in_fresh_table(find).await? {
            return Ok(Some(entry));
        }
        match self.refresh().await {
            true => self.lookup_in_fresh_table(find).await,
            false => Err(Code::ServiceUnavailable.into()),
        }
    }

    /// Returns the rights that the named policies give to a caller who is not a user, and the names of those policies
    /// that exist.
    ///
    /// # Errors
    /// As [`Self::find_by_id`].
    pub async fn resolve_named_policies(
        &self,
        policies: &[String],
    ) -> Result<(IdentityPolicies, Vec<String>), S3Error> {
        self.lookup_in_fresh_table(|table| {
            let existing_names = policies.iter().filter(|name| table.library.has_policy(name)).cloned().collect();
            (table.library.policies_for_guest(policies, &[]), existing_names)
        })
        .await
    }

    /// Waits until the user table includes all changes made before the call. Returns false if the root group is
    /// unavailable.
    pub async fn refresh(&self) -> bool {
        let last_sent_query = self.poller.state.borrow().last_sent_query;
        self.request_poll_and_wait_until(QUERY_TIMEOUT, &|state| state.last_completed_query > last_sent_query).await;
        self.poller.state.borrow().last_completed_query > last_sent_query
    }

    /// Runs `find` on a sufficiently fresh user table.
    async fn lookup_in_fresh_table<T>(&self, find: impl Fn(&UserIndex) -> T) -> Result<T, S3Error> {
        let max_wait = {
            let state = self.poller.state.borrow();
            if let Some(table) = state.usable_table() {
                return Ok(find(table));
            }
            if state.table_no_older_than(MAX_STALE_AGE).is_some() { REFRESH_TIMEOUT } else { QUERY_TIMEOUT }
        };
        self.request_poll_and_wait_until(max_wait, &|state| state.usable_table().is_some()).await;
        let state = self.poller.state.borrow();
        state.table_no_older_than(MAX_STALE_AGE).map(find).ok_or_else(|| Code::ServiceUnavailable.into())
    }

    /// Triggers a poll, and waits until the state satisfies `condition` or the timeout expires.
    #[inline(never)]
    fn request_poll_and_wait_until<'a>(
        &'a self,
        max_wait: Duration,
        condition: &'a (dyn Fn(&UserCacheState) -> bool + Sync),
    ) -> BoxFuture<'a, ()> {
        self.poll_tasks.get_or_init(|| {
            let state = || (self.client.clone(), self.poller.clone());
            let poll =
                tasks::USERS.spawn(state(), |(client, poller)| async move { poll_users(&client, &poller).await });
            let changes = tasks::USER_CHANGES
                .spawn(state(), |(client, poller)| async move { watch_user_changes(&client, &poller).await });
            [poll, changes].map(AbortOnDropHandle::new)
        });
        self.poller.poll_requested.notify_one();
        Box::pin(async move { drop(timeout(max_wait, self.poller.state.subscribe().wait_for(condition)).await) })
    }
}

/// Long-polls the root group, and triggers a table query whenever it reports a change. Runs until aborted.
async fn watch_user_changes(client: &Client, poller: &UserPoller) {
    let mut state = poller.state.subscribe();
    let epoch_of = |state: &UserCacheState| state.table.as_ref().map(|table| table.epoch);
    loop {
        let known_epoch = state.wait_for(|state| state.table.is_some()).await.ok().and_then(|state| epoch_of(&state));
        let Some(known_epoch) = known_epoch else { return };
        let started = Instant::now();
        match client.read(ROOT_GROUP, queries::UserEpoch { known: known_epoch }).await {
            Ok(epoch) if epoch != known_epoch => {
                let notified_at = Instant::now();
                if epoch_of(&state.borrow()) != Some(epoch) {
                    poller.poll_requested.notify_one();
                }
                let _ = timeout(POLL_INTERVAL, state.wait_for(|state| epoch_of(state) != Some(known_epoch))).await;
                // Back off, so that a large table that changes constantly is not reloaded continuously.
                sleep(notified_at.elapsed() * 4).await;
            }
            _ => sleep_until(started + POLL_INTERVAL).await,
        }
    }
}

/// Polls the user table until aborted.
async fn poll_users(client: &Client, poller: &UserPoller) {
    let mut is_logged = false;
    loop {
        let next_poll_at = Instant::now() + timer::until_next_tick(POLL_INTERVAL);
        match poller.refresh_table(client).await {
            Ok(()) => is_logged = false,
            Err(error) => {
                poller.state.send_modify(|state| state.is_root_unresponsive = true);
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(%error, "failed to refresh users from the root group; using cached users");
                }
            }
        }
        let earliest = Instant::now() + MIN_QUERY_INTERVAL;
        let _ = timeout_at(next_poll_at, poller.poll_requested.notified()).await;
        sleep_until(earliest).await;
    }
}

impl UserPoller {
    /// Queries the user table once and updates the state.
    async fn refresh_table(&self, client: &Client) -> Result<(), S3Error> {
        let generation = client.map().generation.stamp();
        let mut known_epoch = u64::MAX;
        self.state.send_modify(|state| {
            state.last_sent_query += 1;
            if let Some(table) = state.table.as_ref().filter(|table| table.generation == generation) {
                known_epoch = table.epoch;
            }
        });
        let started = Instant::now();
        let mut query = pin!(client.read(ROOT_GROUP, queries::UserTable { known: known_epoch }));
        let response = match timeout(REFRESH_TIMEOUT, &mut query).await {
            Ok(response) => response,
            Err(_) => {
                self.state.send_modify(|state| state.is_root_unresponsive = true);
                query.await
            }
        };
        let mut table = match response? {
            Some((epoch, table)) => {
                // The table may be large, with many policies to parse.
                let keyring = self.keyring.clone();
                let indexing =
                    runtime::spawn_blocking(move || UserIndex::new(*table, &keyring, epoch, generation, started));
                Some(indexing.await.map_err(|_| Code::InternalError)?)
            }
            None => None,
        };
        let undecryptable = table.as_ref().map_or(0, |table| table.missing_master_keys.len());
        if undecryptable > 0
            && self.state.borrow().table.as_ref().is_none_or(|table| table.missing_master_keys.is_empty())
        {
            tracing::error!(
                keys = undecryptable,
                "secret keys are sealed under a master key that this server lacks; rejecting requests signed with them"
            );
        }
        self.state.send_modify(|state| {
            (state.last_completed_query, state.is_root_unresponsive) = (state.last_sent_query, false);
            if table.is_some() {
                std::mem::swap(&mut state.table, &mut table);
            } else if let Some(table) = &mut state.table {
                table.confirmed_at = started;
            }
        });
        // The old table is dropped here, outside the lock.
        Ok(())
    }
}

#[cfg(test)]
#[path = "users_test.rs"]
mod tests;
