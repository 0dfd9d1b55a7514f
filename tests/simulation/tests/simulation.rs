//! Runs a few seeds and every script.

use std::process::Command;

/// Returns the output of a run that passes.
fn simulate(arguments: &str) -> String {
    let run = Command::new(env!("CARGO_BIN_EXE_simulate")).args(arguments.split(' ')).output();
    let output = run.unwrap_or_else(|error| panic!("the simulator does not start: {error}"));
    let [history, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    assert!(output.status.success(), "simulate {arguments}\n{history}{errors}");
    history
}

#[test]
fn a_seed_replays_identically_and_another_seed_differs() {
    let digest = |seed: &str| simulate(&format!("{seed} --nodes 3 --rounds 1")).rsplit(' ').next().map(str::to_owned);
    let first = digest("1");
    assert_eq!(digest("1 -vv"), first);
    assert_ne!(digest("4"), first);
}

#[test]
fn four_nodes_recover_from_random_faults() {
    simulate("3 --nodes 4 --rounds 2");
}

#[test]
fn six_nodes_recover_from_random_faults() {
    simulate("4 --nodes 6 --rounds 1");
}

#[test]
fn a_new_node_that_restarts_before_it_saves_the_map_still_joins() {
    simulate("1 --script new-node-restarts");
}

#[test]
fn a_disk_that_hangs_while_it_gets_a_voter_is_reopened() {
    simulate("1 --script new-voter-hangs");
}

#[test]
fn a_new_disk_that_hangs_while_its_node_joins_is_registered() {
    simulate("1 --script new-disk-hangs");
}

#[test]
fn requests_succeed_while_a_leader_is_behind_a_firewall() {
    simulate("1 --script leader-is-firewalled");
}

#[test]
fn a_leader_that_is_cut_off_with_a_gateway_serves_no_stale_read() {
    simulate("1 --script leader-is-cut-off");
}

#[test]
fn a_gateway_leaves_a_seed_that_is_cut_off_from_the_other_nodes() {
    simulate("1 --script seed-is-cut-off");
}

#[test]
fn a_voter_that_missed_the_log_catches_up_from_a_snapshot() {
    simulate("1 --script voter-needs-snapshot");
}

#[test]
fn a_snapshot_continues_after_an_outage() {
    simulate("1 --script snapshot-is-interrupted");
}

#[test]
fn a_commit_that_was_paused_until_its_chunk_was_swept_is_rejected() {
    simulate("1 --script commit-after-sweep");
}

#[test]
fn slow_transfers_keep_their_chunks_during_early_collection() {
    simulate("1 --script slow-transfers");
}

#[test]
fn a_voter_without_space_for_a_snapshot_beside_its_state_is_replaced() {
    simulate("1 --script snapshot-does-not-fit");
}

#[test]
fn deleting_objects_frees_the_disk_of_a_voter_that_is_too_full_to_store_the_deletions() {
    simulate("1 --script voter-is-full");
}

/// The suites recognize `in_full_` only within a module.
mod early {
    use super::simulate;

    #[test]
    fn in_full_uploads_of_deleted_contents_keep_their_chunks_during_early_collection() {
        simulate("1 --script duplicate-uploads");
    }

    #[test]
    fn in_full_objects_that_recover_brings_back_have_their_chunks() {
        simulate("1 --script recover-undoes-deletions");
    }

    #[test]
    fn in_full_recover_refuses_a_full_voter_that_lacks_swept_deletions() {
        simulate("1 --script full-voter-survives-alone");
    }

    #[test]
    fn in_full_deletes_go_on_when_a_disk_fills_up_while_another_voter_is_down() {
        simulate("1 --script full-voter-is-needed");
    }

    #[test]
    fn in_full_ten_seeds_pass_under_constant_early_collection() {
        simulate("1 --seeds 10 --early");
    }
}

mod snapshot {
    #[test]
    fn in_full_a_snapshot_is_abandoned_in_a_long_outage_and_its_spool_is_removed() {
        super::simulate("1 --script snapshot-is-abandoned");
    }
}

mod hour {
    #[test]
    fn in_full_service_returns_without_a_restart_after_an_hour_of_each_temporary_fault() {
        super::simulate("0 --seeds 30 --hour --rounds 0 --coverage");
    }
}

mod replay {
    #[test]
    fn in_full_fifty_seeds_replay_identically_and_reach_the_rare_paths() {
        super::simulate("1 --seeds 50 --replay --coverage");
    }
}
