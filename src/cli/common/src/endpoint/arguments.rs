//! Resolves the flags and bucket arguments of an admin command to an [`AdminEndpoint`].

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cairn_gateway_admin_types::routes;
use cairn_gateway_remote::s3_error_code;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

use super::environment::{CommandKind, choose_endpoint_from_env, import_keys_from_env, session_token_from_env};
use super::{AdminEndpoint, ConnectOptions, EndpointOrigin, SharedStore};
use crate::alias::{self, ClientCredentials};
use crate::confirm::shell_quote;
use crate::{errln, place};

/// Timeout for finding out whether a bucket has the name of an alias.
const BUCKET_LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args)]
#[group(skip)]
struct EndpointFlags {
    /// The cluster and its keys, by their name in `cairn alias`. Overrides the environment.
    #[arg(long, value_name = "NAME")]
    alias: Option<String>,

    /// URL of a Cairn server or gateway [default: AWS_ENDPOINT_URL if the keys are AWS's, otherwise http://127.0.0.1:9000]
    #[arg(long, alias = "endpoint-url", env = "CAIRN_ENDPOINT", value_name = "URL")]
    endpoint: Option<String>,

    /// Region to sign requests for. Defaults to the region that the endpoint reports.
    #[arg(long, env = "CAIRN_REGION", value_name = "NAME", hide = true)]
    region: Option<String>,

    #[command(flatten)]
    connection: ConnectOptions,

    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Args for AdminEndpoint {
    fn augment_args(command: Command) -> Command {
        EndpointFlags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        EndpointFlags::augment_args_for_update(command)
    }
}

impl FromArgMatches for AdminEndpoint {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let EndpointFlags { alias, endpoint, region, connection, json } = EndpointFlags::from_arg_matches(matches)?;
        let flag = endpoint.filter(|_| matches.value_source("endpoint") == Some(ValueSource::CommandLine));
        let (endpoint, origin) =
            flag.map_or_else(|| url_from_environment(CommandKind::Admin), |url| (url, EndpointOrigin::Flag));
        let mut endpoint =
            Self { url: endpoint, region, connection, json, origin, store: SharedStore::default(), keys: None };
        if let Some(name) = alias {
            endpoint
                .select_alias(&name)
                .map_err(|error| clap::Error::raw(ErrorKind::InvalidValue, format!("{error:#}")))?;
        }
        Ok(endpoint)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|endpoint| *self = endpoint)
    }
}

fn url_from_environment(kind: CommandKind<'_>) -> (String, EndpointOrigin) {
    let choice = choose_endpoint_from_env(kind);
    (choice.url.unwrap_or_default(), EndpointOrigin::Environment { notice: choice.notice, has_bucket: false })
}

impl AdminEndpoint {
    /// Returns the name of the alias that selected this endpoint.
    pub fn alias(&self) -> Option<&str> {
        if let EndpointOrigin::Alias { name, .. } = &self.origin { Some(name) } else { None }
    }

    /// Returns the options from flags and variables. Unlike an alias's CA, they also apply to a second store.
    pub fn explicit_options(&self) -> &ConnectOptions {
        if let EndpointOrigin::Alias { explicit_options, .. } = &self.origin {
            explicit_options
        } else {
            &self.connection
        }
    }

    /// Returns the endpoint of an alias, with the other options of this one.
    ///
    /// # Errors
    /// The alias does not exist or has no keys.
    pub fn for_other_alias(&self, name: &str) -> Result<Self> {
        let alias = alias::load_by_name(name)?;
        let explicit_options = self.explicit_options().clone();
        Ok(Self {
            keys: Some(alias.resolve_credentials()?),
            url: alias.url,
            region: alias.region,
            connection: ConnectOptions {
                ca: alias.ca.or_else(|| explicit_options.ca.clone()),
                timeout: explicit_options.timeout,
            },
            json: self.json,
            origin: EndpointOrigin::Alias { name: name.to_owned(), explicit_options },
            store: SharedStore::default(),
        })
    }

    /// Returns this endpoint as the target of an import, for which fewer variables count.
    ///
    /// # Errors
    /// The environment has no keys for it.
    pub fn to_import_target(&self) -> Result<Self> {
        let mut target = self.clone();
        if let EndpointOrigin::Environment { .. } = self.origin {
            (target.url, target.origin) = url_from_environment(CommandKind::Import);
        }
        if target.keys.is_none() {
            target.keys =
                Some(ClientCredentials { pair: import_keys_from_env()?, session_token: session_token_from_env() });
        }
        Ok(target)
    }

