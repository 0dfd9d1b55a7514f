//! Answers many queries from one group of an [`Archive`].

use cairn_storage_api::meta::query::{Answer, Query};
use cairn_storage_base::types::GroupId;

use super::Archive;
use crate::error::MetaError;
use crate::store::GroupStore;

/// An installed group that stays open. Opening a group costs far more than a point query.
pub struct GroupReader(GroupStore);

impl Archive {
    /// Keeps the database open for queries of `group` only.
    ///
    /// # Errors
    /// The database failed, or a record is corrupt.
    pub fn into_reader(self, group: GroupId) -> Result<GroupReader, MetaError> {
        GroupStore::open(self.db, group).map(GroupReader)
    }
}

impl GroupReader {
    /// Evaluates a query. Blocks on the database.
    ///
    /// # Errors
    /// The database failed, or a record is corrupt.
    pub fn query(&self, query: &Query) -> Result<Answer, MetaError> {
        self.0.query(query)
    }
}
