use cairn_storage_api::meta::command::{Command, CommandEnvelope, NewBody};

use super::*;
use crate::check::check_invariants;
use crate::schema::MetaCf;
use crate::testing::{GroupRig, START_MS, create_bucket_command, delete_objects_command, dump_records, put_command};

fn count_stored_results(rig: &GroupRig) -> usize {
    dump_records(&rig.store).keys().filter(|(cf, _)| *cf == MetaCf::Operations as u8).count()
}

#[test]
fn a_retried_operation_has_no_effect_and_returns_the_same_result() {
    let mut rig = GroupRig::with_bucket();
    let first = rig.next_envelope(put_command("k", NewBody::Empty, 0));
    let first_result = rig.apply(vec![first.clone()]);
    rig.delete_object("k").unwrap();
    rig.now += RESULT_RETENTION_MS;
    assert_eq!(rig.apply(vec![first.clone()]), first_result);
    assert!(rig.list_keys().is_empty());

    // Also within one entry, and for a rejected command.
    let refused = rig.next_envelope(Command::SealBucket { bucket: cairn_storage_base::types::BucketId(99) });
    let results = rig.apply(vec![refused.clone(), refused.clone()]);
    assert_eq!(results, [Err(Rejection::UnknownBucket), Err(Rejection::UnknownBucket)]);
    rig.apply_command(create_bucket_command(cairn_storage_base::types::BucketId(99))).unwrap();
    assert_eq!(rig.apply(vec![refused]), [Err(Rejection::UnknownBucket)]);
    check_invariants(&rig.store);
}

#[test]
fn an_operation_older_than_the_stored_results_is_rejected() {
    let mut rig = GroupRig::with_bucket();
    let old = rig.next_envelope(put_command("k", NewBody::Empty, 0));
    let recent = rig.next_envelope(delete_objects_command(&["k"]));
    let first_result = rig.apply(vec![recent.clone()]);
    rig.now += RESULT_RETENTION_MS;
    assert_eq!(rig.apply(vec![recent.clone()]), first_result);
    rig.now += 1;
    assert_eq!(rig.apply(vec![old]), [Err(Rejection::OperationTooOld)]);
    assert_eq!(rig.apply(vec![recent]), [Err(Rejection::OperationTooOld)]);
    assert!(rig.list_keys().is_empty());
}

#[test]
fn results_are_forgotten_once_their_operations_would_be_refused() {
    let mut rig = GroupRig::with_bucket();
    for _ in 0..50 {
        rig.apply_command(Command::Nothing).unwrap();
        rig.now += 1000;
    }
    assert_eq!(count_stored_results(&rig), 51);
    rig.now = START_MS + RESULT_RETENTION_MS;
    rig.apply_command(Command::Nothing).unwrap();
    assert_eq!(count_stored_results(&rig), 52);
    rig.now += 2 * EXPIRY_STEP_MS;
    let envelope = CommandEnvelope {
        operation: rig.next_operation_id(),
        command: Command::Nothing,
        judged: Vec::new(),
        author: None,
    };
    rig.apply(vec![envelope]);
    assert_eq!(count_stored_results(&rig), 2);
}
