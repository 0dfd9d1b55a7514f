//! The gateway's cache of users and access keys. Each gateway holds the root group's entire user table, so a known
//! user's request needs no query and is not blocked while the root group has no leader.
//!
//! Changes are pushed by long polling: the root group's leader holds one query from each gateway until the users change
//! ([`listen`]), and the gateway then fetches the table. No guarantee relies on long polling, because the lack of a
//! response may also mean a lost connection.
//!
//! A change takes effect on every gateway within one second. A response reflects everything committed before its query
//! was sent, so the table's age is measured from the start of the last query that confirmed it. The gateway polls every
//! half second. If the table still gets older than [`MAX_FRESH_AGE`], a request triggers a poll and waits up to
//! [`REFRESH_WAIT`]; the two add up to one second. Only if the root group fails, or does not respond within
//! `REFRESH_WAIT`, is the stale table used, up to the age [`MAX_STALE_AGE`]. The query then stays pending or is
//! retried, and requests do not wait for it. A late response is as old as its query: if that exceeds `MAX_FRESH_AGE`,
//! the next request triggers another poll.
//!
//! An unknown access key may belong to a user just created through another gateway, so it is rejected only after a
//! query that started after the request arrived. One task sends all queries in sequence, with [`QUERY_GAP`] between
//! them, and waiting requests share the next one. Invalid access keys thus cause at most 50 queries per second, and the
//! responses are small as long as no user changes.

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_gateway_policy::{Policy, builtin};
use cairn_gateway_protocol::auth::KeyCache;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{AccessKey, Details, Entity, OidcProvider, UserRights};
use cairn_storage_api::seal::{Keyring, key_id_of_secret_key};
use cairn_storage_base::request_context::note_client_cause;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{ROOT_GROUP, Stamp, UserId, now_ms};
use cairn_storage_base::{runtime, timer};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use zeroize::Zeroizing;

use crate::identity::{self, Caller, Identity, Library, Rights, Role};

/// The interval at which the user table is polled in the background.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum age at which the cached user table is used without a new query, while the root group is responding.
const MAX_FRESH_AGE: Duration = Duration::from_millis(750);

/// How long requests wait for the root group before they continue with the stale user table.
const REFRESH_WAIT: Duration = Duration::from_millis(250);

/// Maximum age at which the cached user table is used while the root group is unavailable. Documented in
/// `docs/guide/access.md`.
const MAX_STALE_AGE: Duration = Duration::from_secs(3_600);

/// How long a request waits if it cannot continue without a response from the root group.
const QUERY_WAIT: Duration = Duration::from_secs(5);

/// Minimum time between the end of one query for the user table and the start of the next.
const QUERY_GAP: Duration = Duration::from_millis(20);

/// A cached access key: its user, restricted by the key's policy, and its secret, which only signature verification
/// uses.
pub struct KnownKey {
    pub caller: Caller,
    /// The secret as the root group stores it. It is unsealed on first use, not for all users on every table change.
    kept_secret_key: String,
    opened: OnceLock<Zeroizing<String>>,
    /// Signing keys derived from this secret. The secret never changes: a rotated key gets a new `KnownKey`.
    pub signing_key: KeyCache,
    /// When the access key was created, which distinguishes it from an earlier key of the same name. 0 for a session.
    pub created_ms: u64,
    /// When the access key expires, if ever.
    expires_ms: Option<u64>,
}

impl KnownKey {
    fn new(caller: Caller, kept_secret_key: String, created_ms: u64, expires_ms: Option<u64>) -> Self {
        Self {
            caller,
            kept_secret_key,
            opened: OnceLock::new(),
            signing_key: KeyCache::default(),
            created_ms,
            expires_ms,
        }
    }

    /// Builds the entry for temporary credentials.
    pub fn of_session(caller: Caller, secret_key: String, expires_ms: u64) -> Self {
        Self::new(caller, secret_key, 0, Some(expires_ms))
    }

