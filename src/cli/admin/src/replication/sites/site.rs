//! Connects to a cluster as root, and reads its identities and the settings of its buckets.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::endpoint::{AdminEndpoint, is_same_url};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::site::{self, SiteBucket, SiteTarget};
use cairn_gateway_remote::s3_error_code;
use futures::{StreamExt, stream};

use super::{OtherSiteArgs, SiteCommandArgs};
use crate::declare::{RetryingClient, call_api};

pub(super) const MISSING_KEYS_HINT: &str = "set CAIRN_TARGET_ACCESS_KEY and CAIRN_TARGET_SECRET_KEY to the target's root keys, \
                                  or pass --target-alias with an alias that has them";

const CONCURRENT_READS: usize = 8;

/// A cluster's state when it was last read.
#[derive(Clone, Default)]
pub(super) struct SiteState {
    pub site: site::SiteDescription,
    pub buckets: BTreeMap<String, SiteBucket>,
}

pub(super) struct SiteConnection {
    pub endpoint: AdminEndpoint,
    pub client: RetryingClient,
    pub state: SiteState,
    /// Both sites hash their secrets with the same salt.
    salt: String,
}

pub(super) fn target_keys_from_env() -> Option<(String, String)> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    variable("CAIRN_TARGET_ACCESS_KEY").zip(variable("CAIRN_TARGET_SECRET_KEY"))
}

impl SiteConnection {
    pub async fn connect_and_read_state(endpoint: &AdminEndpoint) -> Result<Self> {
        Self::connect_with_salt(endpoint.clone(), hex::encode(rand::random::<[u8; 16]>())).await
    }

    async fn connect_with_salt(endpoint: AdminEndpoint, salt: String) -> Result<Self> {
        let mut site = Self {
            client: RetryingClient::for_root_without_session_token(&endpoint)?,
            endpoint,
            state: SiteState::default(),
            salt,
        };
        site.refresh_state().await?;
        Ok(site)
    }

    /// Returns the endpoint of the target's alias, if it has one. The name alone is not enough, because an unrelated
    /// cluster must never receive the secrets.
    fn target_alias_endpoint(&self, target: &str, options: &OtherSiteArgs) -> Result<Option<AdminEndpoint>> {
        let url = self.target_url(target, options)?;
        if let Some(name) = &options.target_alias {
            let other = self.endpoint.for_other_alias(name)?;
            let alias_url = &other.url;
            ensure!(
                is_same_url(alias_url, url),
                "the alias {name} is {alias_url}, but the target {target} is {url}; if both are the same cluster, pass the \
                 alias's URL as --target-endpoint"
            );
            return Ok(Some(other));
        }
        let same_name_alias = self.endpoint.alias().and_then(|_| self.endpoint.for_other_alias(target).ok());
        Ok(same_name_alias.filter(|other| is_same_url(&other.url, url)))
    }

    fn target_url<'a>(&'a self, target: &str, options: &'a OtherSiteArgs) -> Result<&'a str> {
        Ok(options.target_endpoint.as_ref().unwrap_or(&self.state.require_target(target)?.endpoint))
    }

    pub fn has_keys_for(&self, target: &str, options: &OtherSiteArgs) -> Result<bool> {
        Ok(target_keys_from_env().is_some() || self.target_alias_endpoint(target, options)?.is_some())
    }

    /// Returns the endpoint of a target. Its keys are empty if neither an alias nor the environment has any.
    pub fn target_endpoint(&self, target: &str, options: &OtherSiteArgs) -> Result<AdminEndpoint> {
        let url = self.target_url(target, options)?;
        let ca = self.endpoint.explicit_options().ca.clone();
        let from_variables = || self.endpoint.for_other_cluster(url, target_keys_from_env().unwrap_or_default(), ca);
        let mut endpoint = self.target_alias_endpoint(target, options)?.unwrap_or_else(from_variables);
        if options.target_ca.is_some() {
            endpoint.connection.ca.clone_from(&options.target_ca);
        }
        Ok(endpoint)
    }

