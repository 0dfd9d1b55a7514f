//! `cairn user`: creates, lists, changes and removes IAM users.

use anyhow::Result;
use cairn_cli_common::endpoint::call;
use cairn_cli_common::json::text;
use cairn_gateway_protocol::auth::sign::uri_encode;
use futures::future::BoxFuture;
use http::Method;
use serde_json::json;

use super::arguments::{Holder, User};
use super::{attachment, done, first_key, rename, show_user};

/// Path of the users resource in the admin API.
const USERS: &str = "/_cairn/admin/v1/users";

/// Runs `cairn user ...`.
///
/// # Errors
/// The admin API request fails; see [`call`].
#[inline(never)]
pub fn user(command: User) -> BoxFuture<'static, Result<()>> {
    Box::pin(user_unboxed(command))
}

async fn user_unboxed(command: User) -> Result<()> {
    match command {
        User::Add { name, endpoint } => {
            let body = serde_json::to_vec(&json!({ "name": name }))?;
            let user = call(&endpoint, Method::POST, USERS, body).await?;
            if endpoint.json {
                println!("{user}");
            } else {
                println!("User id     {}", text(&user, "user_id"));
                println!("Name        {}", text(&user, "display_name"));
                println!("Access key  {}", text(&user, "access_key"));
                println!("Secret key  {}    (shown only once)", text(&user, "secret_key"));
            }
        }
        User::List { endpoint } => {
            let users = call(&endpoint, Method::GET, USERS, Vec::new()).await?;
            if endpoint.json {
                println!("{users}");
            } else {
                println!("{:<34}{:<24}NAME", "USER ID", "ACCESS KEY");
                for user in users["users"].as_array().into_iter().flatten() {
                    let (id, key) = (text(user, "user_id"), first_key(user).unwrap_or("-"));
                    println!("{id:<34}{key:<24}{}", text(user, "display_name"));
                }
            }
        }
        User::Info { name, endpoint } => {
            let user = call(&endpoint, Method::GET, &format!("{USERS}/{}", uri_encode(&name)), Vec::new()).await?;
            show_user(&endpoint, &user);
        }
        User::Set { name, renaming, endpoint } => {
            rename(&endpoint, &format!("{USERS}/{}", uri_encode(&name)), renaming).await?;
        }
        User::Disable { name, endpoint } => {
            let path = format!("{USERS}/{}/disable", uri_encode(&name));
            done(&endpoint, Method::POST, &path, Vec::new(), "Disabled").await?;
        }
        User::Enable { name, endpoint } => {
            let path = format!("{USERS}/{}/enable", uri_encode(&name));
            done(&endpoint, Method::POST, &path, Vec::new(), "Enabled").await?;
        }
        User::Attach { name, what, endpoint } => {
            let path = attachment(Holder { user: Some(name), group: what.group }, what.policy);
            done(&endpoint, Method::PUT, &path, Vec::new(), "Attached").await?;
        }
        User::Detach { name, what, endpoint } => {
            let path = attachment(Holder { user: Some(name), group: what.group }, what.policy);
            done(&endpoint, Method::DELETE, &path, Vec::new(), "Detached").await?;
        }
        User::Remove { name, endpoint } => {
            call(&endpoint, Method::DELETE, &format!("{USERS}/{}", uri_encode(&name)), Vec::new()).await?;
            if endpoint.json {
                println!("{}", json!({ "removed": name }));
            } else {
                println!("Removed {name}.");
            }
        }
    }
    Ok(())
}
