//! LDAP searches that report when their result is incomplete, so that it is not taken for the whole.
//!
//! Sources: RFC 4511, 4.1.9 and 4.5.3; RFC 2696 (paged results).

use ldap3::adapters::{Adapter, EntriesOnly, PagedResults};
use ldap3::{Ldap, LdapError, Scope, SearchEntry};

/// The most entries that one search reads.
pub(super) const MAX_SEARCH_ENTRIES: usize = 10_000;

/// The number of entries in a page. OpenLDAP's default limit is 500, and Active Directory's 1,000.
const PAGE_LEN: i32 = 500;

const SIZE_LIMIT_EXCEEDED: u32 = 4;
const ADMIN_LIMIT_EXCEEDED: u32 = 11;

/// The partitions to which Active Directory refers every search from a domain's root. They hold no groups.
const PARTITIONS_WITHOUT_GROUPS: [&str; 4] =
    ["cn=configuration,dc=", "cn=schema,cn=configuration,dc=", "dc=domaindnszones,dc=", "dc=forestdnszones,dc="];

pub(super) struct SearchOutcome {
    pub entries: Vec<SearchEntry>,
    /// Why more entries than `entries` may match.
    pub incomplete: Option<IncompleteReason>,
}

/// Why the result of a search is incomplete.
pub(super) enum IncompleteReason {
    /// The server stopped at one of its limits.
    ServerLimit,
    /// More than [`MAX_SEARCH_ENTRIES`] entries match.
    TooManyEntries,
    /// A part of the tree is on the server with this URL. Cairn sends its password to no other server.
    Referral(String),
}

/// Searches the subtree below `base`.
pub(super) async fn search_subtree(
    ldap: &mut Ldap,
    base: &str,
    filter: &str,
    attributes: &[&str],
) -> Result<SearchOutcome, LdapError> {
    run_search(ldap, base, filter, attributes, None).await
}

/// Like [`search_subtree`], but repeats the search in pages if it reaches the server's limit. Pages are not the first choice,
/// because a server can be configured to refuse them.
pub(super) async fn search_with_paging_fallback(
    ldap: &mut Ldap,
    base: &str,
    filter: &str,
    attributes: &[&str],
) -> Result<SearchOutcome, LdapError> {
    match search_subtree(ldap, base, filter, attributes).await? {
        SearchOutcome { incomplete: Some(IncompleteReason::ServerLimit), .. } => {
            run_search(ldap, base, filter, attributes, Some(PAGE_LEN)).await
        }
        outcome => Ok(outcome),
    }
}

async fn run_search(
    ldap: &mut Ldap,
    base: &str,
    filter: &str,
    attributes: &[&str],
    page_len: Option<i32>,
) -> Result<SearchOutcome, LdapError> {
    let mut adapters: Vec<Box<dyn Adapter<String, Vec<String>>>> = vec![Box::new(EntriesOnly::new())];
    if let Some(page_len) = page_len {
        adapters.push(Box::new(PagedResults::new(page_len)));
    }
    let attributes = attributes.iter().map(|name| (*name).to_owned()).collect();
    let mut stream = ldap.streaming_search_with(adapters, base, Scope::Subtree, filter, attributes).await?;
    let mut entries = Vec::new();
    while let Some(entry) = stream.next().await? {
        if entries.len() == MAX_SEARCH_ENTRIES {
            stream.finish().await;
            return Ok(SearchOutcome { entries, incomplete: Some(IncompleteReason::TooManyEntries) });
        }
        entries.push(SearchEntry::construct(entry));
    }
    let result = stream.finish().await;
    let incomplete = match result.rc {
        SIZE_LIMIT_EXCEEDED | ADMIN_LIMIT_EXCEEDED => Some(IncompleteReason::ServerLimit),
        _ => result.success()?.refs.into_iter().find(|url| may_hold_groups(url)).map(IncompleteReason::Referral),
    };
    Ok(SearchOutcome { entries, incomplete })
}

fn may_hold_groups(referral: &str) -> bool {
    let dn = referral.splitn(4, '/').nth(3).unwrap_or_default().to_ascii_lowercase();
    !PARTITIONS_WITHOUT_GROUPS.iter().any(|partition| dn.starts_with(partition))
}

#[test]
fn only_the_standard_referrals_of_active_directory_are_ignored() {
    for (url, expected) in [
        ("ldap://DomainDnsZones.example.com/DC=DomainDnsZones,DC=example,DC=com", false),
        ("ldaps://ForestDnsZones.example.com/DC=ForestDnsZones,DC=example,DC=com", false),
        ("ldap://example.com/CN=Configuration,DC=example,DC=com", false),
        ("ldap://emea.example.com/DC=emea,DC=example,DC=com", true),
        ("ldap://other.example.com", true),
    ] {
        assert_eq!(may_hold_groups(url), expected, "{url}");
    }
}
