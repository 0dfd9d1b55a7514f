//! Checks that the directories hold every pool that can have objects.
//!
//! Each pool has a copy of `pool.bin`, the list of all pools. No file says which entry a pool is. But a decommissioned
//! pool normally has no objects, and one that has since been removed from MinIO's command line keeps an outdated list.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use cairn_cli_common::ranges::expand_directory_ranges;
use rmpv::ValueRef;

use crate::deployment::{MinioDisks, SYSTEM_OBJECT_HEADER};
use crate::listing::KeyListing;
use crate::message_pack::{self, as_bytes, elements, field};
use crate::metadata::UnknownFormat;
use crate::version::VersionState;

/// The key of the list among MinIO's own objects.
pub const POOL_LIST_KEY: &str = "pool.bin";

#[derive(Default)]
pub struct PoolList {
    /// The argument that names each pool on MinIO's command line.
    arguments: Vec<String>,
    /// Those of `arguments` whose pools MinIO has emptied.
    decommissioned: Vec<String>,
}

impl MinioDisks {
    /// Returns the newest list, which is empty if MinIO has stored none.
    pub(crate) fn read_pool_list(&self) -> Result<PoolList> {
        let Some(bytes) = self.read_system_object(POOL_LIST_KEY)? else { return Ok(PoolList::default()) };
        let list = message_pack::decode(bytes.strip_prefix(SYSTEM_OBJECT_HEADER).ok_or(UnknownFormat)?)?;
        let pools = elements(field(&list, "pls"));
        let argument = |pool| String::from_utf8_lossy(as_bytes(field(pool, "cl")).unwrap_or_default()).into_owned();
        let is_decommissioned = |pool| *field(field(pool, "dec"), "cmp") == ValueRef::Boolean(true);
        Ok(PoolList {
            arguments: pools.iter().map(argument).collect(),
            decommissioned: pools.iter().filter(|pool| is_decommissioned(pool)).map(argument).collect(),
        })
    }

    /// Returns a note if decommissioned pools are left out.
    ///
    /// # Errors
    /// Another pool of `list` may not be among the directories.
    pub(crate) fn ensure_has_all_pools(&self, list: &PoolList) -> Result<Option<String>> {
        let pools = self.split_into_pools();
        let is_listed = |pool: &Self| pool.read_pool_list().is_ok_and(|own| own.arguments == list.arguments);
        let listed = Vec::from_iter(pools.iter().map(is_listed));
        let total = list.arguments.len();
        if listed.iter().filter(|is_listed| **is_listed).count() >= total {
            return Ok(None);
        }
        let (mut named, mut active) = (0, 0);
        for (pool, is_listed) in pools.into_iter().zip(listed) {
            // MinIO can report a decommission as complete without having moved the objects.
            let is_decommissioned = list.decommissioned.iter().any(|argument| pool.has_drive_of(argument));
            let is_active =
                !is_decommissioned && has_objects(&Arc::new(pool)).context("cannot check that all pools are named")?;
            named += usize::from(is_active || is_listed);
            active += usize::from(is_active);
        }
        let remedy = match list.decommissioned[..] {
            [] => "name the drives of all pools",
            _ => "name the drives of all pools, also of decommissioned ones, or first start MinIO once without those",
        };
        ensure!(
            named >= total || active >= total - list.decommissioned.len(),
            "MinIO had {total} pools ({}), but these directories hold only {named} of them; {remedy}",
            list.arguments.join(" ")
        );
        Ok((named < total).then(|| format!("decommissioned pools are left out: {}", list.decommissioned.join(" "))))
    }

    /// Whether a drive is still where an argument of MinIO's says.
    fn has_drive_of(&self, argument: &str) -> bool {
        let paths = expand_directory_ranges(Path::new(argument)).unwrap_or_default();
        let mut members = self.sets.iter().flat_map(|set| &set.members);
        members.any(|member| std::path::absolute(&member.drive.path).is_ok_and(|path| paths.contains(&path)))
    }
}

fn has_objects(pool: &Arc<MinioDisks>) -> Result<bool> {
    for bucket in pool.list_buckets()? {
        let mut listing = KeyListing::start(pool.clone(), &bucket)?;
        while let Some((_, versions)) = listing.next_key()? {
            if versions.iter().any(|version| matches!(version.state, VersionState::Object(_))) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
