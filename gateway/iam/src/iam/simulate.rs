//! `SimulatePrincipalPolicy`: evaluates only the policies of a user and the user's groups, ignoring bucket ownership
//! and bucket policies. Conditions see the `ContextEntries`. `cairn explain access` gives the full decision.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cairn_gateway_core::gate::{PolicyOutcome, simulate_caller_policies};
use cairn_gateway_policy::{ConditionContext, ConditionValue, parse_date_ms};
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_base::types::now_ms;

use super::input::{IamCallInput, build_identity, no_such_entity};
use crate::form::validation_error;

/// The maximum number of results (actions times resources) per request.
const MAX_RESULTS: usize = 100;

/// The maximum number of form parameters in `ContextEntries`, counting names, types and values.
const MAX_CONTEXT_PARAMETERS: usize = 300;

/// The maximum length of an action, resource or value, in bytes.
const MAX_VALUE_LEN: usize = 1_024;

/// The maximum number of policy bytes to evaluate, summed over all evaluations.
const MAX_EVALUATED_BYTES: usize = 1 << 20;

pub(super) fn simulate_principal_policy(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let (name, arn) = input.source_user_and_arn()?;
    let caller = build_identity(input.table, input.require_non_root_user(name)?);
    if caller.arn() != arn {
        return Err(no_such_entity("user", arn));
    }
    let actions = input.param_values_with_prefix("ActionNames.member.");
    let mut resources = input.param_values_with_prefix("ResourceArns.member.");
    if actions.is_empty() {
        return Err(validation_error("The parameter ActionNames is required."));
    }
    if resources.is_empty() {
        resources.push("*");
    }
    let too_long = |text: &&str| text.len() > MAX_VALUE_LEN;
    if actions.len() * resources.len() > MAX_RESULTS || actions.iter().chain(&resources).any(too_long) {
        return Err(validation_error(format!(
            "There are more than {MAX_RESULTS} action-resource pairs, or an action or resource exceeds {MAX_VALUE_LEN} bytes."
        )));
    }
    let (context, max_values) = parse_context_entries(input)?;
    // Every pattern of every policy is matched against every value.
    let policies = caller.rights().user.iter().chain(&caller.rights().groups);
    let policy_len: usize = policies.map(|policy| policy.text().len()).sum();
    if policy_len.saturating_mul(actions.len() * resources.len() * max_values) > MAX_EVALUATED_BYTES {
        return Err(validation_error(
            "The user's policies are too large for this many evaluations. Simulate fewer at a time.",
        ));
    }
    document.open("EvaluationResults");
    for action in actions {
        for resource in &resources {
            let decision = match simulate_caller_policies(&caller, action, resource, &context) {
                PolicyOutcome::Allowed => "allowed",
                PolicyOutcome::Denied => "explicitDeny",
                PolicyOutcome::Nothing => "implicitDeny",
            };
            document.open("member").text_element("EvalActionName", action).text_element("EvalResourceName", resource);
            document.text_element("EvalDecision", decision).close();
        }
    }
    document.close().text_element("IsTruncated", "false");
    Ok(None)
}

/// Parses `ContextEntries`, adding the current time unless given. Also returns the largest number of values of any one
/// condition key.
fn parse_context_entries<'a>(input: &IamCallInput<'a>) -> Result<(ConditionContext<'a>, usize), S3Error> {
    let mut remaining = input.param_values_with_prefix("ContextEntries.member.").len();
    if remaining > MAX_CONTEXT_PARAMETERS {
        return Err(validation_error(format!(
            "There are too many ContextEntries. The limit is {MAX_CONTEXT_PARAMETERS}."
        )));
    }
    let mut context = ConditionContext::new();
    let mut keys = Vec::new();
    let mut max_values = 1;
    while remaining > 0 {
        let entry = format!("ContextEntries.member.{}.ContextKey", keys.len() + 1);
        let key = input.required_param(&format!("{entry}Name"))?.to_ascii_lowercase();
        let kind = input.required_param(&format!("{entry}Type"))?;
        let texts = input.param_values_with_prefix(&format!("{entry}Values.member."));
        let element_type = kind.strip_suffix("List");
        if key.len() > MAX_VALUE_LEN
            || keys.contains(&key)
            || texts.is_empty()
            || element_type.is_none() && texts.len() > 1
        {
            return Err(validation_error(format!(
                "{entry}Name must be unique and have one value, or more for a List type."
            )));
        }
        for text in &texts {
            let invalid_value =
                || validation_error(format!("One of {entry}Values is too long or does not match its type."));
            context
                .push(key.clone(), parse_context_value(element_type.unwrap_or(kind), text).ok_or_else(invalid_value)?);
        }
        (remaining, max_values) = (remaining.saturating_sub(2 + texts.len()), max_values.max(texts.len()));
        keys.push(key);
    }
    for key in ["aws:currenttime", "aws:epochtime"] {
        if !keys.iter().any(|given| given == key) {
            context.push(key, ConditionValue::Time(now_ms()));
        }
    }
    Ok((context, max_values))
}

/// Parses a value of a `ContextKeyType`. Values stay strings, because conditions parse all types from strings.
fn parse_context_value<'a>(kind: &str, text: &'a str) -> Option<ConditionValue<'a>> {
    let fits = match kind {
        _ if text.len() > MAX_VALUE_LEN => false,
        "string" => true,
        "numeric" => text.parse().is_ok_and(f64::is_finite),
        "boolean" => text.to_ascii_lowercase().parse::<bool>().is_ok(),
        "ip" => text.parse::<std::net::IpAddr>().is_ok(),
        "date" => parse_date_ms(text).is_some(),
        "binary" => return String::from_utf8(STANDARD.decode(text).ok()?).ok().map(ConditionValue::from),
        _ => false,
    };
    fits.then(|| text.into())
}
