//! Decides for every bucket setting whether the import copies it or names it as not copied. No I/O.

use cairn_gateway_protocol::bucket_settings::describe_setting;
use cairn_storage_api::meta::record::BucketSetting as Stored;

/// A subresource, and the text that its document must contain for the setting to count as configured.
pub type SettingProbe = (&'static str, &'static str);

/// When a setting is copied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SettingStage {
    /// Settings that protect a bucket. No objects are imported unless these are in place.
    Protective,
    /// Before the first object.
    BeforeObjects,
    /// After the objects, because these should affect future writes and not the imported copies.
    AfterObjects,
}

enum SettingTreatment {
    /// Copied if its document contains the text.
    Copied(SettingStage, &'static str),
    /// Left out, and named by the description if its document contains the text.
    Reported(&'static str, &'static str),
    /// Left out. S3 has no API for it, so it is looked for only in a Cairn source.
    ReportedFromCairn(CairnOnlySetting),
}

/// A setting that only Cairn has.
#[derive(Clone, Copy)]
pub struct CairnOnlySetting {
    /// The route below `/_cairn/`, without the bucket.
    pub route: &'static str,
    /// The field of the response that lists the setting's entries.
    pub field: &'static str,
    pub description: &'static str,
}

/// Features of a source bucket that are not settings in Cairn.
const UNSUPPORTED_FEATURES: &[(SettingProbe, &str)] = &[
    (("accelerate", ">Enabled</Status>"), "transfer acceleration"),
    (("intelligent-tiering", "<IntelligentTieringConfiguration"), "the Intelligent-Tiering configurations"),
    (("requestPayment", ">Requester<"), "Requester Pays"),
    (("uploads", "<Upload>"), "the unfinished multipart uploads"),
];

fn treatments_for(setting: Stored) -> &'static [SettingTreatment] {
    use SettingStage::{AfterObjects, BeforeObjects, Protective};
    use SettingTreatment::{Copied, Reported, ReportedFromCairn};
    match setting {
        Stored::PublicAccessBlock => &[Copied(Protective, "<PublicAccessBlockConfiguration")],
        Stored::Encryption => &[Copied(Protective, "<Rule>")],
        // Only a policy that denies protects the bucket.
        Stored::Policy => &[Copied(Protective, "\"Deny\""), Copied(BeforeObjects, "{")],
        Stored::Tagging => &[Copied(BeforeObjects, "<Tag>")],
        Stored::Cors => &[Copied(BeforeObjects, "<CORSRule>")],
        // Object Lock is enabled when the bucket is created; its rule is the default retention.
        Stored::ObjectLock | Stored::Lifecycle => &[Copied(AfterObjects, "<Rule>")],
        Stored::Notification => &[Copied(AfterObjects, "<Event>")],
        Stored::Website => &[Copied(AfterObjects, "<WebsiteConfiguration")],
        Stored::Logging => &[Copied(AfterObjects, "<LoggingEnabled>")],
        // `Settings::enable_versioning_for_import` copies the status.
        Stored::Versioning => &[
            Reported("<ExcludedPrefixes>", "the prefixes that are excluded from versioning"),
            Reported("<MfaDelete>Enabled", "MFA delete"),
        ],
        Stored::Abac => &[Reported(">Enabled</Status>", "access by the bucket's tags (ABAC)")],
        // The first grant is the owner's own, so only a second one counts.
        Stored::Acl => &[Reported("</Grant><Grant>", "the bucket's ACL")],
        Stored::Analytics => &[Reported("<AnalyticsConfiguration", "the analytics configurations")],
        Stored::Inventory => &[Reported("<InventoryConfiguration", "the inventory configurations")],
        Stored::Metrics => &[Reported("<MetricsConfiguration", "the metrics configurations")],
        Stored::OwnershipControls => &[
            Reported(">BucketOwnerPreferred<", "the object ownership BucketOwnerPreferred"),
            Reported(">ObjectWriter<", "the object ownership ObjectWriter"),
        ],
        Stored::Replication => &[Reported("<Rule>", "the replication rules")],
        Stored::Grants => {
            &[ReportedFromCairn(CairnOnlySetting { route: "grants", field: "grants", description: "the grants" })]
        }
        Stored::StorageRules => &[ReportedFromCairn(CairnOnlySetting {
            route: "admin/v1/storage-rules",
            field: "rules",
            description: "the storage rules",
        })],
        // Internal state, which the target keeps for itself.
        Stored::Keys | Stored::Listened | Stored::Fork => &[],
    }
}

/// Returns every treatment with its setting's subresource.
fn all_treatments() -> impl Iterator<Item = (Option<&'static str>, &'static SettingTreatment)> {
    Stored::ALL.into_iter().flat_map(|setting| {
        treatments_for(setting).iter().map(move |treatment| (describe_setting(setting).subresource, treatment))
    })
}

/// Returns the settings to copy at a stage, in order.
pub fn settings_to_copy(stage: SettingStage) -> Vec<SettingProbe> {
    let mut settings = Vec::from_iter(all_treatments().filter_map(|(subresource, treatment)| match *treatment {
        SettingTreatment::Copied(copy_stage, text) if copy_stage == stage => Some((subresource?, text)),
        _ => None,
    }));
    // The public access block must be in place before the policy that it restricts.
    settings.sort_by_key(|(subresource, _)| *subresource == "policy");
    settings
}

/// Returns the S3 settings that are never copied, with their descriptions, sorted by subresource.
pub fn uncopied_settings() -> Vec<(SettingProbe, &'static str)> {
    let mut settings = UNSUPPORTED_FEATURES.to_vec();
    settings.extend(all_treatments().filter_map(|(subresource, treatment)| match *treatment {
        SettingTreatment::Reported(text, description) => Some(((subresource?, text), description)),
        _ => None,
    }));
    settings.sort_unstable();
    settings
}

/// Returns Cairn's own settings that are never copied.
pub fn cairn_only_settings() -> Vec<CairnOnlySetting> {
    Vec::from_iter(all_treatments().filter_map(|(_, treatment)| match *treatment {
        SettingTreatment::ReportedFromCairn(extension) => Some(extension),
        _ => None,
    }))
}
