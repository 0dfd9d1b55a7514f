//! The fault injection rules of a process that was started with `--allow-faults`. They are kept only in memory. The
//! HTTP server applies their effects.
//!
//! Only root manages the rules, and they affect only authenticated S3 operations.

use std::time::Duration;

use cairn_gateway_admin_types::faults::{FaultRuleSpec, FaultRuleStatus};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{MAX_KEY_LEN, Operation};
use cairn_gateway_protocol::table::OPERATION_TABLE;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// Maximum number of rules, including those that have already affected their `count` of requests.
const MAX_RULES: usize = 100;

/// Maximum delay of one request.
const MAX_DELAY: Duration = Duration::from_secs(600);

/// Maximum length of a bucket name, in bytes.
const MAX_BUCKET_NAME_LEN: usize = 255;

/// The way in which a request fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectedFailure {
    /// Return this error instead of running the operation.
    Error(Code),
    /// Run the operation, and abort its response after at most this many bytes of the body.
    Cut(u64),
    /// Run the operation, and send no response.
    Drop,
}

/// The effect of a rule on a request that it applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InjectedFault {
    pub rule_id: u64,
    /// How long to wait before the operation or the failure.
    pub delay: Option<Duration>,
    pub failure: Option<InjectedFailure>,
}

struct FaultRule {
    status: FaultRuleStatus,
    operations: Vec<Operation>,
    failure: Option<InjectedFailure>,
    rng: StdRng,
}

impl FaultRule {
    /// Validates `spec` and builds its rule.
    fn new(id: u64, mut spec: FaultRuleSpec) -> Result<Self, String> {
        let operations = spec.operations.iter().map(|name| parse_operation(name)).collect::<Result<_, _>>()?;
        check_filters(&spec)?;
        let failure = parse_failure(&spec)?;
        match spec.delay_ms.map(Duration::from_millis) {
            None if failure.is_none() => {
                return Err("The rule has no effect. Set error, delay_ms, cut_after_bytes or drop_response.".to_owned());
            }
            Some(delay) if delay.is_zero() || delay > MAX_DELAY => {
                return Err(format!("The delay must be from 1 ms to {} s.", MAX_DELAY.as_secs()));
            }
            _ => {}
        }
        // A generated seed is small enough for every JSON parser to read it exactly.
        spec.seed = spec.probability.map(|_| spec.seed.unwrap_or_else(|| rand::random::<u32>().into()));
        let rng = StdRng::seed_from_u64(spec.seed.unwrap_or(0));
        Ok(Self { status: FaultRuleStatus { id, spec, hits: 0 }, operations, failure, rng })
    }

    /// If the rule applies to this request, counts the request as affected and returns the fault to inject.
    fn match_and_count_hit(&mut self, operation: Operation, bucket: &str, key: &str) -> Option<InjectedFault> {
        let FaultRuleStatus { id, spec, hits } = &mut self.status;
        let is_match = (self.operations.is_empty() || self.operations.contains(&operation))
            && spec.bucket.as_deref().is_none_or(|name| name == bucket)
            && spec.prefix.as_deref().is_none_or(|prefix| key.starts_with(prefix))
            && spec.count.is_none_or(|count| *hits < count)
            // Draw last, so that other requests do not disturb a seeded sequence.
            && spec.probability.is_none_or(|probability| self.rng.random::<f64>() < probability);
        is_match.then(|| {
            *hits += 1;
            InjectedFault { rule_id: *id, delay: spec.delay_ms.map(Duration::from_millis), failure: self.failure }
        })
    }
}

fn parse_operation(name: &str) -> Result<Operation, String> {
    let operation = OPERATION_TABLE.iter().map(|row| row.operation).find(|operation| operation.as_str() == name);
    operation.ok_or_else(|| format!("Unknown operation '{name}'. Use S3's name, such as GetObject or ListObjectsV2."))
}

