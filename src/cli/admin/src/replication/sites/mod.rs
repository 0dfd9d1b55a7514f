//! A pair of Cairn clusters: `cairn replication standby`, `failover` and `failback`, and the drift that `verify` reports.
//!
//! `site` reads both clusters. `identities`, `buckets` and `rules` compare them without I/O, and add to a `plan`, which
//! `apply` checks as a whole before it makes the first change. Settings flow one way, from the site that serves the
//! clients. The only record of which site that is are the ids of the replication rules.
//!
//! - `cairn-primary:TARGET:CLUSTER` marks the primary. Another cluster's id shows that this one was restored.
//! - `cairn-failover-TIME:TARGET` marks a standby that has taken over.
//! - `cairn-standby:TARGET` marks a standby after a failback.
//!
//! A bucket is created with its policy and its public access block together, so a blocked bucket is never public. A
//! copied user keeps its canonical id, but root has another at each site: ACLs and grants are translated, and the text
//! of a policy is not. The replication user's inline policy names the buckets or, beyond about 150, the patterns of
//! `--replication-allow`.

mod apply;
mod buckets;
pub mod drift;
pub mod failback;
pub mod failover;
pub mod guard;
mod identities;
mod objects;
mod partial;
mod plan;
mod rules;
mod site;
pub mod standby;

use std::path::PathBuf;

use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::place::parse_bucket_name;
use clap::Args;

// Not doc comments, because clap would use them as the command's description.
#[derive(Debug, Args)]
pub struct OtherSiteArgs {
    /// Alias with the target's URL and root keys. Another URL also needs --target-endpoint [default: with --alias, the
    /// alias that has the target's name and URL]
    #[arg(long, value_name = "NAME")]
    target_alias: Option<String>,

    /// URL at which this machine reaches the target, whose root keys are in CAIRN_TARGET_ACCESS_KEY and
    /// CAIRN_TARGET_SECRET_KEY [default: the URL in --replication-target]
    #[arg(long, env = "CAIRN_TARGET_ENDPOINT", value_name = "URL")]
    target_endpoint: Option<String>,

    /// CA certificates (PEM) to trust for the target [default: those of --ca]
    #[arg(long, env = "CAIRN_TARGET_CA", value_name = "FILE")]
    target_ca: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct SitePairArgs {
    #[command(flatten)]
    site: OtherSiteArgs,

    /// Identities and settings that may differ between the sites, such as users.monitor or buckets.logs.lifecycle.
    ///
    /// An item is users.NAME (with its keys), keys.ID, groups.NAME, policies.NAME, buckets.NAME or
    /// buckets.NAME.SETTING, and must exist at one of the sites. Versioning is always copied, and a public access block
    /// may differ only by being stricter at the receiving site.
    #[arg(long, env = "CAIRN_STANDBY_EXCEPT", value_name = "ITEM,...", value_delimiter = ',')]
    except: Vec<String>,
}

#[derive(Debug, Args)]
struct SiteCommandArgs {
    /// The other site, by its name in this cluster's --replication-target.
    #[arg(value_name = "TARGET")]
    target: String,

    /// The buckets [default: all that --replication-allow lets use the target]
    #[arg(value_name = "BUCKET", value_parser = parse_bucket_name)]
    buckets: Vec<String>,

    /// Print the changes without making them.
    #[arg(long)]
    dry_run: bool,

    /// Also replace settings, remove keys and disable users. No object or bucket is ever deleted.
    ///
    /// A replication rule that sends only a part of its bucket is replaced too.
    #[arg(long)]
    overwrite: bool,

    /// Do not ask before replacing or removing something.
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    other: SitePairArgs,

    #[command(flatten)]
    endpoint: AdminEndpoint,
}

#[cfg(test)]
#[path = "sites_test.rs"]
mod tests;
