use std::cell::Cell;

use futures::future::join_all;
use tokio::time::sleep;

use super::*;

const RUN_DURATION: Duration = Duration::from_secs(30);
const MIB: usize = 1 << 20;

/// Returns the fraction of a disk's time that 32 background readers get, beside `clients` that each pause for `pause`.
async fn measure_background_share(
    priority: IoPriority,
    clients: usize,
    pause: Duration,
    per_mebibyte: Duration,
) -> f64 {
    let scheduler = DiskScheduler::default();
    let head = tokio::sync::Mutex::new(());
    let used = Cell::new(Duration::ZERO);
    let read = async |mebibytes: u32| {
        let time = per_mebibyte * (mebibytes + 1);
        let work = || async {
            let _head = head.lock().await;
            sleep(time).await;
        };
        scheduler.run_io(DiskIo::Read(mebibytes as usize * MIB), work).await.unwrap();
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
    assert!(timeout(RUN_DURATION, all).await.is_err());
    used.get().div_duration_f64(RUN_DURATION)
}

#[tokio::test(start_paused = true)]
async fn background_work_gets_its_share_of_a_fast_or_slow_disk_under_any_load() {
    for priority in [IoPriority::Low, IoPriority::Repair, IoPriority::Urgent] {
        for (clients, pause_ms) in [(1, 100), (4, 0), (8, 0)] {
            for speed in [1, 7].map(Duration::from_millis) {
                let fraction =
                    measure_background_share(priority, clients, Duration::from_millis(pause_ms), speed).await;
                assert!(
                    (fraction - priority.disk_time_fraction()).abs() < 0.06,
                    "{priority:?}, {clients} clients, {speed:?}: {fraction}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn background_work_gets_all_of_a_disk_that_clients_rarely_use() {
    for clients in [0, 1] {
        let fraction =
            measure_background_share(IoPriority::Low, clients, Duration::from_secs(5), Duration::from_millis(7)).await;
        assert!(fraction > 0.95, "{fraction}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_operation_times_out_and_delays_neither_clients_nor_later_work() {
    let scheduler = DiskScheduler::default();
    let io = DiskIo::Read(8 * MIB);
    let started = Instant::now();
    let hung = IoPriority::Repair.scope(scheduler.run_io(io, std::future::pending::<()>));
    let client = scheduler.run_io(io, || async { started.elapsed() });
    assert_eq!(tokio::join!(hung, client), (Err(DiskCongested), Ok(Duration::ZERO)));
    assert_eq!(
        IoPriority::Repair.scope(scheduler.run_io(io, || async { started.elapsed() })).await,
        Ok(BACKGROUND_IO_TIMEOUT)
    );
}

#[tokio::test(start_paused = true)]
async fn a_repair_overtakes_a_queue_of_verifications() {
    let scheduler = DiskScheduler::default();
    let started = Instant::now();
    let read = async |priority: IoPriority| {
        priority.scope(scheduler.run_io(DiskIo::Read(8 * MIB), || sleep(Duration::from_secs(1)))).await.unwrap();
        started.elapsed().as_secs()
    };
    let (_, repaired) = tokio::join!(join_all([IoPriority::Low; 10].map(&read)), read(IoPriority::Repair));
    assert_eq!(repaired, 3);
}
