//! Prints the result of an import as text.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use indicatif::{HumanBytes, HumanCount};

use super::Counts;
use super::report::Totals;

pub(super) fn print(counts: &Counts, is_minio: bool, has_read: bool, compared: Option<&Totals>) {
    let count = |count: &AtomicU64| HumanCount(count.load(Relaxed));
    if let Some(planned) = &counts.planned {
        let lines = planned.lines();
        println!(
            "Dry run: nothing was changed. An import would{}",
            if lines.is_empty() { " change nothing." } else { ":" }
        );
        for line in lines {
            println!("  {line}");
        }
        println!("It would end with these totals:");
    }
    if is_minio {
        println!("Identities       {} copied", count(&counts.identities));
    }
    println!("Buckets          {}", count(&counts.buckets));
    println!("Keys             {}", count(&counts.keys));
    println!("Already present  {}", count(&counts.same));
    println!("Copied           {} versions, {}", count(&counts.copied), HumanBytes(counts.bytes.load(Relaxed)));
    println!("Updated          {} versions", count(&counts.updated));
    if has_read {
        println!("Repaired         {} versions", count(&counts.repaired));
    }
    println!("Newer in target  {}", count(&counts.newer));
    println!("Deleted          {}", count(&counts.deleted));
    println!("Failed           {}", count(&counts.failed));
    if let Some(compared) = compared {
        println!("Compared         {} versions, {}", HumanCount(compared.versions), HumanBytes(compared.bytes));
        println!("Differences      {}", HumanCount(compared.differences));
    }
    for problem in &*counts.problems.lock() {
        println!("  {problem}");
    }
    println!("Not copied");
    for omission in counts.omissions.lines() {
        println!("  {omission}");
    }
    if !has_read && counts.same.load(Relaxed) > 0 {
        println!("Objects that were already present were not checked for damage; --repair does that.");
    }
}
