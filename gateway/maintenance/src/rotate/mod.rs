//! Master key rotation: reseals (re-encrypts) users' secret keys and bucket keys that are in plaintext, or sealed under a
//! master key other than this gateway's first (current) one. Each request handles one batch of keys.

mod buckets;

use cairn_gateway_admin_types::identities::Rotation;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::{Code, S3Error, unexpected, unexpected_rejection};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::command::ResealedSecret;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::{Rejection, commands, queries};
use cairn_storage_api::seal::{Keyring, SealError, is_sealed};
use cairn_storage_base::runtime;
use cairn_storage_base::types::ROOT_GROUP;

pub use self::buckets::Rotated;

/// The maximum number of secret keys re-encrypted per Raft command.
const KEYS_PER_COMMAND: usize = 500;
/// The maximum number of secret keys re-encrypted per admin request.
const KEYS_PER_REQUEST: usize = 5_000;

/// The maximum number of names in `locked_keys`, the response's list of keys that cannot be decrypted.
const MAX_REPORTED_KEYS: usize = 20;

/// The secret keys to re-encrypt under the current master key, and those that cannot be decrypted.
#[derive(Debug, Default)]
struct Plan {
    resealed: Vec<ResealedSecret>,
    /// The access keys whose secrets cannot be decrypted.
    locked: Vec<String>,
}

impl Plan {
    fn new(table: UserTable, keyring: &Keyring) -> Result<Self, SealError> {
        let mut plan = Self::default();
        let of_users = table.users.into_iter().map(|user| (user.access_key, user.secret_key));
        let further = table.keys.into_iter().map(|key| (key.access_key, key.secret_key));
        for (access_key, kept) in of_users.chain(further) {
            let Ok(secret_key) = keyring.open_secret_key(&access_key, &kept) else {
                plan.locked.push(access_key);
                continue;
            };
            let new = keyring.seal_secret_key(&access_key, &secret_key)?;
            if new != kept {
                plan.resealed.push(ResealedSecret { access_key, old: is_sealed(&kept).then_some(kept), new });
            }
        }
        Ok(plan)
    }
}

pub async fn rotate(gateway: &Gateway, pass: Pass, replaces_lost: bool) -> Result<Rotation, S3Error> {
    // Read the warning first, because if the cluster level rises during the request, some secrets may already have been
    // skipped.
    let warning = gateway.settings().keyring.warning();
    if let Some(line) = gateway.settings().keyring.ambiguous_line() {
        let problem = format!(
            "Nothing was rotated: line {line} of the master keys looks like a key, but counts as a comment because it \
             starts with #. Move that line to the end, where it still decrypts. If it was meant as the new key, put one \
             that does not start with # first. Then restart all processes and rotate again."
        );
        return Err(S3Error::with(Code::InvalidRequest, problem));
    }
    let rotated = reseal_batch(gateway.client(pass), &gateway.settings().keyring, replaces_lost).await;
    if !matches!(rotated, Ok(Rotated { sealed: 0, .. })) {
        gateway.refresh_users().await;
    }
    let Rotated { sealed, more, locked } = rotated?;
    let locked_keys = locked.iter().take(MAX_REPORTED_KEYS).cloned().collect();
    Ok(Rotation { sealed: sealed as u64, more, locked: locked.len() as u64, locked_keys, warning })
}

/// Re-encrypts one batch of users' secret keys and of bucket keys under the first master key of `keyring`.
pub async fn reseal_batch(client: &Client, keyring: &Keyring, replaces_lost: bool) -> Result<Rotated, S3Error> {
    let users = client.read(ROOT_GROUP, queries::UserTable { known: u64::MAX }).await?;
    let (_, table) = users.ok_or_else(|| unexpected("UserTable"))?;
    let master_keys = keyring.clone();
    let planned = runtime::spawn_blocking(move || Plan::new(*table, &master_keys)).await;
    let Plan { resealed, locked } = planned.map_err(|_| Code::InternalError)?.map_err(|error| {
        tracing::error!(%error, "failed to reseal secret keys");
        S3Error::with(Code::InternalError, format!("The secret keys cannot be sealed: {error}."))
    })?;
    let (wanted, mut sealed) = (resealed.len(), 0);
    for part in resealed.chunks(KEYS_PER_COMMAND).take(KEYS_PER_REQUEST / KEYS_PER_COMMAND) {
        match client.submit(ROOT_GROUP, commands::SealAnew { secret_keys: part.to_vec() }).await? {
            Ok(taken) => sealed += taken as usize,
            Err(Rejection::LimitExceeded) => return Err(Code::LimitExceeded.into()),
            Err(rejection) => return Err(unexpected_rejection(rejection)),
        }
    }
    if sealed > 0 {
        tracing::info!(sealed, "resealed secret keys");
    }
    let of_buckets = buckets::rotate(client, keyring, replaces_lost).await?;
    Ok(Rotated {
        sealed: sealed + of_buckets.sealed,
        // A key that changed concurrently is retried by the next batch.
        more: sealed < wanted || of_buckets.more,
        locked: locked.into_iter().chain(of_buckets.locked).collect(),
    })
}

