use std::net::IpAddr;

use cairn_gateway_core::settings::GatewaySettings;
use http::header::{CONTENT_SECURITY_POLICY, LOCATION, SET_COOKIE};
use http::{HeaderValue, Request};
use http_body_util::Full;

use super::*;
use crate::middleware::tests::{ServiceFixture, TestResponse, setup_with};

const OWN_ORIGIN: &str = "http://localhost:9000";
const OWN_SECURE_ORIGIN: &str = "https://localhost:9000";

/// Sends a request as a browser would from a page of `origin` (empty: no `Origin` header), over TLS if that is https.
async fn send_as_browser(
    setup: &ServiceFixture,
    method: &str,
    path: &str,
    cookie: &str,
    origin: &str,
    form: &str,
) -> TestResponse {
    let mut request = Request::builder().method(method).uri(format!("/_cairn/console{path}"));
    for (name, value) in
        [("host", "localhost:9000"), ("accept", "text/html,*/*"), ("cookie", cookie), ("origin", origin)]
    {
        if !value.is_empty() {
            request = request.header(name, value);
        }
    }
    let mut request = request.body(Full::new(bytes::Bytes::copy_from_slice(form.as_bytes()))).unwrap();
    let secure = origin.starts_with("https:");
    request.extensions_mut().insert(RemotePeer { address: IpAddr::from([10, 0, 0, 1]), secure });
    setup.send(request).await
}

/// Logs a user in and returns the cookie.
async fn log_in(setup: &ServiceFixture, user: &str) -> String {
    let form = format!("access_key=KEY{user}&secret_key=secret+of+{user}&next=%2F%2Fevil.example");
    let response = send_as_browser(setup, "POST", "/login", "", OWN_ORIGIN, &form).await;
    assert_eq!(
        (response.status, &response.headers[LOCATION]),
        (StatusCode::SEE_OTHER, &HeaderValue::from_static("/_cairn/console"))
    );
    let cookie = response.headers[SET_COOKIE].to_str().unwrap();
    for flag in ["HttpOnly", "SameSite=Strict", "Path=/_cairn/console", "Max-Age="] {
        assert!(cookie.contains(flag), "{cookie}");
    }
    cookie.split(';').next().unwrap().to_owned()
}

async fn csrf_token(setup: &ServiceFixture, cookie: &str) -> String {
    let page = send_as_browser(setup, "GET", "", cookie, "", "").await.body;
    page.split("name=\"csrf\" value=\"").nth(1).unwrap().split('"').next().unwrap().to_owned()
}

#[tokio::test]
async fn changes_require_the_csrf_token_of_the_same_login() {
    let setup = setup_with(GatewaySettings::default());
    let anna = log_in(&setup, "anna").await;
    let second_login = log_in(&setup, "anna").await;
    for wrong in [String::new(), "&csrf=".to_owned(), format!("&csrf={}", csrf_token(&setup, &second_login).await)] {
        let upload = "/upload?bucket=annas&key=k";
        for (method, path) in
            [("POST", "/buckets"), ("POST", "/logout"), ("POST", upload), ("PUT", upload), ("DELETE", upload)]
        {
            let response =
                send_as_browser(&setup, method, path, &anna, OWN_ORIGIN, &format!("do=make&name=new-bucket{wrong}"))
                    .await;
            assert!(
                response.status == StatusCode::FORBIDDEN && response.body.contains("another login"),
                "{method} {path}"
            );
        }
    }
    assert!(!setup.fake.0.lock().directory.contains_key("new-bucket"));
}

#[tokio::test]
async fn a_visitor_without_a_login_gets_only_the_login_page() {
    let setup = setup_with(GatewaySettings::default());
    let pages = [
        "/objects?bucket=annas",
        "/settings?bucket=annas",
        "/object?bucket=annas&key=k",
        "/download?bucket=annas&key=k",
        "/preview?bucket=annas&key=k",
        "/cluster",
        "/users",
        "/user?name=anna",
        "/other",
    ];
    let before = setup.fake.0.lock().root_queries;
    for page in pages {
        for cookie in ["", "cairn-console=", "cairn-console=AAAA", "other=1"] {
            let response = send_as_browser(&setup, "GET", page, cookie, "", "").await;
            assert_eq!(response.status, StatusCode::FORBIDDEN, "{page}");
            assert!(response.body.contains("name=\"secret_key\"") && !response.body.contains("Log out"), "{page}");
        }
        assert_eq!(
            send_as_browser(&setup, "POST", page, "", OWN_ORIGIN, "do=make&name=new").await.status,
            StatusCode::FORBIDDEN
        );
    }
    assert_eq!(
        send_as_browser(&setup, "PUT", "/upload?bucket=annas&key=k", "", OWN_ORIGIN, "x").await.status,
        StatusCode::FORBIDDEN
    );
    assert_eq!(setup.fake.0.lock().root_queries, before, "the root group must not be queried");
    assert_eq!(send_as_browser(&setup, "GET", "", "", "", "").await.status, StatusCode::OK);
}

