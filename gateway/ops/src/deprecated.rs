//! The released names of renamed methods and constants. No other code in the workspace uses them.

use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::{KeyEncoding, XmlDocument};
use cairn_storage_api::meta::query::ListFrom;
use cairn_storage_api::meta::record::VersionRecord;
use cairn_storage_base::types::UserId;

use crate::bucket::list::{ListParams, ObjectListPage, OwnerNames};

impl ListParams {
    #[deprecated(note = "renamed to `position_after_marker`")]
    pub fn after_marker(&self, marker: &str) -> ListFrom {
        self.position_after_marker(marker)
    }

    #[deprecated(note = "renamed to `enable_encoding_if_needed`")]
    pub fn encode_where_needed(&mut self, query: &RequestParams, page: &ObjectListPage) {
        self.enable_encoding_if_needed(query, page);
    }

    #[deprecated(note = "renamed to `write_request_params`")]
    pub fn write_echo(&self, document: &mut XmlDocument) {
        self.write_request_params(document);
    }
}

impl ObjectListPage {
    #[deprecated(note = "renamed to `next_position`")]
    pub fn next(&self) -> Option<ListFrom> {
        self.next_position()
    }

    #[deprecated(note = "renamed to `new_document`")]
    pub fn document(&self, root: &'static str) -> XmlDocument {
        self.new_document(root)
    }

    #[deprecated(note = "renamed to `load_owner_names`")]
    pub async fn owners(&self, gateway: &Gateway) -> Result<OwnerNames, S3Error> {
        self.load_owner_names(gateway).await
    }

    #[deprecated(note = "renamed to `write_entries`")]
    pub fn write(
        &self,
        document: &mut XmlDocument,
        encoding: KeyEncoding,
        write_object: impl FnMut(&mut XmlDocument, &str, &VersionRecord),
    ) {
        self.write_entries(document, encoding, write_object);
    }
}

impl OwnerNames {
    #[deprecated(note = "renamed to `load`")]
    pub async fn of(gateway: &Gateway, ids: impl Iterator<Item = UserId>) -> Result<Self, S3Error> {
        Self::load(gateway, ids).await
    }

    #[deprecated(note = "renamed to `display_name`")]
    pub fn name(&self, id: UserId) -> Option<&str> {
        self.display_name(id)
    }

    #[deprecated(note = "renamed to `write_owner`")]
    pub fn write(&self, document: &mut XmlDocument, id: UserId) {
        self.write_owner(document, id);
    }
}
