//! Request heads captured from real clients, signed with the documentation's example keys. Each must be accepted.

use http::{HeaderMap, HeaderName, HeaderValue, Method};

use super::date::SigningTime;
use super::examples_test::{ACCESS_KEY, SECRET_KEY};
use super::{AuthError, ParsedAuth, PayloadEncoding, RequestHead, SignatureRules, parse_and_precheck_auth};

/// The client, its configured region, its time, and its request head, without the headers that are never signed.
const CLIENT_REQUESTS: &[(&str, &str, &str, &str)] = &[
    (
        "curl 7.88",
        "us-east-1",
        "20261121T000817Z",
        r#"GET /b/a%2Fb+c(1).txt?uploads&prefix=x/y&delimiter=/ HTTP/1.1
Host: 127.0.0.1:19123
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-date, Signature=6aa8e65664c8ae98497cdc9f14a1389cbc43fa0f8e7ae8fd8ef81e0f75229f72
X-Amz-Date: 20261121T000817Z"#,
    ),
    (
        "curl 7.88",
        "us-east-1",
        "20261121T000818Z",
        r#"GET /b?prefix=a&list-type=2 HTTP/1.1
Host: 127.0.0.1:19123
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-date, Signature=9083a10a6c5ffd9c150aee497b1eee2e6485802ef8a3f3975329d4ce4ef3ccc3
X-Amz-Date: 20261121T000818Z"#,
    ),
    (
        "curl 7.88",
        "us-east-1",
        "20261121T000818Z",
        r#"GET /b/k%20%C3%BC~ HTTP/1.1
Host: 127.0.0.1:19123
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-date, Signature=7f2bec11a9d11f5bcb5c09adb6a5811828d1b6c9b4cc7843e66e43d424c9de38
X-Amz-Date: 20261121T000818Z"#,
    ),
    (
        "curl 7.88",
        "us-east-1",
        "20261121T000818Z",
        r#"PUT /b/f HTTP/1.1
Host: 127.0.0.1:19123
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-date;x-amz-meta-a, Signature=52fe9409ee00687396f4bcc1fac39b039d25cd95b8b235f00f940caae2ce5b71
X-Amz-Date: 20261121T000818Z
x-amz-meta-a: b  c
Content-Length: 3
Expect: 100-continue"#,
    ),
    (
        "curl 7.88",
        "us-east-1",
        "20261121T000819Z",
        r#"POST /b?delete HTTP/1.1
Host: 127.0.0.1:19123
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-date, Signature=33274c45644f051f2b2df6e657fd8e57c222a94b295f41d62885dc1a02bf64e6
X-Amz-Date: 20261121T000819Z
Content-Length: 4
Content-Type: application/x-www-form-urlencoded"#,
    ),
    (
        "s3cmd 2.3",
        "us-east-1",
        "20261121T000820Z",
        r#"GET /b/?location HTTP/1.1
Host: 127.0.0.1:19123
Content-Length: 0
x-amz-date: 20261121T000820Z
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request,SignedHeaders=host;x-amz-content-sha256;x-amz-date,Signature=6e8aca83105b343cfb62602e6ebb0ccd31bc5b2410fa531cb87a0ab572a55b00
x-amz-content-sha256: e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"#,
    ),
    (
        "s3cmd 2.3",
        "US",
        "20261121T000820Z",
        r#"PUT /b/dir%20%281%29/f%2B%C3%BC.txt HTTP/1.1
Host: 127.0.0.1:19123
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/US/s3/aws4_request,SignedHeaders=content-length;content-type;host;x-amz-content-sha256;x-amz-date;x-amz-meta-s3cmd-attrs;x-amz-storage-class,Signature=0b79686eb55f1ff4abc23269c7b11bea806d6889bd9e51a872ac3e7827635878
content-length: 3
content-type: text/plain
x-amz-content-sha256: 98ea6e4f216f2fb4b69fff9b3a44842c38686ca685f3f55dc48c5d3fb1107be4
x-amz-date: 20261121T000820Z
x-amz-meta-s3cmd-attrs: atime:1795219698/ctime:1795219698/gid:0/gname:root/md5:764efa883dda1e11db47671c4a3bbd9e/mode:33188/mtime:1795219698/uid:0/uname:root
x-amz-storage-class: STANDARD"#,
    ),
    (
        "boto3 1.43",
        "us-east-1",
        "20261121T000825Z",
        r#"PUT /b/dir%20%281%29//../f%2B%C3%BC~%21%2A%27.txt HTTP/1.1
Host: 127.0.0.1:19123
x-amz-meta-a: b  c
Expect: 100-continue
x-amz-checksum-crc32: NhCmhg==
x-amz-sdk-checksum-algorithm: CRC32
X-Amz-Date: 20261121T000825Z
X-Amz-Content-SHA256: 2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-checksum-crc32;x-amz-content-sha256;x-amz-date;x-amz-meta-a;x-amz-sdk-checksum-algorithm, Signature=f6dbc27b27999b42f67fd34079ea0737e8aa90b3344283fe2630ad0ef675fc83
Content-Length: 5"#,
    ),
    (
        "boto3 1.43",
        "us-east-1",
        "20261121T000826Z",
        r#"GET /b?list-type=2&prefix=a%20b%2Bc%2F&delimiter=%2F&encoding-type=url HTTP/1.1
Host: 127.0.0.1:19123
X-Amz-Date: 20261121T000826Z
X-Amz-Content-SHA256: e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-content-sha256;x-amz-date, Signature=8eb452e28a2f474af2adb80ee727e4fe56af9ec0e583dd0ef88f2f93833bac87"#,
    ),
    (
        "boto3 1.43",
        "us-east-1",
        "20261121T000826Z",
        r#"GET /b/a/b%3Dc%26d HTTP/1.1
Host: 127.0.0.1:19123
Range: bytes=0-1
x-amz-checksum-mode: ENABLED
X-Amz-Date: 20261121T000826Z
X-Amz-Content-SHA256: e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=host;range;x-amz-checksum-mode;x-amz-content-sha256;x-amz-date, Signature=4fee29d6ad68ed43ee0f45ecca4fc84116b2ab9fb34323fa6931bbff58223568"#,
    ),
    (
        "boto3 1.43",
        "us-east-1",
        "20261121T000826Z",
        r#"PUT /b/x%20y?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20261121%2Fus-east-1%2Fs3%2Faws4_request&X-Amz-Date=20261121T000826Z&X-Amz-Expires=3600&X-Amz-SignedHeaders=content-type%3Bhost%3Bx-amz-acl%3Bx-amz-meta-q&X-Amz-Signature=0957ac09d697747e4f59b7a021bacd33fa47b7a817cf9c967ea709d65384a751 HTTP/1.1
Content-Length: 2
Host: 127.0.0.1:19123
Content-Type: text/plain
X-Amz-Acl: private
X-Amz-Meta-Q: z"#,
    ),
    (
        "rclone 1.60",
        "us-east-1",
        "20261121T001000Z",
        r#"PUT /b/dir%20%281%29/f%2B%C3%BC.txt HTTP/1.1
Host: 127.0.0.1:19123
Content-Length: 3
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=content-length;content-md5;content-type;host;x-amz-acl;x-amz-content-sha256;x-amz-date;x-amz-meta-mtime, Signature=691c6659bc2b89fec63c30e8adc49a5f2f761e35f0610efb90a409dae657f8e5
Content-Md5: dk76iD3aHhHbR2ccSju9ng==
Content-Type: text/plain; charset=utf-8
X-Amz-Acl: private
X-Amz-Content-Sha256: UNSIGNED-PAYLOAD
X-Amz-Date: 20261121T001000Z
X-Amz-Meta-Mtime: 1795219698.979915591"#,
    ),
    (
        "rclone 1.60",
        "us-east-1",
        "20261121T001002Z",
        r#"GET /b?delimiter=%2F&max-keys=1000&prefix= HTTP/1.1
Host: 127.0.0.1:19123
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-content-sha256;x-amz-date, Signature=6c1304349cac253161b8d5b0e6d77f1e9f2f6348ce717cb24bb7e2d6f94544dd
X-Amz-Content-Sha256: e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855
X-Amz-Date: 20261121T001002Z"#,
    ),
    (
        "aws-cli 1.45",
        "us-east-1",
        "20261121T001003Z",
        r#"PUT /b/dir%20%281%29/f%2B%C3%BC.txt HTTP/1.1
Host: 127.0.0.1:19123
x-amz-sdk-checksum-algorithm: CRC32
Expect: 100-continue
x-amz-checksum-crc32: 7W96eg==
X-Amz-Date: 20261121T001003Z
X-Amz-Content-SHA256: 98ea6e4f216f2fb4b69fff9b3a44842c38686ca685f3f55dc48c5d3fb1107be4
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-checksum-crc32;x-amz-content-sha256;x-amz-date;x-amz-sdk-checksum-algorithm, Signature=cf6b67418a1e014052e3145daab8ee17127e822512efc548fdedd260fedc67e7
Content-Length: 3"#,
    ),
    (
        "boto3 1.43, over TLS",
        "us-east-1",
        "20261121T000936Z",
        r#"PUT /b/k HTTP/1.1
Host: 127.0.0.1:19124
x-amz-sdk-checksum-algorithm: CRC32
Expect: 100-continue
Transfer-Encoding: chunked
Content-Encoding: aws-chunked
X-Amz-Trailer: x-amz-checksum-crc32
X-Amz-Decoded-Content-Length: 11
X-Amz-Date: 20261121T000936Z
X-Amz-Content-SHA256: STREAMING-UNSIGNED-PAYLOAD-TRAILER
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=content-encoding;host;x-amz-content-sha256;x-amz-date;x-amz-decoded-content-length;x-amz-sdk-checksum-algorithm;x-amz-trailer, Signature=bd6fa8f23e009de22e7a85a7c65819be553a11925597406a97f40553b05f7261"#,
    ),
    (
        "curl 7.88",
        "us-east-1",
        "20261121T000932Z",
        r#"PUT /b/f HTTP/1.1
Host: 127.0.0.1:19123
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-content-sha256;x-amz-date, Signature=29fa3f8d3827483a3f7a856bd79540671a475bf03d8d370323e7b65085fe989d
X-Amz-Date: 20261121T000932Z
x-amz-content-sha256: UNSIGNED-PAYLOAD
Content-Length: 3
Expect: 100-continue"#,
    ),
    (
        "curl 7.88",
        "us-east-1",
        "20261121T000932Z",
        r#"POST /b?delete HTTP/1.1
Host: 127.0.0.1:19123
Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20261121/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-content-sha256;x-amz-date, Signature=f12854cbb32433cf6dd7dbfc4e837ceffe2a01b1c8d87369c377a45624ac1126
X-Amz-Date: 20261121T000932Z
x-amz-content-sha256: UNSIGNED-PAYLOAD
Content-Length: 4
Content-Type: application/x-www-form-urlencoded"#,
    ),
];

