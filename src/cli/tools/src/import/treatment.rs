//! Decides for every bucket setting whether the import copies it or names it as not copied. No I/O.

use cairn_gateway_protocol::bucket_settings::setting_name_and_subresource;
use cairn_storage_api::meta::record::BucketSetting;

/// How to find out whether a bucket has a setting.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SettingProbe {
    pub subresource: &'static str,
    /// The text that the subresource's document must contain for the setting to count as configured.
    pub marker: &'static str,
}

impl SettingProbe {
    pub const fn new(subresource: &'static str, marker: &'static str) -> Self {
        Self { subresource, marker }
    }
}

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
    (SettingProbe::new("accelerate", ">Enabled</Status>"), "transfer acceleration"),
    (
        SettingProbe::new("intelligent-tiering", "<IntelligentTieringConfiguration"),
        "the Intelligent-Tiering configurations",
    ),
    (SettingProbe::new("requestPayment", ">Requester<"), "Requester Pays"),
    (SettingProbe::new("uploads", "<Upload>"), "the unfinished multipart uploads"),
];

fn treatments_for(setting: BucketSetting) -> &'static [SettingTreatment] {
    use SettingStage::{AfterObjects, BeforeObjects, Protective};
    use SettingTreatment::{Copied, Reported, ReportedFromCairn};
    match setting {
        BucketSetting::PublicAccessBlock => &[Copied(Protective, "<PublicAccessBlockConfiguration")],
        BucketSetting::Encryption => &[Copied(Protective, "<Rule>")],
        // Only a policy that denies protects the bucket.
        BucketSetting::Policy => &[Copied(Protective, "\"Deny\""), Copied(BeforeObjects, "{")],
        BucketSetting::Tagging => &[Copied(BeforeObjects, "<Tag>")],
        BucketSetting::Cors => &[Copied(BeforeObjects, "<CORSRule>")],
        // Object Lock is enabled when the bucket is created; its rule is the default retention.
        BucketSetting::ObjectLock | BucketSetting::Lifecycle => &[Copied(AfterObjects, "<Rule>")],
        BucketSetting::Notification => &[Copied(AfterObjects, "<Event>")],
        BucketSetting::Website => &[Copied(AfterObjects, "<WebsiteConfiguration")],
        BucketSetting::Logging => &[Copied(AfterObjects, "<LoggingEnabled>")],
        // `BucketSettingsImporter::enable_versioning_for_import` copies the status.
        BucketSetting::Versioning => &[
            Reported("<ExcludedPrefixes>", "the prefixes that are excluded from versioning"),
            Reported("<MfaDelete>Enabled", "MFA delete"),
        ],
        BucketSetting::Abac => &[Reported(">Enabled</Status>", "access by the bucket's tags (ABAC)")],
        // The first grant is the owner's own, so only a second one counts.
        BucketSetting::Acl => &[Reported("</Grant><Grant>", "the bucket's ACL")],
        BucketSetting::Analytics => &[Reported("<AnalyticsConfiguration", "the analytics configurations")],
        BucketSetting::Inventory => &[Reported("<InventoryConfiguration", "the inventory configurations")],
        BucketSetting::Metrics => &[Reported("<MetricsConfiguration", "the metrics configurations")],
        BucketSetting::OwnershipControls => &[
            Reported(">BucketOwnerPreferred<", "the object ownership BucketOwnerPreferred"),
            Reported(">ObjectWriter<", "the object ownership ObjectWriter"),
        ],
        BucketSetting::Replication => &[Reported("<Rule>", "the replication rules")],
        BucketSetting::Grants => {
            &[ReportedFromCairn(CairnOnlySetting { route: "grants", field: "grants", description: "the grants" })]
        }
        BucketSetting::StorageRules => &[ReportedFromCairn(CairnOnlySetting {
            route: "admin/v1/storage-rules",
            field: "rules",
            description: "the storage rules",
        })],
        // Internal state, which the target keeps for itself.
        BucketSetting::Keys | BucketSetting::Listened | BucketSetting::Fork => &[],
    }
}

/// Returns every treatment with its setting's subresource.
fn all_treatments() -> impl Iterator<Item = (Option<&'static str>, &'static SettingTreatment)> {
    BucketSetting::ALL.into_iter().flat_map(|setting| {
        treatments_for(setting)
            .iter()
            .map(move |treatment| (setting_name_and_subresource(setting).subresource, treatment))
    })
}

/// Returns the settings to copy at a stage, in order.
pub fn settings_to_copy(stage: SettingStage) -> Vec<SettingProbe> {
    let mut settings = Vec::from_iter(all_treatments().filter_map(|(subresource, treatment)| match *treatment {
        SettingTreatment::Copied(copy_stage, text) if copy_stage == stage => {
            Some(SettingProbe::new(subresource?, text))
        }
        _ => None,
    }));
    // The public access block must be in place before the policy that it restricts.
    settings.sort_by_key(|setting| setting.subresource == "policy");
    settings
}

/// Returns the S3 settings that are never copied, with their descriptions, sorted by subresource.
pub fn uncopied_settings() -> Vec<(SettingProbe, &'static str)> {
    let mut settings = UNSUPPORTED_FEATURES.to_vec();
    settings.extend(all_treatments().filter_map(|(subresource, treatment)| match *treatment {
        SettingTreatment::Reported(text, description) => Some((SettingProbe::new(subresource?, text), description)),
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
