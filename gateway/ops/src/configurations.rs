//! Inventory, metrics and analytics configurations. A bucket can have many of each kind, identified by id. All
//! configurations of one kind are stored in one bucket setting.
//!
//! Source: API Reference, InventoryConfiguration, MetricsConfiguration, AnalyticsConfiguration.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_gateway_core::gate::Access;
use cairn_gateway_protocol::error::{Code, S3Error, unexpected, unexpected_rejection};
use cairn_gateway_protocol::xml::Content::{self, Children, Choice, OneOf, Text};
use cairn_gateway_protocol::xml::Occurs::{Any, Once, Optional};
use cairn_gateway_protocol::xml::Schema;
use cairn_storage_api::meta::record::{MAX_SETTING_LEN, Setting};
use cairn_storage_api::meta::{Command, Rejection};
use cairn_storage_base::types::UnixMillis;
use serde::{Deserialize, Serialize};

use crate::setting::setting;

/// Maximum number of configurations per kind and bucket.
const MAX_CONFIGURATIONS: usize = 1_000;

/// Maximum attempts for a change that races with other changes to the bucket's settings. Some clients send ten changes
/// concurrently.
const ATTEMPTS: usize = 16;

/// Format version, stored as the first byte of the setting.
const VERSION: u8 = 1;

/// Maximum stored bytes per configuration beyond its id and document: their lengths, and the time when its next report
/// is due.
const OVERHEAD: usize = 20;

pub struct Kind {
    pub setting: Setting,
    pub schema: Schema,
    /// The root element of the list response.
    pub list: &'static str,
}

const ID: Schema = Schema("Id", Once, Text);
const PREFIX: Schema = Schema("Prefix", Optional, Text);
const TAG: Content = Children(&[Schema("Key", Once, Text), Schema("Value", Once, Text)]);
const AND: Schema = Schema("And", Optional, Children(&[PREFIX, Schema("Tag", Any, TAG)]));
const FILTER: Schema = Schema("Filter", Optional, Choice(&[PREFIX, Schema("Tag", Optional, TAG), AND]));

pub const METRICS: Kind = Kind {
    setting: Setting::Metrics,
    schema: Schema("MetricsConfiguration", Once, Children(&[ID, FILTER])),
    list: "ListMetricsConfigurationsResult",
};

#[rustfmt::skip]
pub const ANALYTICS: Kind = Kind {
    setting: Setting::Analytics,
    schema: Schema("AnalyticsConfiguration", Once, Children(&[
        ID,
        FILTER,
        Schema("StorageClassAnalysis", Once, Children(&[Schema("DataExport", Optional, Children(&[
            Schema("OutputSchemaVersion", Once, OneOf(&["V_1"])),
            Schema("Destination", Once, Children(&[Schema("S3BucketDestination", Once, Children(&[
                Schema("Format", Once, OneOf(&["CSV"])),
                Schema("BucketAccountId", Optional, Text),
                Schema("Bucket", Once, Text),
                PREFIX,
            ]))])),
        ]))])),
    ])),
    list: "ListBucketAnalyticsConfigurationResult",
};

#[rustfmt::skip]
pub const INVENTORY: Kind = Kind {
    setting: Setting::Inventory,
    schema: Schema("InventoryConfiguration", Once, Children(&[
        ID,
        Schema("IsEnabled", Once, OneOf(&["true", "false"])),
        Schema("Filter", Optional, Children(&[PREFIX])),
        Schema("Destination", Once, Children(&[Schema("S3BucketDestination", Once, Children(&[
            Schema("AccountId", Optional, Text),
            Schema("Bucket", Once, Text),
            Schema("Format", Once, OneOf(&["CSV", "ORC", "Parquet"])),
            PREFIX,
            Schema("Encryption", Optional, Choice(&[
                Schema("SSE-S3", Optional, Children(&[])),
                Schema("SSE-KMS", Optional, Children(&[Schema("KeyId", Once, Text)])),
            ])),
        ]))])),
        Schema("Schedule", Once, Children(&[Schema("Frequency", Once, OneOf(&["Daily", "Weekly"]))])),
        Schema("IncludedObjectVersions", Once, OneOf(&["All", "Current"])),
        Schema("OptionalFields", Optional, Children(&[Schema("Field", Any, Text)])),
    ])),
    list: "ListInventoryConfigurationsResult",
};

/// One configuration in its stored form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// The XML document, which matches the schema of its kind.
    pub xml: String,
    /// For an inventory, the earliest time at which the next report may start.
    pub due_ms: UnixMillis,
}

/// Configurations by id.
pub type Configurations = BTreeMap<String, Configuration>;

impl Kind {
    /// Returns the bucket's current configurations of this kind.
    pub async fn read(&self, access: &Access) -> Result<Configurations, S3Error> {
        let Some(kept) = setting(access, self.setting).await? else { return Ok(Configurations::new()) };
        let read = kept.strip_prefix(&[VERSION]).and_then(|kept| postcard::from_bytes(kept).ok());
        read.ok_or_else(|| unexpected(self.schema.0))
    }

    /// Applies `change` to the configurations without losing concurrent changes. `change` may be called several times.
    ///
    /// # Errors
    /// Any error of `change`; `TooManyConfigurations` above 1,000 configurations or 256 KiB; `OperationAborted`.
    pub async fn change(
        &self,
        access: &Access,
        change: impl Fn(&mut Configurations) -> Result<(), S3Error>,
    ) -> Result<(), S3Error> {
        for _ in 0..ATTEMPTS {
            let mut all = self.read(access).await?;
            change(&mut all)?;
            let len: usize = all.iter().map(|(id, one)| id.len() + one.xml.len() + OVERHEAD).sum();
            if all.len() > MAX_CONFIGURATIONS || len > MAX_SETTING_LEN {
                return Err(Code::TooManyConfigurations.into());
            }
            let kept = postcard::to_extend(&all, vec![VERSION]).map_err(|_| Code::InternalError)?;
            let value = (!all.is_empty()).then(|| Bytes::from(kept));
            let command = |bucket| Command::SetBucketSetting { bucket, setting: self.setting, value: value.clone() };
            match access.submit_under(&access.found(), command).await? {
                Ok(_) => return Ok(()),
                Err(Rejection::SettingsChanged) => {}
                Err(rejection) => return Err(unexpected_rejection(rejection)),
            }
        }
        Err(Code::OperationAborted.into())
    }
}
