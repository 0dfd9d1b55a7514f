//! Checks that Cairn's copy fits beside MinIO's files.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bytesize::ByteSize;
use cairn_cli_minio_disks::{DiskSurvey, allocated_bytes};
use cairn_storage::node::{PlannedBodies, PlannedDisk, PlannedObjects, ReserveRule, estimate_footprints};
use cairn_storage::types::DataLayout;

use crate::options::ProcessSettings;

/// The settings that decide how much space a copy takes.
pub struct SpaceCheck {
    layout: DataLayout,
    chunk_size: u64,
    reserve: ReserveRule,
}

/// A file system that holds data directories.
struct FileSystemBudget<'a> {
    first_directory: &'a Path,
    /// The free bytes, and those that an interrupted import has filled.
    usable_bytes: u64,
    /// With the reserve.
    needed_bytes: u64,
}

impl SpaceCheck {
    pub fn new(settings: &ProcessSettings) -> Self {
        let default = DataLayout::default();
        let failures = settings.failures.unwrap_or(default.failures);
        Self {
            layout: DataLayout { failures, redundancy: settings.redundancy.unwrap_or_default(), ..default },
            chunk_size: settings.chunk_size as u64,
            reserve: settings.reserve.map_or(ReserveRule::Scaled, ReserveRule::Fixed),
        }
    }

    /// Every file system must hold its own share. Writes could evade a full one, but it is MinIO's volume too.
    ///
    /// # Errors
    /// The data directories lack space, or cannot be measured.
    pub fn ensure_copy_fits(&self, directories: &[PathBuf], survey: &DiskSurvey) -> Result<()> {
        let mut budgets = BTreeMap::new();
        let mut disks = Vec::new();
        for directory in directories {
            let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
            let status = rustix::fs::statvfs(existing).with_context(|| existing.display().to_string())?;
            let capacity_bytes = status.f_blocks.saturating_mul(status.f_frsize);
            let reserve_bytes = self.reserve.bytes_for_capacity(capacity_bytes);
            let file_system = existing.metadata()?.dev();
            let budget = budgets.entry(file_system).or_insert(FileSystemBudget {
                first_directory: existing,
                usable_bytes: status.f_bavail.saturating_mul(status.f_frsize),
                needed_bytes: reserve_bytes,
            });
            budget.usable_bytes = budget.usable_bytes.saturating_add(allocated_bytes(directory, &|_| true));
            disks.push(PlannedDisk { file_system, capacity_bytes, reserve_bytes });
        }
        let footprints = estimate_footprints(&disks, self.layout.clone(), self.chunk_size, &plan_objects(survey));
        for (disk, bytes) in disks.iter().zip(footprints) {
            budgets
                .entry(disk.file_system)
                .and_modify(|budget| budget.needed_bytes = budget.needed_bytes.saturating_add(bytes));
        }
        let shortages = budgets.values().filter(|budget| budget.needed_bytes > budget.usable_bytes).map(|budget| {
            let missing = ByteSize(budget.needed_bytes - budget.usable_bytes);
            let directory = budget.first_directory.display();
            format!("{} free on the volume of {directory}, where {missing} is missing", ByteSize(budget.needed_bytes))
        });
        let shortages = Vec::from_iter(shortages).join(", and ");
        let remedy = if directories.len() > 2 {
            "Free or add space, choose another --redundancy,"
        } else {
            "Free or add space,"
        };
        ensure!(
            shortages.is_empty(),
            "the import of {} of objects needs about {shortages}. {remedy} or run Cairn on other disks and use \
             `cairn import minio`",
            ByteSize(survey.bytes)
        );
        Ok(())
    }
}

fn plan_objects(survey: &DiskSurvey) -> PlannedObjects {
    let bodies = survey.body_sizes.iter().map(|(class, totals)| PlannedBodies {
        len: totals.bytes / totals.count,
        count: totals.count,
        are_parts: class.is_part,
    });
    PlannedObjects { bodies: bodies.collect(), versions: survey.versions, attribute_bytes: survey.attribute_bytes }
}
