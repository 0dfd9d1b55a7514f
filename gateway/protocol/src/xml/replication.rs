//! Reads, validates and writes a bucket's replication configuration.
//!
//! From cluster level 5, these elements are stored and read back without effect: an AWS account id in `Account`,
//! `AccessControlTranslation`, `Metrics`, a disabled `ReplicationTime` and disabled `SseKmsEncryptedObjects`. The
//! extension `CairnPaused` in a disabled rule keeps queueing and holds the destination's queue.
//!
//! Source: Amazon S3 API Reference, PutBucketReplication and ReplicationRule; the S3 User Guide, "Replication
//! configuration file elements".

use cairn_storage_api::meta::replication::{
    DestinationSyntax, FilterSyntax, MAX_DESTINATIONS, MAX_REPLICATION_RULES, ReplicationConfig,
    ReplicationDestination, ReplicationRule, RuleSyntax,
};
use rand::Rng;

use super::XmlContent::{self, Children, Choice, OneOf, Text};
use super::XmlOccurs::{Any, Once, Optional};
use super::{
    XmlDocument, XmlElement, XmlSchema, invalid_element_error, malformed_because, too_many_elements_error,
    trim_xml_whitespace,
};
use crate::bucket_name;
use crate::error::{Code, S3Error, invalid_argument};
use crate::tags::{TagSet, TaggedResource};

/// Maximum length of a rule id, in characters.
const MAX_ID_LEN: usize = 255;

const S3_ARN_PREFIX: &str = "arn:aws:s3:::";
const CAIRN_ARN_PREFIX: &str = "arn:cairn:replication::";

/// The classes that a rule may name. The destination decides which of them it accepts.
const STORAGE_CLASSES: &[&str] = &[
    "STANDARD",
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "GLACIER",
    "DEEP_ARCHIVE",
    "GLACIER_IR",
];

/// The names in [`ReplicationRule::extras`], which are stored. Each is the path of an element below `Rule`.
const ACCOUNT_ID: &str = "Destination/Account";
const OWNER: &str = "Destination/AccessControlTranslation/Owner";
const TIME_STATUS: &str = "Destination/ReplicationTime/Status";
const TIME_MINUTES: &str = "Destination/ReplicationTime/Time/Minutes";
const METRICS_STATUS: &str = "Destination/Metrics/Status";
const METRICS_MINUTES: &str = "Destination/Metrics/EventThreshold/Minutes";
const KMS_STATUS: &str = "SourceSelectionCriteria/SseKmsEncryptedObjects/Status";

const STATUS: XmlSchema = XmlSchema("Status", Once, OneOf(&["Enabled", "Disabled"]));
const STATUS_ONLY: XmlContent = Children(&[STATUS]);
const MINUTES: XmlContent = Children(&[XmlSchema("Minutes", Optional, Text)]);
const PREFIX: XmlSchema = XmlSchema("Prefix", Optional, Text);
const TAG: XmlContent = Children(&[XmlSchema("Key", Once, Text), XmlSchema("Value", Once, Text)]);

#[rustfmt::skip]
const SCHEMA: XmlSchema = XmlSchema("ReplicationConfiguration", Once, Children(&[
    XmlSchema("Role", Optional, Text),
    XmlSchema("Rule", Any, Children(&[
        XmlSchema("ID", Optional, Text),
        XmlSchema("Priority", Optional, Text),
        PREFIX,
        XmlSchema("Filter", Optional, Choice(&[
            PREFIX,
            XmlSchema("Tag", Optional, TAG),
            XmlSchema("And", Optional, Children(&[PREFIX, XmlSchema("Tag", Any, TAG)])),
        ])),
        STATUS,
        XmlSchema("CairnPaused", Optional, OneOf(&["true", "false"])),
        XmlSchema("SourceSelectionCriteria", Optional, Children(&[
            XmlSchema("SseKmsEncryptedObjects", Optional, STATUS_ONLY),
            XmlSchema("ReplicaModifications", Optional, STATUS_ONLY),
        ])),
        XmlSchema("ExistingObjectReplication", Optional, STATUS_ONLY),
        XmlSchema("Destination", Once, Children(&[
            XmlSchema("Bucket", Once, Text),
            XmlSchema("Account", Optional, Text),
            XmlSchema("StorageClass", Optional, OneOf(STORAGE_CLASSES)),
            XmlSchema("AccessControlTranslation", Optional, Children(&[XmlSchema("Owner", Once, OneOf(&["Destination"]))])),
            XmlSchema("EncryptionConfiguration", Optional, Children(&[XmlSchema("ReplicaKmsKeyID", Optional, Text)])),
            XmlSchema("ReplicationTime", Optional, Children(&[STATUS, XmlSchema("Time", Optional, MINUTES)])),
            XmlSchema("Metrics", Optional, Children(&[STATUS, XmlSchema("EventThreshold", Optional, MINUTES)])),
        ])),
        XmlSchema("DeleteMarkerReplication", Optional, STATUS_ONLY),
    ])),
]));

