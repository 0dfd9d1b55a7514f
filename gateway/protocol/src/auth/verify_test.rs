//! Tests of rejected signatures and their S3 errors. The requests are variations of the documented examples.

use http::{HeaderMap, HeaderValue, Method};

use crate::auth::examples_test::{
    ACCESS_KEY, EMPTY_BODY_SHA256, NOW_MS, SECRET_KEY, V4TestRequest, authorization_header, error_detail,
};
use crate::auth::sign::{self, RequestToSign, SigningCredentials};
use crate::auth::{
    AuthError, ParsedAuth, PayloadEncoding, RequestHead, SignatureRules, claimed_credential, parse_and_precheck_auth,
};
use crate::error::{Code, S3Error};

const MINUTE_MS: u64 = 60_000;

#[test]
fn a_request_without_a_signature_is_anonymous() {
    for test_request in [
        V4TestRequest::new(Method::GET, "/b/k?prefix=X-Amz-Signature&Expires=1", &[("host", "h")]),
        V4TestRequest::new(Method::PUT, "/b/k", &[("host", "h"), ("authorization", ""), ("x-amz-acl", "private")]),
    ] {
        assert!(matches!(test_request.parse_at(NOW_MS), Ok(ParsedAuth::Anonymous(_))));
    }
}

#[test]
fn spaces_and_commas_in_the_authorization_may_vary() {
    let get = V4TestRequest::get_object();
    for to in [", ", " ,  ", " ", ",,\t"] {
        assert!(get.clone().replace_authorization(",", to).verify().is_ok(), "{to:?}");
    }
}

#[test]
fn an_access_key_may_contain_separators_and_utf_8() {
    for key in ["jane doe", "cn=a, dc=b", "a/b Signature=c", "jürgen"] {
        let get = V4TestRequest::get_object().replace_authorization(ACCESS_KEY, key);
        assert_eq!(get.parse_signed().unwrap().access_key(), key);
        assert_eq!(claimed_credential(&get.headers), Some(&*format!("{key}/20130524/us-east-1/s3/aws4_request")));
        assert!(get.parse_signed().unwrap().verify(SECRET_KEY).is_ok());
    }
}

#[test]
fn another_key_secret_or_request_does_not_match() {
    let get = V4TestRequest::get_object();
    assert!(matches!(get.parse_signed().unwrap().verify("other"), Err(AuthError::SignatureDoesNotMatch(_))));
    let mut other = get.clone();
    other.method = Method::HEAD;
    let error = other.assert_rejected(Code::SignatureDoesNotMatch, "does not match");
    assert_eq!(error_detail(&error, "AWSAccessKeyId"), ACCESS_KEY);
    assert!(error_detail(&error, "CanonicalRequest").starts_with("HEAD\n/test.txt\n\nhost:examplebucket"));
    let start = "AWS4-HMAC-SHA256\n20130524T000000Z\n20130524/us-east-1/s3/aws4_request\n";
    assert!(error_detail(&error, "StringToSign").starts_with(start));
    assert!(!format!("{error:?}").contains(SECRET_KEY));
    get.clone().with_header("range", "bytes=0-8").assert_rejected(Code::SignatureDoesNotMatch, "");
    get.without_header("range").assert_rejected(Code::SignatureDoesNotMatch, "");
}

