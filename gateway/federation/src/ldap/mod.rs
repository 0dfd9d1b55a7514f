//! An LDAP directory: verifies a user name and password, and finds the user's groups.
//!
//! Source: RFC 4511 (LDAP), RFC 4515 (filters).

mod filter;
mod search;

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_gateway_protocol::error::{Code, S3Error};
use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, LdapError, LdapResult, SearchEntry};
use zeroize::Zeroizing;

use self::filter::{extract_login_names, fill_placeholders_escaped, parse_name_rules};
use self::search::{IncompleteReason, MAX_SEARCH_ENTRIES, SearchOutcome, search_subtree, search_with_paging_fallback};

/// Timeout for all directory requests of one login together.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of login names of one user. Each name costs one directory search.
const MAX_LOGIN_NAMES: usize = 64;

/// The attribute list that requests no attributes (RFC 4511, 4.5.1.8).
const NO_ATTRIBUTES: &str = "1.1";

/// The scheme of a [`LdapDirectory`] whose `ldap://` connection is upgraded to TLS.
const STARTTLS_SCHEME: &str = "ldap+starttls://";

/// The address of an LDAP directory, and how to search it.
#[derive(Clone, PartialEq, Eq)]
pub struct LdapDirectory {
    /// `ldaps://HOST[:PORT]`, or unencrypted `ldap://`. See also [`Self::with_starttls`].
    pub url: String,
    /// The bind DN and password for searches. Without them, searches are anonymous.
    pub lookup: Option<(String, Zeroizing<String>)>,
    /// The search base for users.
    pub user_base: String,
    /// The search filter for users, in which `%s` is the login name.
    pub user_filter: String,
    /// The search base for LDAP groups.
    pub group_base: String,
    /// The search filter for LDAP groups, in which `%d` is the user's DN, and `%s` the login name as the directory
    /// spells it.
    pub group_filter: String,
}

impl std::fmt::Debug for LdapDirectory {
    /// Formats the settings without the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LdapDirectory")
            .field("url", &self.url)
            .field("user_base", &self.user_base)
            .finish_non_exhaustive()
    }
}

/// Why an LDAP login could not be completed.
pub enum LdapLoginError {
    Directory { step: &'static str, error: String },
    Refused(S3Error),
}

pub fn directory_error_at(step: &'static str) -> impl Fn(LdapError) -> LdapLoginError {
    move |error| LdapLoginError::Directory { step, error: error.to_string() }
}

/// An authenticated directory user.
#[derive(Debug, PartialEq, Eq)]
pub struct DirectoryUser {
    /// The distinguished name.
    pub dn: String,
    /// The login name as the directory spells it, if the account used for searches can read it.
    pub login: Option<String>,
    /// The common names (`cn`) of the user's LDAP groups, sorted and without duplicates.
    pub groups: Vec<String>,
}

impl LdapDirectory {
    /// Enables StartTLS: an `ldap://` connection is upgraded to TLS before anything else is sent, and the login fails
    /// if the upgrade does. This changes the scheme of `url` to `ldap+starttls://`; other schemes are left unchanged.
    #[must_use]
    pub fn with_starttls(mut self) -> Self {
        if let Some(rest) = self.url.strip_prefix("ldap://") {
            self.url = format!("{STARTTLS_SCHEME}{rest}");
        }
        self
    }

    /// Returns the URL to connect to, with `ldap://` in place of `ldap+starttls://`. STS sessions record this URL to
    /// identify the directory that they came from, so they stay valid after a switch to StartTLS.
    pub fn server_url(&self) -> String {
        self.url.strip_prefix(STARTTLS_SCHEME).map_or_else(|| self.url.clone(), |rest| format!("ldap://{rest}"))
    }

    /// Authenticates a user. Returns `None` for an unknown or ambiguous name, or a wrong password. `count_attempt` is called
    /// with the user's DN before the password is tried, and can refuse the attempt to enforce a rate limit.
    pub async fn sign_in(
        &self,
        name: &str,
        password: &str,
        count_attempt: impl Fn(&str) -> Result<(), S3Error>,
    ) -> Result<Option<DirectoryUser>, LdapLoginError> {
        let url = self.server_url();
        let starttls = self.url.starts_with(STARTTLS_SCHEME);
        let settings = LdapConnSettings::new().set_conn_timeout(LOGIN_TIMEOUT).set_starttls(starttls);
        let step = if starttls { "connect with StartTLS" } else { "connect" };
        let (connection, mut ldap) =
            LdapConnAsync::with_settings(settings, &url).await.map_err(directory_error_at(step))?;
        tokio::spawn(async move {
            if let Err(error) = connection.drive().await {
                tracing::debug!(%error, "a connection to the LDAP directory ended");
            }
        });
        let result = self.authenticate_and_fetch_groups(&mut ldap, name, password, count_attempt).await;
        let _ = ldap.unbind().await;
        result
    }

