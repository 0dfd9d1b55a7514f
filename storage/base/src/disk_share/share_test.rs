use std::cell::Cell;

use futures::future::join_all;
use tokio::time::sleep;

use super::*;

const RUN_FOR: Duration = Duration::from_secs(30);
const MIB: usize = 1 << 20;

/// Returns the fraction of a disk's time that 32 background readers get, beside `clients` that each pause for `pause`.
async fn background_share(priority: Priority, clients: usize, pause: Duration, per_mebibyte: Duration) -> f64 {
    let (share, head, used) = (DiskShare::default(), tokio::sync::Mutex::new(()), Cell::new(Duration::ZERO));
    let read = async |mebibytes: u32| {
        let time = per_mebibyte * (mebibytes + 1);
        let work = || async {
            let _head = head.lock().await;
            sleep(time).await;
        };
        share.run(Io::Read(mebibytes as usize * MIB), work).await.unwrap();
        time
    };
    let client = async |_| loop {
        read(1).await;
        sleep(pause).await;
    };
    let background = async |_| loop {
        let time = priority.scope(read(2)).await;
        used.set(used.get() + time);
    };
    let all = futures::future::join(join_all((0..clients).map(client)), join_all((0..32).map(background)));
    assert!(timeout(RUN_FOR, all).await.is_err());
    used.get().div_duration_f64(RUN_FOR)
}

#[tokio::test(start_paused = true)]
async fn background_work_gets_its_share_of_a_fast_or_slow_disk_under_any_load() {
    for priority in [Priority::Low, Priority::Repair, Priority::Urgent] {
        for (clients, pause_ms) in [(1, 100), (4, 0), (8, 0)] {
            for speed in [1, 7].map(Duration::from_millis) {
                let got = background_share(priority, clients, Duration::from_millis(pause_ms), speed).await;
                assert!((got - priority.share()).abs() < 0.06, "{priority:?}, {clients} clients, {speed:?}: {got}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn background_work_gets_all_of_a_disk_that_clients_rarely_use() {
    for clients in [0, 1] {
        let got = background_share(Priority::Low, clients, Duration::from_secs(5), Duration::from_millis(7)).await;
        assert!(got > 0.95, "{got}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_operation_times_out_and_delays_neither_clients_nor_later_work() {
    let (share, io, started) = (DiskShare::default(), Io::Read(8 * MIB), Instant::now());
    let hung = Priority::Repair.scope(share.run(io, std::future::pending::<()>));
    let client = share.run(io, || async { started.elapsed() });
    assert_eq!(tokio::join!(hung, client), (Err(Congested), Ok(Duration::ZERO)));
    assert_eq!(Priority::Repair.scope(share.run(io, || async { started.elapsed() })).await, Ok(TIMEOUT));
}

#[tokio::test(start_paused = true)]
async fn a_repair_overtakes_a_queue_of_verifications() {
    let (share, started) = (DiskShare::default(), Instant::now());
    let read = async |priority: Priority| {
        priority.scope(share.run(Io::Read(8 * MIB), || sleep(Duration::from_secs(1)))).await.unwrap();
        started.elapsed().as_secs()
    };
    let (_, repaired) = tokio::join!(join_all([Priority::Low; 10].map(&read)), read(Priority::Repair));
    assert_eq!(repaired, 3);
}
