use super::*;

const MINIO_ADMIN: &str = "AWS4-HMAC-SHA256 Credential=key/20260101//s3/aws4_request, Signature=0";
const S3_CLIENT: &str = "AWS4-HMAC-SHA256 Credential=key/20260101/us-east-1/s3/aws4_request, Signature=0";

/// `request` is a method, and a host with a path.
fn select_on(port: Port, request: &str, authorization: Option<&str>) -> (Api, Target) {
    let (domains, website_domains) = (vec!["s3.test".to_owned()], vec!["web.test".to_owned()]);
    let settings = Settings { console: true, domains, website_domains, ..Settings::default() };
    let (method, url) = request.split_once(' ').unwrap();
    let (host, uri) = url.split_at(url.find('/').unwrap());
    let mut head = http::Request::builder().method(method).uri(uri).body(()).unwrap().into_parts().0;
    head.headers.extend(authorization.map(|value| (http::header::AUTHORIZATION, value.parse().unwrap())));
    select(port, &settings, host, &head).unwrap()
}

#[test]
fn the_host_and_the_decoded_path_select_the_api() {
    for (request, api) in [
        ("GET s3.test/", Api::S3),
        ("GET s3.test/_cairn/health/live", Api::Health),
        ("HEAD s3.test/%5Fcairn%2Fhealth/ready", Api::Health),
        ("POST s3.test/_cairn/health/live", Api::Admin),
        ("GET s3.test/_cairn/health/live/", Api::Admin),
        ("GET s3.test/_cairn", Api::Admin),
        ("GET s3.test/_cairn/console", Api::Console),
        ("GET s3.test/_cairn/console/../admin/v1/status", Api::Console),
        ("GET s3.test/_cairn/consoles", Api::Admin),
        ("GET s3.test/bucket/../_cairn/console", Api::S3),
        ("GET bucket.s3.test/_cairn/console", Api::S3),
        ("GET _cairn.s3.test/health/live", Api::S3),
        ("GET bucket.web.test/_cairn/health/live", Api::Website),
        ("GET s3.test/minio/health/cluster", Api::Health),
        ("GET s3.test/minio/health/cluster?versionId=1", Api::S3),
        ("GET minio.s3.test/health/live", Api::S3),
        ("POST s3.test/?Action=AssumeRole", Api::Iam),
        ("POST bucket.s3.test/?Action=AssumeRole", Api::S3),
    ] {
        assert_eq!(select_on(Port::Both, request, None).0, api, "{request}");
    }
}

#[test]
fn the_signature_tells_minios_api_from_a_bucket_of_that_name() {
    assert_eq!(select_on(Port::Both, "GET s3.test/minio/admin/v3/info", Some(MINIO_ADMIN)).0, Api::MinioAdmin);
    for request in ["GET s3.test/minio/admin/v3/info", "GET s3.test/minio/health/live"] {
        assert_eq!(select_on(Port::Both, request, Some(S3_CLIENT)).0, Api::S3);
    }
}

#[test]
fn separate_ports_share_only_the_health_checks() {
    for (request, on_s3_port, on_console_port) in [
        ("GET s3.test/_cairn/health/live", Api::Health, Api::Health),
        ("GET s3.test/_cairn/console/users", Api::Admin, Api::Console),
        ("GET bucket.web.test/_cairn/console", Api::Website, Api::Console),
        ("GET s3.test/_cairn/admin/v1/status", Api::Admin, Api::NotOnConsolePort),
        ("GET s3.test/bucket/key", Api::S3, Api::NotOnConsolePort),
    ] {
        let apis = [Port::S3(None), Port::Console(9000)].map(|port| select_on(port, request, None).0);
        assert_eq!(apis, [on_s3_port, on_console_port], "{request}");
    }
}
