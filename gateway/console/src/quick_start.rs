//! Shell commands that create a first bucket, shown to a user who has none. They prompt for the secret key.

use cairn_gateway_admin_types::client_settings::shell_quote;
use cairn_gateway_core::gate::authorize_create_bucket;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::tags::TagSet;
use http::Method;
use maud::{Markup, html};

use crate::ConsoleRequest;
use crate::language::t;

/// Renders the commands, if the user may create a bucket. The prompt has a block of its own, because it would consume
/// any lines pasted after it.
pub(crate) fn render_quick_start_if_allowed(request: &ConsoleRequest) -> Markup {
    // All users share one namespace of buckets.
    let bucket = match request.caller.is_root() {
        true => "my-bucket".to_owned(),
        false => format!("my-bucket-{:06x}", rand::random::<u32>() >> 8),
    };
    let create_bucket = GatewayRequest { bucket: bucket.clone(), method: Method::PUT, ..request.unaudited_request() };
    if authorize_create_bucket(&request.gateway, &create_bucket, &TagSet::default()).is_err() {
        return html! {};
    }
    let prompt = |label: &str, flags: &str, name: &str| format!("printf '{label}: '; read {flags} {name}");
    // The temporary key of an identity provider's login is of no use outside the console.
    let access_key =
        match request.login.build_signer_credentials(&request.gateway).ok().filter(|signer| signer.token.is_none()) {
            Some(signer) => format!("AWS_ACCESS_KEY_ID={}", shell_quote(&signer.access_key)),
            None => prompt("Access key", "-r", "AWS_ACCESS_KEY_ID"),
        };
    let keys = format!("{access_key}; {}; echo", prompt("Secret key", "-rs", "AWS_SECRET_ACCESS_KEY"));
    let endpoint = request.s3_url();
    let commands = [
        // The aws CLI also reads the token from its former name.
        "unset AWS_SESSION_TOKEN AWS_SECURITY_TOKEN".to_owned(),
        "export AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY".to_owned(),
        format!("export AWS_ENDPOINT_URL={}", shell_quote(&endpoint)),
        format!("export AWS_DEFAULT_REGION={}", shell_quote(&request.gateway.settings().region)),
        format!("aws s3 mb s3://{bucket}"),
        format!("echo 'hello, Cairn' | aws s3 cp - s3://{bucket}/hello.txt"),
        format!("aws s3 ls s3://{bucket}"),
    ];
    html! {
        section.card.quick-start {
            h2 { (t("Start from a terminal")) }
            (render_command_block("start-keys", t("1. Paste this into bash or zsh, then type your secret key."), &keys))
            (render_command_block("start-commands", t("2. Create a bucket and upload a file with the aws CLI."), &commands.join("\n")))
            @if endpoint.starts_with("https:") {
                p.hint { (t("If the server's certificate is self-signed, first set AWS_CA_BUNDLE to the path of a copy of it.")) }
            }
        }
    }
}

/// Renders commands with a button that copies them, for a card of the class `quick-start`.
pub(crate) fn render_command_block(id: &str, label: &str, commands: &str) -> Markup {
    html! {
        div.row { label for=(id) { (label) } button.quiet type="button" data-copy=(id) { (t("Copy")) } }
        textarea.code id=(id) readonly rows=(commands.lines().count().max(2)) spellcheck="false" { (commands) }
    }
}