    /// Returns the unsealed secret. `access_key` must be the access key under which this entry was found.
    ///
    /// # Errors
    /// `ServiceUnavailable` if this gateway lacks the master key. Another gateway may have it.
    pub fn secret_key(&self, keyring: &Keyring, access_key: &str) -> Result<&str, S3Error> {
        if let Some(opened) = self.opened.get() {
            return Ok(opened);
        }
        let opened = keyring.open_secret_key(access_key, &self.kept_secret_key).map_err(|error| {
            tracing::debug!(access_key, %error, "failed to unseal secret key");
            // Anyone can name this key, and the status reports the missing master key itself.
            note_client_cause();
            let problem = "The secret of this access key is sealed under a master key that this server does not have.";
            S3Error::with(Code::ServiceUnavailable, problem)
        })?;
        Ok(self.opened.get_or_init(|| opened))
    }

    fn is_unexpired(&self, now_ms: u64) -> bool {
        self.expires_ms.is_none_or(|expires_ms| now_ms < expires_ms)
    }
}

/// An access key that exists, whether or not it can be used.
pub struct KeyStatus {
    pub owner: Caller,
    /// When the access key was created.
    pub created_ms: u64,
    /// Why the access key cannot be used, if that is so.
    pub problem: Option<KeyProblem>,
}

/// Why an existing access key is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyProblem {
    Disabled,
    Expired,
    UserDisabled,
}

/// This gateway's cached view of the users.
pub struct Users {
    client: Client,
    shared: Arc<Shared>,
    /// The polling task, started on first use.
    task: OnceLock<[AbortOnDropHandle<()>; 2]>,
}

#[derive(Default)]
struct Shared {
    keyring: Keyring,
    state: watch::Sender<State>,
    /// Notified when a request is waiting for a poll of the root group.
    wanted: Notify,
}

#[derive(Default)]
struct State {
    table: Option<Table>,
    /// Sequence number of the last query sent for the user table.
    asked: u64,
    /// Sequence number of the last query that got a response.
    answered: u64,
    /// Whether the last query failed or is overdue.
    silent: bool,
}

/// A snapshot of all users, indexed for lookup.
struct Table {
    /// The version number of the user table. Compare it only for equality, and only within one cluster generation,
    /// because a disaster recovery reuses the numbers.
    epoch: u64,
    generation: Stamp,
    /// When the last query was sent that confirmed this table to be current.
    confirmed: Instant,
    by_access_key: HashMap<String, Arc<KnownKey>>,
    /// The user and creation time of each access key that is disabled or whose user is. They authenticate nothing.
    disabled_keys: HashMap<String, (UserId, u64)>,
    by_id: HashMap<UserId, Caller>,
    by_name: HashMap<String, Caller>,
    disabled: HashSet<UserId>,
    root: Option<Caller>,
    /// Roles by name.
    roles: HashMap<String, Arc<Role>>,
    providers: HashMap<String, Arc<OidcProvider>>,
    /// The names of managed policies, by ARN.
    policy_names: HashMap<String, String>,
    library: Library,
    /// For each secret key that this gateway cannot decrypt, the id of its master key.
    locked: Vec<String>,
}

impl State {
    /// Returns the user table unless it is older than `age`.
    fn table_within(&self, age: Duration) -> Option<&Table> {
        self.table.as_ref().filter(|table| table.confirmed.elapsed() <= age)
    }

    /// Returns the user table if it may be used without a new query.
    fn current(&self) -> Option<&Table> {
        self.table_within(if self.silent { MAX_STALE_AGE } else { MAX_FRESH_AGE })
    }
}

