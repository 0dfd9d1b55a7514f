use super::*;

const MINIO_ADMIN_AUTH: &str = "AWS4-HMAC-SHA256 Credential=key/20260101//s3/aws4_request, Signature=0";
const S3_CLIENT_AUTH: &str = "AWS4-HMAC-SHA256 Credential=key/20260101/us-east-1/s3/aws4_request, Signature=0";

/// `request` is a method, and a host with a path.
fn select_on(port: PortRole, request: &str, authorization: Option<&str>) -> (SelectedApi, RequestTarget) {
    let domains = vec!["s3.test".to_owned()];
    let website_domains = vec!["web.test".to_owned()];
    let settings = GatewaySettings { console: true, domains, website_domains, ..GatewaySettings::default() };
    let (method, url) = request.split_once(' ').unwrap();
    let (host, uri) = url.split_at(url.find('/').unwrap());
    let mut head = http::Request::builder().method(method).uri(uri).body(()).unwrap().into_parts().0;
    head.headers.extend(authorization.map(|value| (http::header::AUTHORIZATION, value.parse().unwrap())));
    select_api(port, &settings, host, &head).unwrap()
}

#[test]
fn the_host_and_the_decoded_path_select_the_api() {
    for (request, api) in [
        ("GET s3.test/", SelectedApi::S3),
        ("GET s3.test/_cairn/health/live", SelectedApi::Health),
        ("HEAD s3.test/%5Fcairn%2Fhealth/ready", SelectedApi::Health),
        ("POST s3.test/_cairn/health/live", SelectedApi::Admin),
        ("GET s3.test/_cairn/health/live/", SelectedApi::Admin),
        ("GET s3.test/_cairn", SelectedApi::Admin),
        ("GET s3.test/_cairn/console", SelectedApi::Console),
        ("GET s3.test/_cairn/console/../admin/v1/status", SelectedApi::Console),
        ("GET s3.test/_cairn/consoles", SelectedApi::Admin),
        ("GET s3.test/bucket/../_cairn/console", SelectedApi::S3),
        ("GET bucket.s3.test/_cairn/console", SelectedApi::S3),
        ("GET _cairn.s3.test/health/live", SelectedApi::S3),
        ("GET bucket.web.test/_cairn/health/live", SelectedApi::Website),
        ("GET s3.test/minio/health/cluster", SelectedApi::Health),
        ("GET s3.test/minio/health/cluster?versionId=1", SelectedApi::S3),
        ("GET minio.s3.test/health/live", SelectedApi::S3),
        ("POST s3.test/?Action=AssumeRole", SelectedApi::Iam),
        ("POST bucket.s3.test/?Action=AssumeRole", SelectedApi::S3),
    ] {
        assert_eq!(select_on(PortRole::Both, request, None).0, api, "{request}");
    }
}

#[test]
fn the_signature_distinguishes_minios_api_from_a_bucket_of_that_name() {
    assert_eq!(
        select_on(PortRole::Both, "GET s3.test/minio/admin/v3/info", Some(MINIO_ADMIN_AUTH)).0,
        SelectedApi::MinioAdmin
    );
    for request in ["GET s3.test/minio/admin/v3/info", "GET s3.test/minio/health/live"] {
        assert_eq!(select_on(PortRole::Both, request, Some(S3_CLIENT_AUTH)).0, SelectedApi::S3);
    }
}

#[test]
fn separate_ports_share_only_the_health_checks() {
    for (request, on_s3_port, on_console_port) in [
        ("GET s3.test/_cairn/health/live", SelectedApi::Health, SelectedApi::Health),
        ("GET s3.test/_cairn/console/users", SelectedApi::Admin, SelectedApi::Console),
        ("GET bucket.web.test/_cairn/console", SelectedApi::Website, SelectedApi::Console),
        ("GET s3.test/_cairn/admin/v1/status", SelectedApi::Admin, SelectedApi::NotOnConsolePort),
        ("GET s3.test/bucket/key", SelectedApi::S3, SelectedApi::NotOnConsolePort),
    ] {
        let apis = [PortRole::S3(None), PortRole::Console(9000)].map(|port| select_on(port, request, None).0);
        assert_eq!(apis, [on_s3_port, on_console_port], "{request}");
    }
}
