//! Connects to a cluster as root, and reads its identities and the settings of its buckets.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::endpoint::Endpoint;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::site::{self, SiteBucket, SiteTarget};
use cairn_gateway_remote::code_of;
use futures::{StreamExt, stream};

use super::{Common, OtherSite};
use crate::declare::{Client, call_api};

pub(super) const NO_KEYS: &str = "set CAIRN_TARGET_ACCESS_KEY and CAIRN_TARGET_SECRET_KEY to the target's root keys";

const CONCURRENT_READS: usize = 8;

/// A cluster's state when it was last read.
#[derive(Clone, Default)]
pub(super) struct State {
    pub site: site::Site,
    pub buckets: BTreeMap<String, SiteBucket>,
}

pub(super) struct Site {
    pub endpoint: Endpoint,
    pub client: Client,
    pub state: State,
    /// Both sites hash their secrets with the same salt.
    salt: String,
}

pub(super) fn target_keys() -> Option<(String, String)> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    variable("CAIRN_TARGET_ACCESS_KEY").zip(variable("CAIRN_TARGET_SECRET_KEY"))
}

impl Site {
    pub async fn open(endpoint: &Endpoint) -> Result<Self> {
        Self::with_salt(endpoint.clone(), hex::encode(rand::random::<[u8; 16]>())).await
    }

    async fn with_salt(endpoint: Endpoint, salt: String) -> Result<Self> {
        let mut site = Self { client: Client::as_root(&endpoint)?, endpoint, state: State::default(), salt };
        site.read().await?;
        Ok(site)
    }

    /// Returns the endpoint of a target. Its keys are empty if the environment has none.
    pub fn endpoint_of(&self, target: &str, options: &OtherSite) -> Result<Endpoint> {
        let url = options.target_endpoint.as_ref().unwrap_or(&self.state.target(target)?.endpoint);
        let ca = options.target_ca.as_ref().or(self.endpoint.connection.ca.as_ref());
        Ok(self.endpoint.other(url, target_keys().unwrap_or_default(), ca.cloned()))
    }

    pub async fn open_target(&self, target: &str, options: &OtherSite) -> Result<Self> {
        let endpoint = self.endpoint_of(target, options)?;
        ensure!(target_keys().is_some(), NO_KEYS);
        let other = Self::with_salt(endpoint, self.salt.clone()).await?;
        let url = &other.endpoint.endpoint;
        ensure!(other.state.site.cluster != self.state.site.cluster, "the target at {url} is this cluster itself");
        Ok(other)
    }

    pub async fn read(&mut self) -> Result<()> {
        self.state = read(&self.client, &self.salt).await.map_err(|error| {
            let hint = match code_of(&error) {
                Some("AccessDenied" | "InvalidAccessKeyId" | "SignatureDoesNotMatch") => ", which needs its root keys",
                Some("MethodNotAllowed" | "InvalidBucketName" | "NoSuchBucket") => ", which must be Cairn at level 5",
                _ => "",
            };
            error.context(format!("failed to read the site {}{hint}", self.endpoint.endpoint))
        })?;
        Ok(())
    }
}

async fn read(client: &Client, salt: &str) -> Result<State> {
    let site = call_api(client, routes::site().with("salt", salt)).await?;
    let read_bucket = |name: String| async move { (call_api(client, routes::site_bucket(&name)).await, name) };
    let mut responses = stream::iter(site.buckets.clone()).map(read_bucket).buffered(CONCURRENT_READS);
    let mut buckets = BTreeMap::new();
    while let Some((response, name)) = responses.next().await {
        match response {
            Ok(bucket) => buckets.extend([(name, bucket)]),
            Err(error) if code_of(&error) == Some("NoSuchBucket") => {}
            Err(error) => return Err(error.context(format!("bucket {name}"))),
        }
    }
    Ok(State { site, buckets })
}

impl State {
    pub fn target(&self, name: &str) -> Result<&SiteTarget> {
        self.site.targets.get(name).with_context(|| {
            let names: Vec<_> = self.site.targets.keys().map(String::as_str).collect();
            let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            format!("there is no target {name} (configured: {known}); name it with --replication-target, and restart")
        })
    }

    /// Returns the name by which this primary knows its standby at `url`, unless `given` is that name.
    pub fn name_of_standby(&self, given: Option<&str>, url: &str) -> Result<String> {
        if let Some(name) = given {
            return self.target(name).map(|_| name.to_owned()).context("at the primary");
        }
        let targets = &self.site.targets;
        let is_at_url = |target: &SiteTarget| target.endpoint.trim_end_matches('/') == url.trim_end_matches('/');
        match targets.iter().filter(|(_, target)| targets.len() == 1 || is_at_url(target)).collect::<Vec<_>>()[..] {
            [(name, _)] => Ok(name.clone()),
            _ if targets.is_empty() => bail!("the primary has no target; name this site in its --replication-target"),
            _ => bail!("the primary has several targets; pass its name for this site with --standby-name"),
        }
    }

    /// Returns the buckets that a command is about.
    pub fn select(&self, Common { target: name, buckets, other, .. }: &Common) -> Result<BTreeSet<String>> {
        let target = self.target(name)?;
        for bucket in buckets {
            ensure!(self.buckets.contains_key(bucket), "there is no bucket {bucket}");
            ensure!(target.allows(bucket), "{bucket} may not use {name}; add {name}={bucket} to --replication-allow");
        }
        let mut selected = self.eligible(name, &other.except);
        selected.retain(|bucket| buckets.is_empty() || buckets.contains(bucket));
        ensure!(
            !selected.is_empty(),
            "no bucket here may use the target {name}; check the endpoint and --replication-allow"
        );
        Ok(selected)
    }
}
