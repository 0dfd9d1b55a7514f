//! The cluster level that a Raft group has committed, which determines the commands it accepts.

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_base::types::ClusterLevel;

use super::{ApplyResult, CommandApplier};
use crate::error::MetaError;
use crate::overlay::StateReader;

impl CommandApplier<'_> {
    /// Raises the cluster level that the group has committed. A lower or equal one changes nothing.
    pub(super) fn raise_level(&mut self, level: ClusterLevel) -> ApplyResult<CommandOutcome> {
        if level > self.committed_level()? {
            self.overlay.put(self.keys.cluster_level(), &level)?;
            self.recount_buckets_without_ledger()?;
        }
        Ok(CommandOutcome::Done)
    }

    /// Rejects a command that needs a cluster level that the group has not committed.
    pub(super) fn require_committed_level(&self, required: ClusterLevel) -> ApplyResult<()> {
        // Most commands are of level 1, and need no lookup.
        if required > ClusterLevel::V1 && required > self.committed_level()? {
            return Err(Rejection::LevelTooLow.into());
        }
        Ok(())
    }

    pub(super) fn committed_level(&self) -> Result<ClusterLevel, MetaError> {
        Ok(self.overlay.load(&self.keys.cluster_level())?.unwrap_or(ClusterLevel::V1))
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_api::meta::command::Command;
    use cairn_storage_api::meta::query::{Query, QueryResponse};

    use super::*;
    use crate::overlay::WriteOverlay;
    use crate::schema::{FIRST_GENERATION, KeyBuilder, MetaCf, MetaTable};
    use crate::stored::GroupState;
    use crate::testing::{GroupRig, dump_records};

    fn accepts_level(rig: &GroupRig, required: ClusterLevel) -> bool {
        let group = rig.store.group();
        let overlay = WriteOverlay::new(&rig.store.db);
        let keys = KeyBuilder::new(group, FIRST_GENERATION);
        CommandApplier::new(overlay, keys, group, GroupState::default()).require_committed_level(required).is_ok()
    }

    #[test]
    fn a_group_accepts_a_level_once_it_has_committed_it_and_never_goes_back() {
        let mut rig = GroupRig::new();
        assert_eq!(rig.query(Query::Level), QueryResponse::Level(ClusterLevel::V1));
        assert!(accepts_level(&rig, ClusterLevel::V1) && !accepts_level(&rig, ClusterLevel::V2));
        for level in [ClusterLevel::V2, ClusterLevel::V2, ClusterLevel::V1] {
            assert_eq!(rig.apply_command(Command::SetLevel { level }), Ok(CommandOutcome::Done));
            assert_eq!(rig.query(Query::Level), QueryResponse::Level(ClusterLevel::V2));
        }
        assert!(accepts_level(&rig, ClusterLevel::V2) && !accepts_level(&rig, ClusterLevel(3)));
    }

    #[test]
    fn a_group_at_level_3_rejects_every_command_of_level_4_and_stores_nothing() {
        let contents = |rig: &GroupRig| {
            let mut records = dump_records(&rig.store);
            let progress = [MetaTable::State as u8, MetaTable::Marker as u8];
            records.retain(|(cf, key), _| {
                *cf != MetaCf::Operations as u8 && (*cf != MetaCf::General as u8 || !progress.contains(&key[0]))
            });
            records
        };
        let mut rig = GroupRig::with_bucket();
        rig.apply_command(Command::SetLevel { level: ClusterLevel::V3 }).unwrap();
        let before = contents(&rig);
        for command in cairn_storage_testing::level4::commands() {
            // No level allows a command to set the replication status.
            let expected =
                if matches!(command, Command::SetLabel { .. }) { Rejection::Invalid } else { Rejection::LevelTooLow };
            assert_eq!(rig.apply_command(command.clone()), Err(expected), "{command:?}");
        }
        rig.collect_all_garbage(10, 0);
        assert_eq!(contents(&rig), before);
    }

    #[test]
    fn a_group_at_level_4_rejects_the_commands_of_level_5() {
        let mut rig = GroupRig::with_bucket();
        rig.apply_command(Command::SetLevel { level: ClusterLevel::V4 }).unwrap();
        for command in cairn_storage_testing::level5::commands() {
            assert_eq!(rig.apply_command(command.clone()), Err(Rejection::LevelTooLow), "{command:?}");
        }
    }

    #[test]
    fn a_group_at_level_7_rejects_the_commands_of_level_8() {
        let mut rig = GroupRig::with_bucket();
        rig.apply_command(Command::SetLevel { level: ClusterLevel::V7 }).unwrap();
        for command in cairn_storage_testing::level8::commands() {
            assert_eq!(rig.apply_command(command.clone()), Err(Rejection::LevelTooLow), "{command:?}");
        }
    }

    #[test]
    fn a_group_at_level_5_rejects_the_commands_of_level_6() {
        let mut rig = GroupRig::with_bucket();
        rig.apply_command(Command::SetLevel { level: ClusterLevel::V5 }).unwrap();
        for command in cairn_storage_testing::level6::commands() {
            assert_eq!(rig.apply_command(command.clone()), Err(Rejection::LevelTooLow), "{command:?}");
        }
    }
}
