//! `SimulatePrincipalPolicy`: evaluates only the policies of a user and the user's groups, ignoring bucket ownership
//! and bucket policies. Conditions see the `ContextEntries`. `cairn explain access` gives the full decision.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cairn_gateway_core::gate::{PolicyOutcome, would};
use cairn_gateway_policy::{Context, Value, parse_date_ms};
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_base::types::now_ms;

use super::input::{CallInput, identity, no_such};
use crate::form::invalid;

/// The maximum number of results (actions times resources) per request.
const MAX_RESULTS: usize = 100;

/// The maximum number of form parameters in `ContextEntries`, counting names, types and values.
const MAX_CONTEXT: usize = 300;

/// The maximum length of an action, resource or value, in bytes.
const MAX_LEN: usize = 1_024;

/// The maximum number of policy bytes to evaluate, summed over all evaluations.
const MAX_WORK: usize = 1 << 20;

pub(super) fn simulate(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let (name, arn) = input.source()?;
    let caller = identity(input.table, input.user_of_name(name)?);
    if caller.arn() != arn {
        return Err(no_such("user", arn));
    }
    let (actions, mut resources) = (input.members("ActionNames.member."), input.members("ResourceArns.member."));
    if actions.is_empty() {
        return Err(invalid("The parameter ActionNames is required."));
    }
    if resources.is_empty() {
        resources.push("*");
    }
    let too_long = |text: &&str| text.len() > MAX_LEN;
    if actions.len() * resources.len() > MAX_RESULTS || actions.iter().chain(&resources).any(too_long) {
        return Err(invalid(format!(
            "There are more than {MAX_RESULTS} action-resource pairs, or an action or resource exceeds {MAX_LEN} bytes."
        )));
    }
    let (context, values) = context(input)?;
    // Every pattern of every policy is matched against every value.
    let policies = caller.rights().user.iter().chain(&caller.rights().groups);
    let len: usize = policies.map(|policy| policy.text().len()).sum();
    if len.saturating_mul(actions.len() * resources.len() * values) > MAX_WORK {
        return Err(invalid("The user's policies are too large for this many evaluations. Simulate fewer at a time."));
    }
    document.open("EvaluationResults");
    for action in actions {
        for resource in &resources {
            let decision = match would(&caller, action, resource, &context) {
                PolicyOutcome::Allowed => "allowed",
                PolicyOutcome::Denied => "explicitDeny",
                PolicyOutcome::Nothing => "implicitDeny",
            };
            document.open("member").text("EvalActionName", action).text("EvalResourceName", resource);
            document.text("EvalDecision", decision).close();
        }
    }
    document.close().text("IsTruncated", "false");
    Ok(None)
}

/// Parses `ContextEntries`, adding the current time unless given. Also returns the largest number of values of any one
/// condition key.
fn context<'a>(input: &CallInput<'a>) -> Result<(Context<'a>, usize), S3Error> {
    let mut left = input.members("ContextEntries.member.").len();
    if left > MAX_CONTEXT {
        return Err(invalid(format!("There are too many ContextEntries. The limit is {MAX_CONTEXT}.")));
    }
    let (mut context, mut keys, mut most) = (Context::new(), Vec::new(), 1);
    while left > 0 {
        let entry = format!("ContextEntries.member.{}.ContextKey", keys.len() + 1);
        let key = input.text(&format!("{entry}Name"))?.to_ascii_lowercase();
        let kind = input.text(&format!("{entry}Type"))?;
        let texts = input.members(&format!("{entry}Values.member."));
        let of_list = kind.strip_suffix("List");
        if key.len() > MAX_LEN || keys.contains(&key) || texts.is_empty() || of_list.is_none() && texts.len() > 1 {
            return Err(invalid(format!("{entry}Name must be unique and have one value, or more for a List type.")));
        }
        for text in &texts {
            let unfit = || invalid(format!("One of {entry}Values is too long or does not match its type."));
            context.push(key.clone(), value(of_list.unwrap_or(kind), text).ok_or_else(unfit)?);
        }
        (left, most) = (left.saturating_sub(2 + texts.len()), most.max(texts.len()));
        keys.push(key);
    }
    for key in ["aws:currenttime", "aws:epochtime"] {
        if !keys.iter().any(|given| given == key) {
            context.push(key, Value::Time(now_ms()));
        }
    }
    Ok((context, most))
}

/// Parses a value of a `ContextKeyType`. Values stay strings, because conditions parse all types from strings.
fn value<'a>(kind: &str, text: &'a str) -> Option<Value<'a>> {
    let fits = match kind {
        _ if text.len() > MAX_LEN => false,
        "string" => true,
        "numeric" => text.parse().is_ok_and(f64::is_finite),
        "boolean" => text.to_ascii_lowercase().parse::<bool>().is_ok(),
        "ip" => text.parse::<std::net::IpAddr>().is_ok(),
        "date" => parse_date_ms(text).is_some(),
        "binary" => return String::from_utf8(STANDARD.decode(text).ok()?).ok().map(Value::from),
        _ => false,
    };
    fits.then(|| text.into())
}
