//! The form for a new access key, and its action.
//!
//! Root's keys are never copied to a standby, so root's form gives a key for chosen buckets its own user.

use std::collections::BTreeSet;

use cairn_gateway_admin_types::routes;
use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_policy::bucket_scope::{APPLICATION_POLICY, BucketScope, ScopeFolder};
use cairn_gateway_protocol::bucket_name;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::XmlElement;
use maud::{Markup, html};

use crate::language::{t, tf};
use crate::{ConsoleRequest, form};

/// The number of buckets that get a checkbox. The names of others can be typed.
const MAX_LISTED_BUCKETS: &str = "50";

/// Returns whether the page shows root's keys.
pub(super) fn shows_root_keys(request: &ConsoleRequest) -> bool {
    request.caller.is_root() && (request.path == "keys" || request.query_param_or_empty("name") == request.caller.name)
}

/// Renders the form, which posts to `page_url`. With `is_rejected`, it is open and keeps the posted values.
pub(super) async fn render_form(request: &ConsoleRequest, page_url: &str, is_rejected: bool) -> Markup {
    let listing = request
        .call_s3_xml_unaudited(S3Call::get("", "").with_query("max-buckets", MAX_LISTED_BUCKETS))
        .await
        .unwrap_or_default();
    let buckets = listing
        .children_named("Buckets")
        .flat_map(|list| list.children_named("Bucket"))
        .map(|bucket| bucket.child_text("Name"));
    let empty = RequestParams::default();
    let draft = if is_rejected { &request.form } else { &empty };
    let is_root = shows_root_keys(request);
    let choices = [
        ("read", t("Read the chosen buckets")),
        ("write", t("Read, write and delete in the chosen buckets")),
        ("all", if is_root { t("Everything that root may do") } else { t("Everything that the user may do") }),
    ];
    html! {
        details.add open[is_rejected] {
            summary { (t("New access key")) }
            (form::render_post_form(page_url, "", html! {
                div.fields {
                    label { (if is_root { t("Name") } else { t("Name (optional)") }) input name="description" maxlength="64" autocomplete="off" value=[draft.get("description")]; }
                    label { (t("Last day (UTC, optional)")) input type="date" name="until" value=[draft.get("until")]; }
                }
                @if is_root { p.hint { (t("A key for chosen buckets gets its own user, with this name. A key for everything belongs to root.")) } }
                fieldset.group {
                    legend { (t("Permissions")) }
                    @for (value, label) in choices {
                        label.check { input type="radio" name="access" value=(value) checked[draft.get("access").unwrap_or("read") == value]; (label) }
                    }
                }
                fieldset.group {
                    legend { (t("Buckets")) }
                    div.checks { @for name in buckets {
                        label.check { input type="checkbox" name="bucket" value=(name) checked[selected_buckets(draft).any(|checked_name| checked_name == name)]; (name) }
                    } }
                    label { (t("Other buckets, separated by commas")) input name="others" autocapitalize="none" spellcheck="false" value=[draft.get("others")]; }
                    label { (t("Only this folder (optional)")) input name="folder" autocapitalize="none" spellcheck="false" value=[draft.get("folder")]; }
                }
                @if !is_root { p.hint { (t("A key never has more permissions than its user.")) } }
                button.main name="do" value="key" { (t("Create access key")) }
            }))
        }
    }
}

fn selected_buckets(form: &RequestParams) -> impl Iterator<Item = &str> {
    form.0.iter().filter(|(name, _)| name == "bucket").map(|(_, value)| value.as_str())
}

/// Returns the access that the posted form chooses, or `None` for an unrestricted key.
///
/// # Errors
/// `InvalidArgument` if the permissions and the buckets contradict each other; `InvalidBucketName`.
pub(super) fn parse_bucket_scope(form: &RequestParams) -> Result<Option<BucketScope>, S3Error> {
    let field = |name| form.get(name).unwrap_or_default().trim();
    let typed = field("others").split([',', ' ']).filter(|name| !name.is_empty());
    let buckets: BTreeSet<String> = selected_buckets(form).chain(typed).map(str::to_owned).collect();
    // A wildcard or a variable in a name would widen the policy.
    if let Some(name) = buckets.iter().find(|name| !bucket_name::is_valid(name)) {
        return Err(S3Error::with_message(
            Code::InvalidBucketName,
            tf("“{name}” is not a bucket name.", &[("name", name)]),
        ));
    }
    let invalid = |message: &'static str| S3Error::with_message(Code::InvalidArgument, message);
    match (field("access"), buckets.is_empty()) {
        ("" | "all", true) if field("folder").is_empty() => Ok(None),
        (access @ ("read" | "write"), false) => Ok(Some(BucketScope { buckets, may_write: access == "write" })),
        (_, true) => Err(invalid(t("Choose at least one bucket."))),
        (_, false) => Err(invalid(t("To restrict the key to these buckets, choose read or write access."))),
    }
}

