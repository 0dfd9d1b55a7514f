//! Inventory, metrics and analytics configurations. A bucket can have many of each kind, identified by id. All
//! configurations of one kind are stored in one bucket setting.
//!
//! Source: API Reference, InventoryConfiguration, MetricsConfiguration, AnalyticsConfiguration.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection, log_unexpected_state};
use cairn_gateway_protocol::xml::XmlContent::{self, Children, Choice, OneOf, Text};
use cairn_gateway_protocol::xml::XmlOccurs::{Any, Once, Optional};
use cairn_gateway_protocol::xml::XmlSchema;
use cairn_storage_api::meta::record::{BucketSetting, MAX_SETTING_LEN};
use cairn_storage_api::meta::{Command, Rejection};
use cairn_storage_base::types::UnixMillis;
use serde::{Deserialize, Serialize};

use crate::setting::load_bucket_setting;

/// Maximum number of configurations per kind and bucket.
const MAX_CONFIGURATIONS: usize = 1_000;

/// Maximum attempts for a change that races with other changes to the bucket's settings. Some clients send ten changes
/// concurrently.
const MAX_ATTEMPTS: usize = 16;

/// Format version, stored as the first byte of the setting.
const FORMAT_VERSION: u8 = 1;

/// Maximum stored bytes per configuration beyond its id and document: their lengths, and the time when its next report
/// is due.
const ENTRY_OVERHEAD: usize = 20;

pub struct ConfigurationKind {
    pub setting: BucketSetting,
    pub schema: XmlSchema,
    /// The root element of the list response.
    pub list_root: &'static str,
}

const ID: XmlSchema = XmlSchema("Id", Once, Text);
const PREFIX: XmlSchema = XmlSchema("Prefix", Optional, Text);
const TAG: XmlContent = Children(&[XmlSchema("Key", Once, Text), XmlSchema("Value", Once, Text)]);
const AND: XmlSchema = XmlSchema("And", Optional, Children(&[PREFIX, XmlSchema("Tag", Any, TAG)]));
const FILTER: XmlSchema = XmlSchema("Filter", Optional, Choice(&[PREFIX, XmlSchema("Tag", Optional, TAG), AND]));

pub const METRICS: ConfigurationKind = ConfigurationKind {
    setting: BucketSetting::Metrics,
    schema: XmlSchema("MetricsConfiguration", Once, Children(&[ID, FILTER])),
    list_root: "ListMetricsConfigurationsResult",
};

#[rustfmt::skip]
pub const ANALYTICS: ConfigurationKind = ConfigurationKind {
    setting: BucketSetting::Analytics,
    schema: XmlSchema("AnalyticsConfiguration", Once, Children(&[
        ID,
        FILTER,
        XmlSchema("StorageClassAnalysis", Once, Children(&[XmlSchema("DataExport", Optional, Children(&[
            XmlSchema("OutputSchemaVersion", Once, OneOf(&["V_1"])),
            XmlSchema("Destination", Once, Children(&[XmlSchema("S3BucketDestination", Once, Children(&[
                XmlSchema("Format", Once, OneOf(&["CSV"])),
                XmlSchema("BucketAccountId", Optional, Text),
                XmlSchema("Bucket", Once, Text),
                PREFIX,
            ]))])),
        ]))])),
    ])),
    list_root: "ListBucketAnalyticsConfigurationResult",
};

#[rustfmt::skip]
pub const INVENTORY: ConfigurationKind = ConfigurationKind {
    setting: BucketSetting::Inventory,
    schema: XmlSchema("InventoryConfiguration", Once, Children(&[
        ID,
        XmlSchema("IsEnabled", Once, OneOf(&["true", "false"])),
        XmlSchema("Filter", Optional, Children(&[PREFIX])),
        XmlSchema("Destination", Once, Children(&[XmlSchema("S3BucketDestination", Once, Children(&[
            XmlSchema("AccountId", Optional, Text),
            XmlSchema("Bucket", Once, Text),
            XmlSchema("Format", Once, OneOf(&["CSV", "ORC", "Parquet"])),
            PREFIX,
            XmlSchema("Encryption", Optional, Choice(&[
                XmlSchema("SSE-S3", Optional, Children(&[])),
                XmlSchema("SSE-KMS", Optional, Children(&[XmlSchema("KeyId", Once, Text)])),
            ])),
        ]))])),
        XmlSchema("Schedule", Once, Children(&[XmlSchema("Frequency", Once, OneOf(&["Daily", "Weekly"]))])),
        XmlSchema("IncludedObjectVersions", Once, OneOf(&["All", "Current"])),
        XmlSchema("OptionalFields", Optional, Children(&[XmlSchema("Field", Any, Text)])),
    ])),
    list_root: "ListInventoryConfigurationsResult",
};

/// One configuration in its stored form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredConfiguration {
    /// The XML document, which matches the schema of its kind.
    pub xml: String,
    /// For an inventory, the earliest time at which the next report may start.
    pub due_ms: UnixMillis,
}

/// Configurations by id.
pub type ConfigurationsById = BTreeMap<String, StoredConfiguration>;

impl ConfigurationKind {
    /// Returns the bucket's current configurations of this kind.
    pub async fn load_all(&self, access: &BucketAccess) -> Result<ConfigurationsById, S3Error> {
        let Some(encoded) = load_bucket_setting(access, self.setting).await? else {
            return Ok(ConfigurationsById::new());
        };
        let decoded = encoded.strip_prefix(&[FORMAT_VERSION]).and_then(|encoded| postcard::from_bytes(encoded).ok());
        decoded.ok_or_else(|| log_unexpected_state(self.schema.0))
    }

    /// Applies `update` to the configurations without losing concurrent changes. `update` may be called several times.
    ///
    /// # Errors
    /// Any error of `update`; `TooManyConfigurations` above 1,000 configurations or 256 KiB; `OperationAborted`.
    pub async fn update_with_retries(
        &self,
        access: &BucketAccess,
        change: impl Fn(&mut ConfigurationsById) -> Result<(), S3Error>,
    ) -> Result<(), S3Error> {
        for _ in 0..MAX_ATTEMPTS {
            let mut configurations = self.load_all(access).await?;
            change(&mut configurations)?;
            let len: usize = configurations
                .iter()
                .map(|(id, configuration)| id.len() + configuration.xml.len() + ENTRY_OVERHEAD)
                .sum();
            if configurations.len() > MAX_CONFIGURATIONS || len > MAX_SETTING_LEN {
                return Err(Code::TooManyConfigurations.into());
            }
            let encoded =
                postcard::to_extend(&configurations, vec![FORMAT_VERSION]).map_err(|_| Code::InternalError)?;
            let value = (!configurations.is_empty()).then(|| Bytes::from(encoded));
            let command = |bucket| Command::SetBucketSetting { bucket, setting: self.setting, value: value.clone() };
            match access.submit_unless_settings_changed(&access.loaded_bucket(), command).await? {
                Ok(_) => return Ok(()),
                Err(Rejection::SettingsChanged) => {}
                Err(rejection) => return Err(log_unexpected_rejection(rejection)),
            }
        }
        Err(Code::OperationAborted.into())
    }
}
