//! Serves many queries from one group of an [`MetadataArchive`].

use cairn_storage_api::meta::query::{Query, QueryResponse};
use cairn_storage_base::types::GroupId;

use super::MetadataArchive;
use crate::error::MetaError;
use crate::store::GroupStore;

/// An installed group that stays open. Opening a group costs far more than a point query.
pub struct ArchiveGroupReader(GroupStore);

impl MetadataArchive {
    /// Keeps the database open for queries of `group` only.
    ///
    /// # Errors
    /// The database failed, or a record is corrupt.
    pub fn into_reader(self, group: GroupId) -> Result<ArchiveGroupReader, MetaError> {
        GroupStore::open(self.db, group).map(ArchiveGroupReader)
    }
}

impl ArchiveGroupReader {
    /// Evaluates a query. Blocks on the database.
    ///
    /// # Errors
    /// The database failed, or a record is corrupt.
    pub fn query(&self, query: &Query) -> Result<QueryResponse, MetaError> {
        self.0.query(query)
    }
}
