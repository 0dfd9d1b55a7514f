//! The principal of a request, and the `Principal` and `NotPrincipal` elements that match it.

use crate::value::ConditionValue;

/// The principal that makes a request.
///
/// Cairn's users are the IAM users of one account, that of the cluster, and root is that account's root user: a policy
/// names them as `arn:aws:iam::ACCOUNT:user/NAME` and `arn:aws:iam::ACCOUNT:root`. Unlike IAM's users, each has a
/// canonical user id of its own, because each owns the buckets that it created. `CanonicalUser` in a policy refers to
/// that id. This crate also applies AWS's cross-account rules if the caller's account is not the bucket owner's.
#[derive(Debug, Clone, Copy)]
pub enum Principal<'a> {
    /// An unsigned request.
    Anonymous,
    /// The root user of an account.
    Root(PrincipalIdentity<'a>),
    /// A user, with any of its access keys.
    User(PrincipalIdentity<'a>),
    /// A caller with temporary credentials.
    Session(PrincipalSession<'a>),
    /// One of the cluster's own services, by its name in policies (`logging.s3.amazonaws.com`).
    Service(&'a str),
    /// A user of the identity provider with this ARN. Such a user can only request to assume a role.
    Federated(&'a str),
}

/// A user, a root user, or the role of a session.
#[derive(Debug, Clone, Copy, Default)]
pub struct PrincipalIdentity<'a> {
    /// The ARN: `arn:aws:iam::ACCOUNT:user/NAME`, `arn:aws:iam::ACCOUNT:root` or `arn:aws:iam::ACCOUNT:role/NAME`.
    pub arn: &'a str,
    /// The account id, of twelve digits.
    pub account: &'a str,
    /// The canonical user id under which this identity owns buckets. Empty if it cannot own any.
    pub canonical_id: &'a str,
    /// The value of `aws:username`.
    pub name: &'a str,
    /// The value of `aws:userid`.
    pub id: &'a str,
    /// Whether the caller uses temporary credentials.
    pub in_session: bool,
    /// `aws:PrincipalTag` keys and values. If a key occurs twice, the first wins.
    pub tags: &'a [(String, String)],
}

/// Temporary credentials of a user or of a role.
#[derive(Debug, Clone, Copy)]
pub struct PrincipalSession<'a> {
    /// The session's ARN: `arn:aws:sts::ACCOUNT:assumed-role/ROLE/SESSION` or
    /// `arn:aws:sts::ACCOUNT:federated-user/NAME`.
    pub arn: &'a str,
    /// The value of `aws:userid`: `ROLE-ID:SESSION` or `ACCOUNT:NAME`.
    pub id: &'a str,
    /// The role or user whose policies the session has.
    pub of: PrincipalIdentity<'a>,
}

impl<'a> Principal<'a> {
    fn identity(&self) -> Option<&PrincipalIdentity<'a>> {
        match self {
            Self::Anonymous | Self::Service(_) | Self::Federated(_) => None,
            Self::Root(identity) | Self::User(identity) | Self::Session(PrincipalSession { of: identity, .. }) => {
                Some(identity)
            }
        }
    }

    /// Returns the principal's account, if it has one.
    pub(super) fn account(&self) -> Option<&'a str> {
        self.identity().map(|identity| identity.account)
    }

    /// Whether the principal has this canonical user id.
    pub(super) fn has_canonical_id(&self, id: &str) -> bool {
        !id.is_empty() && self.identity().is_some_and(|identity| identity.canonical_id == id)
    }

    /// Returns the value of a lowercase condition key that describes the principal. Source: IAM User Guide, "AWS global
    /// condition context keys", "Properties of the principal".
    pub(super) fn condition_value(&self, key: &str) -> Option<ConditionValue<'a>> {
        if let Some(tag_key) = key.strip_prefix("aws:principaltag/") {
            let (_, value) = self.identity()?.tags.iter().find(|(key, _)| key.eq_ignore_ascii_case(tag_key))?;
            return Some(value.as_str().into());
        }
        let text = match (key, self) {
            ("aws:username", Self::User(user)) => user.name,
            ("aws:userid", Self::Anonymous) => "anonymous",
            ("aws:userid", Self::Root(root)) => root.account,
            ("aws:userid", Self::User(user)) => user.id,
            ("aws:userid", Self::Session(session)) => session.id,
            ("aws:principalarn", Self::Root(identity) | Self::User(identity)) => identity.arn,
            ("aws:principalarn", Self::Session(session)) if session.is_federated() => session.arn,
            ("aws:principalarn", Self::Session(session)) => session.of.arn,
            ("aws:principalaccount", _) => self.account()?,
            ("aws:principaltype", Self::Anonymous) => "Anonymous",
            ("aws:principaltype", Self::Root(_)) => "Account",
            ("aws:principaltype", Self::User(_)) => "User",
            ("aws:principaltype", Self::Session(session)) if session.is_federated() => "FederatedUser",
            ("aws:principaltype", Self::Session(_)) => "AssumedRole",
            ("aws:principalservicename", Self::Service(name)) => name,
            ("aws:principalisawsservice", _) => return Some(matches!(self, Self::Service(_)).into()),
            _ => "",
        };
        (!text.is_empty()).then(|| text.into())
    }
}

impl PrincipalSession<'_> {
    fn is_federated(&self) -> bool {
        self.arn.splitn(6, ':').nth(5).is_some_and(|resource| resource.starts_with("federated-user/"))
    }
}