#[cfg(test)]
mod tests {
    use cairn_gateway_core::settings::Settings;
    use cairn_gateway_data::{DataPath, DataSettings};
    use cairn_gateway_testing::{Cluster, test_pass};
    use cairn_storage_api::meta::Outcome;
    use cairn_storage_api::meta::RootCommand;
    use cairn_storage_api::meta::record::{AccessKey, UserRecord};
    use cairn_storage_base::types::UserId;

    use super::*;

    fn user(number: usize) -> UserRecord {
        let name = format!("user{number}");
        let (id, access_key) = (UserId::random(), format!("K{number}"));
        let secret_key = format!("secret {number}");
        UserRecord { id, display_name: name.clone(), name, access_key, secret_key, root: false, created_ms: 0 }
    }

    /// The same cluster, behind a gateway with these master keys.
    fn with_keys(gateway: &Gateway, keys: &[&str]) -> Gateway {
        let client = gateway.client(test_pass()).clone();
        let settings = Settings { keyring: Keyring::new(keys.iter().copied()).unwrap(), ..Settings::default() };
        Gateway::new(client.clone(), DataPath::new(client, DataSettings::default()), settings)
    }

    async fn rotation(gateway: &Gateway) -> (u64, bool, u64) {
        let rotation = rotate(gateway, test_pass(), false).await.unwrap();
        (rotation.sealed, rotation.more, rotation.locked)
    }

    #[tokio::test]
    async fn all_secrets_are_sealed_under_the_first_master_key_which_opens_them_alone_then() {
        let cluster = Cluster::new().await;
        let [old, both, new] = [
            &["the old key of the cluster"][..],
            &["the new key of the cluster", "the old key of the cluster"],
            &["the new key of the cluster"],
        ]
        .map(|keys| with_keys(&cluster.gateway, keys));
        assert_eq!(rotation(&old).await, (1, false, 0), "one was in the clear");
        for number in 0..KEYS_PER_COMMAND {
            let made = old.root_command(test_pass(), RootCommand::AddUser { user: user(number) }).await.unwrap();
            let Ok(Outcome::User(made)) = made else { panic!("{made:?}") };
            let key = AccessKey::new(made.id, format!("F{number}"), "a further one", 0);
            if number < 2 {
                old.root_command(test_pass(), RootCommand::AddKey { key }).await.unwrap().unwrap();
            }
        }
        let count = KEYS_PER_COMMAND as u64 + 3;
        let secret = async |gateway: &Gateway, access_key: &str| {
            let known = gateway.user_by_access_key(access_key).await.unwrap().unwrap();
            known.secret_key(&gateway.settings().keyring, access_key).map(|secret| secret.to_string()).ok()
        };
        assert_eq!((secret(&both, "K1").await.as_deref(), secret(&new, "K1").await), (Some("secret 1"), None));
        assert_eq!(rotation(&old).await, (0, false, 0));
        assert_eq!(rotation(&new).await, (0, false, count), "it can open none");
        assert_eq!(rotation(&both).await, (count, false, 0));
        assert_eq!(rotation(&both).await, (0, false, 0));
        new.refresh_users().await;
        for (access_key, expected) in [("K1", "secret 1"), ("F1", "a further one"), ("AK", "SK")] {
            assert_eq!(secret(&new, access_key).await.as_deref(), Some(expected));
        }
        assert_eq!(rotation(&old).await, (0, false, count));
    }

    #[tokio::test]
    async fn the_root_group_never_stores_or_returns_a_plaintext_secret() {
        let cluster = Cluster::new().await;
        let made = cluster.gateway.root_command(test_pass(), RootCommand::AddUser { user: user(1) }).await.unwrap();
        let Ok(Outcome::User(made)) = made else { panic!("{made:?}") };
        assert!(is_sealed(&made.secret_key) && !made.secret_key.contains("secret 1"));
        let table = cairn_gateway_iam::identities::table(&cluster.gateway, test_pass()).await.unwrap();
        assert_eq!(table.users.iter().find(|user| user.name == "user1"), Some(&*made));
    }
}
