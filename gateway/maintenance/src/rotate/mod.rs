//! Master key rotation: reseals (re-encrypts) users' secret keys and bucket keys that are in plaintext, or sealed under a
//! master key other than this gateway's first (current) one. Each request handles one batch of keys.

mod buckets;

use cairn_gateway_admin_types::identities::RotationBatch;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection, log_unexpected_state};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::command::ResealedSecret;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::{Rejection, commands, queries};
use cairn_storage_api::seal::{Keyring, SealError, is_sealed};
use cairn_storage_base::runtime;
use cairn_storage_base::types::ROOT_GROUP;

pub use self::buckets::ResealedBatch;

/// The maximum number of secret keys re-encrypted per Raft command.
const KEYS_PER_COMMAND: usize = 500;
/// The maximum number of secret keys re-encrypted per admin request.
const KEYS_PER_REQUEST: usize = 5_000;

/// The maximum number of names in `locked_keys`, the response's list of keys that cannot be decrypted.
const MAX_REPORTED_KEYS: usize = 20;

/// The secret keys to re-encrypt under the current master key, and those that cannot be decrypted.
#[derive(Debug, Default)]
struct ResealPlan {
    resealed: Vec<ResealedSecret>,
    /// The access keys whose secrets cannot be decrypted.
    undecryptable: Vec<String>,
}

impl ResealPlan {
    fn new(table: UserTable, keyring: &Keyring) -> Result<Self, SealError> {
        let mut plan = Self::default();
        let first_keys = table.users.into_iter().map(|user| (user.access_key, user.secret_key));
        let additional_keys = table.keys.into_iter().map(|key| (key.access_key, key.secret_key));
        for (access_key, stored) in first_keys.chain(additional_keys) {
            let Ok(secret_key) = keyring.unseal_secret_key(&access_key, &stored) else {
                plan.undecryptable.push(access_key);
                continue;
            };
            let new = keyring.seal_secret_key(&access_key, &secret_key)?;
            if new != stored {
                plan.resealed.push(ResealedSecret { access_key, old: is_sealed(&stored).then_some(stored), new });
            }
        }
        Ok(plan)
    }
}

pub async fn run_key_rotation_step(
    gateway: &Gateway,
    pass: AuthorizedPass,
    replaces_lost: bool,
) -> Result<RotationBatch, S3Error> {
    // Read the warning first, because if the cluster level rises during the request, some secrets may already have been
    // skipped.
    let warning = gateway.settings().keyring.misread_key_warning();
    if let Some(line) = gateway.settings().keyring.ambiguous_line() {
        let message = format!(
            "Nothing was rotated: line {line} of the master keys looks like a key, but counts as a comment because it \
             starts with #. Move that line to the end, where it still decrypts. If it was meant as the new key, put one \
             that does not start with # first. Then restart all processes and rotate again."
        );
        return Err(S3Error::with_message(Code::InvalidRequest, message));
    }
    let batch = reseal_batch(gateway.client(pass), &gateway.settings().keyring, replaces_lost).await;
    if !matches!(batch, Ok(ResealedBatch { resealed_count: 0, .. })) {
        gateway.refresh_users().await;
    }
    let ResealedBatch { resealed_count, has_more, undecryptable } = batch?;
    let locked_keys = undecryptable.iter().take(MAX_REPORTED_KEYS).cloned().collect();
    Ok(RotationBatch {
        sealed: resealed_count as u64,
        more: has_more,
        locked: undecryptable.len() as u64,
        locked_keys,
        warning,
    })
}

/// Re-encrypts one batch of users' secret keys and of bucket keys under the first master key of `keyring`.
pub async fn reseal_batch(client: &Client, keyring: &Keyring, replaces_lost: bool) -> Result<ResealedBatch, S3Error> {
    let users = client.read(ROOT_GROUP, queries::UserTable { known: u64::MAX }).await?;
    let (_, table) = users.ok_or_else(|| log_unexpected_state("UserTable"))?;
    let master_keys = keyring.clone();
    let planned = runtime::spawn_blocking(move || ResealPlan::new(*table, &master_keys)).await;
    let ResealPlan { resealed, undecryptable } = planned.map_err(|_| Code::InternalError)?.map_err(|error| {
        tracing::error!(%error, "failed to reseal secret keys");
        S3Error::with_message(Code::InternalError, format!("The secret keys cannot be sealed: {error}."))
    })?;
    let planned_count = resealed.len();
    let mut resealed_count = 0;
    for part in resealed.chunks(KEYS_PER_COMMAND).take(KEYS_PER_REQUEST / KEYS_PER_COMMAND) {
        match client.submit(ROOT_GROUP, commands::SealAnew { secret_keys: part.to_vec() }).await? {
            Ok(count) => resealed_count += count as usize,
            Err(Rejection::LimitExceeded) => return Err(Code::LimitExceeded.into()),
            Err(rejection) => return Err(log_unexpected_rejection(rejection)),
        }
    }
    if resealed_count > 0 {
        tracing::info!(sealed = resealed_count, "resealed secret keys");
    }
    let bucket_batch = buckets::reseal_bucket_key_batch(client, keyring, replaces_lost).await?;
    Ok(ResealedBatch {
        resealed_count: resealed_count + bucket_batch.resealed_count,
        // A key that changed concurrently is retried by the next batch.
        has_more: resealed_count < planned_count || bucket_batch.has_more,
        undecryptable: undecryptable.into_iter().chain(bucket_batch.undecryptable).collect(),
    })
}

