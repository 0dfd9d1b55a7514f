//! Database keys of annotations, ordered by set and then by name.

use cairn_storage_base::types::VersionId;

use super::{Key, KeyRange, Keys, Table};

impl Keys {
    pub fn annotation(&self, set: VersionId, name: &str) -> Key {
        self.general(Table::Annotation, &[&set.log_index.to_be_bytes(), &set.position.to_be_bytes(), name.as_bytes()])
    }

    /// The key range of a set's annotations whose names start with `prefix`.
    pub fn annotations_of(&self, set: VersionId, prefix: &str) -> KeyRange {
        let Key { cf, bytes } = self.annotation(set, prefix);
        KeyRange::starting_with(cf, bytes)
    }

    /// The key that marks an annotation set whose version is gone, until garbage collection removes it. The value is
    /// the set's id.
    pub fn dead_annotations(&self, set: VersionId) -> Key {
        self.general(Table::DeadAnnotations, &[&set.log_index.to_be_bytes(), &set.position.to_be_bytes()])
    }

    pub fn all_dead_annotations(&self) -> KeyRange {
        self.table(Table::DeadAnnotations, &[])
    }
}
