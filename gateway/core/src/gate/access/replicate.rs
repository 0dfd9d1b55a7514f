//! Checks that whoever puts replication rules may read what they cover, since the rules send it elsewhere.
//!
//! Future objects cannot be listed, so the check authorizes reads of sample objects: one with an arbitrary key under
//! each rule's prefix, and one for each resource and tag that a Deny statement names.

use std::collections::BTreeSet;

use cairn_gateway_protocol::acl::Acl;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::tags::{Of, Tags};
use cairn_storage_api::meta::replication::{Configuration, Rule};
use serde_json::Value;

use super::Access;
use crate::bucket::Bucket;
use crate::gate::evaluation::{self, EXISTING_TAG};

/// The most sample objects that one request may have authorized.
const MAX_SAMPLES: usize = 20_000;

/// The end of a sample key. Only a wildcard in a policy matches it.
const ARBITRARY: &str = "\u{1}any/key\u{1}";

/// The resources and object tags that Deny statements name.
#[derive(Default)]
struct Denied {
    resources: BTreeSet<String>,
    tags: BTreeSet<(String, String)>,
}

impl Denied {
    fn add(&mut self, policy: &str) {
        let policy: Value = serde_json::from_str(policy).unwrap_or_default();
        let is_deny = |statement: &&Value| statement.get("Effect").is_some_and(|effect| effect == "Deny");
        for statement in one_or_many(policy.get("Statement")).iter().filter(is_deny) {
            self.resources.extend(one_or_many(statement.get("Resource")).iter().filter_map(text));
            let operators =
                statement.get("Condition").and_then(Value::as_object).into_iter().flat_map(|all| all.values());
            for (name, values) in operators.filter_map(Value::as_object).flatten() {
                if let Some((start, key)) = name.split_at_checked(EXISTING_TAG.len())
                    && start.eq_ignore_ascii_case(EXISTING_TAG)
                {
                    let values = one_or_many(Some(values)).iter().filter_map(text);
                    self.tags.extend(values.map(|value| (key.to_owned(), value.replace(['*', '?'], "x"))));
                }
            }
        }
    }

    /// Returns keys that start with `prefix`. If a denied resource matches any such key, it matches one of these.
    fn keys<'a>(&'a self, bucket: &'a str, prefix: &'a str) -> impl Iterator<Item = String> + 'a {
        let start = format!("arn:aws:s3:::{bucket}/{prefix}");
        // The rest of a pattern, taken literally, matches that rest.
        let rests = self.resources.iter().filter_map(move |pattern| rest_after(pattern, &start));
        rests.chain([ARBITRARY]).map(move |rest| [prefix, rest].concat()).filter(|key| !key.is_empty())
    }
}

fn one_or_many(value: Option<&Value>) -> &[Value] {
    match value {
        Some(Value::Array(values)) => values,
        Some(value) => std::slice::from_ref(value),
        None => &[],
    }
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

/// Returns the end of a wildcard pattern that remains to be matched after the text `start`, unless the pattern matches
/// no text that starts so. A `*` takes up the rest of `start`.
fn rest_after<'p>(pattern: &'p str, start: &str) -> Option<&'p str> {
    let mut rest = pattern;
    for wanted in start.chars() {
        if rest.starts_with('*') {
            break;
        }
        rest = rest.strip_prefix([wanted, '?'])?;
    }
    Some(rest)
}

impl Access {
    /// Checks that the caller may read the objects and versions that the enabled rules cover, under the settings in
    /// `found`.
    ///
    /// # Errors
    /// `AccessDenied`, or `InvalidRequest` if there are too many combinations of rules and Deny statements to check.
    pub fn admit_to_replicate(&self, found: &Bucket, configuration: &Configuration) -> Result<(), S3Error> {
        let (rights, mut denied) = (self.caller.rights(), Denied::default());
        let own = rights.user.iter().chain(&rights.groups).chain(rights.narrowing.iter().flatten());
        own.map(|policy| &**policy).chain(&found.policy).for_each(|policy| denied.add(policy.text()));
        let mut samples = 0;
        for rule in configuration.rules.iter().filter(|rule| rule.enabled) {
            let tag_sets = tag_sets(rule, &denied);
            for key in denied.keys(&found.entry.name, &rule.prefix) {
                samples += tag_sets.len();
                if samples > MAX_SAMPLES {
                    let problem = "There are too many rules to check against the policies' Deny statements.";
                    return Err(S3Error::with(Code::InvalidRequest, problem));
                }
                if !tag_sets.iter().all(|tags| self.may_read_sample(found, &key, tags)) {
                    let problem =
                        format!("You are not allowed to read all objects that the rule {:?} covers.", rule.id);
                    return Err(S3Error::with(Code::AccessDenied, problem));
                }
            }
        }
        Ok(())
    }

    /// Whether the caller may read every version of an object that belongs to the bucket's owner and has no ACL.
    fn may_read_sample(&self, found: &Bucket, key: &str, tags: &Tags) -> bool {
        let (owner, acl) = (found.entry.owner, Acl::decode(None, found.entry.owner));
        ["s3:GetObject", "s3:GetObjectVersion"].into_iter().all(|action| {
            evaluation::of_object(&self.caller, action, found, (key, (owner, &acl, tags)), || self.context(), None)
        })
    }
}

/// Returns the rule's own tags, alone and with each denied tag that an object could have besides.
fn tag_sets(rule: &Rule, denied: &Denied) -> Vec<Tags> {
    let extras = denied.tags.iter().map(Some).chain([None]);
    extras.filter_map(|extra| Tags::new(Of::Object, rule.tags.iter().chain(extra).cloned().collect()).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_resource_yields_a_key_under_the_prefix_exactly_if_it_can_match_one() {
        let keys = |resource: &str| {
            let mut denied = Denied::default();
            denied.add(&format!(r#"{{"Statement": {{"Effect": "Deny", "Resource": "arn:aws:s3:::{resource}"}}}}"#));
            denied.keys("b", "logs/").filter(|key| !key.ends_with(ARBITRARY)).collect::<Vec<_>>()
        };
        assert_eq!(keys("b/logs/secret/*"), ["logs/secret/*"]);
        assert_eq!(keys("b/l?gs/one"), ["logs/one"]);
        assert_eq!(keys("b/*.key"), ["logs/*.key"]);
        assert_eq!(keys("*/private/*"), ["logs/*/private/*"]);
        for other in ["b/other/*", "c/logs/*", "b", "b/log"] {
            assert_eq!(keys(other), [""; 0], "{other}");
        }
    }
}