#[tokio::test]
async fn a_page_shows_what_its_reader_may_see() {
    let setup = setup_with(GatewaySettings::default());
    let anna = log_in(&setup, "anna").await;
    let ben = log_in(&setup, "ben").await;
    let response = send_as_browser(&setup, "GET", "", &anna, "", "").await;
    assert!(response.status == StatusCode::OK && response.body.contains(">annas<"), "{}", response.body);
    assert!(!send_as_browser(&setup, "GET", "", &ben, "", "").await.body.contains("annas"));
    assert_eq!(send_as_browser(&setup, "GET", "/objects?bucket=annas", &anna, "", "").await.status, StatusCode::OK);
    for page in ["/objects?bucket=annas", "/settings?bucket=annas", "/cluster", "/users"] {
        assert_eq!(send_as_browser(&setup, "GET", page, &ben, "", "").await.status, StatusCode::FORBIDDEN, "{page}");
    }
    setup.fake.0.lock().users.retain(|user| user.name != "anna");
    setup.service.state.gateway.refresh_users().await;
    assert_eq!(
        send_as_browser(&setup, "GET", "/objects?bucket=annas", &anna, "", "").await.status,
        StatusCode::FORBIDDEN
    );
}

#[tokio::test]
async fn a_cross_origin_request_changes_nothing() {
    let setup = setup_with(GatewaySettings::default());
    let anna = log_in(&setup, "anna").await;
    let form = &format!("do=make&name=new-bucket&csrf={}", csrf_token(&setup, &anna).await);
    for origin in [
        "",
        "null",
        "http://evil.example",
        "http://localhost",
        "http://localhost:9001",
        "https://localhost:9000.evil.example",
        "localhost:9000",
    ] {
        assert_eq!(
            send_as_browser(&setup, "POST", "/buckets", &anna, origin, form).await.status,
            StatusCode::FORBIDDEN,
            "{origin}"
        );
        let upload = send_as_browser(&setup, "PUT", "/upload?bucket=annas&key=k", &anna, origin, "x").await;
        assert_eq!(upload.status, StatusCode::FORBIDDEN, "{origin}");
    }
    // A GET changes nothing, whatever its parameters.
    send_as_browser(&setup, "GET", "/buckets?do=make&name=new-bucket", &anna, OWN_ORIGIN, "").await;
    assert!(!setup.fake.0.lock().directory.contains_key("new-bucket"));
    let response = send_as_browser(&setup, "POST", "/buckets", &anna, OWN_ORIGIN, form).await;
    assert_eq!(response.status, StatusCode::SEE_OTHER, "{}", response.body);
    assert!(setup.fake.0.lock().directory.contains_key("new-bucket"));
}

#[tokio::test]
async fn over_tls_a_sibling_host_cannot_plant_a_login_cookie() {
    let setup = setup_with(GatewaySettings::default());
    let form = "access_key=KEYanna&secret_key=secret+of+anna";
    let response = send_as_browser(&setup, "POST", "/login", "", OWN_SECURE_ORIGIN, form).await;
    assert_eq!(response.status, StatusCode::SEE_OTHER, "{}", response.body);
    assert!(response.headers.contains_key("clear-site-data"));
    let cookie = response.headers[SET_COOKIE].to_str().unwrap();
    assert!(cookie.starts_with("__Host-cairn-console=") && cookie.contains("; Path=/; Secure;"), "{cookie}");
    let own_cookie = cookie.split(';').next().unwrap();
    assert_eq!(
        send_as_browser(&setup, "GET", "/objects?bucket=annas", own_cookie, OWN_SECURE_ORIGIN, "").await.status,
        StatusCode::OK
    );
    let planted = own_cookie.replace("__Host-", "");
    let response = send_as_browser(&setup, "GET", "/objects?bucket=annas", &planted, OWN_SECURE_ORIGIN, "").await;
    assert_eq!(response.status, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn login_attempts_are_rate_limited() {
    let setup = setup_with(GatewaySettings::default());
    let form = "access_key=KEYanna&secret_key=guess";
    let mut statuses = Vec::new();
    for _ in 0..12 {
        statuses.push(send_as_browser(&setup, "POST", "/login", "", OWN_ORIGIN, form).await.status);
    }
    assert_eq!((statuses[0], statuses[11]), (StatusCode::FORBIDDEN, StatusCode::SERVICE_UNAVAILABLE));
}

#[tokio::test]
async fn every_response_has_the_security_headers() {
    let setup = setup_with(GatewaySettings::default());
    let anna = log_in(&setup, "anna").await;
    for (path, cookie) in [
        ("", ""),
        ("", anna.as_str()),
        ("/assets/console.js", ""),
        ("/objects?bucket=none", &anna),
        ("/nothing", &anna),
    ] {
        let response = send_as_browser(&setup, "GET", path, cookie, "", "").await;
        for name in [
            "cache-control",
            "referrer-policy",
            "x-content-type-options",
            "x-frame-options",
            "cross-origin-resource-policy",
        ] {
            assert!(response.headers.contains_key(name), "{path} {name}");
        }
        assert!(response.headers[CONTENT_SECURITY_POLICY].to_str().unwrap().contains("default-src 'none'"));
    }
}

#[tokio::test]
async fn a_disabled_console_is_not_served() {
    let setup = setup_with(GatewaySettings { console: false, ..GatewaySettings::default() });
    for path in ["", "/login", "/assets/console.css"] {
        let response = send_as_browser(&setup, "GET", path, "", "", "").await;
        assert!(
            response.status == StatusCode::FORBIDDEN && response.body.contains("AccessDenied"),
            "{}",
            response.body
        );
    }
}