fn check_filters(spec: &FaultRuleSpec) -> Result<(), String> {
    let is_bad_bucket = |name: &String| name.is_empty() || name.len() > MAX_BUCKET_NAME_LEN || name.contains('/');
    if spec.bucket.as_ref().is_some_and(is_bad_bucket) {
        Err("The bucket must be a bucket's name, without a slash. Use the prefix to select keys.".to_owned())
    } else if spec.prefix.as_ref().is_some_and(|prefix| prefix.len() > MAX_KEY_LEN) {
        Err(format!("The prefix must be at most {MAX_KEY_LEN} bytes long."))
    } else if spec.count == Some(0) {
        Err("The count must be at least 1. Omit it for a rule without a limit.".to_owned())
    } else if spec.probability.is_some_and(|probability| !(probability > 0.0 && probability <= 1.0)) {
        Err("The probability must be above 0 and at most 1.".to_owned())
    } else if spec.seed.is_some() && spec.probability.is_none() {
        Err("A seed needs a probability.".to_owned())
    } else {
        Ok(())
    }
}

fn parse_failure(spec: &FaultRuleSpec) -> Result<Option<InjectedFailure>, String> {
    match (spec.error.as_deref(), spec.cut_after_bytes, spec.drop_response) {
        (None, None, false) => Ok(None),
        (Some(name), None, false) => match Code::from_name(name).filter(|code| code.status().as_u16() >= 400) {
            Some(code) => Ok(Some(InjectedFailure::Error(code))),
            None => Err(format!("Unknown error code '{name}'. Use S3's name, such as SlowDown or InternalError.")),
        },
        (None, Some(bytes), false) => Ok(Some(InjectedFailure::Cut(bytes))),
        (None, None, true) => Ok(Some(InjectedFailure::Drop)),
        _ => Err("Set only one of error, cut_after_bytes and drop_response.".to_owned()),
    }
}

/// The fault injection rules of this process.
#[derive(Default)]
pub struct FaultRules(Mutex<FaultRuleTable>);

#[derive(Default)]
struct FaultRuleTable {
    /// The rules, oldest first.
    rules: Vec<FaultRule>,
    last_id: u64,
}

impl FaultRules {
    /// Adds a rule after the existing ones.
    ///
    /// # Errors
    /// `InvalidArgument` for an invalid rule, and `LimitExceeded` if there are too many.
    pub fn add(&self, spec: FaultRuleSpec) -> Result<FaultRuleStatus, S3Error> {
        let mut table = self.0.lock();
        let rule = FaultRule::new(table.last_id + 1, spec)
            .map_err(|message| S3Error::with_message(Code::InvalidArgument, message))?;
        if table.rules.len() >= MAX_RULES {
            let message =
                format!("A process has at most {MAX_RULES} fault rules. Remove some with `cairn fault clear`.");
            return Err(S3Error::with_message(Code::LimitExceeded, message));
        }
        let status = rule.status.clone();
        table.last_id = status.id;
        table.rules.push(rule);
        Ok(status)
    }

    /// Returns the rules, oldest first.
    pub fn list(&self) -> Vec<FaultRuleStatus> {
        self.0.lock().rules.iter().map(|rule| rule.status.clone()).collect()
    }

    /// Removes the rule with this id, or all rules, and returns how many were removed.
    pub fn remove_one_or_all(&self, id: Option<u64>) -> usize {
        let rules = &mut self.0.lock().rules;
        let count_before = rules.len();
        rules.retain(|rule| id.is_some_and(|id| id != rule.status.id));
        count_before - rules.len()
    }

    /// Returns the fault of the oldest rule that applies to this request, and counts the request against that rule.
    pub fn match_and_count_hit(&self, operation: Operation, bucket: &str, key: &str) -> Option<InjectedFault> {
        self.0.lock().rules.iter_mut().find_map(|rule| rule.match_and_count_hit(operation, bucket, key))
    }
}