    async fn authenticate_and_fetch_groups(
        &self,
        ldap: &mut Ldap,
        name: &str,
        password: &str,
        count_attempt: impl Fn(&str) -> Result<(), S3Error>,
    ) -> Result<Option<DirectoryUser>, LdapLoginError> {
        self.bind_lookup_account(ldap).await?;
        let mut attributes: Vec<_> = parse_name_rules(&self.user_filter).iter().map(|rule| rule.attribute).collect();
        attributes.push(NO_ATTRIBUTES);
        let Ok([user_entry]) = <[SearchEntry; 1]>::try_from(self.find_users(ldap, name, &attributes).await?) else {
            return Ok(None);
        };
        count_attempt(&user_entry.dn).map_err(LdapLoginError::Refused)?;
        // Reject an empty password: directories treat it as an unauthenticated bind (RFC 4513, 5.1.2).
        if password.is_empty() || !check_bind_result(&user_entry.dn, ldap.simple_bind(&user_entry.dn, password).await)?
        {
            return Ok(None);
        }
        self.bind_lookup_account(ldap).await?;
        let filter = self.verify_names_and_build_filter(ldap, &user_entry, name).await?;
        let groups = search_with_paging_fallback(ldap, &self.group_base, &filter, &["cn"])
            .await
            .map_err(directory_error_at("search for groups"))?;
        let groups = group_names_if_complete(groups).map_err(|problem| {
            tracing::warn!(dn = user_entry.dn, problem, "refused an LDAP login: the user's groups are not all known");
            let problem = format!("The groups of {} are not all known. {problem}", user_entry.dn);
            LdapLoginError::Refused(S3Error::with_message(Code::AccessDenied, problem))
        })?;
        let normalize = |name: &str| name.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase();
        let login = extract_login_names(
            &parse_name_rules(&self.user_filter),
            user_entry.attrs.values().flatten().map(String::as_str),
        )
        .into_iter()
        .find(|stored| normalize(stored) == normalize(name))
        .map(str::to_owned);
        Ok(Some(DirectoryUser { dn: user_entry.dn, login, groups }))
    }

    /// Searches for the user entries that match a login name.
    async fn find_users(
        &self,
        ldap: &mut Ldap,
        name: &str,
        attributes: &[&str],
    ) -> Result<Vec<SearchEntry>, LdapLoginError> {
        let outcome = search_subtree(
            ldap,
            &self.user_base,
            &fill_placeholders_escaped(&self.user_filter, name, "%d"),
            attributes,
        )
        .await;
        const STEP: &str = "search for the user";
        match outcome.map_err(directory_error_at(STEP))? {
            SearchOutcome {
                incomplete: Some(IncompleteReason::ServerLimit | IncompleteReason::TooManyEntries),
                ..
            } => {
                let error = "the search reached a size limit; ldap_user_filter must find one entry".to_owned();
                Err(LdapLoginError::Directory { step: STEP, error })
            }
            // Users behind a referral cannot log in, so they make no name ambiguous.
            SearchOutcome { entries, incomplete: None | Some(IncompleteReason::Referral(_)) } => Ok(entries),
        }
    }

    /// Returns whether a search for the login name finds the user `dn`.
    ///
    /// Refuses the login if the search also finds other users. Users may be able to edit an attribute such as `mail`,
    /// so accepting the name could give them another user's groups, and skipping it could drop a group of their own
    /// whose policy has a Deny.
    async fn search_finds_only_this_user(&self, ldap: &mut Ldap, name: &str, dn: &str) -> Result<bool, LdapLoginError> {
        let entries = self.find_users(ldap, name, &[NO_ATTRIBUTES]).await?;
        let finds_user = entries.iter().any(|entry| entry.dn == dn);
        if finds_user && entries.len() > 1 {
            tracing::warn!(dn, name, "refused an LDAP login: one of the user's names also finds another entry");
            let problem = format!(
                "The login name {name:?} of {dn} also finds another entry of the directory, so the user's groups are \
                 ambiguous. Have the directory's administrator make that name unique."
            );
            return Err(LdapLoginError::Refused(S3Error::with_message(Code::AccessDenied, problem)));
        }
        Ok(finds_user)
    }