impl Table {
    fn new(table: UserTable, keyring: &Keyring, epoch: u64, generation: Stamp, confirmed: Instant) -> Self {
        let UserTable { users, rights, keys, groups, policies, roles, details, providers } = table;
        let details = |entity, name: &str| Details::among(&details, entity, name);
        let (mut by_access_key, mut by_id) = (HashMap::with_capacity(users.len()), HashMap::with_capacity(users.len()));
        let library = Library::new(&policies, &groups);
        let rights: HashMap<UserId, UserRights> = rights.into_iter().collect();
        let disabled: HashSet<UserId> =
            rights.iter().filter(|(_, rights)| rights.disabled).map(|(id, _)| *id).collect();
        let mut disabled_keys = HashMap::new();
        for user in users {
            let caller = Identity::of_user(&user, details(Entity::User, &user.name))
                .with_rights(library.rights(user.id, rights.get(&user.id)));
            let caller = Arc::new(caller);
            by_id.insert(user.id, caller.clone());
            if disabled.contains(&user.id) {
                disabled_keys.insert(user.access_key, (user.id, user.created_ms));
            } else {
                let known = KnownKey::new(caller, user.secret_key, user.created_ms, None);
                by_access_key.insert(user.access_key, Arc::new(known));
            }
        }
        for key in keys {
            if key.disabled || disabled.contains(&key.user) {
                disabled_keys.insert(key.access_key, (key.user, key.created_ms));
                continue;
            }
            let Some(caller) = by_id.get(&key.user) else { continue };
            let caller = match key.policy {
                Some(_) => Arc::new(caller.with_rights(caller.rights().narrowed_by(&key))),
                None => caller.clone(),
            };
            let AccessKey { access_key, secret_key, created_ms, expires_ms, .. } = key;
            by_access_key.insert(access_key, Arc::new(KnownKey::new(caller, secret_key, created_ms, expires_ms)));
        }
        let locked = by_access_key.values().filter(|known| !keyring.has_key_of(&known.kept_secret_key));
        let locked = locked.map(|known| key_id_of_secret_key(&known.kept_secret_key).unwrap_or_default()).collect();
        let by_name = by_id.values().map(|caller| (caller.name.clone(), caller.clone())).collect();
        let root = by_id.values().find(|caller| caller.is_root()).cloned();
        let roles = roles
            .into_iter()
            .map(|role| (role.name.clone(), Arc::new(library.role(&role, details(Entity::Role, &role.name)))))
            .collect();
        let providers = providers.into_iter().map(|provider| (provider.name.clone(), Arc::new(provider))).collect();
        let mut policy_names: HashMap<_, _> =
            builtin::ALL.iter().map(|(name, _)| (identity::built_in_arn(name), (*name).to_owned())).collect();
        for name in policies.into_iter().map(|policy| policy.name) {
            policy_names.remove(&identity::built_in_arn(&name));
            policy_names.insert(identity::arn(Entity::Policy, &details(Entity::Policy, &name).path, &name), name);
        }
        Self {
            epoch,
            generation,
            confirmed,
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
            locked,
        }
    }
}

impl Users {
    pub(crate) fn new(client: Client, keyring: Keyring) -> Self {
        Self { client, shared: Arc::new(Shared { keyring, ..Shared::default() }), task: OnceLock::new() }
    }

    /// Returns the id of the master key of each cached secret key that this gateway cannot decrypt.
    pub(crate) fn missing_master_keys(&self) -> Vec<String> {
        self.shared.state.borrow().table.as_ref().map(|table| table.locked.clone()).unwrap_or_default()
    }

    /// Whether the cached user table has access keys, and this gateway lacks the master key for all of their secrets.
    pub(crate) fn are_locked(&self) -> bool {
        let state = self.shared.state.borrow();
        state
            .table
            .as_ref()
            .is_some_and(|table| !table.locked.is_empty() && table.locked.len() == table.by_access_key.len())
    }

    /// Looks up an access key.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the root group is unavailable, and the access key is unknown or the user table is too
    /// old.
    pub async fn find(&self, access_key: &str) -> Result<Option<Arc<KnownKey>>, S3Error> {
        let find = |table: &Table| table.by_access_key.get(access_key).cloned();
        if let Some(known) = self.lookup(find).await? {
            return Ok(Some(known).filter(|known| known.is_unexpired(now_ms())));
        }
        if !self.refresh().await {
            return Err(Code::ServiceUnavailable.into());
        }
        Ok(self.lookup(find).await?.filter(|known| known.is_unexpired(now_ms())))
    }

    /// Describes an access key for the logs. Returns `None` if the cached user table does not have it. Never waits.
    pub fn key_status(&self, access_key: &str) -> Option<KeyStatus> {
        let state = self.shared.state.borrow();
        let table = state.table.as_ref()?;
        if let Some(known) = table.by_access_key.get(access_key) {
            let problem = (!known.is_unexpired(now_ms())).then_some(KeyProblem::Expired);
            return Some(KeyStatus { owner: known.caller.clone(), created_ms: known.created_ms, problem });
        }
        let (user, created_ms) = *table.disabled_keys.get(access_key)?;
        let problem = if table.disabled.contains(&user) { KeyProblem::UserDisabled } else { KeyProblem::Disabled };
        Some(KeyStatus { owner: table.by_id.get(&user)?.clone(), created_ms, problem: Some(problem) })
    }