    /// Reduces `[s3://]BUCKET` or `ALIAS/BUCKET` to the bucket's name, and selects the alias.
    ///
    /// # Errors
    /// The argument has another form, or a flag or an earlier argument has selected another cluster.
    pub fn select_alias_and_reduce_to_bucket(&mut self, argument: &mut String) -> Result<()> {
        *argument = place::parse_bucket_name(self.select_and_strip_alias(argument)?.unwrap_or(argument))?;
        if let EndpointOrigin::Environment { has_bucket, .. } = &mut self.origin {
            *has_bucket = true;
        }
        Ok(())
    }

    /// Splits `s3://BUCKET[/KEY]` or `ALIAS/BUCKET[/KEY]` into the bucket and the key, and selects the alias.
    ///
    /// # Errors
    /// As for [`Self::select_alias_and_reduce_to_bucket`], or the key is missing although `needs_key` is set.
    pub fn select_alias_and_split_object_path<'a>(
        &mut self,
        argument: &'a str,
        needs_key: bool,
    ) -> Result<(&'a str, &'a str)> {
        let path = self.select_and_strip_alias(argument)?.or_else(|| argument.strip_prefix("s3://"));
        let parts = path
            .and_then(|path| place::split_bucket_and_path(path).ok())
            .filter(|(_, key)| !(needs_key && key.is_empty()));
        parts.with_context(|| format!("{argument} is not of the form s3://BUCKET/KEY or ALIAS/BUCKET/KEY"))
    }

    /// Reduces `[s3://]BUCKET[/PATH]` or `ALIAS/BUCKET[/PATH]` to the first form, and selects the alias.
    ///
    /// `a/b` fits both forms. It means the bucket `a` if the environment's cluster has one, so that creating an alias
    /// cannot redirect a script.
    ///
    /// # Errors
    /// Both forms fit, and that cluster does not respond.
    pub async fn select_alias_unless_bucket_exists<'a>(&mut self, argument: &'a str) -> Result<&'a str> {
        let Some((name, rest)) = place::split_alias(argument).filter(|(name, _)| alias::load_by_name(name).is_ok())
        else {
            return Ok(argument);
        };
        let remedy = format!(
            "write {} for the bucket, or {} --alias {name} for the alias",
            shell_quote(&format!("s3://{argument}")),
            shell_quote(&format!("s3://{rest}"))
        );
        let is_bucket = match &self.origin {
            EndpointOrigin::Flag => return Ok(argument),
            EndpointOrigin::Alias { .. } => false,
            EndpointOrigin::Environment { .. } => self
                .probe_bucket_exists(name)
                .await
                .with_context(|| format!("{name} may be a bucket or an alias; {remedy}"))?,
        };
        if is_bucket {
            errln!("cairn: using the bucket {name} at {}, not the alias {name}; {remedy}", self.url);
            return Ok(argument);
        }
        self.select_alias(name).map(|()| rest)
    }

    async fn probe_bucket_exists(&self, name: &str) -> Result<bool> {
        let probe_endpoint = Self { origin: EndpointOrigin::Flag, store: SharedStore::default(), ..self.clone() };
        // Without keys or a valid URL, the environment names no cluster.
        if probe_endpoint.create_client().is_err() {
            return Ok(false);
        }
        let Err(error) = probe_endpoint.send(routes::overview(name).request, BUCKET_LOOKUP_TIMEOUT).await else {
            return Ok(true);
        };
        match s3_error_code(&error) {
            Some("NoSuchBucket" | "InvalidBucketName") => Ok(false),
            Some("AccessDenied") => Ok(true),
            _ => Err(error),
        }
    }

    /// If `argument` starts with an alias, selects it and returns the rest.
    fn select_and_strip_alias<'a>(&mut self, argument: &'a str) -> Result<Option<&'a str>> {
        match place::split_alias(argument) {
            Some((name, rest)) if alias::load_all()?.contains_key(name) => self.select_alias(name).map(|()| Some(rest)),
            _ => Ok(None),
        }
    }

    fn select_alias(&mut self, name: &str) -> Result<()> {
        match &self.origin {
            EndpointOrigin::Flag => bail!("the alias {name} cannot be combined with --endpoint"),
            EndpointOrigin::Alias { name: selected_name, .. } => {
                ensure!(selected_name == name, "this command acts on one cluster, but names {selected_name} and {name}")
            }
            EndpointOrigin::Environment { has_bucket: true, .. } => {
                bail!("this command acts on one cluster, but its first bucket lacks the alias {name}")
            }
            EndpointOrigin::Environment { .. } => *self = self.for_other_alias(name)?,
        }
        Ok(())
    }
}
