//! ARN patterns: `arn:partition:service:region:account:resource`. Each part is matched separately, so a `*` never spans
//! a colon between parts. Any further colons belong to the resource.

use super::context::PolicyRequest;
use super::pattern::{PatternAtom, PatternSyntax, PatternToken, PolicyPattern, tokenize};

/// The number of colon-separated parts of an ARN before its resource part.
const HEAD_PARTS: usize = 5;

#[derive(Debug, Clone)]
pub(crate) enum ArnPattern {
    /// The pattern `*`, which matches every ARN.
    Any,
    /// The common case: the first five parts are literal, and are stored with their colons.
    LiteralHead {
        head: Box<str>,
        resource: PolicyPattern,
    },
    WildcardHead {
        head: Box<[PolicyPattern; HEAD_PARTS]>,
        resource: PolicyPattern,
    },
}

impl ArnPattern {
    /// Parses an ARN pattern. `allow_variables` says whether policy variables are enabled.
    ///
    /// # Errors
    /// Fails unless `text` is `*`, or has six parts of which the first is `arn` and the last is not empty.
    pub(super) fn parse(text: &str, allow_variables: bool) -> Result<Self, String> {
        if text == "*" {
            return Ok(Self::Any);
        }
        let tokens = tokenize(text, PatternSyntax { wildcards: true, variables: allow_variables })?;
        let is_colon = |token: &PatternToken| *token == PatternToken::Atom(PatternAtom::Char(':'));
        let mut parts = tokens.splitn(HEAD_PARTS + 1, is_colon);
        let head = [(); HEAD_PARTS].map(|()| parts.next().unwrap_or_default());
        let resource = parts.next().unwrap_or_default();
        if literal_text(head[0]).as_deref() != Some("arn") || resource.is_empty() {
            return Err(format!("{text:?} is not a valid ARN (arn:partition:service:region:account:resource)"));
        }
        let resource = PolicyPattern::from_tokens(resource, false);
        let literal_head: Option<String> = head.iter().map(|part| literal_text(part).map(|part| part + ":")).collect();
        Ok(match literal_head {
            Some(head) => Self::LiteralHead { head: head.into(), resource },
            None => Self::WildcardHead {
                head: Box::new(head.map(|part| PolicyPattern::from_tokens(part, false))),
                resource,
            },
        })
    }

    /// Parses an ARN pattern in `Resource`, where only the last part may have variables, and the service must be
    /// literal.
    pub(super) fn parse_resource(text: &str, allow_variables: bool) -> Result<Self, String> {
        let arn = Self::parse(text, allow_variables)?;
        if let Self::WildcardHead { head, .. } = &arn {
            if head.iter().any(|part| part.variable_keys().next().is_some()) {
                return Err(format!("{text:?} has a variable before its last part"));
            }
            if !head[2].is_literal() {
                return Err(format!("{text:?} names its service with a wildcard"));
            }
        }
        Ok(arn)
    }

    pub(super) fn matches(&self, arn: &str, request: &PolicyRequest) -> bool {
        match self {
            Self::Any => true,
            Self::LiteralHead { head, resource } => {
                arn.strip_prefix(&**head).is_some_and(|rest| resource.matches(rest, request))
            }
            Self::WildcardHead { head, resource } => {
                let mut parts = arn.splitn(HEAD_PARTS + 1, ':');
                head.iter()
                    .chain([resource])
                    .all(|pattern| parts.next().is_some_and(|part| pattern.matches(part, request)))
            }
        }
    }

    /// Whether the pattern matches any id of the KMS key with this name. The pattern's region and account are ignored,
    /// because the name alone identifies a KMS key.
    pub(super) fn matches_kms_key(&self, name: &str, request: &PolicyRequest) -> bool {
        let (Self::LiteralHead { resource, .. } | Self::WildcardHead { resource, .. }) = self else { return true };
        self.matches_kms_service(request)
            && ["key/", "alias/", ""].iter().any(|kind| resource.matches(&format!("{kind}{name}"), request))
    }

    /// Whether the pattern's service includes KMS.
    pub(super) fn matches_kms_service(&self, request: &PolicyRequest) -> bool {
        match self {
            Self::Any => true,
            Self::LiteralHead { head, .. } => head.split(':').nth(2) == Some("kms"),
            Self::WildcardHead { head, .. } => head[2].matches("kms", request),
        }
    }

    /// Whether the pattern has no wildcards and no variables.
    pub(super) fn is_literal(&self) -> bool {
        matches!(self, Self::LiteralHead { resource, .. } if resource.is_literal())
    }

    /// Whether the pattern names exactly one account.
    pub(super) fn has_fixed_account(&self) -> bool {
        match self {
            Self::Any => false,
            Self::LiteralHead { head, .. } => !head.ends_with("::"),
            Self::WildcardHead { head, .. } => head[4].is_literal() && !head[4].may_match(""),
        }
    }

    pub(super) fn variable_keys(&self) -> impl Iterator<Item = &str> {
        let (head, resource): (&[PolicyPattern], _) = match self {
            Self::Any => (&[], None),
            Self::LiteralHead { resource, .. } => (&[], Some(resource)),
            Self::WildcardHead { head, resource } => (&**head, Some(resource)),
        };
        head.iter().chain(resource).flat_map(PolicyPattern::variable_keys)
    }

    /// Whether some values of the variables make the pattern match this bucket.
    pub(super) fn may_match_bucket(&self, bucket: &str) -> bool {
        self.s3_resource_pattern().is_some_and(|resource| resource.is_none_or(|resource| resource.may_match(bucket)))
    }

    /// Whether some values of the variables make the pattern match some object in this bucket.
    pub(super) fn may_match_object_in(&self, bucket: &str) -> bool {
        let prefix = format!("{bucket}/");
        self.s3_resource_pattern()
            .is_some_and(|resource| resource.is_none_or(|resource| resource.may_match_with_prefix(&prefix)))
    }

    /// Returns the resource pattern if the whole pattern can match an S3 ARN. `Some(None)` matches any resource.
    pub(super) fn s3_resource_pattern(&self) -> Option<Option<&PolicyPattern>> {
        const S3_ARN_HEAD: [&str; HEAD_PARTS] = ["arn", "aws", "s3", "", ""];
        match self {
            Self::Any => Some(None),
            Self::LiteralHead { head, resource } => (&**head == "arn:aws:s3:::").then_some(Some(resource)),
            Self::WildcardHead { head, resource } => {
                let is_s3 = head.iter().zip(S3_ARN_HEAD).all(|(pattern, part)| pattern.may_match(part));
                is_s3.then_some(Some(resource))
            }
        }
    }
}

/// Returns the text of an ARN part, or `None` if the part has a wildcard or a variable.
fn literal_text(part: &[PatternToken]) -> Option<String> {
    part.iter()
        .map(|token| if let PatternToken::Atom(PatternAtom::Char(char)) = token { Some(*char) } else { None })
        .collect()
}