    /// Looks up a user by id. A user created through another gateway may be unknown for up to one second.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the root group is unavailable and the table is too old.
    pub(crate) async fn find_by_id(&self, id: UserId) -> Result<Option<Caller>, S3Error> {
        self.lookup(|table| table.by_id.get(&id).cloned()).await
    }

    /// Looks up a user by name, and also returns whether the user is disabled.
    ///
    /// # Errors
    /// As [`Self::find_by_id`].
    pub async fn find_by_name(&self, name: &str) -> Result<Option<(Caller, bool)>, S3Error> {
        self.lookup(|table| {
            let caller = table.by_name.get(name)?;
            Some((caller.clone(), table.disabled.contains(&caller.id)))
        })
        .await
    }

    /// Returns the root user.
    ///
    /// # Errors
    /// As [`Self::find_by_id`], and also if there is no root user.
    pub async fn root(&self) -> Result<Caller, S3Error> {
        self.lookup(|table| table.root.clone()).await?.ok_or_else(|| Code::ServiceUnavailable.into())
    }

    /// Looks up a role by name, including one that was just created.
    ///
    /// # Errors
    /// As [`Self::find`].
    pub async fn role(&self, name: &str) -> Result<Option<Arc<Role>>, S3Error> {
        self.lookup_or_refresh(|table| table.roles.get(name).cloned()).await
    }

    /// Looks up an OIDC provider created through IAM by name, including one that was just created.
    pub async fn provider(&self, name: &str) -> Result<Option<Arc<OidcProvider>>, S3Error> {
        self.lookup_or_refresh(|table| table.providers.get(name).cloned()).await
    }

    /// Whether any OIDC provider has been created through IAM.
    pub(crate) async fn has_providers(&self) -> Result<bool, S3Error> {
        Ok(self.lookup_or_refresh(|table| (!table.providers.is_empty()).then_some(())).await?.is_some())
    }

    /// Returns the managed policies with these ARNs, if all of them exist.
    pub async fn policies(&self, arns: &[String]) -> Result<Option<Vec<Arc<Policy>>>, S3Error> {
        self.lookup_or_refresh(|table| {
            let names: Option<Vec<_>> = arns.iter().map(|arn| table.policy_names.get(arn).cloned()).collect();
            Some(table.library.rights_of(&names?, &[]).user)
        })
        .await
    }

    /// Looks up an entry, and on a miss refreshes the table and tries again, in case it was just created.
    async fn lookup_or_refresh<T>(&self, find: impl Fn(&Table) -> Option<T> + Copy) -> Result<Option<T>, S3Error> {
        if let Some(found) = self.lookup(find).await? {
            return Ok(Some(found));
        }
        match self.refresh().await {
            true => self.lookup(find).await,
            false => Err(Code::ServiceUnavailable.into()),
        }
    }

    /// Returns the rights that the named policies give to a caller who is not a user, and the names of those policies
    /// that exist.
    ///
    /// # Errors
    /// As [`Self::find_by_id`].
    pub async fn rights_of(&self, policies: &[String]) -> Result<(Rights, Vec<String>), S3Error> {
        self.lookup(|table| {
            let known = policies.iter().filter(|name| table.library.has(name)).cloned().collect();
            (table.library.rights_of(policies, &[]), known)
        })
        .await
    }

    /// Waits until the user table includes all changes made before the call. Returns false if the root group is
    /// unavailable.
    pub async fn refresh(&self) -> bool {
        let asked = self.shared.state.borrow().asked;
        self.wait(QUERY_WAIT, |state| state.answered > asked).await;
        self.shared.state.borrow().answered > asked
    }

    /// Runs `find` on a sufficiently fresh user table.
    async fn lookup<T>(&self, find: impl Fn(&Table) -> T) -> Result<T, S3Error> {
        let max_wait = {
            let state = self.shared.state.borrow();
            if let Some(table) = state.current() {
                return Ok(find(table));
            }
            if state.table_within(MAX_STALE_AGE).is_some() { REFRESH_WAIT } else { QUERY_WAIT }
        };
        Box::pin(self.wait(max_wait, |state| state.current().is_some())).await;
        let state = self.shared.state.borrow();
        state.table_within(MAX_STALE_AGE).map(find).ok_or_else(|| Code::ServiceUnavailable.into())
    }

