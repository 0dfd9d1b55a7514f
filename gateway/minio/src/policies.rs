//! MinIO admin calls for policies and their attachments.

use std::collections::{BTreeMap, BTreeSet};

use cairn_gateway_iam::identities::{
    all_builtin_policies, builtin_policy_text, validate_entity_name, validated_policy_text,
};
use cairn_gateway_policy::PolicyKind;
use cairn_gateway_policy::minio::standardize_policy_text;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::PolicyHolderName;
use cairn_storage_api::meta::record::MAX_ATTACHED_POLICIES;
use cairn_storage_base::types::now_ms;
use serde::Deserialize;
use serde_json::{Value, json};

use super::input::{MinioCallInput, json_object, minio_invalid_argument};
use super::response::{MinioCallPlan, MinioResponse};

/// Handles `add-canned-policy`: creates or replaces a policy.
pub(super) fn plan_put_canned_policy(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let name = validate_entity_name(input.required_param("name")?)?;
    if builtin_policy_text(input.table, &name).is_some() {
        return Err(S3Error::with_message(
            Code::EntityAlreadyExists,
            "A policy with this name is built in; choose another name.",
        ));
    }
    let text = validated_policy_text(&standardize_policy_text(input.body), PolicyKind::Identity)?;
    Ok(MinioCallPlan { commands: vec![RootCommand::PutPolicy { name, text }], response: MinioResponse::EmptyOk })
}

/// Handles `remove-canned-policy`.
pub(super) fn plan_remove_canned_policy(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let name = input.required_param("name")?;
    if builtin_policy_text(input.table, name).is_some() {
        return Err(minio_invalid_argument("The policy is built in and cannot be deleted."));
    }
    require_policy_text(input, name)?;
    let user_policies = input.table.rights.iter().map(|(_, rights)| &rights.policies);
    let mut attached = user_policies.chain(input.table.groups.iter().map(|group| &group.policies)).flatten();
    if attached.any(|policy| policy == name) {
        return Err(Code::XMinioIAMPolicyInUse.into());
    }
    Ok(MinioCallPlan {
        commands: vec![RootCommand::RemovePolicy { name: name.to_owned() }],
        response: MinioResponse::EmptyOk,
    })
}

/// Handles `list-canned-policies`: returns all stored and built-in policies, by name.
pub(super) fn list_canned_policies(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let stored = input.table.policies.iter().map(|policy| (policy.name.as_str(), policy.text.as_str()));
    Ok(MinioCallPlan {
        commands: Vec::new(),
        response: MinioResponse::Json(json_object(stored.chain(all_builtin_policies(input.table)))),
    })
}

/// Handles `info-canned-policy`: returns the policy document. Version 2 of the call adds its name and timestamps.
pub(super) fn get_canned_policy(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let name = input.required_param("name")?;
    let text = require_policy_text(input, name)?;
    let response = match input.params.get("v") {
        None | Some("") => text.to_owned(),
        Some("2") => {
            let mut fields = vec![("PolicyName", json!(name).to_string()), ("Policy", text.to_owned())];
            if let Some(policy) = input.table.policies.iter().find(|policy| policy.name == name) {
                fields.push(("CreateDate", json!(format_iso_8601(policy.created_ms)).to_string()));
                fields.push(("UpdateDate", json!(format_iso_8601(policy.updated_ms)).to_string()));
            }
            json_object(fields.into_iter())
        }
        Some(_) => return Err(minio_invalid_argument("The parameter v must be 2 or absent.")),
    };
    Ok(MinioCallPlan { commands: Vec::new(), response: MinioResponse::Json(response) })
}