/// Parses a replication configuration. `usable_targets` lists the targets that the bucket may use.
///
/// # Errors
/// `MalformedXML`, `InvalidArgument`, `InvalidRequest`, `InvalidTag`, or `NotImplemented` for an unsupported element.
pub fn parse_replication_xml(document: &[u8], usable_targets: &[&str]) -> Result<ReplicationConfig, S3Error> {
    let root = SCHEMA.parse(document)?;
    match root.children_named("Rule").count() {
        0 => return Err(malformed_because("ReplicationConfiguration/Rule is missing")),
        count if count > MAX_REPLICATION_RULES => return Err(too_many_elements_error("Rule", MAX_REPLICATION_RULES)),
        _ => {}
    }
    let mut rules: Vec<ReplicationRule> = Vec::new();
    for element in root.children_named("Rule") {
        let rule = read_rule(element, usable_targets)?;
        rules.iter().try_for_each(|earlier| check_rules_compatible(earlier, &rule))?;
        rules.push(rule);
    }
    let configuration = ReplicationConfig { role: root.child_text("Role").to_owned(), rules };
    if configuration.destinations().len() > MAX_DESTINATIONS {
        return Err(invalid_request(format!("A bucket can replicate to at most {MAX_DESTINATIONS} destinations.")));
    }
    Ok(configuration)
}

fn read_rule(rule: &XmlElement, usable_targets: &[&str]) -> Result<ReplicationRule, S3Error> {
    let id = match rule.child_text("ID") {
        "" => hex::encode(rand::rng().random::<[u8; 16]>()),
        id if id.chars().count() > MAX_ID_LEN => {
            return Err(invalid_argument(format!("A rule's ID can have at most {MAX_ID_LEN} characters.")));
        }
        id => id.to_owned(),
    };
    let ParsedFilter { syntax: filter, prefix, tags } = read_filter(rule)?;
    let priority = rule.child("Priority").map(|priority| {
        let number =
            trim_xml_whitespace(&priority.text).parse::<i32>().map_err(|_| invalid_element_error("Rule/Priority"))?;
        u32::try_from(number).map_err(|_| invalid_argument("A rule's Priority cannot be negative."))
    });
    let delete_markers = match (filter, is_child_enabled(rule, "DeleteMarkerReplication")) {
        // The first version of the schema always replicates delete markers.
        (FilterSyntax::Legacy, None) if priority.is_none() => true,
        (FilterSyntax::Legacy, _) => {
            return Err(invalid_request(
                "A rule can have Priority and DeleteMarkerReplication only if it has a Filter.",
            ));
        }
        (_, None) => return Err(invalid_request("A rule that has a Filter must have DeleteMarkerReplication.")),
        (_, Some(true)) if !tags.is_empty() => {
            return Err(invalid_request("DeleteMarkerReplication must be Disabled in a rule that filters by tags."));
        }
        (_, Some(is_enabled)) => is_enabled,
    };
    let destination_xml = rule.child("Destination").ok_or_else(|| invalid_element_error("Rule/Destination"))?;
    let criterion = |name| rule.child("SourceSelectionCriteria").and_then(|criteria| is_child_enabled(criteria, name));
    let kms_objects = criterion("SseKmsEncryptedObjects");
    let modifications = criterion("ReplicaModifications");
    let unsupported = [
        (modifications == Some(true), "ReplicaModifications"),
        (destination_xml.child("EncryptionConfiguration").is_some(), "EncryptionConfiguration"),
        (is_child_enabled(destination_xml, "ReplicationTime") == Some(true), "ReplicationTime"),
    ];
    if let Some((_, name)) = unsupported.into_iter().find(|(is_used, _)| *is_used) {
        return Err(S3Error::with_message(Code::NotImplemented, format!("Cairn does not implement this yet: {name}")));
    }
    let (destination_form, destination) = read_destination(destination_xml, usable_targets)?;
    let existing_objects = is_child_enabled(rule, "ExistingObjectReplication");
    // Clients that do not know the element see a paused rule as disabled, and enabling it resumes it.
    let paused = rule.child_text("Status") == "Disabled" && rule.child_text("CairnPaused") == "true";
    Ok(ReplicationRule {
        id,
        priority: priority.transpose()?.unwrap_or(0),
        enabled: paused || rule.child_text("Status") == "Enabled",
        paused,
        extras: read_no_effect_elements(rule, destination_form)?,
        prefix,
        tags,
        delete_markers,
        existing_objects: existing_objects == Some(true),
        destination,
        storage_class: destination_xml.child("StorageClass").map(|class| class.text.clone()),
        form: RuleSyntax {
            filter,
            destination: destination_form,
            existing_objects: existing_objects.is_some(),
            kms_objects: kms_objects.is_some(),
            replica_modifications: modifications.is_some(),
            metrics: destination_xml.child("Metrics").is_some(),
        },
    })
}

