//! `cairn backup verify`.

use anyhow::{Result, ensure};
use serde_json::json;

use super::locked;
use crate::arguments::Verify;
use crate::repository::{Depth, Purpose, Report, Repository};
use cairn_cli_common::{errln, outln};

pub(super) async fn run(arguments: &Verify) -> Result<()> {
    let destination = &arguments.destination;
    let repository = Repository::open(&destination.location, &destination.options).await?;
    let reports = locked(&repository, Purpose::Verify, async |_| check(&repository, arguments).await).await?;
    for name in repository.faulty_headers().await? {
        errln!("warning: {name} is missing or damaged; the other copy is intact, and the next backup replaces it");
    }
    let incomplete = reports.iter().filter(|report| !report.is_complete()).count();
    if destination.json {
        let describe = |report: &Report| {
            let Report { name, missing, damaged, faults } = report;
            let complete = report.is_complete();
            json!({ "name": name, "complete": complete, "missing": missing, "damaged": damaged, "faults": faults })
        };
        let backups: Vec<_> = reports.iter().map(describe).collect();
        outln!("{}", json!({ "complete": incomplete == 0, "read_data": arguments.read_data, "backups": backups }));
    } else {
        let depth = if arguments.read_data { "every byte was verified" } else { "all chunks are present" };
        for report in &reports {
            match report.ensure_complete() {
                Ok(()) => outln!("backup {} is complete: {depth}", report.name),
                Err(error) => outln!("{error}"),
            }
        }
    }
    ensure!(
        incomplete == 0,
        "{incomplete} of {} backups cannot be restored in full; `cairn backup DEST --repair` creates a complete one",
        reports.len()
    );
    Ok(())
}

async fn check(repository: &Repository, arguments: &Verify) -> Result<Vec<Report>> {
    let mut names = repository.names().await?;
    if let Some(name) = &arguments.backup {
        repository.ensure_listed(&names, name)?;
        names = vec![name.clone()];
    }
    ensure!(!names.is_empty(), "{repository} holds no complete backup");
    let (mut indexes, mut reports) = (Vec::new(), Vec::new());
    for name in &names {
        match repository.index(name).await {
            Ok(index) => indexes.push(index),
            Err(error) => {
                let mut report = Report::new(name);
                report.add(error.downcast()?);
                reports.push(report);
            }
        }
    }
    let depth = if arguments.read_data { Depth::Data } else { Depth::Presence };
    reports.extend(repository.check_all(&indexes, depth).await?);
    reports.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(reports)
}
