//! Converts between a replication configuration and the document that its form edits.
//!
//! The form names a destination by `Target` and `Bucket` instead of an ARN. It also shows a paused rule as enabled,
//! whereas the API reports it as `Disabled` with `CairnPaused`.

use cairn_gateway_protocol::error::{S3Error, invalid_argument};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::XmlElement;
use maud::{Markup, html};

use crate::editor::{self, FormField};
use crate::language::t;

const S3_ARN_PREFIX: &str = "arn:aws:s3:::";
const CAIRN_ARN_PREFIX: &str = "arn:cairn:replication::";

/// Renders the form's controls. `targets` names the targets that the bucket may use.
pub(super) fn render_controls(
    fields: &[FormField],
    stored: &XmlElement,
    targets: &[&str],
    draft: &RequestParams,
) -> Markup {
    html! {
        @if targets.is_empty() {
            p.notice { (t("This bucket may not use any replication target. Ask the operator to configure one.")) }
        }
        (editor::render_editor_for_converted(fields, stored, to_form_document(stored, targets), targets, draft))
    }
}

fn to_form_document(stored: &XmlElement, targets: &[&str]) -> XmlElement {
    let mut document = stored.clone();
    for rule in children_named_mut(&mut document, "Rule") {
        if rule.child_text("CairnPaused") == "true" {
            set_or_remove_child_text(rule, "Status", "Enabled");
        }
        // The form omits this switch when it is off, which means the same.
        rule.children
            .retain(|child| child.name != "ExistingObjectReplication" || child.child_text("Status") == "Enabled");
        for destination in children_named_mut(rule, "Destination") {
            let (target, bucket) = target_and_bucket(destination, targets);
            set_or_remove_child_text(destination, "Account", "");
            set_or_remove_child_text(destination, "Target", &target);
            set_or_remove_child_text(destination, "Bucket", &bucket);
        }
    }
    document
}

/// Converts a posted form's document to a replication configuration. An ARN in place of the target and the bucket is
/// passed on as it is.
///
/// # Errors
/// `InvalidArgument` if a rule lacks its target or bucket, or is both paused and disabled.
pub(super) fn convert_form_to_replication_xml(
    document: &mut XmlElement,
    stored: &XmlElement,
    targets: &[&str],
) -> Result<(), S3Error> {
    for rule in children_named_mut(document, "Rule") {
        if rule.child_text("CairnPaused") == "true" {
            if rule.child_text("Status") == "Disabled" {
                return Err(invalid_argument(t("A rule can be paused or disabled, but not both.")));
            }
            set_or_remove_child_text(rule, "Status", "Disabled");
        }
        let previous =
            stored.children_named("Rule").find(|previous| previous.child_text("ID") == rule.child_text("ID"));
        let previous = previous.and_then(|previous| previous.child("Destination"));
        let incomplete = || invalid_argument(t("Choose a target and enter a destination bucket for each rule."));
        let destination = children_named_mut(rule, "Destination").next().ok_or_else(incomplete)?;
        let chosen = (destination.child_text("Target").to_owned(), destination.child_text("Bucket").trim().to_owned());
        set_or_remove_child_text(destination, "Target", "");
        match (chosen.0.as_str(), chosen.1.as_str(), previous) {
            ("", arn, _) if arn.starts_with("arn:") => {}
            ("", ..) | (_, "", _) => return Err(incomplete()),
            // Keep the spelling of an unchanged destination, which tools such as Terraform compare with their own.
            (.., Some(previous)) if target_and_bucket(previous, targets) == chosen => {
                set_or_remove_child_text(destination, "Bucket", previous.child_text("Bucket"));
                set_or_remove_child_text(destination, "Account", previous.child_text("Account"));
            }
            (target, bucket, _) => {
                set_or_remove_child_text(destination, "Bucket", &format!("{CAIRN_ARN_PREFIX}{target}:{bucket}"))
            }
        }
    }
    Ok(())
}

/// Returns the target and the bucket of a stored destination. The target is empty if it is neither named nor implied.
fn target_and_bucket(destination: &XmlElement, targets: &[&str]) -> (String, String) {
    let arn = destination.child_text("Bucket");
    let account = destination.child_text("Account");
    // A number is an AWS account ID, unless a target has that name.
    let names_target = targets.contains(&account) || !account.bytes().all(|byte| byte.is_ascii_digit());
    let target = match targets {
        _ if names_target => account,
        [only] => only,
        _ => "",
    };
    let explicit = arn.strip_prefix(CAIRN_ARN_PREFIX).and_then(|rest| rest.split_once(':'));
    let (target, bucket) = explicit.unwrap_or((target, arn.trim_start_matches(S3_ARN_PREFIX)));
    (target.to_owned(), bucket.to_owned())
}

fn children_named_mut<'a>(parent: &'a mut XmlElement, name: &'a str) -> impl Iterator<Item = &'a mut XmlElement> {
    parent.children.iter_mut().filter(move |child| child.name == name)
}

/// Replaces the child `name`, or removes it if `text` is empty.
fn set_or_remove_child_text(parent: &mut XmlElement, name: &str, text: &str) {
    parent.children.retain(|child| child.name != name);
    if !text.is_empty() {
        editor::insert_at_path(parent, name, XmlElement { text: text.to_owned(), ..XmlElement::default() });
    }
}
