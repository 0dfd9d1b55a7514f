//! Resolves the flags and bucket arguments of an admin command to an [`Endpoint`].

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cairn_gateway_admin_types::routes;
use cairn_gateway_remote::code_of;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

use super::environment::{CommandKind, choose, import_credentials, session_token};
use super::{ConnectOptions, Endpoint, Origin, SharedStore};
use crate::alias::{self, Keys};
use crate::confirm::quoted;
use crate::{errln, place};

/// Timeout for finding out whether a bucket has the name of an alias.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args)]
#[group(skip)]
struct Flags {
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

impl Args for Endpoint {
    fn augment_args(command: Command) -> Command {
        Flags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Flags::augment_args_for_update(command)
    }
}

impl FromArgMatches for Endpoint {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let Flags { alias, endpoint, region, connection, json } = Flags::from_arg_matches(matches)?;
        let flag = endpoint.filter(|_| matches.value_source("endpoint") == Some(ValueSource::CommandLine));
        let (endpoint, origin) = flag.map_or_else(|| from_environment(CommandKind::Admin), |url| (url, Origin::Flag));
        let mut endpoint =
            Self { endpoint, region, connection, json, origin, store: SharedStore::default(), keys: None };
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

fn from_environment(kind: CommandKind<'_>) -> (String, Origin) {
    let choice = choose(kind);
    (choice.url.unwrap_or_default(), Origin::Environment { notice: choice.notice, has_bucket: false })
}

impl Endpoint {
    /// Returns the name of the alias that selected this endpoint.
    pub fn alias(&self) -> Option<&str> {
        if let Origin::Alias { name, .. } = &self.origin { Some(name) } else { None }
    }

    /// Returns the options from flags and variables. Unlike an alias's CA, they also apply to a second store.
    pub fn given_options(&self) -> &ConnectOptions {
        if let Origin::Alias { given, .. } = &self.origin { given } else { &self.connection }
    }

    /// Returns the endpoint of an alias, with the other options of this one.
    ///
    /// # Errors
    /// The alias does not exist or has no keys.
    pub fn other_by_alias(&self, name: &str) -> Result<Self> {
        let (alias, given) = (alias::find(name)?, self.given_options().clone());
        Ok(Self {
            keys: Some(alias.keys()?),
            endpoint: alias.url,
            region: alias.region,
            connection: ConnectOptions { ca: alias.ca.or_else(|| given.ca.clone()), timeout: given.timeout },
            json: self.json,
            origin: Origin::Alias { name: name.to_owned(), given },
            store: SharedStore::default(),
        })
    }

    /// Returns this endpoint as the target of an import, for which fewer variables count.
    ///
    /// # Errors
    /// The environment has no keys for it.
    pub fn as_import_target(&self) -> Result<Self> {
        let mut target = self.clone();
        if let Origin::Environment { .. } = self.origin {
            (target.endpoint, target.origin) = from_environment(CommandKind::Import);
        }
        if target.keys.is_none() {
            target.keys = Some(Keys { pair: import_credentials()?, session_token: session_token() });
        }
        Ok(target)
    }

    /// Reduces `[s3://]BUCKET` or `ALIAS/BUCKET` to the bucket's name, and selects the alias.
    ///
    /// # Errors
    /// The argument has another form, or a flag or an earlier argument has selected another cluster.
    pub fn locate_bucket(&mut self, argument: &mut String) -> Result<()> {
        *argument = place::bucket_name(self.strip_alias(argument)?.unwrap_or(argument))?;
        if let Origin::Environment { has_bucket, .. } = &mut self.origin {
            *has_bucket = true;
        }
        Ok(())
    }

    /// Splits `s3://BUCKET[/KEY]` or `ALIAS/BUCKET[/KEY]` into the bucket and the key, and selects the alias.
    ///
    /// # Errors
    /// As for [`Self::locate_bucket`], or the key is missing although `needs_key` is set.
    pub fn locate_object<'a>(&mut self, argument: &'a str, needs_key: bool) -> Result<(&'a str, &'a str)> {
        let path = self.strip_alias(argument)?.or_else(|| argument.strip_prefix("s3://"));
        let parts = path.and_then(|path| place::split(path).ok()).filter(|(_, key)| !(needs_key && key.is_empty()));
        parts.with_context(|| format!("{argument} is not of the form s3://BUCKET/KEY or ALIAS/BUCKET/KEY"))
    }

    /// Reduces `[s3://]BUCKET[/PATH]` or `ALIAS/BUCKET[/PATH]` to the first form, and selects the alias.
    ///
    /// `a/b` fits both forms. It means the bucket `a` if the environment's cluster has one, so that creating an alias
    /// cannot redirect a script.
    ///
    /// # Errors
    /// Both forms fit, and that cluster does not respond.
    pub async fn locate_path<'a>(&mut self, argument: &'a str) -> Result<&'a str> {
        let Some((name, rest)) = place::split_alias(argument).filter(|(name, _)| alias::find(name).is_ok()) else {
            return Ok(argument);
        };
        let remedy = format!(
            "write {} for the bucket, or {} --alias {name} for the alias",
            quoted(&format!("s3://{argument}")),
            quoted(&format!("s3://{rest}"))
        );
        let is_bucket = match &self.origin {
            Origin::Flag => return Ok(argument),
            Origin::Alias { .. } => false,
            Origin::Environment { .. } => {
                self.has_bucket(name).await.with_context(|| format!("{name} may be a bucket or an alias; {remedy}"))?
            }
        };
        if is_bucket {
            errln!("cairn: using the bucket {name} at {}, not the alias {name}; {remedy}", self.endpoint);
            return Ok(argument);
        }
        self.select_alias(name).map(|()| rest)
    }

    async fn has_bucket(&self, name: &str) -> Result<bool> {
        let quiet = Self { origin: Origin::Flag, store: SharedStore::default(), ..self.clone() };
        // Without keys or a valid URL, the environment names no cluster.
        if quiet.connect().is_err() {
            return Ok(false);
        }
        let Err(error) = quiet.send(routes::overview(name).request, LOOKUP_TIMEOUT).await else { return Ok(true) };
        match code_of(&error) {
            Some("NoSuchBucket" | "InvalidBucketName") => Ok(false),
            Some("AccessDenied") => Ok(true),
            _ => Err(error),
        }
    }

    /// If `argument` starts with an alias, selects it and returns the rest.
    fn strip_alias<'a>(&mut self, argument: &'a str) -> Result<Option<&'a str>> {
        match place::split_alias(argument) {
            Some((name, rest)) if alias::load()?.contains_key(name) => self.select_alias(name).map(|()| Some(rest)),
            _ => Ok(None),
        }
    }

    fn select_alias(&mut self, name: &str) -> Result<()> {
        match &self.origin {
            Origin::Flag => bail!("the alias {name} cannot be combined with --endpoint"),
            Origin::Alias { name: own, .. } => {
                ensure!(own == name, "this command acts on one cluster, but names {own} and {name}")
            }
            Origin::Environment { has_bucket: true, .. } => {
                bail!("this command acts on one cluster, but its first bucket lacks the alias {name}")
            }
            Origin::Environment { .. } => *self = self.other_by_alias(name)?,
        }
        Ok(())
    }
}