/// How a statement matches the request's principal. The variants go from most to least specific.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PrincipalMatch {
    /// The statement names the principal's own ARN, canonical user id or service name. Also used for identity policies,
    /// which name no principal.
    Caller,
    /// The statement has a wildcard principal, which includes anonymous callers.
    Everyone,
    /// The principal is a session, and the statement names the role or user behind that session.
    Parent,
    /// The statement names the account of a user or session. The caller's own policies must allow the request too.
    Account,
}

/// A statement's `Principal` or `NotPrincipal` element.
#[derive(Debug, Clone)]
pub(crate) struct PrincipalElement {
    pub is_negated: bool,
    pub entries: Box<[NamedPrincipal]>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NamedPrincipal {
    Everyone,
    /// An account, named in the policy by its twelve-digit id or by the ARN of its root user.
    Account(Box<str>),
    /// The ARN of a user, a role or a session.
    Arn(Box<str>),
    Canonical(Box<str>),
    Service(Box<str>),
    /// An identity provider. It never matches a bucket request, because its users sign in and get sessions.
    Federated(Box<str>),
}

impl PrincipalElement {
    /// Returns how the element matches the principal, if it does.
    ///
    /// `NotPrincipal` occurs only with Deny, and exempts only those that it names exactly: naming an account exempts
    /// its root user, but not its other users.
    pub(super) fn match_principal(&self, principal: &Principal) -> Option<PrincipalMatch> {
        let best_match = self.entries.iter().filter_map(|entry| entry.match_principal(principal)).min();
        match (self.is_negated, best_match) {
            (false, best_match) => best_match,
            (true, Some(PrincipalMatch::Caller | PrincipalMatch::Everyone)) => None,
            (true, _) => Some(PrincipalMatch::Everyone),
        }
    }
}

impl NamedPrincipal {
    /// Returns the principal's name: `*`, an account id, an ARN, a canonical user id or a service name.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Everyone => "*",
            Self::Account(name)
            | Self::Arn(name)
            | Self::Canonical(name)
            | Self::Service(name)
            | Self::Federated(name) => name,
        }
    }

    /// Parses one name from a `Principal` element. `kind` is the principal type under which it is listed.
    ///
    /// # Errors
    /// Fails if `name` is not valid for this principal type (`AWS`, `CanonicalUser`, `Service`, `Federated`).
    pub(super) fn parse(kind: &str, name: &str) -> Result<Self, String> {
        match kind {
            "AWS" if name == "*" => Ok(Self::Everyone),
            "AWS" => parse_aws_principal(name)
                .ok_or_else(|| format!("{name:?} is neither \"*\" nor an account ID nor an IAM ARN")),
            _ if name.is_empty() || name.contains(['*', '?']) => Err(format!("{name:?} is not a valid principal name")),
            "CanonicalUser" => Ok(Self::Canonical(name.into())),
            "Service" => Ok(Self::Service(name.into())),
            _ => Ok(Self::Federated(name.into())),
        }
    }

    fn match_principal(&self, principal: &Principal) -> Option<PrincipalMatch> {
        let account_match = |is_root: bool| if is_root { PrincipalMatch::Caller } else { PrincipalMatch::Account };
        match (self, principal) {
            (Self::Everyone, _) => Some(PrincipalMatch::Everyone),
            (Self::Federated(name), Principal::Federated(provider)) => {
                (**name == **provider).then_some(PrincipalMatch::Caller)
            }
            (Self::Service(name), Principal::Service(service)) => {
                (**name == **service).then_some(PrincipalMatch::Caller)
            }
            (Self::Account(account), _) if principal.account() == Some(account) => {
                Some(account_match(matches!(principal, Principal::Root(_))))
            }
            (Self::Arn(arn), Principal::User(user)) => (**arn == *user.arn).then_some(PrincipalMatch::Caller),
            (Self::Arn(arn), Principal::Session(session)) => match &**arn {
                arn if arn == session.arn => Some(PrincipalMatch::Caller),
                arn if arn == session.of.arn => Some(PrincipalMatch::Parent),
                _ => None,
            },
            (Self::Canonical(id), Principal::Session(_)) => {
                principal.has_canonical_id(id).then_some(PrincipalMatch::Parent)
            }
            (Self::Canonical(id), _) => principal.has_canonical_id(id).then_some(PrincipalMatch::Caller),
            _ => None,
        }
    }
}

/// Parses an `AWS` principal: an account id, or the ARN of a root user, user, role or session. Wildcards are not
/// allowed within a name, according to AWS's documentation of the `Principal` element.
fn parse_aws_principal(name: &str) -> Option<NamedPrincipal> {
    let account = |text: &str| text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit());
    if account(name) {
        return Some(NamedPrincipal::Account(name.into()));
    }
    if name.contains(['*', '?']) {
        return None;
    }
    let mut parts = name.splitn(6, ':');
    let mut next = || parts.next();
    let arn = next()?;
    let _partition = next()?;
    let service = next()?;
    let region = next()?;
    let account = next()?;
    let resource = next()?;
    if arn != "arn" || !region.is_empty() {
        return None;
    }
    match (service, resource.split_once('/')) {
        ("iam", None) if resource == "root" && !account.is_empty() => Some(NamedPrincipal::Account(account.into())),
        ("iam", Some(("user" | "role", rest))) | ("sts", Some(("assumed-role" | "federated-user", rest)))
            if !rest.is_empty() =>
        {
            Some(NamedPrincipal::Arn(name.into()))
        }
        _ => None,
    }
}