/// Returns the folder to which the posted form limits the key, if any.
///
/// # Errors
/// `InvalidArgument` if a policy cannot name that folder.
pub(super) fn parse_folder(form: &RequestParams) -> Result<Option<ScopeFolder>, S3Error> {
    let text = form.get("folder").map(str::trim).filter(|text| !text.is_empty());
    text.map(ScopeFolder::parse).transpose().map_err(|_| {
        S3Error::with_message(
            Code::InvalidArgument,
            t("Enter a folder within the bucket, such as uploads/2026: up to 256 bytes, without *, ? or $."),
        )
    })
}

/// Creates the posted key for the user that the parameters `user` name, or for the caller. Returns the result of
/// `CreateAccessKey`.
pub(super) async fn create_key_or_application(
    request: &ConsoleRequest,
    user: &[(&str, &str)],
) -> Result<XmlElement, S3Error> {
    let name = request.form_field_or_empty("description").trim();
    let until = request.form_field_or_empty("until").trim();
    let expiry = format!("{until}T23:59:59Z");
    let mut key = vec![("Description", name)];
    key.extend((!until.is_empty()).then_some(("Expiration", expiry.as_str())));
    let folder = parse_folder(&request.form)?;
    let policy = match parse_bucket_scope(&request.form)? {
        Some(scope) if shows_root_keys(request) => {
            return Box::pin(create_application_user_with_key(request, name, &scope, folder.as_ref(), &key)).await;
        }
        scope => scope.map(|scope| scope.key_policy_within(folder.as_ref())),
    };
    key.extend(policy.as_deref().map(|policy| ("PolicyDocument", policy)));
    request.call_iam("CreateAccessKey", &[user, &key].concat()).await
}

/// Creates an application's user, which must be new, with its policy and key. Deletes it again if a later step fails.
async fn create_application_user_with_key(
    request: &ConsoleRequest,
    name: &str,
    scope: &BucketScope,
    folder: Option<&ScopeFolder>,
    key: &[(&str, &str)],
) -> Result<XmlElement, S3Error> {
    if name.is_empty() {
        return Err(S3Error::with_message(Code::InvalidArgument, t("Enter a name for the application's user.")));
    }
    for bucket in &scope.buckets {
        // No policy can deny this request to root.
        match request.authorize_call(S3Call::get(bucket, "").with_query("policy", "")).await {
            Err(error) if error.code == Code::NoSuchBucket => {
                let message = tf("The bucket {name} does not exist. Create it first.", &[("name", bucket)]);
                return Err(S3Error::with_message(Code::InvalidArgument, message));
            }
            result => result?,
        };
    }
    let user = ("UserName", name);
    let policy = ("PolicyName", APPLICATION_POLICY);
    request.call_api(routes::add_application(name)).await.map_err(|error| match error.code {
        Code::EntityAlreadyExists => S3Error::with_message(
            error.code,
            tf(
                "The user {name} already exists. Choose another name, or add a key on that user's page.",
                &[("name", &name)],
            ),
        ),
        _ => error,
    })?;
    let steps = async {
        request
            .call_iam("PutUserPolicy", &[user, policy, ("PolicyDocument", &scope.user_policy_within(folder))])
            .await?;
        request.call_iam("CreateAccessKey", &[key, &[user]].concat()).await
    };
    let created = steps.await;
    if let Err(error) = &created {
        // The policy may not exist. If it stays, deleting the user fails.
        drop(request.call_iam("DeleteUserPolicy", &[user, policy]).await);
        if request.call_iam("DeleteUser", &[user]).await.is_err() {
            let remedy = tf("The user {name} was left behind. Delete it before you try again.", &[("name", &name)]);
            return Err(S3Error::with_message(error.code, format!("{} {remedy}", error.message())));
        }
    }
    created
}

/// Describes the policy of a key. `text` is empty if the key has none.
pub(super) fn describe_key_policy(text: &str) -> String {
    if text.is_empty() {
        return t("Has the same permissions as its user").to_owned();
    }
    match BucketScope::from_key_policy(text) {
        Some(scope) if scope.may_write => tf("Reads and writes {buckets}", &[("buckets", &scope.bucket_list_text())]),
        Some(scope) => tf("Reads {buckets}", &[("buckets", &scope.bucket_list_text())]),
        None => t("Restricted by its own policy").to_owned(),
    }
}
