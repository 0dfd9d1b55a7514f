use http::HeaderValue;

use super::*;
use crate::error::Code;

const OWNER: UserId = UserId([1; 16]);
const OTHER: UserId = UserId([2; 16]);
const ANONYMOUS: AclCaller = AclCaller { user: None, ignore_public: false };

fn caller(user: UserId) -> AclCaller {
    AclCaller { user: Some(user), ignore_public: false }
}

#[test]
fn an_acl_grants_access_to_its_grantees() {
    let acl = CannedAcl::PublicRead.to_acl(OWNER, OWNER);
    assert!(acl.allows(ANONYMOUS, AclPermission::Read) && !acl.allows(ANONYMOUS, AclPermission::Write));
    assert!(acl.allows(caller(OWNER), AclPermission::WriteAcp), "full control includes every permission");
    assert!(!acl.allows(AclCaller { ignore_public: true, ..ANONYMOUS }, AclPermission::Read));
    let acl = CannedAcl::AuthenticatedRead.to_acl(OWNER, OWNER);
    assert!(!acl.allows(ANONYMOUS, AclPermission::Read) && acl.allows(caller(OTHER), AclPermission::Read));
    let acl = CannedAcl::BucketOwnerRead.to_acl(OTHER, OWNER);
    assert!(acl.allows(caller(OWNER), AclPermission::Read) && !acl.allows(caller(OWNER), AclPermission::ReadAcp));
    assert!(!CannedAcl::LogDeliveryWrite.to_acl(OWNER, OWNER).allows(caller(OTHER), AclPermission::Write));
}

#[test]
fn acls_and_ownership_survive_encoding() {
    for (_, canned) in CannedAcl::ALL {
        let acl = canned.to_acl(OWNER, OTHER);
        assert_eq!(Acl::decode_or_owner_only_if_absent(acl.encode_unless_default(OWNER).as_ref(), OWNER), acl);
    }
    assert_eq!(CannedAcl::Private.to_acl(OWNER, OTHER).encode_unless_default(OWNER), None);
    assert_eq!(
        Acl::decode_or_owner_only_if_absent(Some(&Bytes::from_static(b"?")), OWNER),
        Acl(Vec::new()),
        "it grants nothing"
    );
    let largest_acl = Acl(vec![(Grantee::User(UserId([0xff; 16])), AclPermission::FullControl); MAX_GRANTS]);
    let len = largest_acl.encode_unless_default(OWNER).map_or(0, |bytes| bytes.len());
    assert!(len < cairn_storage_api::meta::record::MAX_LABELS_LEN / 2, "{len}");
    use crate::acl::ObjectOwnership as O;
    for ownership in [O::BucketOwnerEnforced, O::BucketOwnerPreferred, O::ObjectWriter, O::Unset] {
        assert_eq!(O::decode(ownership.encode_unless_default().as_ref()), ownership);
    }
    assert_eq!(O::decode(Some(&Bytes::from_static(b"?"))), O::BucketOwnerEnforced);
}

fn parse_acl_headers(headers: &[(&'static str, &str)]) -> Result<RequestedAcl, Code> {
    let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_str(value).unwrap()));
    RequestedAcl::from_headers(&headers.collect()).map_err(|error| error.code)
}

#[test]
fn headers_specify_a_canned_acl_or_grants() {
    assert_eq!(parse_acl_headers(&[]), Ok(RequestedAcl::Nothing));
    assert_eq!(parse_acl_headers(&[("x-amz-acl", "")]), Ok(RequestedAcl::Nothing));
    assert_eq!(parse_acl_headers(&[("x-amz-acl", "public-read")]), Ok(RequestedAcl::Canned(CannedAcl::PublicRead)));
    assert_eq!(parse_acl_headers(&[("x-amz-acl", "Public-Read")]), Err(Code::InvalidArgument));
    let id = format!("id=\"{OTHER}\", uri=http://acs.amazonaws.com/groups/global/AllUsers");
    let grants = vec![(Grantee::User(OTHER), AclPermission::ReadAcp), (Grantee::AllUsers, AclPermission::ReadAcp)];
    assert_eq!(parse_acl_headers(&[("x-amz-grant-read-acp", &id)]), Ok(RequestedAcl::Grants(Acl(grants))));
    assert_eq!(parse_acl_headers(&[("x-amz-grant-read", &id), ("x-amz-acl", "private")]), Err(Code::InvalidRequest));
    for bad in ["id=x", "uri=x", "x", "name=x", "id"] {
        assert_eq!(parse_acl_headers(&[("x-amz-grant-read", bad)]), Err(Code::InvalidArgument), "{bad}");
    }
    let email = parse_acl_headers(&[("x-amz-grant-read", "emailAddress=\"a@b\"")]);
    assert_eq!(email, Err(Code::UnresolvableGrantByEmailAddress));
    let many = vec![id.as_str(); MAX_GRANTS].join(",");
    assert_eq!(parse_acl_headers(&[("x-amz-grant-read", &many)]), Err(Code::InvalidArgument));
}
