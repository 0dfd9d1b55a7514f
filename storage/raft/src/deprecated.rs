//! Released names that no other code uses.

use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::descriptors;

use crate::DiskDb;

/// Whether an error's text mentions damaged data or a deleted data file.
#[deprecated(note = "a path can match too; use `DatabaseErrorKind::is_damage`")]
pub fn is_corruption(error: &str) -> bool {
    let missing = [".sst: No such file or directory", ".blob: No such file or directory"];
    !descriptors::reports_exhaustion(error)
        && (error.contains("Corruption: ") || missing.iter().any(|text| error.contains(text)))
}

impl DiskDb {
    /// Records a read error if its text reports damage, and returns whether it does.
    #[deprecated(note = "use `record_if_damage`")]
    pub fn note_read_error(&self, error: &str) -> bool {
        self.record_if_damage(DatabaseErrorKind::from_wrapped_status(error), error)
    }
}