    /// Builds the filter that finds a user's LDAP groups, under every name with which that user can log in.
    ///
    /// The name as typed is not used, because `uid` ignores case and spaces but `memberUid` does not. A user could
    /// otherwise escape a group whose policy has a Deny by typing another spelling or an alias.
    async fn verify_names_and_build_filter(
        &self,
        ldap: &mut Ldap,
        user_entry: &SearchEntry,
        typed_name: &str,
    ) -> Result<String, LdapLoginError> {
        if !self.group_filter.contains("%s") {
            return Ok(fill_placeholders_escaped(&self.group_filter, "", &user_entry.dn));
        }
        let name_error = |problem: &str| LdapLoginError::Directory {
            step: "read the user's name",
            error: format!("the attributes of ldap_user_filter in {} {problem}", user_entry.dn),
        };
        let names = extract_login_names(
            &parse_name_rules(&self.user_filter),
            user_entry.attrs.values().flatten().map(String::as_str),
        );
        if names.len() > MAX_LOGIN_NAMES {
            return Err(name_error(&format!("have more than {MAX_LOGIN_NAMES} values")));
        }
        let mut filters = String::new();
        for name in names {
            if name == typed_name || self.search_finds_only_this_user(ldap, name, &user_entry.dn).await? {
                let filter = fill_placeholders_escaped(self.group_filter.trim(), name, &user_entry.dn);
                filters += &if filter.starts_with('(') { filter } else { format!("({filter})") };
            }
        }
        if filters.is_empty() {
            return Err(name_error(
                "show no login name; let ldap_bind_dn read them, or use only %d in ldap_group_filter",
            ));
        }
        Ok(format!("(|{filters})"))
    }

    async fn bind_lookup_account(&self, ldap: &mut Ldap) -> Result<(), LdapLoginError> {
        let (dn, password) = self.lookup.as_ref().map_or(("", ""), |(dn, password)| (dn, password));
        let result = ldap.simple_bind(dn, password).await.and_then(LdapResult::success);
        result.map(drop).map_err(directory_error_at("bind as ldap_bind_dn"))
    }
}

/// Returns whether a user's bind succeeded. Every failure except a wrong password is logged. The result codes are in
/// RFC 4511, 4.1.9.
fn check_bind_result(dn: &str, result: Result<LdapResult, LdapError>) -> Result<bool, LdapLoginError> {
    let result = result.map_err(directory_error_at("bind as the user"))?;
    match result.rc {
        0 => Ok(true),
        // Active Directory returns 49 for locked and expired accounts too, but only a wrong password has `data 52e`.
        49 if result.text.is_empty() || result.text.contains("data 52e") => Ok(false),
        // These concern the account, so the client learns no more than after a wrong password.
        19 | 32 | 48 | 49 | 50 | 53 => {
            tracing::warn!(dn, error = %result, "the LDAP server refused a user's account");
            Ok(false)
        }
        _ => Err(LdapLoginError::Directory { step: "bind as the user", error: format!("{dn}: {result}") }),
    }
}

/// Returns the sorted common names of a user's groups. Fails with the cause and its remedy if one may be missing,
/// because that group might name a policy with a Deny.
fn group_names_if_complete(SearchOutcome { entries, incomplete: gap }: SearchOutcome) -> Result<Vec<String>, String> {
    const NARROW: &str = "narrow --ldap-group-base or --ldap-group-filter";
    if let Some(gap) = gap {
        return Err(match gap {
            IncompleteReason::ServerLimit => format!(
                "The search reached a limit of the directory. Raise its size limit for --ldap-bind-dn, or {NARROW}."
            ),
            IncompleteReason::TooManyEntries => format!("There are more than {MAX_SEARCH_ENTRIES}, so {NARROW}."),
            IncompleteReason::Referral(url) => format!(
                "The directory refers to {url} for a part of --ldap-group-base, and Cairn follows no referrals. Choose \
                 a base without referrals."
            ),
        });
    }
    let mut names = BTreeSet::new();
    for SearchEntry { dn, attrs, .. } in entries {
        // Active Directory returns a part of a long attribute under another name, such as `cn;range=0-1499`.
        let values = attrs.into_iter().find(|(name, values)| name.eq_ignore_ascii_case("cn") && !values.is_empty());
        let (_, values) =
            values.ok_or_else(|| format!("{dn} shows no cn. Let --ldap-bind-dn read it, or {NARROW}."))?;
        names.extend(values);
    }
    Ok(names.into_iter().collect())
}

#[cfg(test)]
mod tests {

    use super::*;

    /// The literal has the fields of release 0.1.0, which programs rely on.
    #[test]
    fn starttls_needs_no_field_and_keeps_the_issuer() {
        for (url, expected) in [("ldap://host:389", "ldap+starttls://host:389"), ("ldaps://host", "ldaps://host")] {
            let (lookup, user_base, user_filter, group_base, group_filter) = Default::default();
            let plain = LdapDirectory { url: url.to_owned(), lookup, user_base, user_filter, group_base, group_filter };
            let upgraded = plain.with_starttls();
            assert_eq!((upgraded.url.as_str(), upgraded.server_url().as_str()), (expected, url));
        }
    }

    #[test]
    fn a_failure_of_the_server_is_not_taken_for_a_wrong_password() {
        let bound = |rc| {
            let (matched, text, refs, ctrls) = Default::default();
            check_bind_result("uid=anna", Ok(LdapResult { rc, matched, text, refs, ctrls })).ok()
        };
        assert_eq!([0, 49, 53, 13, 51].map(bound), [Some(true), Some(false), Some(false), None, None]);
    }
}
