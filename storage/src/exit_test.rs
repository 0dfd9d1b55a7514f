//! A process may exit while its background threads are still closing a RocksDB.

use std::process::Command;
use std::sync::mpsc;

const DIRECTORY: &str = "CAIRN_EXIT_TEST_DIRECTORY";
const TEST: &str = "exit_test::exiting_while_databases_open_and_close_does_not_abort";

#[test]
fn exiting_while_databases_open_and_close_does_not_abort() {
    if let Some(directory) = std::env::var_os(DIRECTORY) {
        exit_while_databases_are_in_use(directory.as_ref());
    }
    if option_env!("ROCKSDB_LIB_DIR").is_none() {
        return eprintln!("skipped: only the RocksDB of scripts/build-rocksdb is safe to use during exit");
    }
    for _ in 0..20 {
        let directory = tempfile::tempdir().unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.args(["--exact", TEST]).env(DIRECTORY, directory.path()).output().unwrap();
        assert_eq!(output.status.code(), Some(42), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

fn exit_while_databases_are_in_use(directory: &std::path::Path) -> ! {
    let (opened, has_opened) = mpsc::channel();
    for number in 0..8 {
        let path = directory.join(number.to_string());
        let opened = opened.clone();
        #[expect(clippy::disallowed_methods, reason = "the test needs a real thread")]
        std::thread::spawn(move || {
            loop {
                let _database = rocksdb::DB::open_default(&path).unwrap();
                opened.send(()).unwrap();
            }
        });
    }
    drop(opened);
    assert_eq!(has_opened.iter().take(8).count(), 8);
    std::process::exit(42)
}