/// Handles `set-user-or-group-policy`: replaces the set of attached policies.
pub(super) fn plan_replace_attached_policies(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let name = input.required_param("userOrGroup")?;
    let (holder, attached) = match input.params.get("isGroup") {
        Some("true") => find_holder_and_policies(input, "", name)?,
        _ => find_holder_and_policies(input, name, "")?,
    };
    let requested = input.params.get("policyName").unwrap_or_default().split(',').filter(|policy| !policy.is_empty());
    let requested: BTreeSet<&str> = requested.collect();
    check_attachment_limit(requested.len())?;
    for policy in &requested {
        require_policy_text(input, policy)?;
    }
    let missing = requested.iter().filter(|policy| !attached.iter().any(|attached| attached == *policy));
    let mut commands: Vec<_> = missing.map(|policy| attach_or_detach_command(input, &holder, policy, true)).collect();
    let count = commands.len();
    let superfluous = attached.iter().filter(|policy| !requested.contains(policy.as_str()));
    commands.extend(superfluous.map(|policy| attach_or_detach_command(input, &holder, policy, false)));
    // Attach before detaching, so that no Deny lapses in between, unless that would exceed the attachment limit.
    if attached.len() + count > MAX_ATTACHED_POLICIES {
        commands.rotate_left(count);
    }
    Ok(MinioCallPlan { commands, response: MinioResponse::EmptyOk })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PolicyAssociationRequest {
    policies: Vec<String>,
    #[serde(default)]
    user: String,
    #[serde(default)]
    group: String,
}

/// Handles `idp/builtin/policy/attach` and `.../detach`: attaches policies to a user or IAM group, or detaches them.
pub(super) fn plan_attach_or_detach_policies(
    input: &MinioCallInput<'_>,
    should_attach: bool,
) -> Result<MinioCallPlan, S3Error> {
    let PolicyAssociationRequest { policies, user, group } = input.parse_json_body()?;
    check_attachment_limit(policies.len())?;
    let (holder, attached) = find_holder_and_policies(input, &user, &group)?;
    let mut changed = BTreeSet::new();
    for policy in &policies {
        if should_attach {
            require_policy_text(input, policy)?;
        }
        if attached.contains(policy) != should_attach {
            changed.insert(policy.as_str());
        }
    }
    if changed.is_empty() {
        return Err(Code::XMinioAdminPolicyChangeAlreadyApplied.into());
    }
    check_attachment_limit(changed.len() + if should_attach { attached.len() } else { 0 })?;
    let field_name = if should_attach { "policiesAttached" } else { "policiesDetached" };
    let response = MinioResponse::EncryptedJson(
        json!({ field_name: changed, "updatedAt": format_iso_8601(now_ms()) }).to_string(),
    );
    let commands =
        changed.into_iter().map(|policy| attach_or_detach_command(input, &holder, policy, should_attach)).collect();
    Ok(MinioCallPlan { commands, response })
}

/// Handles `idp/builtin/policy-entities`: lists the policy attachments of the named entities, or all attachments if
/// none is named.
pub(super) fn list_policy_entities(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let [users, groups, policies] = ["user", "group", "policy"].map(|name| input.repeated_param(name));
    let is_all = users.is_empty() && groups.is_empty() && policies.is_empty();
    let mut user_mappings = Vec::new();
    let mut group_mappings = Vec::new();
    let mut holders_by_policy: BTreeMap<&str, [Vec<&str>; 2]> =
        policies.iter().map(|policy| (*policy, Default::default())).collect();
    let is_requested = |policy: &&'_ String| is_all || policies.contains(&policy.as_str());
    for user in input.table.users.iter().filter(|user| !user.root) {
        let attached = input.attached_policies(user);
        for policy in attached.iter().filter(is_requested) {
            holders_by_policy.entry(policy).or_default()[0].push(&user.name);
        }
        if users.contains(&user.name.as_str()) || is_all && !attached.is_empty() {
            user_mappings.push(json!({ "user": user.name, "policies": attached }));
        }
    }
    for group in &input.table.groups {
        for policy in group.policies.iter().filter(is_requested) {
            holders_by_policy.entry(policy).or_default()[1].push(&group.name);
        }
        if groups.contains(&group.name.as_str()) || is_all && !group.policies.is_empty() {
            group_mappings.push(json!({ "group": group.name, "policies": group.policies }));
        }
    }
    let holders_by_policy = holders_by_policy
        .into_iter()
        .map(|(policy, [users, groups])| json!({ "policy": policy, "users": users, "groups": groups }));
    let response = json!({
        "timestamp": format_iso_8601(now_ms()),
        "userMappings": user_mappings,
        "groupMappings": group_mappings,
        "policyMappings": holders_by_policy.collect::<Vec<_>>(),
    });
    Ok(MinioCallPlan { commands: Vec::new(), response: MinioResponse::EncryptedJson(response.to_string()) })
}

/// Returns the user or group (exactly one must be named) and its attached policies.
fn find_holder_and_policies<'a>(
    input: &MinioCallInput<'a>,
    user: &str,
    group: &str,
) -> Result<(PolicyHolderName, &'a [String]), S3Error> {
    match (user, group) {
        (name, "") if !name.is_empty() => {
            Ok((PolicyHolderName::User(name.to_owned()), input.attached_policies(input.require_non_root_user(name)?)))
        }
        ("", name) if !name.is_empty() => {
            Ok((PolicyHolderName::Group(name.to_owned()), &input.require_group(name)?.policies))
        }
        _ => Err(minio_invalid_argument("Either a user or a group must be named.")),
    }
}

/// Checks the limit on attached policies.
fn check_attachment_limit(policies: usize) -> Result<(), S3Error> {
    if policies <= MAX_ATTACHED_POLICIES {
        return Ok(());
    }
    Err(S3Error::with_message(
        Code::LimitExceeded,
        format!("At most {MAX_ATTACHED_POLICIES} policies can be attached."),
    ))
}

fn attach_or_detach_command(
    input: &MinioCallInput<'_>,
    holder: &PolicyHolderName,
    policy: &str,
    attached: bool,
) -> RootCommand {
    let builtin = builtin_policy_text(input.table, policy).is_some();
    RootCommand::Attach { holder: holder.clone(), policy: policy.to_owned(), attached, builtin }
}

/// Returns the text of an existing policy.
fn require_policy_text<'a>(input: &MinioCallInput<'a>, name: &str) -> Result<&'a str, S3Error> {
    if let Some(text) = builtin_policy_text(input.table, name) {
        return Ok(text);
    }
    let policy = input.table.policies.iter().find(|policy| policy.name == name);
    policy.map(|policy| policy.text.as_str()).ok_or_else(|| Code::XMinioAdminNoSuchPolicy.into())
}

/// Parses a stored policy, which is always valid JSON.
pub(super) fn parse_policy_json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_default()
}