#[cfg(test)]
mod tests {
    use cairn_gateway_core::settings::GatewaySettings;
    use cairn_gateway_data::{DataPath, DataSettings};
    use cairn_gateway_testing::{InMemoryCluster, root_test_pass};
    use cairn_storage_api::meta::CommandOutcome;
    use cairn_storage_api::meta::RootCommand;
    use cairn_storage_api::meta::record::{AccessKey, UserRecord};
    use cairn_storage_base::types::UserId;

    use super::*;

    fn user(number: usize) -> UserRecord {
        let name = format!("user{number}");
        let id = UserId::random();
        let access_key = format!("K{number}");
        let secret_key = format!("secret {number}");
        UserRecord { id, display_name: name.clone(), name, access_key, secret_key, root: false, created_ms: 0 }
    }

    /// The same cluster, behind a gateway with these master keys.
    fn gateway_with_keys(gateway: &Gateway, keys: &[&str]) -> Gateway {
        let client = gateway.client(root_test_pass()).clone();
        let settings =
            GatewaySettings { keyring: Keyring::new(keys.iter().copied()).unwrap(), ..GatewaySettings::default() };
        Gateway::new(client.clone(), DataPath::new(client, DataSettings::default()), settings)
    }

    async fn rotate_once(gateway: &Gateway) -> (u64, bool, u64) {
        let rotation = run_key_rotation_step(gateway, root_test_pass(), false).await.unwrap();
        (rotation.sealed, rotation.more, rotation.locked)
    }

    #[tokio::test]
    async fn after_rotation_the_first_master_key_alone_unseals_all_secrets() {
        let cluster = InMemoryCluster::new().await;
        let [old, both, new] = [
            &["the old key of the cluster"][..],
            &["the new key of the cluster", "the old key of the cluster"],
            &["the new key of the cluster"],
        ]
        .map(|keys| gateway_with_keys(&cluster.gateway, keys));
        assert_eq!(rotate_once(&old).await, (1, false, 0), "one was in the clear");
        for number in 0..KEYS_PER_COMMAND {
            let created =
                old.root_command(root_test_pass(), RootCommand::AddUser { user: user(number) }).await.unwrap();
            let Ok(CommandOutcome::User(created)) = created else { panic!("{created:?}") };
            let key = AccessKey::new(created.id, format!("F{number}"), "a further one", 0);
            if number < 2 {
                old.root_command(root_test_pass(), RootCommand::AddKey { key }).await.unwrap().unwrap();
            }
        }
        let count = KEYS_PER_COMMAND as u64 + 3;
        let secret = async |gateway: &Gateway, access_key: &str| {
            let key_entry = gateway.find_access_key(access_key).await.unwrap().unwrap();
            key_entry.unseal_secret_key(&gateway.settings().keyring, access_key).map(|secret| secret.to_string()).ok()
        };
        assert_eq!((secret(&both, "K1").await.as_deref(), secret(&new, "K1").await), (Some("secret 1"), None));
        assert_eq!(rotate_once(&old).await, (0, false, 0));
        assert_eq!(rotate_once(&new).await, (0, false, count), "it can open none");
        assert_eq!(rotate_once(&both).await, (count, false, 0));
        assert_eq!(rotate_once(&both).await, (0, false, 0));
        new.refresh_users().await;
        for (access_key, expected) in [("K1", "secret 1"), ("F1", "a further one"), ("AK", "SK")] {
            assert_eq!(secret(&new, access_key).await.as_deref(), Some(expected));
        }
        assert_eq!(rotate_once(&old).await, (0, false, count));
    }

    #[tokio::test]
    async fn the_root_group_never_stores_or_returns_a_plaintext_secret() {
        let cluster = InMemoryCluster::new().await;
        let created =
            cluster.gateway.root_command(root_test_pass(), RootCommand::AddUser { user: user(1) }).await.unwrap();
        let Ok(CommandOutcome::User(created)) = created else { panic!("{created:?}") };
        assert!(is_sealed(&created.secret_key) && !created.secret_key.contains("secret 1"));
        let table = cairn_gateway_iam::identities::load_user_table(&cluster.gateway, root_test_pass()).await.unwrap();
        assert_eq!(table.users.iter().find(|user| user.name == "user1"), Some(&*created));
    }
}