/// Returns the elements that are switched off or request what Cairn always does, unless [`RuleSyntax`] describes them.
fn read_no_effect_elements(
    rule: &XmlElement,
    destination_form: DestinationSyntax,
) -> Result<Vec<(String, String)>, S3Error> {
    let mut extras = Vec::new();
    for path in [ACCOUNT_ID, OWNER, TIME_STATUS, TIME_MINUTES, METRICS_STATUS, METRICS_MINUTES, KMS_STATUS] {
        let Some(element) = path.split('/').try_fold(rule, |parent, name| parent.child(name)) else { continue };
        match (path, trim_xml_whitespace(&element.text)) {
            (ACCOUNT_ID, _) if destination_form == DestinationSyntax::Account => {}
            (METRICS_STATUS, "Disabled") | (KMS_STATUS, "Enabled") => {}
            (TIME_MINUTES | METRICS_MINUTES, text) if text.parse::<u16>().is_err() => {
                return Err(invalid_element_error(format!("Rule/{path}")));
            }
            (_, text) => extras.push((path.to_owned(), text.to_owned())),
        }
    }
    Ok(extras)
}

/// Returns whether the child `name` has the status `Enabled`; `None` if there is no such child.
fn is_child_enabled(parent: &XmlElement, name: &str) -> Option<bool> {
    parent.child(name).map(|child| child.child_text("Status") == "Enabled")
}

/// A filter's syntax, prefix and tags.
struct ParsedFilter {
    syntax: FilterSyntax,
    prefix: String,
    tags: Vec<(String, String)>,
}

fn read_filter(rule: &XmlElement) -> Result<ParsedFilter, S3Error> {
    let (syntax, parent) = match (rule.child("Filter"), rule.child("Prefix")) {
        (None, _) => (FilterSyntax::Legacy, rule),
        (Some(_), Some(_)) => return Err(malformed_because("a Rule cannot have both a Prefix and a Filter")),
        (Some(filter), None) => match filter.children.first() {
            None => (FilterSyntax::Empty, filter),
            Some(child) if child.name == "And" => (FilterSyntax::And, child),
            Some(child) if child.name == "Tag" => (FilterSyntax::Tag, filter),
            Some(_) => (FilterSyntax::Prefix, filter),
        },
    };
    let tags: Vec<_> = parent
        .children_named("Tag")
        .map(|tag| (tag.child_text("Key").to_owned(), tag.child_text("Value").to_owned()))
        .collect();
    // A filter that no object's tags could match is a mistake.
    TagSet::new(TaggedResource::Object, tags.clone())?;
    Ok(ParsedFilter { syntax, prefix: parent.child_text("Prefix").to_owned(), tags })
}

