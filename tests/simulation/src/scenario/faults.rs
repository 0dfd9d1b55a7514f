//! Begins and ends faults.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

use crate::check::pieces;
use crate::cluster::{Cluster, Member, RESERVE};
use crate::machine::journal::{self, note};
use crate::machine::network::{Effect, disturb};
use crate::machine::scheduler::{self, HostId, now};
use crate::plan::{Fault, pick, speed};

/// Set while there is damage that only a scrub finds.
pub static HAS_SILENT_DAMAGE: AtomicBool = AtomicBool::new(false);
/// The hosts whose process is stopped or paused.
static STOPPED: Mutex<BTreeSet<HostId>> = Mutex::new(BTreeSet::new());

/// Injects a fault, and ends it after `duration`. Destroyed data stays destroyed.
pub async fn inject(cluster: &'static Cluster, fault: Fault, target: Member, duration: Duration) {
    let host = target.host;
    let stops = matches!(fault, Fault::Kill | Fault::PowerCut | Fault::Stop | Fault::Pause);
    if stops && !STOPPED.lock().insert(host) {
        return;
    }
    journal::count("faults");
    journal::count(&format!("fault {fault:?}"));
    if stops || matches!(fault, Fault::SlowDisk | Fault::HungDisk) {
        pieces::note_disturbance(host, duration);
    }
    let lasting = if fault.destroys_data() { String::new() } else { format!(" for {duration:.1?}") };
    note!("{fault:?} on {}{lasting}", target.name);
    let involves = move |client, server| client == host || server == host;
    let disk = || {
        let disk = pick(&target.disks);
        if target.disks.len() > 1 {
            note!("  on {}", disk.path.display());
        }
        disk
    };
    match fault {
        Fault::Kill | Fault::PowerCut | Fault::Stop => {
            stop(cluster, fault, &target).await;
            sleep(duration).await;
            cluster.restart(host);
        }
        Fault::Pause => {
            scheduler::pause(host);
            sleep(duration).await;
            scheduler::resume(host);
        }
        Fault::Isolate => disturb(Effect::Block, duration, involves).await,
        Fault::Firewall => disturb(Effect::Block, duration, move |_, server| server == host).await,
        Fault::NoOutbound => disturb(Effect::Block, duration, move |client, _| client == host).await,
        Fault::CutLink => {
            let other = pick(&cluster.nodes().into_iter().filter(|node| node.host != host).collect::<Vec<_>>());
            note!("  to {}", other.name);
            disturb(Effect::Block, duration, move |client, server| (client, server) == (host, other.host)).await;
        }
        Fault::Split => {
            let others = cluster.nodes().into_iter().map(|node| node.host).filter(|_| rand::random_ratio(1, 5));
            let side: BTreeSet<_> = others.chain([host, pick(&cluster.gateways())]).collect();
            note!("  with the hosts {side:?} on one side");
            disturb(Effect::Block, duration, move |client, server| side.contains(&client) != side.contains(&server))
                .await;
        }
        Fault::SlowLink => disturb(Effect::Slow(speed(30_000, 250)), duration, involves).await,
        Fault::LoseMessages => disturb(Effect::Lose(pick(&[3, 20])), duration, involves).await,
        Fault::DelayMessages => {
            disturb(Effect::Delay(Duration::from_millis(pick(&[300, 3_000]))), duration, involves).await
        }
        Fault::ClockStep => {
            let step_ms = pick(&[300, 5_000, 120_000, 900_000, 86_400_000]) * pick(&[-1, 1]);
            note!("  by {step_ms} ms");
            scheduler::host(host).clock_error_ms += step_ms;
            sleep(duration).await;
            scheduler::host(host).clock_error_ms -= step_ms;
        }
        Fault::SlowDisk => {
            let disk = disk();
            disk.faults.lock().slow = Some(speed(pick(&[50_000, 400_000]), 1_000));
            sleep(duration).await;
            disk.faults.lock().slow = None;
        }
        Fault::HungDisk => {
            disk().faults.lock().hung_until = now() + duration;
            sleep(duration).await;
        }
        Fault::FullDisk => {
            let disk = disk();
            disk.faults.lock().free = Some(pick(&[0, RESERVE / 4, RESERVE * 3 / 4]));
            sleep(duration).await;
            disk.faults.lock().free = None;
        }
        Fault::DeadDisk => disk().faults.lock().is_dead = true,
        Fault::BitRot => {
            HAS_SILENT_DAMAGE.store(true, Relaxed);
            pieces::flip_bits(disk());
        }
        Fault::LostSegment => pieces::delete_segment(disk()),
    }
    if stops {
        STOPPED.lock().remove(&host);
    }
}

async fn stop(cluster: &Cluster, fault: Fault, target: &Member) {
    if fault == Fault::Stop {
        return cluster.stop(target.host).await;
    }
    scheduler::host(target.host).is_off = fault == Fault::PowerCut;
    scheduler::kill(target.host);
    scheduler::delay(Duration::ZERO).await;
    if fault == Fault::PowerCut {
        target.disks.iter().copied().for_each(pieces::cut_power);
    }
}