struct RecordedRequest {
    method: Method,
    target: String,
    headers: HeaderMap,
}

impl RecordedRequest {
    fn parse(lines: &str) -> Self {
        let mut lines = lines.lines();
        let mut words = lines.next().unwrap().split(' ');
        let method = words.next().unwrap().parse().unwrap();
        let target = words.next().unwrap().to_owned();
        let mut headers = HeaderMap::new();
        for (name, value) in lines.map(|line| line.split_once(": ").unwrap()) {
            headers.append(name.parse::<HeaderName>().unwrap(), HeaderValue::from_str(value).unwrap());
        }
        Self { method, target, headers }
    }

    fn verify(&self, region: &str, time: &str) -> Result<PayloadEncoding, AuthError> {
        let (raw_path, raw_query) = self.target.split_once('?').unwrap_or((&self.target, ""));
        let head =
            RequestHead { method: &self.method, raw_path, raw_query, headers: &self.headers, bucket_of_host: "" };
        let now_ms = SigningTime::from_iso_basic(time).unwrap().unix_ms();
        match parse_and_precheck_auth(&head, &SignatureRules::for_s3(region), now_ms)? {
            ParsedAuth::Signed(signed) => {
                assert_eq!(signed.access_key(), ACCESS_KEY);
                signed.verify(SECRET_KEY)
            }
            ParsedAuth::Anonymous(_) => panic!("the signature was not seen"),
        }
    }
}