fn read_destination(
    destination_xml: &XmlElement,
    usable_targets: &[&str],
) -> Result<(DestinationSyntax, ReplicationDestination), S3Error> {
    let arn = trim_xml_whitespace(destination_xml.child_text("Bucket"));
    let account = destination_xml.child("Account").map(|account| trim_xml_whitespace(&account.text));
    // An AWS account id names no target: the target's keys determine the account.
    let is_account_id = |text: &str| text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit());
    let account = account.filter(|account| usable_targets.contains(account) || !is_account_id(account));
    let cairn_arn = arn.strip_prefix(CAIRN_ARN_PREFIX).and_then(|rest| rest.split_once(':'));
    let (form, target, bucket) = match (cairn_arn, arn.strip_prefix(S3_ARN_PREFIX), account) {
        (Some((target, bucket)), _, None) => (DestinationSyntax::Arn, Some(target), bucket),
        (Some(_), _, Some(_)) => {
            return Err(invalid_argument("A Destination whose ARN names the target cannot have an Account."));
        }
        (None, Some(bucket), Some(target)) => (DestinationSyntax::Account, Some(target), bucket),
        (None, Some(bucket), None) => (DestinationSyntax::Implied, None, bucket),
        (None, None, _) => {
            return Err(invalid_argument(format!(
                "A Destination's Bucket must be {S3_ARN_PREFIX}BUCKET or {CAIRN_ARN_PREFIX}TARGET:BUCKET."
            )));
        }
    };
    if !bucket_name::is_valid(bucket) {
        return Err(invalid_argument(format!("The destination {bucket:?} is not a valid bucket name.")));
    }
    let target = match (target, usable_targets) {
        (_, []) => {
            return Err(invalid_request(
                "This bucket may not use any replication target. Ask the operator to configure one.",
            ));
        }
        (None, [only]) => *only,
        (Some(target), _) if usable_targets.contains(&target) => target,
        (None, _) => {
            return Err(invalid_request(format!(
                "Name the target in the Destination's Account: one of {}.",
                usable_targets.join(", ")
            )));
        }
        (Some(target), _) => {
            let usable_targets = usable_targets.join(", ");
            return Err(invalid_request(format!(
                "This bucket has no replication target {target:?}. It may use: {usable_targets}."
            )));
        }
    };
    Ok((form, ReplicationDestination { target: target.to_owned(), bucket: bucket.to_owned() }))
}

/// Checks that two rules can be told apart, and that it is clear which one decides where both match.
fn check_rules_compatible(one: &ReplicationRule, other: &ReplicationRule) -> Result<(), S3Error> {
    let is_legacy = one.form.filter == FilterSyntax::Legacy;
    if one.id == other.id {
        return Err(invalid_argument(format!("Rule IDs must be unique, but two rules have the ID {:?}.", one.id)));
    }
    let problem = if is_legacy != (other.form.filter == FilterSyntax::Legacy) {
        "cannot be combined: either all rules have a Filter, or none"
    } else if is_legacy && (one.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&one.prefix)) {
        "have overlapping prefixes"
    } else if !is_legacy && one.priority == other.priority && one.destination == other.destination {
        "have the same destination and the same Priority"
    } else {
        return Ok(());
    };
    Err(invalid_request(format!("The rules {:?} and {:?} {problem}.", one.id, other.id)))
}

fn invalid_request(problem: impl Into<String>) -> S3Error {
    S3Error::with_message(Code::InvalidRequest, problem.into())
}

/// Writes a configuration in the form in which it was put.
pub fn replication_to_xml(configuration: &ReplicationConfig) -> XmlDocument {
    let mut document = XmlDocument::new("ReplicationConfiguration");
    document.text_element("Role", &configuration.role);
    for rule in &configuration.rules {
        write_rule(document.open("Rule"), rule);
        document.close();
    }
    document
}

