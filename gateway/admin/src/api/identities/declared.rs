//! The routes of `cairn apply` and `cairn key create`. They have no `admin:` action, so only root may use them.

use cairn_gateway_admin_types::identities::{DeclaredKey, NewUser, Proof, Secret, Verified};
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::new_user::new_user;
use cairn_gateway_core::identity::{NO_KEY_NOR_BUCKETS, key_owner, policy_only_id};
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::routing::extract::Path;
use cairn_gateway_core::routing::response::json_response;
use cairn_gateway_iam::identities::table;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::{AccessKey, MAX_IDENTITY_NAME_LEN};
use cairn_storage_base::types::{UserId, now_ms};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::editor::Editor;

pub(super) async fn add_user(Path([name]): Path<1>, editor: Editor) -> Reply {
    add_keyless_user(name, UserId::random(), editor).await
}

pub(super) async fn add_application(Path([name]): Path<1>, editor: Editor) -> Reply {
    add_keyless_user(name, policy_only_id(), editor).await
}

async fn add_keyless_user(name: String, id: UserId, editor: Editor) -> Reply {
    let mut user = new_user(NewUser { name, ..NewUser::default() })?;
    (user.id, user.access_key) = (id, format!("{NO_KEY_NOR_BUCKETS}{id}"));
    editor.apply(RootCommand::AddUser { user }).await
}

pub(super) async fn put_key(Path([access_key]): Path<1>, mut editor: Editor) -> Reply {
    let DeclaredKey { user, secret_key: Secret(secret_key) } =
        editor.json("The body must be JSON with the string fields \"user\" and \"secret_key\".").await?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@+=".contains(&byte);
    if !(3..=MAX_IDENTITY_NAME_LEN).contains(&access_key.len()) || !access_key.bytes().all(is_allowed) {
        let rule = "An access key must consist of 3 to 128 letters, digits and -_.@+= characters.";
        return Err(S3Error::with(Code::InvalidArgument, rule));
    }
    if !(8..=MAX_IDENTITY_NAME_LEN).contains(&secret_key.len()) || secret_key.chars().any(char::is_control) {
        let rule = "A secret key must have 8 to 128 bytes, and no control characters.";
        return Err(S3Error::with(Code::InvalidArgument, rule));
    }
    let table = editor.table().await?;
    let user = table.users.iter().find(|known| known.name == user).ok_or(Code::NoSuchUser)?.id;
    let command = match key_owner(&table, &access_key).map(|owner| owner.id) {
        Some(owner) if owner == user => RootCommand::SetSecret { access_key, secret_key },
        Some(_) => return Err(S3Error::with(Code::EntityAlreadyExists, "The access key belongs to another user.")),
        None => RootCommand::AddKey { key: AccessKey::new(user, access_key, secret_key, now_ms()) },
    };
    drop(table);
    editor.apply(command).await
}

/// A secret that this gateway cannot decrypt does not match.
pub(super) async fn verify_secret(gateway: Gateway, pass: Pass, Path([key]): Path<1>, mut request: Request) -> Reply {
    // The parser's message is not passed on, because it may quote a secret.
    let problem = "The body must be JSON with the string fields \"salt\" and \"sha256\".";
    let proof: Proof = serde_json::from_slice(&request.read_document(&gateway).await?)
        .map_err(|_| S3Error::with(Code::InvalidArgument, problem))?;
    let (table, access_key) = (table(&gateway, pass).await?, key.as_str());
    request.trail.existing_key(&table, access_key);
    let first_keys = table.users.iter().map(|user| (&user.access_key, &user.secret_key));
    let mut keys = first_keys.chain(table.keys.iter().map(|key| (&key.access_key, &key.secret_key)));
    let sealed = keys.find(|(name, _)| *name == access_key).map(|(_, sealed)| sealed);
    let secret = sealed.and_then(|sealed| gateway.settings().keyring.open_secret_key(access_key, sealed).ok());
    let matches = secret.is_some_and(|secret| {
        let digest = Sha256::new().chain_update(proof.salt.as_bytes()).chain_update(secret.as_bytes()).finalize();
        hex::encode(digest).as_bytes().ct_eq(proof.sha256.as_bytes()).into()
    });
    let user = key_owner(&table, access_key).map(|user| user.name.clone());
    Ok(json_response(Verified { user, matches }))
}