#[test]
fn a_malformed_authorization_gets_a_specific_error() {
    let malformed = Code::AuthorizationHeaderMalformed;
    let get = V4TestRequest::get_object();
    let cases = [
        ("us-east-1", "eu-central-1", "the region 'eu-central-1' is wrong; expecting 'us-east-1'"),
        ("/s3/", "/ec2/", "incorrect service \"ec2\". This endpoint belongs to \"s3\"."),
        ("aws4_request", "aws4", "incorrect terminal \"aws4\""),
        ("/20130524/", "/2013-05-24/", "incorrect date format \"2013-05-24\""),
        ("/20130524/", "/20130523/", "Invalid credential date \"20130523\""),
        ("AKIAIOSFODNN7EXAMPLE/", "", "the Credential is mal-formed"),
        ("AKIAIOSFODNN7EXAMPLE/", "/", "a non-empty Access Key"),
        (",SignedHeaders=host;range;x-amz-content-sha256;x-amz-date", "", "requires three components"),
        ("SignedHeaders=host;", "SignedHeaders=host;;", "SignedHeaders is not a list"),
        ("SignedHeaders=host;", "SignedHeaders=host;host;", "SignedHeaders is not a list"),
        ("SignedHeaders=host;range", "SignedHeaders=host;range;RANGE", "SignedHeaders is not a list"),
        ("SignedHeaders=host", "Signature=1,SignedHeaders=host", "twice"),
        ("SignedHeaders=host", "Other=1,SignedHeaders=host", "unknown component"),
        ("f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41", "", "a non-empty Signature"),
    ];
    for (from, to, message) in cases {
        get.clone().replace_authorization(from, to).assert_rejected(malformed, message);
    }
    let error = get.clone().replace_authorization("us-east-1", "x").assert_rejected(malformed, "");
    assert_eq!(error_detail(&error, "Region"), "us-east-1");
    let mut two = get;
    two.headers.append("authorization", HeaderValue::from_static("AWS4-HMAC-SHA256"));
    two.assert_rejected(malformed, "more than one");
}

#[test]
fn any_region_is_accepted_if_none_is_configured() {
    for region in ["auto", "garage", "eu-west-1", "us-east-1"] {
        let headers = HeaderMap::from_iter([(http::header::HOST, HeaderValue::from_static("h"))]);
        let unsigned = RequestToSign { method: &Method::GET, raw_path: "/b/k", raw_query: "", headers: &headers };
        let credentials = SigningCredentials { access_key: ACCESS_KEY, secret_key: SECRET_KEY };
        let query = sign::presigned_query(&unsigned, credentials, &SignatureRules::for_s3(region), NOW_MS, 60);
        let test_request = V4TestRequest::new(Method::GET, &format!("/b/k?{query}"), &[("host", "h")]);
        let head = RequestHead {
            method: &test_request.method,
            raw_path: &test_request.path,
            raw_query: &test_request.query,
            headers: &test_request.headers,
            bucket_of_host: "",
        };
        let any = SignatureRules { any_region: true, ..SignatureRules::for_s3("us-east-1") };
        let Ok(ParsedAuth::Signed(signed)) = parse_and_precheck_auth(&head, &any, NOW_MS) else { panic!("{region}") };
        assert!(signed.verify(SECRET_KEY).is_ok(), "{region}");
        assert!(signed.verify("other").is_err(), "{region}");
        assert_eq!(
            parse_and_precheck_auth(&head, &SignatureRules::for_s3("us-east-1"), NOW_MS).is_ok(),
            region == "us-east-1",
            "{region}"
        );
    }
}

#[test]
fn other_mechanisms_are_refused() {
    let hint = "Please use AWS4-HMAC-SHA256.";
    let get = V4TestRequest::get_object();
    get.clone().with_header("authorization", "AWS key:sig").assert_rejected(Code::InvalidRequest, hint);
    get.clone()
        .with_header("authorization", "AWS4-ECDSA-P256-SHA256 Credential=x")
        .assert_rejected(Code::InvalidRequest, hint);
    get.with_header("authorization", "Basic eDp5")
        .assert_rejected(Code::InvalidArgument, "Unsupported Authorization Type");
    for query in ["AWSAccessKeyId=k&Signature=s&Expires=1", "Signature=s&Expires=1"] {
        V4TestRequest::new(Method::GET, &format!("/b/k?{query}"), &[("host", "h")])
            .assert_rejected(Code::InvalidRequest, hint);
    }
    let both = V4TestRequest::presigned().with_header("authorization", "AWS4-HMAC-SHA256 Credential=x");
    both.assert_rejected(Code::InvalidArgument, "Only one auth mechanism allowed");
}