fn write_rule(document: &mut XmlDocument, rule: &ReplicationRule) {
    let form = rule.form;
    let extra = |path| rule.extras.iter().find(|(extra_path, _)| extra_path == path).map(|(_, text)| text.as_str());
    document.text_element("ID", &rule.id);
    if form.filter == FilterSyntax::Legacy {
        document.text_element("Prefix", &rule.prefix);
    } else {
        write_filter(document.display_element("Priority", rule.priority).open("Filter"), rule);
        document.close();
    }
    document.unescaped_element("Status", status_name(rule.enabled && !rule.paused));
    document.optional_element("CairnPaused", rule.paused.then_some("true"));
    if form.kms_objects || form.replica_modifications {
        document.open("SourceSelectionCriteria");
        write_status_element(
            document,
            "SseKmsEncryptedObjects",
            form.kms_objects.then_some(extra(KMS_STATUS).is_none()),
        );
        write_status_element(document, "ReplicaModifications", form.replica_modifications.then_some(false));
        document.close();
    }
    let existing_objects = (form.existing_objects || rule.existing_objects).then_some(rule.existing_objects);
    write_status_element(document, "ExistingObjectReplication", existing_objects);
    let ReplicationDestination { target, bucket } = &rule.destination;
    let arn = match form.destination {
        DestinationSyntax::Arn => format!("{CAIRN_ARN_PREFIX}{target}:{bucket}"),
        DestinationSyntax::Account | DestinationSyntax::Implied => format!("{S3_ARN_PREFIX}{bucket}"),
    };
    let account = (form.destination == DestinationSyntax::Account).then_some(target.as_str());
    document
        .open("Destination")
        .text_element("Bucket", &arn)
        .optional_element("Account", account.or(extra(ACCOUNT_ID)));
    document.optional_element("StorageClass", rule.storage_class.as_deref());
    if let Some(owner) = extra(OWNER) {
        document.open("AccessControlTranslation").text_element("Owner", owner).close();
    }
    let metrics = extra(METRICS_STATUS).or(form.metrics.then_some("Disabled"));
    for (name, status, limit, minutes) in [
        ("ReplicationTime", extra(TIME_STATUS), "Time", extra(TIME_MINUTES)),
        ("Metrics", metrics, "EventThreshold", extra(METRICS_MINUTES)),
    ] {
        let Some(status) = status else { continue };
        document.open(name).text_element("Status", status);
        if let Some(minutes) = minutes {
            document.open(limit).text_element("Minutes", minutes).close();
        }
        document.close();
    }
    document.close();
    write_status_element(
        document,
        "DeleteMarkerReplication",
        (form.filter != FilterSyntax::Legacy).then_some(rule.delete_markers),
    );
}

fn write_filter(document: &mut XmlDocument, rule: &ReplicationRule) {
    let is_and = rule.form.filter == FilterSyntax::And;
    if is_and {
        document.open("And");
    }
    if rule.form.filter == FilterSyntax::Prefix || !rule.prefix.is_empty() {
        document.text_element("Prefix", &rule.prefix);
    }
    for (key, value) in &rule.tags {
        document.open("Tag").text_element("Key", key).text_element("Value", value).close();
    }
    if is_and {
        document.close();
    }
}

fn write_status_element(document: &mut XmlDocument, name: &'static str, is_enabled: Option<bool>) {
    if let Some(is_enabled) = is_enabled {
        document.open(name).unescaped_element("Status", status_name(is_enabled)).close();
    }
}

