//! `cairn fault`: manages the fault injection rules of a server or gateway that was started with `--allow-faults`.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::place::bucket_name;
use cairn_gateway_admin_types::faults::{RuleSpec, RuleStatus, Rules};
use cairn_gateway_admin_types::routes;
use cairn_gateway_remote::code_of;
use clap::{ArgGroup, Args, Subcommand};
use futures::future::BoxFuture;

#[derive(Debug, Subcommand)]
pub enum Fault {
    /// Add a rule that delays or fails matching S3 requests.
    ///
    /// Without --count or --probability, the rule hits every matching request until it is cleared. A request is hit by
    /// at most one rule, the oldest that applies. Anonymous requests are never hit.
    Add(Box<Add>),
    /// List the rules, and how many requests each has hit.
    List(Endpoint),
    /// Remove all rules, or one.
    Clear {
        /// The rule to remove [default: all].
        id: Option<u64>,

        #[command(flatten)]
        endpoint: Endpoint,
    },
}

const EFFECT: &str = "Effect";
const SELECTION: &str = "Requests to hit";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("effect").required(true).multiple(true)))]
pub struct Add {
    /// Return this S3 error, such as SlowDown or InternalError, instead of running the operation.
    #[arg(long, value_name = "CODE", group = "effect", help_heading = EFFECT)]
    error: Option<String>,

    /// Wait this long first, at most 10m. Can be combined with another effect.
    ///
    /// The operation may still run after the client has timed out. Clearing the rule does not end the wait.
    #[arg(long, value_name = "TIME", group = "effect", help_heading = EFFECT)]
    delay: Option<humantime::Duration>,

    /// Abort the response after this much of its body, and always before its last byte.
    #[arg(long, value_name = "SIZE", group = "effect", conflicts_with = "error", help_heading = EFFECT)]
    cut_after: Option<ByteSize>,

    /// Run the operation, so that a write is committed, and send no response.
    #[arg(long, group = "effect", conflicts_with_all = ["error", "cut_after"], help_heading = EFFECT)]
    drop_response: bool,

    /// Only these S3 operations, such as PutObject,UploadPart [default: all].
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', help_heading = SELECTION)]
    operation: Vec<String>,

    /// Only requests to this bucket.
    ///
    /// For a copy, this is the destination.
    #[arg(long, value_name = "NAME", value_parser = bucket_name, help_heading = SELECTION)]
    bucket: Option<String>,

    /// Only keys, and listings of prefixes, that start with this.
    ///
    /// The keys in the body of a batch delete are not matched.
    #[arg(long, value_name = "PREFIX", help_heading = SELECTION)]
    prefix: Option<String>,

    /// Stop after this many hits [default: no limit].
    #[arg(long, value_name = "N", help_heading = SELECTION)]
    count: Option<u64>,

    /// Hit each matching request with this probability, above 0 and at most 1 [default: 1].
    #[arg(long, value_name = "P", help_heading = SELECTION)]
    probability: Option<f64>,

    /// Seed for --probability, to repeat a sequence of hits [default: random].
    #[arg(long, value_name = "N", requires = "probability", help_heading = SELECTION)]
    seed: Option<u64>,

    #[command(flatten)]
    endpoint: Endpoint,
}

impl Add {
    /// Returns the rule in the form of the admin API, which validates it.
    fn rule(&self) -> Result<RuleSpec> {
        // JSON would turn such a number into `null`, and the rule would hit every request.
        ensure!(self.probability.is_none_or(f64::is_finite), "--probability must be above 0 and at most 1");
        Ok(RuleSpec {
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
pub fn run(command: Fault) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(command))
}

async fn run_unboxed(command: Fault) -> Result<()> {
    let result = match command {
        Fault::Add(add) => {
            let added = |rule: &RuleStatus| {
                format!("Added rule {}: {} for {}.\n", rule.id, effect(&rule.spec), scope(&rule.spec))
            };
            add.endpoint.show(routes::add_fault(&add.rule()?), added).await.map(drop)
        }
        Fault::List(endpoint) => endpoint.show(routes::faults(), render).await.map(drop),
        Fault::Clear { id, endpoint } => {
            let call = id.map_or_else(routes::clear_faults, |id| routes::remove_fault(&id.to_string()));
            let removed = |count| format!("Removed {count} {}.\n", if count == 1 { "rule" } else { "rules" });
            endpoint.show(call, |result| removed(result.removed)).await.map(drop)
        }
    };
    result.map_err(|error| {
        // The admin API's response to a route that does not exist.
        if code_of(&error) == Some("MethodNotAllowed") {
            anyhow!("fault injection is not enabled: start the server or gateway with --allow-faults")
        } else {
            error
        }
    })
}

fn render(Rules { rules }: &Rules) -> String {
    if rules.is_empty() {
        return "No fault rules.\n".to_owned();
    }
    let width = rules.iter().map(|rule| effect(&rule.spec).len()).max().unwrap_or(0);
    let row = |[id, hits, effect, scope]: [&str; 4]| format!("{id:<4}  {hits:<9}  {effect:<width$}  {scope}\n");
    let mut out = row(["ID", "HITS", "EFFECT", "REQUESTS"]);
    for RuleStatus { id, spec: rule, hits } in rules {
        let limit = rule.count.map(|count| format!("/{count}")).unwrap_or_default();
        out += &row([&id.to_string(), &format!("{hits}{limit}"), &effect(rule), &scope(rule)]);
    }
    out
}

/// Describes a rule's effect, as in `delay 2s, error SlowDown`.
fn effect(rule: &RuleSpec) -> String {
    let parts = [
        rule.delay_ms.map(|ms| format!("delay {}", humantime::format_duration(Duration::from_millis(ms)))),
        rule.error.as_ref().map(|code| format!("error {code}")),
        rule.cut_after_bytes.map(|bytes| format!("cut after {}", ByteSize(bytes))),
        rule.drop_response.then(|| "drop response".to_owned()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Describes the requests that a rule matches, as in `GetObject, bucket photos`.
fn scope(rule: &RuleSpec) -> String {
    let operations = &rule.operations;
    let parts = [
        Some(if operations.is_empty() { "all operations".to_owned() } else { operations.join(",") }),
        rule.bucket.as_ref().map(|bucket| format!("bucket {bucket}")),
        rule.prefix.as_ref().map(|prefix| format!("prefix {prefix}")),
        rule.probability.map(|probability| format!("probability {probability} (seed {})", rule.seed.unwrap_or(0))),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}
