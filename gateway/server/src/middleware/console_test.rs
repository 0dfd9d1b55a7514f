use std::net::IpAddr;

use cairn_gateway_core::settings::Settings;
use http::header::{CONTENT_SECURITY_POLICY, LOCATION, SET_COOKIE};
use http::{HeaderValue, Request};
use http_body_util::Full;

use super::*;
use crate::middleware::tests::{Setup, TestResponse, setup_with};

const OWN: &str = "http://localhost:9000";
const OWN_SECURE: &str = "https://localhost:9000";

/// Sends a request as a browser would from a page of `origin` (empty: no `Origin` header), over TLS if that is https.
async fn browse(setup: &Setup, method: &str, path: &str, cookie: &str, origin: &str, form: &str) -> TestResponse {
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
    request.extensions_mut().insert(Peer { address: IpAddr::from([10, 0, 0, 1]), secure });
    setup.send(request).await
}

/// Logs a user in and returns the cookie.
async fn log_in(setup: &Setup, user: &str) -> String {
    let form = format!("access_key=KEY{user}&secret_key=secret+of+{user}&next=%2F%2Fevil.example");
    let seen = browse(setup, "POST", "/login", "", OWN, &form).await;
    assert_eq!(
        (seen.status, &seen.headers[LOCATION]),
        (StatusCode::SEE_OTHER, &HeaderValue::from_static("/_cairn/console"))
    );
    let cookie = seen.headers[SET_COOKIE].to_str().unwrap();
    for flag in ["HttpOnly", "SameSite=Strict", "Path=/_cairn/console", "Max-Age="] {
        assert!(cookie.contains(flag), "{cookie}");
    }
    cookie.split(';').next().unwrap().to_owned()
}

async fn token(setup: &Setup, cookie: &str) -> String {
    let page = browse(setup, "GET", "", cookie, "", "").await.body;
    page.split("name=\"csrf\" value=\"").nth(1).unwrap().split('"').next().unwrap().to_owned()
}

#[tokio::test]
async fn changes_require_the_csrf_token_of_the_same_login() {
    let setup = setup_with(Settings::default());
    let (anna, again) = (log_in(&setup, "anna").await, log_in(&setup, "anna").await);
    for wrong in [String::new(), "&csrf=".to_owned(), format!("&csrf={}", token(&setup, &again).await)] {
        let upload = "/upload?bucket=annas&key=k";
        for (method, path) in
            [("POST", "/buckets"), ("POST", "/logout"), ("POST", upload), ("PUT", upload), ("DELETE", upload)]
        {
            let seen = browse(&setup, method, path, &anna, OWN, &format!("do=make&name=new-bucket{wrong}")).await;
            assert!(seen.status == StatusCode::FORBIDDEN && seen.body.contains("another login"), "{method} {path}");
        }
    }
    assert!(!setup.fake.0.lock().directory.contains_key("new-bucket"));
}

#[tokio::test]
async fn a_visitor_without_a_login_gets_only_the_login_page() {
    let setup = setup_with(Settings::default());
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
            let seen = browse(&setup, "GET", page, cookie, "", "").await;
            assert_eq!(seen.status, StatusCode::FORBIDDEN, "{page}");
            assert!(seen.body.contains("name=\"secret_key\"") && !seen.body.contains("Log out"), "{page}");
        }
        assert_eq!(browse(&setup, "POST", page, "", OWN, "do=make&name=new").await.status, StatusCode::FORBIDDEN);
    }
    assert_eq!(browse(&setup, "PUT", "/upload?bucket=annas&key=k", "", OWN, "x").await.status, StatusCode::FORBIDDEN);
    assert_eq!(setup.fake.0.lock().root_queries, before, "the root group must not be queried");
    assert_eq!(browse(&setup, "GET", "", "", "", "").await.status, StatusCode::OK);
}