#[test]
fn a_date_is_required_and_must_be_close_to_the_server_time() {
    let get = V4TestRequest::get_object();
    let message = "AWS authentication requires a valid Date or x-amz-date header";
    get.clone().without_header("x-amz-date").assert_rejected(Code::AccessDenied, message);
    get.clone().with_header("x-amz-date", "Bad Date").assert_rejected(Code::AccessDenied, message);
    // `Date` is not a fallback for an invalid `x-amz-date`.
    let date = "Fri, 24 May 2013 00:00:00 GMT";
    get.clone().with_header("x-amz-date", "").with_header("date", date).assert_rejected(Code::AccessDenied, message);
    for (now_ms, near) in [
        (NOW_MS + 15 * MINUTE_MS, true),
        (NOW_MS - 15 * MINUTE_MS, true),
        (NOW_MS + 15 * MINUTE_MS + 1, false),
        (NOW_MS - 15 * MINUTE_MS - 1, false),
        (0, false),
        (u64::MAX, false),
    ] {
        match get.parse_at(now_ms).map_err(S3Error::from) {
            Ok(_) => assert!(near, "{now_ms}"),
            Err(error) => {
                assert!(!near, "{now_ms}");
                assert_eq!(error.code, Code::RequestTimeTooSkewed);
                assert_eq!(error_detail(&error, "RequestTime"), "2013-05-24T00:00:00Z");
                assert_eq!(error_detail(&error, "MaxAllowedSkewMilliseconds"), "900000");
            }
        }
    }
}

#[test]
fn the_date_header_stands_in_for_x_amz_date() {
    // botocore sends this form where a caller has set a date.
    let date = "Fri, 24 May 2013 00:00:00 -0000";
    let test_request =
        V4TestRequest::new(Method::GET, "/b/k", &[("host", "h"), ("date", date)]).sign(EMPTY_BODY_SHA256);
    let request = V4TestRequest::new(
        Method::GET,
        "/b/k",
        &[("host", "h"), ("date", date), ("x-amz-content-sha256", EMPTY_BODY_SHA256)],
    )
    .with_header("authorization", &authorization_header("date;host;x-amz-content-sha256", &"0".repeat(64)));
    assert!(test_request.verify().is_ok());
    let error = request.assert_rejected(Code::SignatureDoesNotMatch, "");
    assert!(error_detail(&error, "StringToSign").starts_with("AWS4-HMAC-SHA256\n20130524T000000Z\n"));
}

#[test]
fn the_payload_hash_must_be_present_and_valid() {
    let get = V4TestRequest::get_object();
    let missing = "Missing required header for this request: x-amz-content-sha256";
    for (header, value) in [("content-length", "3"), ("transfer-encoding", "chunked")] {
        let put = get.clone().with_header(header, value);
        put.clone().without_header("x-amz-content-sha256").assert_rejected(Code::InvalidRequest, missing);
        put.with_header("x-amz-content-sha256", "").assert_rejected(Code::InvalidRequest, missing);
    }
    for bad in ["UNSIGNED", "abc", &EMPTY_BODY_SHA256[1..], "STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD"] {
        let error =
            get.clone().with_header("x-amz-content-sha256", bad).assert_rejected(Code::InvalidArgument, "must be");
        assert_eq!(error_detail(&error, "ArgumentValue"), bad);
    }
    let put = |hash: &str| V4TestRequest::new(Method::PUT, "/b/k", &[("host", "h")]).sign(hash).verify().unwrap();
    assert!(matches!(put("UNSIGNED-PAYLOAD"), PayloadEncoding::Unsigned));
    assert!(matches!(put(EMPTY_BODY_SHA256), PayloadEncoding::Sha256(_)));
}

