//! Connects to a cluster as root, and reads its identities and the settings of its buckets.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::endpoint::{Endpoint, is_same_url};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::site::{self, SiteBucket, SiteTarget};
use cairn_gateway_remote::code_of;
use futures::{StreamExt, stream};

use super::{Common, OtherSite};
use crate::declare::{Client, call_api};

pub(super) const NO_KEYS: &str = "set CAIRN_TARGET_ACCESS_KEY and CAIRN_TARGET_SECRET_KEY to the target's root keys, \
                                  or pass --target-alias with an alias that has them";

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

    /// Returns the endpoint of the target's alias, if it has one. The name alone is not enough, because an unrelated
    /// cluster must never receive the secrets.
    fn alias_of(&self, target: &str, options: &OtherSite) -> Result<Option<Endpoint>> {
        let url = self.url_of(target, options)?;
        if let Some(name) = &options.target_alias {
            let other = self.endpoint.other_by_alias(name)?;
            let own_url = &other.endpoint;
            ensure!(
                is_same_url(own_url, url),
                "the alias {name} is {own_url}, but the target {target} is {url}; if both are the same cluster, pass the \
                 alias's URL as --target-endpoint"
            );
            return Ok(Some(other));
        }
        let namesake = self.endpoint.alias().and_then(|_| self.endpoint.other_by_alias(target).ok());
        Ok(namesake.filter(|other| is_same_url(&other.endpoint, url)))
    }

    fn url_of<'a>(&'a self, target: &str, options: &'a OtherSite) -> Result<&'a str> {
        Ok(options.target_endpoint.as_ref().unwrap_or(&self.state.target(target)?.endpoint))
    }

    pub fn has_keys_for(&self, target: &str, options: &OtherSite) -> Result<bool> {
        Ok(target_keys().is_some() || self.alias_of(target, options)?.is_some())
    }

    /// Returns the endpoint of a target. Its keys are empty if neither an alias nor the environment has any.
    pub fn endpoint_of(&self, target: &str, options: &OtherSite) -> Result<Endpoint> {
        let (url, ca) = (self.url_of(target, options)?, self.endpoint.given_options().ca.clone());
        let from_variables = || self.endpoint.other(url, target_keys().unwrap_or_default(), ca);
        let mut endpoint = self.alias_of(target, options)?.unwrap_or_else(from_variables);
        if options.target_ca.is_some() {
            endpoint.connection.ca.clone_from(&options.target_ca);
        }
        Ok(endpoint)
    }

    pub async fn open_target(&self, target: &str, options: &OtherSite) -> Result<Self> {
        let endpoint = self.endpoint_of(target, options)?;
        ensure!(self.has_keys_for(target, options)?, "no keys for {target} at {}; {NO_KEYS}", endpoint.endpoint);
        let other = Self::with_salt(endpoint, self.salt.clone()).await?;
        let url = &other.endpoint.endpoint;
        ensure!(other.state.site.cluster != self.state.site.cluster, "the target at {url} is this cluster itself");
        Ok(other)
    }

    pub async fn read(&mut self) -> Result<()> {
        self.state = read(&self.client, &self.salt).await.map_err(|error| {
            let hint = match code_of(&error) {
                Some("AccessDenied" | "InvalidAccessKeyId" | "SignatureDoesNotMatch") => ", which needs its root keys",
                Some("MethodNotAllowed" | "InvalidBucketName" | "NoSuchBucket") => {
                    ", which must be Cairn at level 5 or above"
                }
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
        let is_at_url = |target: &SiteTarget| is_same_url(&target.endpoint, url);
        match targets.iter().filter(|(_, target)| targets.len() == 1 || is_at_url(target)).collect::<Vec<_>>()[..] {
            [(name, _)] => Ok(name.clone()),
            _ if targets.is_empty() => bail!("the primary has no target; name this site in its --replication-target"),
            _ => bail!("the primary has several targets; pass its name for this site with --standby-name"),
        }
    }

    /// Returns the items that `source` lacks, and that copying from it does not remove.
    pub fn items_missing_from(&self, source: &Self, except: &[String]) -> Vec<String> {
        let items = |Self { site, buckets }: &Self| -> BTreeSet<String> {
            let buckets = buckets.keys().map(|name| format!("buckets.{name}"));
            let groups = site.groups.keys().map(|name| format!("groups.{name}"));
            let policies = site.policies.keys().map(|name| format!("policies.{name}"));
            buckets.chain(groups).chain(policies).chain(site.left_out.iter().cloned()).collect()
        };
        items(self).difference(&items(source)).filter(|item| !except.contains(item)).cloned().collect()
    }

    /// Returns the buckets that a command is about. Fails if it names one that cannot use the target.
    pub fn select(&self, common: &Common) -> Result<BTreeSet<String>> {
        let (selected, problems) = self.select_usable(common)?;
        ensure!(problems.is_empty(), problems.join("; "));
        Ok(selected)
    }

    /// Like [`Self::select`], but returns the problems of the named buckets unless no bucket is usable.
    pub fn select_usable(&self, common: &Common) -> Result<(BTreeSet<String>, Vec<String>)> {
        let Common { target: name, buckets, other, .. } = common;
        let (target, mut problems) = (self.target(name)?, Vec::new());
        for bucket in buckets {
            if !self.buckets.contains_key(bucket) {
                problems.push(format!("there is no bucket {bucket}"));
            } else if !target.allows(bucket) {
                problems.push(format!("{bucket} may not use {name}; add {name}={bucket} to --replication-allow"));
            }
        }
        let mut selected = self.eligible(name, &other.except);
        selected.retain(|bucket| buckets.is_empty() || buckets.contains(bucket));
        ensure!(!selected.is_empty() || problems.is_empty(), problems.join("; "));
        ensure!(
            !selected.is_empty(),
            "no bucket here may use the target {name}; check the endpoint and --replication-allow"
        );
        Ok((selected, problems))
    }
}
