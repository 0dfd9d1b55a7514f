//! Names the variants of release 0.4.0's public enums, with their fields in parentheses.

use cairn_gateway::*;

macro_rules! variants {
    ($($type:ty => { $($name:ident $(($($field:ident)*))?)* })*) => { $({
        type Enum<'a> = $type;
        $(let _ = |value: &Enum| matches!(value, Enum::$name { $($($field: _,)*)? .. });)*
    })* };
}

#[test]
fn variants_exist() {
    variants! {
        acl::Asked => { Nothing Canned Grants }
        acl::Canned => { Private PublicRead PublicReadWrite AuthenticatedRead AwsExecRead BucketOwnerRead
            BucketOwnerFullControl LogDeliveryWrite }
        acl::Grantee => { User AllUsers AuthenticatedUsers LogDelivery }
        acl::Ownership => { BucketOwnerEnforced BucketOwnerPreferred ObjectWriter Unset }
        acl::Permission => { Read Write ReadAcp WriteAcp FullControl }
        auth::AuthError => { TwoMechanisms UnsupportedMechanism UnknownMechanism InvalidVersion2 IncompleteVersion2
            InvalidExpires Malformed(place problem) WrongRegion(place given expected) NoDate ClosedService
            TimeTooSkewed(request_ms now_ms) NotYetValid(request_ms now_ms) Expired(expires_seconds expires_at_ms
            now_ms) HeadersNotSigned NoContentSha256 BadContentSha256 BadHeader SignatureDoesNotMatch
            BodySignatureDoesNotMatch Truncated MalformedChunk MalformedTrailer }
        auth::BadForm => { Missing Wrong }
        auth::Parsed => { Anonymous Signed }
        auth::Payload => { Unsigned Sha256 UpTo Chunked }
        auth::Place => { Header Query }
        data::ReadError => { Unavailable Lost Sealed Busy Manifest Compressed NotRestored }
        data::checksum::Expected => { Anything Value Trailer }
        data::checksum::Hasher => { Crc Md5 Sha1 Sha256 Sha512 XxHash64 XxHash3 XxHash128 }
        gate::PolicyOutcome => { Allowed Denied Nothing }
        gate::Reach => { All Own }
        gate::grants::Of<'a> => { Key Start }
        gate::grants::Right => { Read Write }
        operation::Version => { Current Null Id }
        policy::Because<'a> => { Root Owner Allows Acl Grant(key starts) Denies SomeKeys Nothing Narrowed OwnAccount
            OtherAccount }
        policy::Grantee => { Caller Everyone Parent Account }
        policy::Kind => { Identity Bucket Session Trust }
        policy::Principal<'a> => { Anonymous Root User Session Service Federated }
        policy::Source => { User Group Narrowing(layer policy) Bucket }
        policy::Value<'a> => { Text Flag Number Address Time Hash }
        policy::Verdict<'a> => { Allow Deny Silent }
        request::Content => { Unsigned Sha256 Chunked }
        server::tls::TlsError => { File(file problem) Listen Library }
        sse::Kind => { S3 Kms(key bucket_key) }
        sse::RequestedEncryption => { Nothing S3 Kms(key context bucket_key) Customer }
        xml::Content => { Text OneOf Children Choice }
        xml::Encoding => { Plain Url Least }
        xml::Occurs => { Once Optional Any }
    }
}
