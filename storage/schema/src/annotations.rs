//! Database keys of annotations, ordered by set and then by name.

use cairn_storage_base::types::VersionId;

use super::{DbKey, KeyBuilder, KeyRange, MetaTable};

impl KeyBuilder {
    pub fn annotation(&self, set: VersionId, name: &str) -> DbKey {
        self.table_key(
            MetaTable::Annotation,
            &[&set.log_index.to_be_bytes(), &set.position.to_be_bytes(), name.as_bytes()],
        )
    }

    /// The key range of a set's annotations whose names start with `prefix`.
    pub fn annotation_prefix_range(&self, set: VersionId, prefix: &str) -> KeyRange {
        let DbKey { cf, bytes } = self.annotation(set, prefix);
        KeyRange::starting_with(cf, bytes)
    }

    /// The key that marks an annotation set whose version is gone, until garbage collection removes it. The value is
    /// the set's id.
    pub fn dead_annotations(&self, set: VersionId) -> DbKey {
        self.table_key(MetaTable::DeadAnnotations, &[&set.log_index.to_be_bytes(), &set.position.to_be_bytes()])
    }

    pub fn all_dead_annotations(&self) -> KeyRange {
        self.table_range(MetaTable::DeadAnnotations, &[])
    }
}