    /// Triggers a poll, and waits until the state satisfies `is_wanted` or the timeout expires.
    async fn wait(&self, max_wait: Duration, is_wanted: impl FnMut(&State) -> bool) {
        self.task.get_or_init(|| {
            let state = || (self.client.clone(), self.shared.clone());
            let poll =
                tasks::USERS.spawn(state(), |(client, shared)| async move { poll_users(&client, &shared).await });
            let changes =
                tasks::USER_CHANGES.spawn(state(), |(client, shared)| async move { listen(&client, &shared).await });
            [poll, changes].map(AbortOnDropHandle::new)
        });
        self.shared.wanted.notify_one();
        let _ = timeout(max_wait, self.shared.state.subscribe().wait_for(is_wanted)).await;
    }
}

/// Long-polls the root group, and triggers a table query whenever it reports a change. Runs until aborted.
async fn listen(client: &Client, shared: &Shared) {
    let mut state = shared.state.subscribe();
    let epoch_of = |state: &State| state.table.as_ref().map(|table| table.epoch);
    loop {
        let known = state.wait_for(|state| state.table.is_some()).await.ok().and_then(|state| epoch_of(&state));
        let Some(known) = known else { return };
        let begun = Instant::now();
        match client.read(ROOT_GROUP, queries::UserEpoch { known }).await {
            Ok(epoch) if epoch != known => {
                let heard = Instant::now();
                if epoch_of(&state.borrow()) != Some(epoch) {
                    shared.wanted.notify_one();
                }
                let _ = timeout(POLL_INTERVAL, state.wait_for(|state| epoch_of(state) != Some(known))).await;
                // Back off, so that a large table that changes constantly is not reloaded continuously.
                sleep(heard.elapsed() * 4).await;
            }
            _ => sleep_until(begun + POLL_INTERVAL).await,
        }
    }
}

/// Polls the user table until aborted.
async fn poll_users(client: &Client, shared: &Shared) {
    let mut is_logged = false;
    loop {
        let due = Instant::now() + timer::until_next(POLL_INTERVAL);
        match shared.query_table(client).await {
            Ok(()) => is_logged = false,
            Err(error) => {
                shared.state.send_modify(|state| state.silent = true);
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(%error, "failed to refresh users from the root group; using cached users");
                }
            }
        }
        let earliest = Instant::now() + QUERY_GAP;
        let _ = timeout_at(due, shared.wanted.notified()).await;
        sleep_until(earliest).await;
    }
}

impl Shared {
    /// Queries the user table once and updates the state.
    async fn query_table(&self, client: &Client) -> Result<(), S3Error> {
        let generation = client.map().generation.stamp();
        let mut known = u64::MAX;
        self.state.send_modify(|state| {
            state.asked += 1;
            if let Some(table) = state.table.as_ref().filter(|table| table.generation == generation) {
                known = table.epoch;
            }
        });
        let begun = Instant::now();
        let mut query = pin!(client.read(ROOT_GROUP, queries::UserTable { known }));
        let answer = match timeout(REFRESH_WAIT, &mut query).await {
            Ok(answer) => answer,
            Err(_) => {
                self.state.send_modify(|state| state.silent = true);
                query.await
            }
        };
        let mut table = match answer? {
            Some((epoch, table)) => {
                // The table may be large, with many policies to parse.
                let keyring = self.keyring.clone();
                let read = runtime::spawn_blocking(move || Table::new(*table, &keyring, epoch, generation, begun));
                Some(read.await.map_err(|_| Code::InternalError)?)
            }
            None => None,
        };
        let locked = table.as_ref().map_or(0, |table| table.locked.len());
        if locked > 0 && self.state.borrow().table.as_ref().is_none_or(|table| table.locked.is_empty()) {
            tracing::error!(
                keys = locked,
                "secret keys are sealed under a master key that this server lacks; rejecting requests signed with them"
            );
        }
        self.state.send_modify(|state| {
            (state.answered, state.silent) = (state.asked, false);
            if table.is_some() {
                std::mem::swap(&mut state.table, &mut table);
            } else if let Some(table) = &mut state.table {
                table.confirmed = begun;
            }
        });
        // The old table is dropped here, outside the lock.
        Ok(())
    }
}

#[cfg(test)]
#[path = "users_test.rs"]
mod tests;