#[test]
fn trailers_are_declared_where_the_body_has_them_and_nowhere_else() {
    let put = |hash: &str, trailers: &str| {
        let put = V4TestRequest::new(Method::PUT, "/b/k", &[("host", "h"), ("x-amz-trailer", trailers)]);
        match put.sign(hash).verify()? {
            PayloadEncoding::Chunked(chunked) => Ok((chunked.is_signed(), chunked.trailers().len())),
            other => panic!("{other:?}"),
        }
    };
    let two = "x-amz-checksum-crc32, X-Amz-Checksum-Sha1";
    assert_eq!(put("STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER", two), Ok((true, 2)));
    assert_eq!(put("STREAMING-UNSIGNED-PAYLOAD-TRAILER", two), Ok((false, 2)));
    assert_eq!(put("STREAMING-UNSIGNED-PAYLOAD-TRAILER", ""), Ok((false, 0)));
    for bad in ["a b", &"a,".repeat(17)] {
        let error = put("STREAMING-UNSIGNED-PAYLOAD-TRAILER", bad);
        assert_eq!(error, Err(AuthError::BadHeader("x-amz-trailer".to_owned())));
    }
    for hash in ["STREAMING-AWS4-HMAC-SHA256-PAYLOAD", "UNSIGNED-PAYLOAD", EMPTY_BODY_SHA256] {
        assert!(matches!(put(hash, two), Err(AuthError::MalformedTrailer(_))), "{hash}");
    }
    let plain = V4TestRequest::new(Method::PUT, "/b/k", &[("host", "h")]).sign("STREAMING-AWS4-HMAC-SHA256-PAYLOAD");
    assert!(matches!(plain.verify(), Ok(PayloadEncoding::Chunked(chunked)) if chunked.trailers().is_empty()));
}

#[test]
fn the_host_and_all_amz_headers_must_be_signed() {
    let message = "There were headers present in the request which were not signed";
    let error = V4TestRequest::get_object()
        .with_header("x-amz-tagging", "a=b")
        .with_header("x-amz-acl", "private")
        .with_header("x-amzn-trace-id", "not an amz header")
        .assert_rejected(Code::AccessDenied, message);
    assert_eq!(error_detail(&error, "HeadersNotSigned"), "x-amz-acl, x-amz-tagging");
    let error =
        V4TestRequest::get_object().replace_authorization("host;", "").assert_rejected(Code::AccessDenied, message);
    assert_eq!(error_detail(&error, "HeadersNotSigned"), "host");
    V4TestRequest::presigned().with_header("x-amz-acl", "private").assert_rejected(Code::AccessDenied, message);
    V4TestRequest::presigned()
        .replace_in_query("SignedHeaders=host", "SignedHeaders=range")
        .assert_rejected(Code::AccessDenied, message);
}

#[test]
fn a_presigned_url_expires_at_its_stated_time() {
    let test_request = V4TestRequest::presigned();
    let day = 86_400_000;
    assert!(test_request.parse_at(NOW_MS + day).is_ok());
    let error = S3Error::from(test_request.parse_at(NOW_MS + day + 1).unwrap_err());
    assert_eq!((error.code, error.message()), (Code::AccessDenied, "Request has expired"));
    assert_eq!(error_detail(&error, "Expires"), "2013-05-25T00:00:00Z");
    assert_eq!(error_detail(&error, "ServerTime"), "2013-05-25T00:00:00Z");
    assert_eq!(error_detail(&error, "X-Amz-Expires"), "86400");
    assert!(test_request.parse_at(NOW_MS - 15 * MINUTE_MS).is_ok());
    let error = S3Error::from(test_request.parse_at(NOW_MS - 15 * MINUTE_MS - 1).unwrap_err());
    assert_eq!((error.code, error.message()), (Code::AccessDenied, "Request is not yet valid"));

    let test_request = test_request.replace_in_query("Expires=86400", "Expires=0");
    let error = S3Error::from(test_request.parse_at(NOW_MS + 1).unwrap_err());
    assert_eq!((error.code, error.message()), (Code::AccessDenied, "Request has expired"));
}

