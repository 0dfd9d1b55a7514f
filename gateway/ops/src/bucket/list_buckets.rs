//! ListBuckets: lists the account's buckets that the caller may see, sorted by name.

use cairn_gateway_core::gate::{AuthorizedPass, VisibleBuckets};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::CallerIdentity;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::query::ListFrom;
use cairn_storage_api::meta::record::DirectoryEntry;

use super::list::non_empty_param;
use crate::{token, write_user};

/// Maximum buckets per page.
const MAX_BUCKETS: u32 = 10_000;

/// Number of buckets read from the cluster's list of buckets per query, when policies decide which buckets the caller
/// sees.
const SCAN_BATCH_SIZE: u32 = 1_000;

pub async fn handle(gateway: &Gateway, pass: AuthorizedPass, request: GatewayRequest) -> HandlerResult {
    let limit = parse_max_buckets(&request.query)?;
    let after = match non_empty_param(&request.query, "continuation-token") {
        Some(token) => match token::decode_continuation_token(&token)? {
            ListFrom::Start => None,
            ListFrom::AfterKey(name) | ListFrom::AfterPrefix(name) => Some(name),
        },
        None => None,
    };
    let prefix = request.query.get("prefix").unwrap_or_default();
    let visible = VisibleBuckets::authorize_listing(gateway, &request)?;
    let (entries, more) = list_visible_buckets(gateway, pass, &visible, prefix, after, limit).await?;
    Ok(build_document(&request.caller, &request.query, &entries, more).into_response())
}

/// Returns up to `limit` buckets that the caller may see, and whether there are more.
///
/// The scan continues until the page is full. A short page would hide buckets from clients that do not paginate, and
/// its continuation token would reveal the name of a bucket that the caller may not see.
async fn list_visible_buckets(
    gateway: &Gateway,
    pass: AuthorizedPass,
    visible: &VisibleBuckets,
    prefix: &str,
    mut after: Option<String>,
    limit: u32,
) -> Result<(Vec<DirectoryEntry>, bool), S3Error> {
    let is_filtered = matches!(visible, VisibleBuckets::Listable(..));
    let batch = if is_filtered { SCAN_BATCH_SIZE } else { limit };
    let mut page = Vec::new();
    loop {
        let query =
            queries::DirectoryList { owner: visible.sole_owner(), prefix: prefix.to_owned(), after, limit: batch };
        let ListingPage { entries, more } = gateway.query_root_group(pass, query).await?;
        if !is_filtered {
            return Ok((entries, more));
        }
        after = entries.last().map(|entry| entry.name.clone());
        for entry in entries {
            tokio::task::consume_budget().await;
            if visible.contains(&entry) {
                if page.len() == limit as usize {
                    return Ok((page, true));
                }
                page.push(entry);
            }
        }
        if !more || after.is_none() {
            return Ok((page, false));
        }
    }
}

fn parse_max_buckets(query: &RequestParams) -> Result<u32, S3Error> {
    let Some(text) = query.get("max-buckets") else {
        return Ok(MAX_BUCKETS);
    };
    text.parse().ok().filter(|count| (1..=MAX_BUCKETS).contains(count)).ok_or_else(|| {
        S3Error::with_message(Code::InvalidArgument, "Argument max-buckets must be an integer between 1 and 10000")
            .with_detail("ArgumentName", "max-buckets")
            .with_detail("ArgumentValue", text)
    })
}

fn build_document(
    caller: &CallerIdentity,
    query: &RequestParams,
    entries: &[DirectoryEntry],
    more: bool,
) -> XmlDocument {
    // All buckets are in the same region, so filtering by region never leaves a partial page.
    let region = non_empty_param(query, "bucket-region");
    let mut document = XmlDocument::with_capacity("ListAllMyBucketsResult", 512 + entries.len() * 160);
    write_user(&mut document, "Owner", caller.owner, &caller.display_name);
    document.open("Buckets");
    for entry in entries.iter().filter(|entry| region.as_ref().is_none_or(|region| *region == entry.region)) {
        document.open("Bucket").text_element("Name", &entry.name).time_element("CreationDate", entry.created_ms);
        document.text_element("BucketRegion", &entry.region).close();
    }
    document.close();
    if let Some(last) = entries.last().filter(|_| more) {
        document.text_element(
            "ContinuationToken",
            &token::encode_continuation_token(&ListFrom::AfterKey(last.name.clone())),
        );
    }
    document.optional_element("Prefix", query.get("prefix"));
    document
}

#[cfg(test)]
mod tests {

    use cairn_gateway_protocol::operation::parse_query;
    use cairn_storage_api::meta::record::{DirectoryState, UserRecord};
    use cairn_storage_base::types::{BucketId, GroupId, UserId};

    use super::*;

    #[test]
    fn a_page_has_the_owner_and_a_continuation_token() {
        let caller = CallerIdentity::from(&UserRecord {
            display_name: "A & B".to_owned(),
            ..UserRecord::new(UserId([1; 16]), "n", "", "")
        });
        let entry = DirectoryEntry {
            name: "bucket".to_owned(),
            id: BucketId(1),
            group: GroupId(1),
            owner: caller.id,
            region: "us-east-1".to_owned(),
            created_ms: 0,
            state: DirectoryState::Active,
        };
        let query = parse_query("prefix=b").unwrap();
        let document = build_document(&caller, &query, &[entry], true).finish();
        let token = token::encode_continuation_token(&ListFrom::AfterKey("bucket".to_owned()));
        for part in [
            "<Owner><ID>01010101010101010101010101010101</ID><DisplayName>A &amp; B</DisplayName></Owner>",
            "<Buckets><Bucket><Name>bucket</Name><CreationDate>1970-01-01T00:00:00.000Z</CreationDate>",
            &format!("</Buckets><ContinuationToken>{token}</ContinuationToken><Prefix>b</Prefix>"),
        ] {
            assert!(document.contains(part), "{part} in {document}");
        }
    }

    #[test]
    fn pages_have_1_to_10_000_buckets() {
        let parse_limit = |query: &str| parse_max_buckets(&parse_query(query).unwrap()).map_err(|error| error.code);
        assert_eq!(parse_limit(""), Ok(10_000));
        assert_eq!(parse_limit("max-buckets=1"), Ok(1));
        for query in ["max-buckets=0", "max-buckets=10001", "max-buckets=x", "max-buckets=-1"] {
            assert_eq!(parse_limit(query), Err(Code::InvalidArgument), "{query}");
        }
    }
}