fn status_name(is_enabled: bool) -> &'static str {
    if is_enabled { "Enabled" } else { "Disabled" }
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::{BucketId, UserId};

    use super::*;

    /// Returns a rule with the shorthands `ON` and `OFF` for a status, and `TO` for a destination.
    fn expand(rule: &str) -> String {
        let rule = rule.replace("TO", "<Destination><Bucket>arn:aws:s3:::bbb</Bucket></Destination>");
        let rule = rule.replace("ON", "<Status>Enabled</Status>").replace("OFF", "<Status>Disabled</Status>");
        format!("<Rule>{rule}</Rule>")
    }

    fn read(rules: &[String], usable_targets: &[&str]) -> Result<ReplicationConfig, Code> {
        let rules: String = rules.iter().map(|rule| expand(rule)).collect();
        let document = format!("<ReplicationConfiguration><Role>r</Role>{rules}</ReplicationConfiguration>");
        parse_replication_xml(document.as_bytes(), usable_targets).map_err(|error| error.code)
    }

    fn rule_to_bucket(bucket: &str, rest: &str) -> String {
        let markers = "<DeleteMarkerReplication>ON</DeleteMarkerReplication>";
        format!("<Filter/>ON<Destination><Bucket>{bucket}</Bucket>{rest}</Destination>{markers}")
    }

    #[test]
    fn every_form_of_rule_is_written_as_it_was_read() {
        let tag = "<Tag><Key>k</Key><Value>v</Value></Tag>";
        let filtered = |filter: &str, middle: &str| {
            let markers = "<DeleteMarkerReplication>OFF</DeleteMarkerReplication>";
            format!("<ID>a</ID><Priority>3</Priority><Filter>{filter}</Filter>ON{middle}{markers}")
        };
        for rule in [
            "<ID>a</ID><Prefix>p&amp;</Prefix>OFFTO".to_owned(),
            "<ID>a</ID><Prefix>p</Prefix>OFF<CairnPaused>true</CairnPaused>TO".to_owned(),
            filtered("", "<ExistingObjectReplication>OFF</ExistingObjectReplication>TO"),
            filtered("<Prefix></Prefix>", "<Destination><Bucket>arn:cairn:replication::t:bbb</Bucket></Destination>"),
            filtered(
                tag,
                "<SourceSelectionCriteria><SseKmsEncryptedObjects>ON</SseKmsEncryptedObjects><ReplicaModifications>OFF\
                 </ReplicaModifications></SourceSelectionCriteria>TO",
            ),
            filtered(
                &format!("<And><Prefix>p</Prefix>{tag}</And>"),
                "<Destination><Bucket>arn:aws:s3:::bbb</Bucket><Account>t</Account><StorageClass>GLACIER</StorageClass>\
                 <Metrics>OFF</Metrics></Destination>",
            ),
        ] {
            let written = replication_to_xml(&read(std::slice::from_ref(&rule), &["t"]).unwrap()).finish();
            assert!(written.contains(&expand(&rule)), "{written}");
        }
    }

    #[test]
    fn a_rule_without_a_filter_replicates_delete_markers() {
        assert!(read(&["ONTO".to_owned()], &["t"]).unwrap().rules[0].delete_markers);
    }

    #[test]
    fn the_target_is_named_or_the_only_usable_one() {
        let target = |rule: String, usable_targets| {
            read(&[rule], usable_targets).map(|read| read.rules[0].destination.target.clone())
        };
        assert_eq!(target(rule_to_bucket("arn:aws:s3:::bbb", ""), &["t"]), Ok("t".to_owned()));
        assert_eq!(target(rule_to_bucket("arn:aws:s3:::bbb", "<Account>u</Account>"), &["t", "u"]), Ok("u".to_owned()));
        assert_eq!(target(rule_to_bucket("arn:aws:s3:::bbb", ""), &["t", "u"]), Err(Code::InvalidRequest));
        assert_eq!(target(rule_to_bucket("arn:aws:s3:::bbb", ""), &[]), Err(Code::InvalidRequest));
        assert_eq!(target(rule_to_bucket("arn:cairn:replication::u:bbb", ""), &["t"]), Err(Code::InvalidRequest));
        assert_eq!(target(rule_to_bucket("arn:aws:s3:::b/../c", ""), &["t"]), Err(Code::InvalidArgument));
    }

    #[test]
    fn an_approval_holds_for_one_source_and_destination_and_is_not_in_the_document() {
        let plain =
            read(&[rule_to_bucket("arn:aws:s3:::bbb", ""), rule_to_bucket("arn:aws:s3:::ccc", "")], &["t"]).unwrap();
        let approved = &plain.rules[0].destination;
        let other = &plain.rules[1].destination;
        let mut rules = plain.clone();
        let source = (BucketId(1), UserId([1; 16]));
        rules.approve(source, approved);
        let rules = ReplicationConfig::decode(&rules.encode()).unwrap();
        assert!(rules.is_approved(source, approved) && !rules.is_approved(source, other));
        assert!(!rules.is_approved((BucketId(2), source.1), approved));
        assert!(!rules.is_approved((source.0, UserId([2; 16])), approved));
        assert_eq!(replication_to_xml(&rules).finish(), replication_to_xml(&plain).finish());
    }

    #[test]
    fn rules_and_destinations_are_bounded() {
        let many = |count| {
            (0..count).map(|number| rule_to_bucket(&format!("arn:aws:s3:::bbb{number}"), "")).collect::<Vec<_>>()
        };
        assert!(read(&many(MAX_DESTINATIONS), &["t"]).is_ok());
        assert_eq!(read(&many(MAX_DESTINATIONS + 1), &["t"]), Err(Code::InvalidRequest));
        assert_eq!(read(&many(MAX_REPLICATION_RULES + 1), &["t"]), Err(Code::MalformedXML));
        assert_eq!(read(&[], &["t"]), Err(Code::MalformedXML));
    }
}
