//! The routes of `cairn apply` and `cairn key create`. They have no `admin:` action, so only root may use them.

use cairn_gateway_admin_types::identities::{DeclaredKey, NewUser, SecretKeyText, SecretProof, VerifyKeyResponse};
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::new_user::new_user_with_random_keys;
use cairn_gateway_core::identity::{NO_OWN_BUCKETS_KEY_PREFIX, find_key_owner, new_policy_only_id};
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::routing::extract::PathParams;
use cairn_gateway_core::routing::response::json_response;
use cairn_gateway_iam::identities::load_user_table;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::{AccessKey, MAX_IDENTITY_NAME_LEN};
use cairn_storage_base::types::{UserId, now_ms};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::editor::IdentityEditor;

pub(super) async fn declare_user(PathParams([name]): PathParams<1>, editor: IdentityEditor) -> HandlerResult {
    add_keyless_user(name, UserId::random(), editor).await
}

pub(super) async fn add_application(PathParams([name]): PathParams<1>, editor: IdentityEditor) -> HandlerResult {
    add_keyless_user(name, new_policy_only_id(), editor).await
}

async fn add_keyless_user(name: String, id: UserId, editor: IdentityEditor) -> HandlerResult {
    let mut user = new_user_with_random_keys(NewUser { name, ..NewUser::default() })?;
    (user.id, user.access_key) = (id, format!("{NO_OWN_BUCKETS_KEY_PREFIX}{id}"));
    editor.authorize_and_apply(RootCommand::AddUser { user }).await
}

pub(super) async fn add_key_or_set_its_secret(
    PathParams([access_key]): PathParams<1>,
    mut editor: IdentityEditor,
) -> HandlerResult {
    let DeclaredKey { user, secret_key: SecretKeyText(secret_key) } =
        editor.read_json("The body must be JSON with the string fields \"user\" and \"secret_key\".").await?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@+=".contains(&byte);
    if !(3..=MAX_IDENTITY_NAME_LEN).contains(&access_key.len()) || !access_key.bytes().all(is_allowed) {
        let message = "An access key must consist of 3 to 128 letters, digits and -_.@+= characters.";
        return Err(S3Error::with_message(Code::InvalidArgument, message));
    }
    if !(8..=MAX_IDENTITY_NAME_LEN).contains(&secret_key.len()) || secret_key.chars().any(char::is_control) {
        let message = "A secret key must have 8 to 128 bytes, and no control characters.";
        return Err(S3Error::with_message(Code::InvalidArgument, message));
    }
    let table = editor.load_user_table().await?;
    let user = table.users.iter().find(|candidate| candidate.name == user).ok_or(Code::NoSuchUser)?.id;
    let command = match find_key_owner(&table, &access_key).map(|owner| owner.id) {
        Some(owner) if owner == user => RootCommand::SetSecret { access_key, secret_key },
        Some(_) => {
            return Err(S3Error::with_message(Code::EntityAlreadyExists, "The access key belongs to another user."));
        }
        None => RootCommand::AddKey { key: AccessKey::new(user, access_key, secret_key, now_ms()) },
    };
    drop(table);
    editor.authorize_and_apply(command).await
}

/// A secret that this gateway cannot decrypt does not match.
pub(super) async fn verify_secret(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([key]): PathParams<1>,
    mut request: GatewayRequest,
) -> HandlerResult {
    // The parser's message is not passed on, because it may quote a secret.
    let message = "The body must be JSON with the string fields \"salt\" and \"sha256\".";
    let proof: SecretProof = serde_json::from_slice(&request.read_verified_body(&gateway).await?)
        .map_err(|_| S3Error::with_message(Code::InvalidArgument, message))?;
    let table = load_user_table(&gateway, pass).await?;
    let access_key = key.as_str();
    request.trail.record_key_and_owner(&table, access_key);
    let first_keys = table.users.iter().map(|user| (&user.access_key, &user.secret_key));
    let mut keys = first_keys.chain(table.keys.iter().map(|key| (&key.access_key, &key.secret_key)));
    let sealed = keys.find(|(name, _)| *name == access_key).map(|(_, sealed)| sealed);
    let secret = sealed.and_then(|sealed| gateway.settings().keyring.unseal_secret_key(access_key, sealed).ok());
    let matches = secret.is_some_and(|secret| {
        let digest = Sha256::new().chain_update(proof.salt.as_bytes()).chain_update(secret.as_bytes()).finalize();
        hex::encode(digest).as_bytes().ct_eq(proof.sha256.as_bytes()).into()
    });
    let user = find_key_owner(&table, access_key).map(|user| user.name.clone());
    Ok(json_response(VerifyKeyResponse { user, matches }))
}
