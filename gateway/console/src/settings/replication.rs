//! Converts between a replication configuration and the document that its form edits.
//!
//! The form names a destination by `Target` and `Bucket` instead of an ARN. It also shows a paused rule as enabled,
//! whereas the API reports it as `Disabled` with `CairnPaused`.

use cairn_gateway_protocol::error::{S3Error, invalid_argument};
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::xml::Element;
use maud::{Markup, html};

use crate::editor::{self, Field};
use crate::language::t;

const S3_ARN: &str = "arn:aws:s3:::";
const CAIRN_ARN: &str = "arn:cairn:replication::";

/// Renders the form's controls. `targets` names the targets that the bucket may use.
pub(super) fn show(fields: &[Field], stored: &Element, targets: &[&str], draft: &Params) -> Markup {
    html! {
        @if targets.is_empty() {
            p.notice { (t("This bucket may not use any replication target. Ask the operator to configure one.")) }
        }
        (editor::show_as(fields, stored, to_form(stored, targets), targets, draft))
    }
}

fn to_form(stored: &Element, targets: &[&str]) -> Element {
    let mut document = stored.clone();
    for rule in children(&mut document, "Rule") {
        if rule.get("CairnPaused") == "true" {
            set(rule, "Status", "Enabled");
        }
        // The form omits this switch when it is off, which means the same.
        rule.children.retain(|child| child.name != "ExistingObjectReplication" || child.get("Status") == "Enabled");
        for destination in children(rule, "Destination") {
            let (target, bucket) = target_and_bucket(destination, targets);
            set(destination, "Account", "");
            set(destination, "Target", &target);
            set(destination, "Bucket", &bucket);
        }
    }
    document
}

/// Converts a posted form's document to a replication configuration. An ARN in place of the target and the bucket is
/// passed on as it is.
///
/// # Errors
/// `InvalidArgument` if a rule lacks its target or bucket, or is both paused and disabled.
pub(super) fn from_form(document: &mut Element, stored: &Element, targets: &[&str]) -> Result<(), S3Error> {
    for rule in children(document, "Rule") {
        if rule.get("CairnPaused") == "true" {
            if rule.get("Status") == "Disabled" {
                return Err(invalid_argument(t("A rule can be paused or disabled, but not both.")));
            }
            set(rule, "Status", "Disabled");
        }
        let before = stored.all("Rule").find(|before| before.get("ID") == rule.get("ID"));
        let before = before.and_then(|before| before.find("Destination"));
        let incomplete = || invalid_argument(t("Choose a target and enter a destination bucket for each rule."));
        let destination = children(rule, "Destination").next().ok_or_else(incomplete)?;
        let chosen = (destination.get("Target").to_owned(), destination.get("Bucket").trim().to_owned());
        set(destination, "Target", "");
        match (chosen.0.as_str(), chosen.1.as_str(), before) {
            ("", arn, _) if arn.starts_with("arn:") => {}
            ("", ..) | (_, "", _) => return Err(incomplete()),
            // Keep the spelling of an unchanged destination, which tools such as Terraform compare with their own.
            (.., Some(before)) if target_and_bucket(before, targets) == chosen => {
                set(destination, "Bucket", before.get("Bucket"));
                set(destination, "Account", before.get("Account"));
            }
            (target, bucket, _) => set(destination, "Bucket", &format!("{CAIRN_ARN}{target}:{bucket}")),
        }
    }
    Ok(())
}

/// Returns the target and the bucket of a stored destination. The target is empty if it is neither named nor implied.
fn target_and_bucket(destination: &Element, targets: &[&str]) -> (String, String) {
    let (arn, account) = (destination.get("Bucket"), destination.get("Account"));
    // A number is an AWS account ID, unless a target has that name.
    let names_target = targets.contains(&account) || !account.bytes().all(|byte| byte.is_ascii_digit());
    let target = match targets {
        _ if names_target => account,
        [only] => only,
        _ => "",
    };
    let named = arn.strip_prefix(CAIRN_ARN).and_then(|rest| rest.split_once(':'));
    let (target, bucket) = named.unwrap_or((target, arn.trim_start_matches(S3_ARN)));
    (target.to_owned(), bucket.to_owned())
}

fn children<'a>(parent: &'a mut Element, name: &'a str) -> impl Iterator<Item = &'a mut Element> {
    parent.children.iter_mut().filter(move |child| child.name == name)
}

/// Replaces the child `name`, or removes it if `text` is empty.
fn set(parent: &mut Element, name: &str, text: &str) {
    parent.children.retain(|child| child.name != name);
    if !text.is_empty() {
        editor::insert(parent, name, Element { text: text.to_owned(), ..Element::default() });
    }
}
