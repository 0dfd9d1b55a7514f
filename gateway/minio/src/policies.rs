//! MinIO admin calls for policies and their attachments.

use std::collections::{BTreeMap, BTreeSet};

use cairn_gateway_iam::identities::{all_built_in, built_in, checked, validate_policy};
use cairn_gateway_policy::Kind;
use cairn_gateway_policy::minio::standard_text;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::Holder;
use cairn_storage_api::meta::record::MAX_ATTACHED_POLICIES;
use cairn_storage_base::types::now_ms;
use serde::Deserialize;
use serde_json::{Value, json};

use super::input::{CallInput, invalid, object};
use super::response::{CallResponse, Plan};

/// Handles `add-canned-policy`: creates or replaces a policy.
pub(super) fn add(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let name = checked(ask.text("name")?)?;
    if built_in(ask.table, &name).is_some() {
        return Err(S3Error::with(
            Code::EntityAlreadyExists,
            "A policy with this name is built in; choose another name.",
        ));
    }
    let text = validate_policy(&standard_text(ask.body), Kind::Identity)?;
    Ok(Plan { commands: vec![RootCommand::PutPolicy { name, text }], said: CallResponse::Done })
}

/// Handles `remove-canned-policy`.
pub(super) fn remove(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let name = ask.text("name")?;
    if built_in(ask.table, name).is_some() {
        return Err(invalid("The policy is built in and cannot be deleted."));
    }
    text(ask, name)?;
    let of_users = ask.table.rights.iter().map(|(_, rights)| &rights.policies);
    let mut attached = of_users.chain(ask.table.groups.iter().map(|group| &group.policies)).flatten();
    if attached.any(|policy| policy == name) {
        return Err(Code::XMinioIAMPolicyInUse.into());
    }
    Ok(Plan { commands: vec![RootCommand::RemovePolicy { name: name.to_owned() }], said: CallResponse::Done })
}

/// Handles `list-canned-policies`: returns all stored and built-in policies, by name.
pub(super) fn list(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let own = ask.table.policies.iter().map(|policy| (policy.name.as_str(), policy.text.as_str()));
    Ok(Plan { commands: Vec::new(), said: CallResponse::Plain(object(own.chain(all_built_in(ask.table)))) })
}

/// Handles `info-canned-policy`: returns the policy document. Version 2 of the call adds its name and timestamps.
pub(super) fn info(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let name = ask.text("name")?;
    let text = text(ask, name)?;
    let said = match ask.params.get("v") {
        None | Some("") => text.to_owned(),
        Some("2") => {
            let mut fields = vec![("PolicyName", json!(name).to_string()), ("Policy", text.to_owned())];
            if let Some(policy) = ask.table.policies.iter().find(|policy| policy.name == name) {
                fields.push(("CreateDate", json!(iso_8601(policy.created_ms)).to_string()));
                fields.push(("UpdateDate", json!(iso_8601(policy.updated_ms)).to_string()));
            }
            object(fields.into_iter())
        }
        Some(_) => return Err(invalid("The parameter v must be 2 or absent.")),
    };
    Ok(Plan { commands: Vec::new(), said: CallResponse::Plain(said) })
}