#[test]
fn a_malformed_presigned_url_gets_a_specific_error() {
    let code = Code::AuthorizationQueryParametersError;
    let test_request = V4TestRequest::presigned();
    for (from, to, message) in [
        ("Expires=86400", "Expires=-1", "non-negative"),
        ("Expires=86400", "Expires=604801", "less than a week"),
        ("Expires=86400", "Expires=1e3", "should be a number"),
        ("Expires=86400", "Expires=99999999999999999999", "should be a number"),
        ("X-Amz-Date=20130524T000000Z", "X-Amz-Date=20130524", "ISO8601"),
        ("X-Amz-Date=20130524T000000Z", "X-Amz-Date=20130523T235959Z", "Invalid credential date"),
        ("HMAC-SHA256", "HMAC-SHA1", "X-Amz-Algorithm only supports"),
        ("&X-Amz-SignedHeaders=host", "", "requires the X-Amz-Algorithm"),
        ("X-Amz-Algorithm=AWS4-HMAC-SHA256&", "", "requires the X-Amz-Algorithm"),
        ("us-east-1", "eu-west-1", "the region 'eu-west-1' is wrong; expecting 'us-east-1'"),
        ("%2Fs3%2F", "%2Fec2%2F", "incorrect service"),
        ("SignedHeaders=host", "SignedHeaders=host%0A", "SignedHeaders is not a list"),
        ("SignedHeaders=host", "SignedHeaders=host%FF", "not UTF-8"),
        ("X-Amz-Expires=86400", "X-Amz-Expires=86400&X-Amz-Expires=1", "twice"),
    ] {
        test_request.clone().replace_in_query(from, to).assert_rejected(code, message);
    }
    test_request
        .clone()
        .replace_in_query("Expires=86400", "Expires=86401")
        .assert_rejected(Code::SignatureDoesNotMatch, "");
    let mut other = test_request.clone();
    other.query.push_str("&versionId=1");
    other.assert_rejected(Code::SignatureDoesNotMatch, "");
    test_request.with_header("host", "other").assert_rejected(Code::SignatureDoesNotMatch, "");
}

#[test]
fn amz_parameters_of_a_presigned_query_count_as_headers() {
    let headers = HeaderMap::from_iter([("host".parse().unwrap(), HeaderValue::from_static("h"))]);
    let query_params = "x-amz-acl=private&X-Amz-Meta-Name=a%20b&partNumber=1&x-id=PutObject&X-Amz-Security-Token=t\
               &X-Amz-Content-Sha256=UNSIGNED-PAYLOAD";
    let request = RequestToSign { method: &Method::PUT, raw_path: "/b/k", raw_query: query_params, headers: &headers };
    let credentials = SigningCredentials { access_key: ACCESS_KEY, secret_key: SECRET_KEY };
    let query = sign::presigned_query(&request, credentials, &SignatureRules::for_s3("us-east-1"), NOW_MS, 60);
    let test_request = V4TestRequest::new(Method::PUT, &format!("/b/k?{query}"), &[("host", "h")]);
    let signed = test_request.parse_signed().unwrap();
    assert!(matches!(signed.verify(SECRET_KEY), Ok(PayloadEncoding::Unsigned)));
    let merged: Vec<_> = signed.presigned_headers().iter().map(|(n, v)| (n.as_str(), v.to_str().unwrap())).collect();
    assert_eq!(merged, [("x-amz-acl", "private"), ("x-amz-meta-name", "a b")]);
    assert!(V4TestRequest::get_object().parse_signed().unwrap().presigned_headers().is_empty());

    let bad = test_request.replace_in_query("x-amz-acl=private", "x-amz-acl=a%0Ab");
    bad.assert_rejected(Code::InvalidArgument, "x-amz-acl");
}

#[test]
fn nothing_prints_a_secret_or_a_presigned_signature() {
    let test_request = V4TestRequest::presigned();
    let signed = test_request.parse_signed().unwrap();
    assert!(!format!("{signed:?}").contains("aeeed9bb"));
    let put = V4TestRequest::new(Method::PUT, "/b/k", &[("host", "h")]).sign("STREAMING-AWS4-HMAC-SHA256-PAYLOAD");
    let debug_text = format!("{:?}", put.verify().unwrap());
    assert_eq!(debug_text, "Chunked(ChunkedPayload { signed: true, trailers: None, .. })");
    let credentials = SigningCredentials { access_key: ACCESS_KEY, secret_key: SECRET_KEY };
    assert!(!format!("{credentials:?}").contains(SECRET_KEY));
}
