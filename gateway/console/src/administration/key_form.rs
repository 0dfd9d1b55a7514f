//! The form for a new access key, and the policy that restricts such a key to chosen buckets.

use std::collections::BTreeSet;

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_protocol::bucket_name;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::Params;
use maud::{Markup, html};
use serde_json::{Value, json};

use crate::language::{t, tf};
use crate::{ConsoleRequest, form};

/// The number of buckets that get a checkbox. The names of others can be typed.
const LISTED_BUCKETS: &str = "50";

const ARN_PREFIX: &str = "arn:aws:s3:::";

const READ_ACTIONS: &[&str] = &[
    "s3:GetBucketLocation",
    "s3:ListBucket",
    "s3:ListBucketVersions",
    "s3:GetObject",
    "s3:GetObjectAttributes",
    "s3:GetObjectTagging",
    "s3:GetObjectVersion",
];

/// None of these changes a bucket's settings, publishes an object or removes an earlier version.
const WRITE_ACTIONS: &[&str] = &[
    "s3:PutObject",
    "s3:PutObjectTagging",
    "s3:DeleteObject",
    "s3:DeleteObjectTagging",
    "s3:AbortMultipartUpload",
    "s3:ListBucketMultipartUploads",
    "s3:ListMultipartUploadParts",
];

/// Renders the form, which posts to `here`. With `is_rejected`, it is open and keeps the posted values.
pub(super) async fn show(visit: &ConsoleRequest, here: &str, is_rejected: bool) -> Markup {
    let listing =
        visit.read_unrecorded(Call::get("", "").with("max-buckets", LISTED_BUCKETS)).await.unwrap_or_default();
    let buckets = listing.all("Buckets").flat_map(|list| list.all("Bucket")).map(|bucket| bucket.get("Name"));
    let empty = Params::default();
    let draft = if is_rejected { &visit.form } else { &empty };
    let choices = [
        ("read", t("Read the chosen buckets")),
        ("write", t("Read, write and delete in the chosen buckets")),
        ("all", t("Everything that the user may do")),
    ];
    html! {
        details.add open[is_rejected] {
            summary { (t("New access key")) }
            (form::post(here, "", html! {
                div.fields {
                    label { (t("Name (optional)")) input name="description" maxlength="64" autocomplete="off" value=[draft.get("description")]; }
                    label { (t("Last day (UTC, optional)")) input type="date" name="until" value=[draft.get("until")]; }
                }
                fieldset.group {
                    legend { (t("Permissions")) }
                    @for (value, label) in choices {
                        label.check { input type="radio" name="access" value=(value) checked[draft.get("access").unwrap_or("read") == value]; (label) }
                    }
                }
                fieldset.group {
                    legend { (t("Buckets")) }
                    div.checks { @for name in buckets {
                        label.check { input type="checkbox" name="bucket" value=(name) checked[checked(draft).any(|one| one == name)]; (name) }
                    } }
                    label { (t("Other buckets, separated by commas")) input name="others" autocapitalize="none" spellcheck="false" value=[draft.get("others")]; }
                }
                p.hint { (t("A key never has more permissions than its user.")) }
                button.main name="do" value="key" { (t("Create access key")) }
            }))
        }
    }
}

fn checked(form: &Params) -> impl Iterator<Item = &str> {
    form.0.iter().filter(|(name, _)| name == "bucket").map(|(_, value)| value.as_str())
}

/// Converts the posted form to parameters of `CreateAccessKey`.
///
/// # Errors
/// `InvalidArgument` if the permissions and the buckets contradict each other; `InvalidBucketName`.
pub(super) fn parameters(form: &Params) -> Result<Vec<(&'static str, String)>, S3Error> {
    let field = |name| form.get(name).unwrap_or_default().trim();
    let typed = field("others").split([',', ' ']).filter(|name| !name.is_empty());
    let buckets: BTreeSet<&str> = checked(form).chain(typed).collect();
    // A wildcard or a variable in a name would widen the policy.
    if let Some(name) = buckets.iter().find(|name| !bucket_name::is_valid(name)) {
        return Err(S3Error::with(Code::InvalidBucketName, tf("“{name}” is not a bucket name.", &[("name", name)])));
    }
    let invalid = |problem: &'static str| S3Error::with(Code::InvalidArgument, problem);
    let mut parameters = vec![("Description", field("description").to_owned())];
    match (field("access"), buckets.is_empty()) {
        ("" | "all", true) => {}
        (access @ ("read" | "write"), false) => {
            parameters.push(("PolicyDocument", policy(&buckets, access == "write").to_string()));
        }
        (_, true) => return Err(invalid(t("Choose at least one bucket."))),
        (_, false) => return Err(invalid(t("To restrict the key to these buckets, choose read or write access."))),
    }
    if !field("until").is_empty() {
        parameters.push(("Expiration", format!("{}T23:59:59Z", field("until"))));
    }
    Ok(parameters)
}

fn policy(buckets: &BTreeSet<&str>, may_write: bool) -> Value {
    let actions = if may_write { [READ_ACTIONS, WRITE_ACTIONS].concat() } else { READ_ACTIONS.to_vec() };
    let resources: Vec<_> =
        buckets.iter().flat_map(|name| [format!("{ARN_PREFIX}{name}"), format!("{ARN_PREFIX}{name}/*")]).collect();
    json!({ "Version": "2012-10-17", "Statement": [{ "Effect": "Allow", "Action": actions, "Resource": resources }] })
}

/// Describes the policy of a key. `text` is empty if the key has none.
pub(super) fn describe(text: &str) -> String {
    if text.is_empty() {
        return t("Everything that the user may do").to_owned();
    }
    let stored: Value = serde_json::from_str(text).unwrap_or_default();
    let resources = stored.pointer("/Statement/0/Resource").and_then(Value::as_array).into_iter().flatten();
    let buckets: BTreeSet<&str> =
        resources.filter_map(|arn| arn.as_str()?.strip_prefix(ARN_PREFIX)?.strip_suffix("/*")).collect();
    let names = buckets.iter().copied().collect::<Vec<_>>().join(", ");
    if stored == policy(&buckets, false) {
        tf("Reads {buckets}", &[("buckets", &names)])
    } else if stored == policy(&buckets, true) {
        tf("Reads and writes {buckets}", &[("buckets", &names)])
    } else {
        t("Restricted by its own policy").to_owned()
    }
}