/// Handles `set-user-or-group-policy`: replaces the set of attached policies.
pub(super) fn set(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let name = ask.text("userOrGroup")?;
    let (holder, attached) = match ask.params.get("isGroup") {
        Some("true") => held(ask, "", name)?,
        _ => held(ask, name, "")?,
    };
    let wanted = ask.params.get("policyName").unwrap_or_default().split(',').filter(|policy| !policy.is_empty());
    let wanted: BTreeSet<&str> = wanted.collect();
    check_count(wanted.len())?;
    for policy in &wanted {
        text(ask, policy)?;
    }
    let missing = wanted.iter().filter(|policy| !attached.iter().any(|attached| attached == *policy));
    let mut commands: Vec<_> = missing.map(|policy| attach(ask, &holder, policy, true)).collect();
    let count = commands.len();
    let superfluous = attached.iter().filter(|policy| !wanted.contains(policy.as_str()));
    commands.extend(superfluous.map(|policy| attach(ask, &holder, policy, false)));
    // Attach before detaching, so that no Deny lapses in between, unless that would exceed the attachment limit.
    if attached.len() + count > MAX_ATTACHED_POLICIES {
        commands.rotate_left(count);
    }
    Ok(Plan { commands, said: CallResponse::Done })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Association {
    policies: Vec<String>,
    #[serde(default)]
    user: String,
    #[serde(default)]
    group: String,
}

/// Handles `idp/builtin/policy/attach` and `.../detach`: attaches policies to a user or IAM group, or detaches them.
pub(super) fn associate(ask: &CallInput<'_>, is_to_be_attached: bool) -> Result<Plan, S3Error> {
    let Association { policies, user, group } = ask.json()?;
    check_count(policies.len())?;
    let (holder, attached) = held(ask, &user, &group)?;
    let mut changed = BTreeSet::new();
    for policy in &policies {
        if is_to_be_attached {
            text(ask, policy)?;
        }
        if attached.contains(policy) != is_to_be_attached {
            changed.insert(policy.as_str());
        }
    }
    if changed.is_empty() {
        return Err(Code::XMinioAdminPolicyChangeAlreadyApplied.into());
    }
    check_count(changed.len() + if is_to_be_attached { attached.len() } else { 0 })?;
    let what = if is_to_be_attached { "policiesAttached" } else { "policiesDetached" };
    let said = CallResponse::Sealed(json!({ what: changed, "updatedAt": iso_8601(now_ms()) }).to_string());
    let commands = changed.into_iter().map(|policy| attach(ask, &holder, policy, is_to_be_attached)).collect();
    Ok(Plan { commands, said })
}

/// Handles `idp/builtin/policy-entities`: lists the policy attachments of the named entities, or all attachments if
/// none is named.
pub(super) fn entities(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let [users, groups, policies] = ["user", "group", "policy"].map(|name| ask.all(name));
    let is_all = users.is_empty() && groups.is_empty() && policies.is_empty();
    let (mut of_users, mut of_groups) = (Vec::new(), Vec::new());
    let mut held: BTreeMap<&str, [Vec<&str>; 2]> =
        policies.iter().map(|policy| (*policy, Default::default())).collect();
    let is_wanted = |policy: &&'_ String| is_all || policies.contains(&policy.as_str());
    for user in ask.table.users.iter().filter(|user| !user.root) {
        let attached = ask.attached(user);
        for policy in attached.iter().filter(is_wanted) {
            held.entry(policy).or_default()[0].push(&user.name);
        }
        if users.contains(&user.name.as_str()) || is_all && !attached.is_empty() {
            of_users.push(json!({ "user": user.name, "policies": attached }));
        }
    }
    for group in &ask.table.groups {
        for policy in group.policies.iter().filter(is_wanted) {
            held.entry(policy).or_default()[1].push(&group.name);
        }
        if groups.contains(&group.name.as_str()) || is_all && !group.policies.is_empty() {
            of_groups.push(json!({ "group": group.name, "policies": group.policies }));
        }
    }
    let held =
        held.into_iter().map(|(policy, [users, groups])| json!({ "policy": policy, "users": users, "groups": groups }));
    let said = json!({
        "timestamp": iso_8601(now_ms()),
        "userMappings": of_users,
        "groupMappings": of_groups,
        "policyMappings": held.collect::<Vec<_>>(),
    });
    Ok(Plan { commands: Vec::new(), said: CallResponse::Sealed(said.to_string()) })
}

/// Returns the user or group (exactly one must be named) and its attached policies.
fn held<'a>(ask: &CallInput<'a>, user: &str, group: &str) -> Result<(Holder, &'a [String]), S3Error> {
    match (user, group) {
        (name, "") if !name.is_empty() => Ok((Holder::User(name.to_owned()), ask.attached(ask.user(name)?))),
        ("", name) if !name.is_empty() => Ok((Holder::Group(name.to_owned()), &ask.group(name)?.policies)),
        _ => Err(invalid("Either a user or a group must be named.")),
    }
}

/// Checks the limit on attached policies.
fn check_count(policies: usize) -> Result<(), S3Error> {
    if policies <= MAX_ATTACHED_POLICIES {
        return Ok(());
    }
    Err(S3Error::with(Code::LimitExceeded, format!("At most {MAX_ATTACHED_POLICIES} policies can be attached.")))
}

fn attach(ask: &CallInput<'_>, holder: &Holder, policy: &str, attached: bool) -> RootCommand {
    let builtin = built_in(ask.table, policy).is_some();
    RootCommand::Attach { holder: holder.clone(), policy: policy.to_owned(), attached, builtin }
}

/// Returns the text of an existing policy.
fn text<'a>(ask: &CallInput<'a>, name: &str) -> Result<&'a str, S3Error> {
    if let Some(text) = built_in(ask.table, name) {
        return Ok(text);
    }
    let policy = ask.table.policies.iter().find(|policy| policy.name == name);
    policy.map(|policy| policy.text.as_str()).ok_or_else(|| Code::XMinioAdminNoSuchPolicy.into())
}

/// Parses a stored policy, which is always valid JSON.
pub(super) fn json_of(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_default()
}
