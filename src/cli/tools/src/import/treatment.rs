//! Decides for every bucket setting whether the import copies it or names it as not copied. No I/O.

use cairn_gateway_protocol::bucket_settings::describe;
use cairn_storage_api::meta::record::Setting as Stored;

/// A subresource, and the text that its document must contain for the setting to count as configured.
pub type Setting = (&'static str, &'static str);

/// When a setting is copied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Settings that protect a bucket. No objects are imported unless these are in place.
    Guard,
    /// Before the first object.
    First,
    /// After the objects, because these should affect future writes and not the imported copies.
    Last,
}

enum Treatment {
    /// Copied if its document contains the text.
    Copied(Stage, &'static str),
    /// Left out, and named by the description if its document contains the text.
    Named(&'static str, &'static str),
    /// Left out. S3 has no API for it, so it is looked for only in a Cairn source.
    NamedFromCairn(Extension),
}

/// A setting that only Cairn has.
#[derive(Clone, Copy)]
pub struct Extension {
    /// The route below `/_cairn/`, without the bucket.
    pub route: &'static str,
    /// The field of the response that lists the setting's entries.
    pub field: &'static str,
    pub description: &'static str,
}

/// Features of a source bucket that are not settings in Cairn.
const FOREIGN: &[(Setting, &str)] = &[
    (("accelerate", ">Enabled</Status>"), "transfer acceleration"),
    (("intelligent-tiering", "<IntelligentTieringConfiguration"), "the Intelligent-Tiering configurations"),
    (("requestPayment", ">Requester<"), "Requester Pays"),
    (("uploads", "<Upload>"), "the unfinished multipart uploads"),
];

fn treatments(setting: Stored) -> &'static [Treatment] {
    use Stage::{First, Guard, Last};
    use Treatment::{Copied, Named, NamedFromCairn};
    match setting {
        Stored::PublicAccessBlock => &[Copied(Guard, "<PublicAccessBlockConfiguration")],
        Stored::Encryption => &[Copied(Guard, "<Rule>")],
        // Only a policy that denies protects the bucket.
        Stored::Policy => &[Copied(Guard, "\"Deny\""), Copied(First, "{")],
        Stored::Tagging => &[Copied(First, "<Tag>")],
        Stored::Cors => &[Copied(First, "<CORSRule>")],
        // Object Lock is enabled when the bucket is created; its rule is the default retention.
        Stored::ObjectLock | Stored::Lifecycle => &[Copied(Last, "<Rule>")],
        Stored::Notification => &[Copied(Last, "<Event>")],
        Stored::Website => &[Copied(Last, "<WebsiteConfiguration")],
        Stored::Logging => &[Copied(Last, "<LoggingEnabled>")],
        // `Settings::keep_versions` copies the status.
        Stored::Versioning => &[
            Named("<ExcludedPrefixes>", "the prefixes that are excluded from versioning"),
            Named("<MfaDelete>Enabled", "MFA delete"),
        ],
        Stored::Abac => &[Named(">Enabled</Status>", "access by the bucket's tags (ABAC)")],
        // The first grant is the owner's own, so only a second one counts.
        Stored::Acl => &[Named("</Grant><Grant>", "the bucket's ACL")],
        Stored::Analytics => &[Named("<AnalyticsConfiguration", "the analytics configurations")],
        Stored::Inventory => &[Named("<InventoryConfiguration", "the inventory configurations")],
        Stored::Metrics => &[Named("<MetricsConfiguration", "the metrics configurations")],
        Stored::OwnershipControls => &[
            Named(">BucketOwnerPreferred<", "the object ownership BucketOwnerPreferred"),
            Named(">ObjectWriter<", "the object ownership ObjectWriter"),
        ],
        Stored::Replication => &[Named("<Rule>", "the replication rules")],
        Stored::Grants => &[NamedFromCairn(Extension { route: "grants", field: "grants", description: "the grants" })],
        Stored::StorageRules => &[NamedFromCairn(Extension {
            route: "admin/v1/storage-rules",
            field: "rules",
            description: "the storage rules",
        })],
        // Internal state, which the target keeps for itself.
        Stored::Keys | Stored::Listened | Stored::Fork => &[],
    }
}

/// Returns every treatment with its setting's subresource.
fn all() -> impl Iterator<Item = (Option<&'static str>, &'static Treatment)> {
    Stored::ALL
        .into_iter()
        .flat_map(|setting| treatments(setting).iter().map(move |one| (describe(setting).subresource, one)))
}

/// Returns the settings to copy at a stage, in order.
pub fn copied(stage: Stage) -> Vec<Setting> {
    let mut settings = Vec::from_iter(all().filter_map(|(subresource, treatment)| match *treatment {
        Treatment::Copied(own, text) if own == stage => Some((subresource?, text)),
        _ => None,
    }));
    // The public access block must be in place before the policy that it restricts.
    settings.sort_by_key(|(subresource, _)| *subresource == "policy");
    settings
}

/// Returns the S3 settings that are never copied, with their descriptions, sorted by subresource.
pub fn named() -> Vec<(Setting, &'static str)> {
    let mut settings = FOREIGN.to_vec();
    settings.extend(all().filter_map(|(subresource, treatment)| match *treatment {
        Treatment::Named(text, description) => Some(((subresource?, text), description)),
        _ => None,
    }));
    settings.sort_unstable();
    settings
}

/// Returns Cairn's own settings that are never copied.
pub fn extensions() -> Vec<Extension> {
    Vec::from_iter(all().filter_map(|(_, treatment)| match *treatment {
        Treatment::NamedFromCairn(extension) => Some(extension),
        _ => None,
    }))
}
