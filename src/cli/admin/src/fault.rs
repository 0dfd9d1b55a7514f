//! `cairn fault`: manages the fault injection rules of a server or gateway that was started with `--allow-faults`.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::place::parse_bucket_name;
use cairn_gateway_admin_types::faults::{FaultRuleList, FaultRuleSpec, FaultRuleStatus};
use cairn_gateway_admin_types::routes;
use cairn_gateway_remote::s3_error_code;
use clap::{ArgGroup, Args, Subcommand};
use futures::future::BoxFuture;

#[derive(Debug, Subcommand)]
pub enum FaultCommand {
    /// Add a rule that delays or fails matching S3 requests.
    ///
    /// Without --count or --probability, the rule hits every matching request until it is cleared. A request is hit by
    /// at most one rule, the oldest that applies. Anonymous requests are never hit.
    Add(Box<AddFaultArgs>),
    /// List the rules, and how many requests each has hit.
    List(AdminEndpoint),
    /// Remove all rules, or one.
    Clear {
        /// The rule to remove [default: all].
        id: Option<u64>,

        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
}

const EFFECT_HEADING: &str = "Effect";
const SELECTION_HEADING: &str = "Requests to hit";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("effect").required(true).multiple(true)))]
pub struct AddFaultArgs {
    /// Return this S3 error, such as SlowDown or InternalError, instead of running the operation.
    #[arg(long, value_name = "CODE", group = "effect", help_heading = EFFECT_HEADING)]
    error: Option<String>,

    /// Wait this long first, at most 10m. Can be combined with another effect.
    ///
    /// The operation may still run after the client has timed out. Clearing the rule does not end the wait.
    #[arg(long, value_name = "TIME", group = "effect", help_heading = EFFECT_HEADING)]
    delay: Option<humantime::Duration>,

    /// Abort the response after this much of its body, and always before its last byte.
    #[arg(long, value_name = "SIZE", group = "effect", conflicts_with = "error", help_heading = EFFECT_HEADING)]
    cut_after: Option<ByteSize>,

    /// Run the operation, so that a write is committed, and send no response.
    #[arg(long, group = "effect", conflicts_with_all = ["error", "cut_after"], help_heading = EFFECT_HEADING)]
    drop_response: bool,

    /// Only these S3 operations, such as PutObject,UploadPart [default: all].
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', help_heading = SELECTION_HEADING)]
    operation: Vec<String>,

    /// Only requests to this bucket.
    ///
    /// For a copy, this is the destination.
    #[arg(long, value_name = "NAME", value_parser = parse_bucket_name, help_heading = SELECTION_HEADING)]
    bucket: Option<String>,

    /// Only keys, and listings of prefixes, that start with this.
    ///
    /// The keys in the body of a batch delete are not matched.
    #[arg(long, value_name = "PREFIX", help_heading = SELECTION_HEADING)]
    prefix: Option<String>,

    /// Stop after this many hits [default: no limit].
    #[arg(long, value_name = "N", help_heading = SELECTION_HEADING)]
    count: Option<u64>,

    /// Hit each matching request with this probability, above 0 and at most 1 [default: 1].
    #[arg(long, value_name = "P", help_heading = SELECTION_HEADING)]
    probability: Option<f64>,

    /// Seed for --probability, to repeat a sequence of hits [default: random].
    #[arg(long, value_name = "N", requires = "probability", help_heading = SELECTION_HEADING)]
    seed: Option<u64>,

    #[command(flatten)]
    endpoint: AdminEndpoint,
}

impl AddFaultArgs {
    /// Returns the rule in the form of the admin API, which validates it.
    fn to_rule_spec(&self) -> Result<FaultRuleSpec> {
        // JSON would turn such a number into `null`, and the rule would hit every request.
        ensure!(self.probability.is_none_or(f64::is_finite), "--probability must be above 0 and at most 1");
        Ok(FaultRuleSpec {
            operations: self.operation.clone(),
            bucket: self.bucket.clone(),
            prefix: self.prefix.clone(),
            count: self.count,
            probability: self.probability,
            seed: self.seed,
            delay_ms: self.delay.map(|delay| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX)),
            error: self.error.clone(),
            cut_after_bytes: self.cut_after.map(|size| size.as_u64()),
            drop_response: self.drop_response,
        })
    }
}

/// Runs `cairn fault ...`.
///
/// # Errors
/// The endpoint does not respond or does not allow faults, the caller is not root, or the rule is invalid.
#[inline(never)]
pub fn run(command: FaultCommand) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(command))
}

async fn run_unboxed(command: FaultCommand) -> Result<()> {
    let result = match command {
        FaultCommand::Add(add) => {
            let render_added = |rule: &FaultRuleStatus| {
                format!("Added rule {}: {} for {}.\n", rule.id, describe_effect(&rule.spec), describe_scope(&rule.spec))
            };
            add.endpoint.call_and_print(routes::add_fault(&add.to_rule_spec()?), render_added).await.map(drop)
        }
        FaultCommand::List(endpoint) => endpoint.call_and_print(routes::faults(), render_rules).await.map(drop),
        FaultCommand::Clear { id, endpoint } => {
            let call = id.map_or_else(routes::clear_faults, |id| routes::remove_fault(&id.to_string()));
            let render_removed = |count| format!("Removed {count} {}.\n", if count == 1 { "rule" } else { "rules" });
            endpoint.call_and_print(call, |result| render_removed(result.removed)).await.map(drop)
        }
    };
    result.map_err(|error| {
        // The admin API's response to a route that does not exist.
        if s3_error_code(&error) == Some("MethodNotAllowed") {
            anyhow!("fault injection is not enabled: start the server or gateway with --allow-faults")
        } else {
            error
        }
    })
}

fn render_rules(FaultRuleList { rules }: &FaultRuleList) -> String {
    if rules.is_empty() {
        return "No fault rules.\n".to_owned();
    }
    let width = rules.iter().map(|rule| describe_effect(&rule.spec).len()).max().unwrap_or(0);
    let row = |[id, hits, effect, scope]: [&str; 4]| format!("{id:<4}  {hits:<9}  {effect:<width$}  {scope}\n");
    let mut out = row(["ID", "HITS", "EFFECT", "REQUESTS"]);
    for FaultRuleStatus { id, spec: rule, hits } in rules {
        let limit = rule.count.map(|count| format!("/{count}")).unwrap_or_default();
        out += &row([&id.to_string(), &format!("{hits}{limit}"), &describe_effect(rule), &describe_scope(rule)]);
    }
    out
}

/// Describes a rule's effect, as in `delay 2s, error SlowDown`.
fn describe_effect(rule: &FaultRuleSpec) -> String {
    let parts = [
        rule.delay_ms.map(|ms| format!("delay {}", humantime::format_duration(Duration::from_millis(ms)))),
        rule.error.as_ref().map(|code| format!("error {code}")),
        rule.cut_after_bytes.map(|bytes| format!("cut after {}", ByteSize(bytes))),
        rule.drop_response.then(|| "drop response".to_owned()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Describes the requests that a rule matches, as in `GetObject, bucket photos`.
fn describe_scope(rule: &FaultRuleSpec) -> String {
    let operations = &rule.operations;
    let parts = [
        Some(if operations.is_empty() { "all operations".to_owned() } else { operations.join(",") }),
        rule.bucket.as_ref().map(|bucket| format!("bucket {bucket}")),
        rule.prefix.as_ref().map(|prefix| format!("prefix {prefix}")),
        rule.probability.map(|probability| format!("probability {probability} (seed {})", rule.seed.unwrap_or(0))),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}