/// Returns variants that must be rejected: the same head with another method, path, query, host or signed header.
fn altered_variants(head: &RecordedRequest) -> Vec<RecordedRequest> {
    let copy =
        || RecordedRequest { method: head.method.clone(), target: head.target.clone(), headers: head.headers.clone() };
    let mut variants = vec![
        RecordedRequest { method: Method::DELETE, ..copy() },
        RecordedRequest { target: head.target.replacen("/b", "/c", 1), ..copy() },
        RecordedRequest {
            target: format!("{}{}a=b", head.target, if head.target.contains('?') { '&' } else { '?' }),
            ..copy()
        },
    ];
    for name in ["host", "x-amz-date", "x-amz-content-sha256", "x-amz-meta-a", "content-type", "range"] {
        let mut other = copy();
        let authorization = head.headers.get("authorization").map(|value| value.to_str().unwrap()).unwrap_or_default();
        let signed = format!("{authorization}{}", head.target).replace("%3B", ";");
        if let Some(value) = other.headers.get_mut(name)
            && signed.split([';', '=', ',', '&']).any(|word| word == name)
        {
            *value = HeaderValue::from_static("20261121T000800Z");
            variants.push(other);
        }
    }
    variants
}

#[test]
fn real_client_requests_are_accepted_and_altered_ones_are_not() {
    for (client, region, time, lines) in CLIENT_REQUESTS {
        let head = RecordedRequest::parse(lines);
        let no_hash_of_a_body = *client == "curl 7.88"
            && head.headers.contains_key("content-length")
            && !head.headers.contains_key("x-amz-content-sha256");
        match head.verify(region, time) {
            // S3 rejects this too. curl users have to pass the header themselves.
            Err(AuthError::NoContentSha256) => assert!(no_hash_of_a_body, "{client}: {lines}"),
            Err(error) => panic!("{client}: {error:?}\n{lines}"),
            Ok(_) => assert!(!no_hash_of_a_body, "{client}: {lines}"),
        }
        for other in altered_variants(&head) {
            assert!(
                other.verify(region, time).is_err(),
                "{client}: {} {} {:?}",
                other.method,
                other.target,
                other.headers
            );
        }
    }
}
