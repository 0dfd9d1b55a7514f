//! The cluster level that a Raft group has committed, which determines the commands it accepts.

use cairn_storage_api::meta::command::{Outcome, Rejection};
use cairn_storage_base::types::Level;

use super::{Applied, Applier};
use crate::error::MetaError;
use crate::overlay::Read;

impl Applier<'_> {
    /// Raises the cluster level that the group has committed. A lower or equal one changes nothing.
    pub(super) fn set_level(&mut self, level: Level) -> Applied<Outcome> {
        if level > self.level()? {
            self.overlay.put(self.keys.level(), &level)?;
            self.add_ledgers()?;
        }
        Ok(Outcome::Done)
    }

    /// Rejects a command that needs a cluster level that the group has not committed.
    pub(super) fn check_level(&self, needed: Level) -> Applied<()> {
        // Most commands are of level 1, and need no lookup.
        if needed > Level::V1 && needed > self.level()? {
            return Err(Rejection::LevelTooLow.into());
        }
        Ok(())
    }

    pub(super) fn level(&self) -> Result<Level, MetaError> {
        Ok(self.overlay.load(&self.keys.level())?.unwrap_or(Level::V1))
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_api::meta::command::Command;
    use cairn_storage_api::meta::query::{Answer, Query};

    use super::*;
    use crate::overlay::Overlay;
    use crate::schema::{Cf, FIRST_GENERATION, Keys, Table};
    use crate::stored::GroupState;
    use crate::testing::{Rig, dump};

    fn accepts(rig: &Rig, needed: Level) -> bool {
        let group = rig.store.group();
        let (overlay, keys) = (Overlay::new(&rig.store.db), Keys::new(group, FIRST_GENERATION));
        Applier::new(overlay, keys, group, GroupState::default()).check_level(needed).is_ok()
    }

    #[test]
    fn a_group_accepts_a_level_once_it_has_committed_it_and_never_goes_back() {
        let mut rig = Rig::new();
        assert_eq!(rig.ask(Query::Level), Answer::Level(Level::V1));
        assert!(accepts(&rig, Level::V1) && !accepts(&rig, Level::V2));
        for level in [Level::V2, Level::V2, Level::V1] {
            assert_eq!(rig.run(Command::SetLevel { level }), Ok(Outcome::Done));
            assert_eq!(rig.ask(Query::Level), Answer::Level(Level::V2));
        }
        assert!(accepts(&rig, Level::V2) && !accepts(&rig, Level(3)));
    }

    #[test]
    fn a_group_at_level_3_rejects_every_command_of_level_4_and_stores_nothing() {
        let contents = |rig: &Rig| {
            let mut records = dump(&rig.store);
            let progress = [Table::State as u8, Table::Marker as u8];
            records.retain(|(cf, key), _| {
                *cf != Cf::Operations as u8 && (*cf != Cf::General as u8 || !progress.contains(&key[0]))
            });
            records
        };
        let mut rig = Rig::with_bucket();
        rig.run(Command::SetLevel { level: Level::V3 }).unwrap();
        let before = contents(&rig);
        for command in cairn_storage_testing::level4::commands() {
            // No level allows a command to set the replication status.
            let expected =
                if matches!(command, Command::SetLabel { .. }) { Rejection::Invalid } else { Rejection::LevelTooLow };
            assert_eq!(rig.run(command.clone()), Err(expected), "{command:?}");
        }
        rig.collect_all(10, 0);
        assert_eq!(contents(&rig), before);
    }

    #[test]
    fn a_group_at_level_4_rejects_the_commands_of_level_5() {
        let mut rig = Rig::with_bucket();
        rig.run(Command::SetLevel { level: Level::V4 }).unwrap();
        for command in cairn_storage_testing::level5::commands() {
            assert_eq!(rig.run(command.clone()), Err(Rejection::LevelTooLow), "{command:?}");
        }
    }

    #[test]
    fn a_group_at_level_5_rejects_the_commands_of_level_6() {
        let mut rig = Rig::with_bucket();
        rig.run(Command::SetLevel { level: Level::V5 }).unwrap();
        for command in cairn_storage_testing::level6::commands() {
            assert_eq!(rig.run(command.clone()), Err(Rejection::LevelTooLow), "{command:?}");
        }
    }
}