    pub async fn connect_to_target(&self, target: &str, options: &OtherSiteArgs) -> Result<Self> {
        let endpoint = self.target_endpoint(target, options)?;
        ensure!(self.has_keys_for(target, options)?, "no keys for {target} at {}; {MISSING_KEYS_HINT}", endpoint.url);
        let other = Self::connect_with_salt(endpoint, self.salt.clone()).await?;
        let url = &other.endpoint.url;
        ensure!(other.state.site.cluster != self.state.site.cluster, "the target at {url} is this cluster itself");
        Ok(other)
    }

    pub async fn refresh_state(&mut self) -> Result<()> {
        self.state = read_site_state(&self.client, &self.salt).await.map_err(|error| {
            let hint = match s3_error_code(&error) {
                Some("AccessDenied" | "InvalidAccessKeyId" | "SignatureDoesNotMatch") => ", which needs its root keys",
                Some("MethodNotAllowed" | "InvalidBucketName" | "NoSuchBucket") => {
                    ", which must be Cairn at level 5 or above"
                }
                _ => "",
            };
            error.context(format!("failed to read the site {}{hint}", self.endpoint.url))
        })?;
        Ok(())
    }
}

async fn read_site_state(client: &RetryingClient, salt: &str) -> Result<SiteState> {
    let site = call_api(client, routes::site().with_query("salt", salt)).await?;
    let read_bucket = |name: String| async move { (call_api(client, routes::site_bucket(&name)).await, name) };
    let mut responses = stream::iter(site.buckets.clone()).map(read_bucket).buffered(CONCURRENT_READS);
    let mut buckets = BTreeMap::new();
    while let Some((response, name)) = responses.next().await {
        match response {
            Ok(bucket) => buckets.extend([(name, bucket)]),
            Err(error) if s3_error_code(&error) == Some("NoSuchBucket") => {}
            Err(error) => return Err(error.context(format!("bucket {name}"))),
        }
    }
    Ok(SiteState { site, buckets })
}

impl SiteState {
    pub fn require_target(&self, name: &str) -> Result<&SiteTarget> {
        self.site.targets.get(name).with_context(|| {
            let names: Vec<_> = self.site.targets.keys().map(String::as_str).collect();
            let configured = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            format!(
                "there is no target {name} (configured: {configured}); name it with --replication-target, and restart"
            )
        })
    }

    /// Returns the name by which this primary knows its standby at `url`, unless `given_name` is that name.
    pub fn name_of_standby(&self, given_name: Option<&str>, url: &str) -> Result<String> {
        if let Some(name) = given_name {
            return self.require_target(name).map(|_| name.to_owned()).context("at the primary");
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
    pub fn select_buckets(&self, common: &SiteCommandArgs) -> Result<BTreeSet<String>> {
        let (selected, problems) = self.select_usable_buckets(common)?;
        ensure!(problems.is_empty(), problems.join("; "));
        Ok(selected)
    }

    /// Like [`Self::select_buckets`], but returns the problems of the named buckets unless no bucket is usable.
    pub fn select_usable_buckets(&self, common: &SiteCommandArgs) -> Result<(BTreeSet<String>, Vec<String>)> {
        let SiteCommandArgs { target: name, buckets, other, .. } = common;
        let target = self.require_target(name)?;
        let mut problems = Vec::new();
        for bucket in buckets {
            if !self.buckets.contains_key(bucket) {
                problems.push(format!("there is no bucket {bucket}"));
            } else if !target.allows_bucket(bucket) {
                problems.push(format!("{bucket} may not use {name}; add {name}={bucket} to --replication-allow"));
            }
        }
        let mut selected = self.eligible_buckets(name, &other.except);
        selected.retain(|bucket| buckets.is_empty() || buckets.contains(bucket));
        ensure!(!selected.is_empty() || problems.is_empty(), problems.join("; "));
        ensure!(
            !selected.is_empty(),
            "no bucket here may use the target {name}; check the endpoint and --replication-allow"
        );
        Ok((selected, problems))
    }
}