#[tokio::test]
async fn a_page_shows_what_its_reader_may_see() {
    let setup = setup_with(Settings::default());
    let (anna, ben) = (log_in(&setup, "anna").await, log_in(&setup, "ben").await);
    let seen = browse(&setup, "GET", "", &anna, "", "").await;
    assert!(seen.status == StatusCode::OK && seen.body.contains(">annas<"), "{}", seen.body);
    assert!(!browse(&setup, "GET", "", &ben, "", "").await.body.contains("annas"));
    assert_eq!(browse(&setup, "GET", "/objects?bucket=annas", &anna, "", "").await.status, StatusCode::OK);
    for page in ["/objects?bucket=annas", "/settings?bucket=annas", "/cluster", "/users"] {
        assert_eq!(browse(&setup, "GET", page, &ben, "", "").await.status, StatusCode::FORBIDDEN, "{page}");
    }
    setup.fake.0.lock().users.retain(|user| user.name != "anna");
    setup.service.state.gateway.refresh_users().await;
    assert_eq!(browse(&setup, "GET", "/objects?bucket=annas", &anna, "", "").await.status, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn a_cross_origin_request_changes_nothing() {
    let setup = setup_with(Settings::default());
    let anna = log_in(&setup, "anna").await;
    let form = &format!("do=make&name=new-bucket&csrf={}", token(&setup, &anna).await);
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
            browse(&setup, "POST", "/buckets", &anna, origin, form).await.status,
            StatusCode::FORBIDDEN,
            "{origin}"
        );
        let upload = browse(&setup, "PUT", "/upload?bucket=annas&key=k", &anna, origin, "x").await;
        assert_eq!(upload.status, StatusCode::FORBIDDEN, "{origin}");
    }
    // A GET changes nothing, whatever its parameters.
    browse(&setup, "GET", "/buckets?do=make&name=new-bucket", &anna, OWN, "").await;
    assert!(!setup.fake.0.lock().directory.contains_key("new-bucket"));
    let seen = browse(&setup, "POST", "/buckets", &anna, OWN, form).await;
    assert_eq!(seen.status, StatusCode::SEE_OTHER, "{}", seen.body);
    assert!(setup.fake.0.lock().directory.contains_key("new-bucket"));
}

#[tokio::test]
async fn over_tls_a_sibling_host_cannot_plant_a_login_cookie() {
    let setup = setup_with(Settings::default());
    let form = "access_key=KEYanna&secret_key=secret+of+anna";
    let seen = browse(&setup, "POST", "/login", "", OWN_SECURE, form).await;
    assert_eq!(seen.status, StatusCode::SEE_OTHER, "{}", seen.body);
    assert!(seen.headers.contains_key("clear-site-data"));
    let cookie = seen.headers[SET_COOKIE].to_str().unwrap();
    assert!(cookie.starts_with("__Host-cairn-console=") && cookie.contains("; Path=/; Secure;"), "{cookie}");
    let own = cookie.split(';').next().unwrap();
    assert_eq!(browse(&setup, "GET", "/objects?bucket=annas", own, OWN_SECURE, "").await.status, StatusCode::OK);
    let planted = own.replace("__Host-", "");
    let seen = browse(&setup, "GET", "/objects?bucket=annas", &planted, OWN_SECURE, "").await;
    assert_eq!(seen.status, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn login_attempts_are_rate_limited() {
    let setup = setup_with(Settings::default());
    let form = "access_key=KEYanna&secret_key=guess";
    let mut told = Vec::new();
    for _ in 0..12 {
        told.push(browse(&setup, "POST", "/login", "", OWN, form).await.status);
    }
    assert_eq!((told[0], told[11]), (StatusCode::FORBIDDEN, StatusCode::SERVICE_UNAVAILABLE));
}

#[tokio::test]
async fn every_response_has_the_security_headers() {
    let setup = setup_with(Settings::default());
    let anna = log_in(&setup, "anna").await;
    for (path, cookie) in [
        ("", ""),
        ("", anna.as_str()),
        ("/assets/console.js", ""),
        ("/objects?bucket=none", &anna),
        ("/nothing", &anna),
    ] {
        let seen = browse(&setup, "GET", path, cookie, "", "").await;
        for name in [
            "cache-control",
            "referrer-policy",
            "x-content-type-options",
            "x-frame-options",
            "cross-origin-resource-policy",
        ] {
            assert!(seen.headers.contains_key(name), "{path} {name}");
        }
        assert!(seen.headers[CONTENT_SECURITY_POLICY].to_str().unwrap().contains("default-src 'none'"));
    }
}

#[tokio::test]
async fn a_disabled_console_is_not_served() {
    let setup = setup_with(Settings { console: false, ..Settings::default() });
    for path in ["", "/login", "/assets/console.css"] {
        let seen = browse(&setup, "GET", path, "", "", "").await;
        assert!(seen.status == StatusCode::FORBIDDEN && seen.body.contains("AccessDenied"), "{}", seen.body);
    }
}
