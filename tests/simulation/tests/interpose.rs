//! Checks that the replaced functions of the C library reach the dependencies.

#[expect(dead_code, reason = "the simulator uses the rest")]
#[path = "../src/machine/interpose.rs"]
mod interpose;

/// The length of this error decides how long a simulated message takes, so it must not vary between runs.
#[test]
fn the_error_about_a_held_rocksdb_lock_does_not_name_the_real_thread() {
    let directory = tempfile::tempdir().unwrap();
    interpose::enable_on_this_thread(1);
    let _holder = rocksdb::DB::open_default(directory.path()).unwrap();
    let error = rocksdb::DB::open_default(directory.path()).unwrap_err().into_string();
    assert!(error.contains("acquiring thread 1:"), "{error}");
}
