//! Begins and ends faults.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::check::pieces;
use crate::cluster::{RESERVE_BYTES, SimCluster, SimMember};
use crate::machine::journal::{self, note};
use crate::machine::network::{NetworkEffect, inject_network_fault};
use crate::machine::scheduler::{self, HostId, now};
use crate::plan::{HOUR, SimFault, pick_random, speed};

/// Set while there is damage that only a scrub finds.
pub static HAS_SILENT_DAMAGE: AtomicBool = AtomicBool::new(false);
/// The hosts whose process is stopped or paused.
static STOPPED_HOSTS: Mutex<BTreeSet<HostId>> = Mutex::new(BTreeSet::new());

/// Injects a fault, and ends it after `duration`. Destroyed data stays destroyed.
pub async fn inject_fault(cluster: &'static SimCluster, fault: SimFault, target: SimMember, duration: Duration) {
    let host = target.host;
    let stops_process = fault.ends_process() || fault == SimFault::Pause;
    if stops_process && !STOPPED_HOSTS.lock().insert(host) {
        return;
    }
    journal::increment_counter("faults");
    journal::increment_counter(&format!("fault {fault:?}"));
    if stops_process || matches!(fault, SimFault::SlowDisk | SimFault::HungDisk) {
        pieces::record_disturbance(host, duration);
    }
    let duration_text = if fault.destroys_data() { String::new() } else { format!(" for {duration:.1?}") };
    note!("{fault:?} on {}{duration_text}", target.name);
    let involves_host = move |client, server| client == host || server == host;
    let disk = || {
        let disk = pick_random(&target.disks);
        if target.disks.len() > 1 {
            note!("  on {}", disk.path.display());
        }
        disk
    };
    match fault {
        SimFault::Kill | SimFault::PowerCut | SimFault::Stop => {
            stop_host(cluster, fault, &target).await;
            sleep(duration).await;
            cluster.restart(host);
        }
        SimFault::Pause => {
            scheduler::pause(host);
            sleep(duration).await;
            scheduler::resume(host);
        }
        SimFault::Isolate => inject_network_fault(NetworkEffect::Block, duration, involves_host).await,
        SimFault::Firewall => {
            inject_network_fault(NetworkEffect::Block, duration, move |_, server| server == host).await
        }
        SimFault::NoOutbound => {
            inject_network_fault(NetworkEffect::Block, duration, move |client, _| client == host).await
        }
        SimFault::CutLink => {
            let other = pick_random(&cluster.nodes().into_iter().filter(|node| node.host != host).collect::<Vec<_>>());
            note!("  to {}", other.name);
            inject_network_fault(NetworkEffect::Block, duration, move |client, server| {
                (client, server) == (host, other.host)
            })
            .await;
        }
        SimFault::Split => {
            let others = cluster.nodes().into_iter().map(|node| node.host).filter(|_| rand::random_ratio(1, 5));
            let side: BTreeSet<_> = others.chain([host, pick_random(&cluster.gateways())]).collect();
            note!("  with the hosts {side:?} on one side");
            inject_network_fault(NetworkEffect::Block, duration, move |client, server| {
                side.contains(&client) != side.contains(&server)
            })
            .await;
        }
        SimFault::SlowLink => {
            inject_network_fault(NetworkEffect::Slow(speed(30_000, 250)), duration, involves_host).await
        }
        SimFault::LoseMessages => {
            inject_network_fault(NetworkEffect::Lose(pick_random(&[3, 20])), duration, involves_host).await
        }
        SimFault::DelayMessages => {
            inject_network_fault(
                NetworkEffect::Delay(Duration::from_millis(pick_random(&[300, 3_000]))),
                duration,
                involves_host,
            )
            .await
        }
        SimFault::ClockAhead | SimFault::ClockBehind => step_clocks(fault, &[host], duration).await,
        SimFault::SlowDisk => {
            let disk = disk();
            disk.faults.lock().slow_speed = Some(speed(pick_random(&[50_000, 400_000]), 1_000));
            sleep(duration).await;
            disk.faults.lock().slow_speed = None;
        }
        SimFault::HungDisk => {
            disk().faults.lock().hung_until = now() + duration;
            sleep(duration).await;
        }
        SimFault::FullDisk => {
            let disk = disk();
            disk.faults.lock().free_bytes = Some(pick_random(&[0, RESERVE_BYTES / 4, RESERVE_BYTES * 3 / 4]));
            sleep(duration).await;
            disk.faults.lock().free_bytes = None;
        }
        SimFault::DeadDisk => disk().faults.lock().is_dead = true,
        SimFault::BitRot => {
            HAS_SILENT_DAMAGE.store(true, Relaxed);
            pieces::flip_bits(disk());
        }
        SimFault::LostSegment => pieces::delete_random_segment(disk()),
    }
    if stops_process {
        STOPPED_HOSTS.lock().remove(&host);
    }
}

/// Injects a temporary fault on all hosts or all disks at once, and ends it after `duration`.
pub async fn inject_everywhere(cluster: &'static SimCluster, fault: SimFault, duration: Duration) {
    let mut targets = cluster.members();
    if fault.steps_clock() {
        note!("{fault:?} on all hosts for {duration:.1?}");
        journal::increment_counter("steps of all clocks");
        return step_clocks(fault, &targets.iter().map(|member| member.host).collect::<Vec<_>>(), duration).await;
    }
    if fault.needs_disk() {
        let each_disk = |member: SimMember| {
            member.disks.clone().into_iter().map(move |disk| SimMember { disks: vec![disk], ..member.clone() })
        };
        targets = targets.into_iter().flat_map(each_disk).collect();
    }
    join_all(targets.into_iter().map(|target| inject_fault(cluster, fault, target, duration))).await;
}

/// Steps the wall clocks of `hosts` by the same amount, and corrects them after `duration`.
async fn step_clocks(fault: SimFault, hosts: &[HostId], duration: Duration) {
    let mut sizes_ms = vec![300, 5_000, 120_000, 900_000, 7_200_000, 86_400_000];
    // A long fault tests the most if its wrong times do not overlap the right ones.
    if duration >= HOUR {
        sizes_ms.retain(|size_ms| *size_ms > duration.as_millis() as i64);
    }
    let step_ms = pick_random(&sizes_ms) * if fault == SimFault::ClockAhead { 1 } else { -1 };
    note!("  by {step_ms} ms");
    hosts.iter().for_each(|host| scheduler::lock_host(*host).clock_error_ms += step_ms);
    sleep(duration).await;
    hosts.iter().for_each(|host| scheduler::lock_host(*host).clock_error_ms -= step_ms);
}

async fn stop_host(cluster: &SimCluster, fault: SimFault, target: &SimMember) {
    if fault == SimFault::Stop {
        return cluster.shut_down(target.host).await;
    }
    scheduler::lock_host(target.host).is_off = fault == SimFault::PowerCut;
    scheduler::kill(target.host);
    scheduler::sleep_exactly(Duration::ZERO).await;
    if fault == SimFault::PowerCut {
        target.disks.iter().copied().for_each(pieces::cut_power);
    }
}
