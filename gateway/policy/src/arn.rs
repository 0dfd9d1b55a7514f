//! ARN patterns: `arn:partition:service:region:account:resource`. Each part is matched separately, so a `*` never spans
//! a colon between parts. Any further colons belong to the resource.

use super::context::Asked;
use super::pattern::{Atom, Pattern, Piece, Syntax, pieces};

/// The number of colon-separated parts of an ARN before its resource part.
const HEAD: usize = 5;

#[derive(Debug, Clone)]
pub(crate) enum ArnPattern {
    /// The pattern `*`, which matches every ARN.
    Any,
    /// The common case: the first five parts are literal, and are stored with their colons.
    Plain {
        head: Box<str>,
        resource: Pattern,
    },
    Parts {
        head: Box<[Pattern; HEAD]>,
        resource: Pattern,
    },
}

impl ArnPattern {
    /// Parses an ARN pattern. `variables` says whether policy variables are enabled.
    ///
    /// # Errors
    /// Fails unless `text` is `*`, or has six parts of which the first is `arn` and the last is not empty.
    pub(super) fn parse(text: &str, variables: bool) -> Result<Self, String> {
        if text == "*" {
            return Ok(Self::Any);
        }
        let pieces = pieces(text, Syntax { wildcards: true, variables })?;
        let colon = |piece: &Piece| *piece == Piece::Atom(Atom::Char(':'));
        let mut parts = pieces.splitn(HEAD + 1, colon);
        let head = [(); HEAD].map(|()| parts.next().unwrap_or_default());
        let resource = parts.next().unwrap_or_default();
        if plain(head[0]).as_deref() != Some("arn") || resource.is_empty() {
            return Err(format!("{text:?} is not a valid ARN (arn:partition:service:region:account:resource)"));
        }
        let resource = Pattern::of(resource, false);
        let plain: Option<String> = head.iter().map(|part| plain(part).map(|part| part + ":")).collect();
        Ok(match plain {
            Some(head) => Self::Plain { head: head.into(), resource },
            None => Self::Parts { head: Box::new(head.map(|part| Pattern::of(part, false))), resource },
        })
    }

    /// Parses an ARN pattern in `Resource`, where only the last part may have variables, and the service must be
    /// literal.
    pub(super) fn parse_resource(text: &str, variables: bool) -> Result<Self, String> {
        let arn = Self::parse(text, variables)?;
        if let Self::Parts { head, .. } = &arn {
            if head.iter().any(|part| part.keys().next().is_some()) {
                return Err(format!("{text:?} has a variable before its last part"));
            }
            if !head[2].is_fixed() {
                return Err(format!("{text:?} names its service with a wildcard"));
            }
        }
        Ok(arn)
    }

    pub(super) fn matches(&self, arn: &str, asked: &Asked) -> bool {
        match self {
            Self::Any => true,
            Self::Plain { head, resource } => {
                arn.strip_prefix(&**head).is_some_and(|rest| resource.matches(rest, asked))
            }
            Self::Parts { head, resource } => {
                let mut parts = arn.splitn(HEAD + 1, ':');
                head.iter()
                    .chain([resource])
                    .all(|pattern| parts.next().is_some_and(|part| pattern.matches(part, asked)))
            }
        }
    }

    /// Whether the pattern matches any id of the KMS key with this name. The pattern's region and account are ignored,
    /// because the name alone identifies a KMS key.
    pub(super) fn matches_kms_key(&self, name: &str, asked: &Asked) -> bool {
        let (Self::Plain { resource, .. } | Self::Parts { resource, .. }) = self else { return true };
        self.is_of_kms(asked)
            && ["key/", "alias/", ""].iter().any(|kind| resource.matches(&format!("{kind}{name}"), asked))
    }

    /// Whether the pattern's service includes KMS.
    pub(super) fn is_of_kms(&self, asked: &Asked) -> bool {
        match self {
            Self::Any => true,
            Self::Plain { head, .. } => head.split(':').nth(2) == Some("kms"),
            Self::Parts { head, .. } => head[2].matches("kms", asked),
        }
    }

    /// Whether the pattern has no wildcards and no variables.
    pub(super) fn is_fixed(&self) -> bool {
        matches!(self, Self::Plain { resource, .. } if resource.is_fixed())
    }

    /// Whether the pattern names exactly one account.
    pub(super) fn has_fixed_account(&self) -> bool {
        match self {
            Self::Any => false,
            Self::Plain { head, .. } => !head.ends_with("::"),
            Self::Parts { head, .. } => head[4].is_fixed() && !head[4].may_match(""),
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        let (head, resource): (&[Pattern], _) = match self {
            Self::Any => (&[], None),
            Self::Plain { resource, .. } => (&[], Some(resource)),
            Self::Parts { head, resource } => (&**head, Some(resource)),
        };
        head.iter().chain(resource).flat_map(Pattern::keys)
    }

    /// Whether some values of the variables make the pattern match this bucket.
    pub(super) fn may_match_bucket(&self, bucket: &str) -> bool {
        self.of_s3().is_some_and(|resource| resource.is_none_or(|resource| resource.may_match(bucket)))
    }

    /// Whether some values of the variables make the pattern match some object in this bucket.
    pub(super) fn may_match_key_of(&self, bucket: &str) -> bool {
        let start = format!("{bucket}/");
        self.of_s3().is_some_and(|resource| resource.is_none_or(|resource| resource.may_match_from(&start)))
    }

    /// Returns the resource pattern if the whole pattern can match an S3 ARN. `Some(None)` matches any resource.
    pub(super) fn of_s3(&self) -> Option<Option<&Pattern>> {
        const S3: [&str; HEAD] = ["arn", "aws", "s3", "", ""];
        match self {
            Self::Any => Some(None),
            Self::Plain { head, resource } => (&**head == "arn:aws:s3:::").then_some(Some(resource)),
            Self::Parts { head, resource } => {
                let all = head.iter().zip(S3).all(|(pattern, part)| pattern.may_match(part));
                all.then_some(Some(resource))
            }
        }
    }
}

/// Returns the text of an ARN part, or `None` if the part has a wildcard or a variable.
fn plain(part: &[Piece]) -> Option<String> {
    part.iter().map(|piece| if let Piece::Atom(Atom::Char(char)) = piece { Some(*char) } else { None }).collect()
}
