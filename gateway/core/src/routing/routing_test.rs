use axum::body::{Body, to_bytes};

use super::extract::{AuthorizedClient, PathParams};
use super::*;

fn router() -> ApiRouter {
    let routes = RouterBuilder::default()
        .with_min_segments(2)
        .route(GET, "keys", async || "list")
        .route(GET, "keys/{key}", async |PathParams([key]): PathParams<1>| format!("key {key}"))
        .route(POST, "keys/rotate", async || "rotate")
        .route(POST, "keys/{key}/secret", async |PathParams([key]): PathParams<1>| format!("secret {key}"))
        .route(NON_READ_METHODS, "files/{*name}", async |PathParams([name]): PathParams<1>| format!("file {name}"))
        .route(READ_METHODS, "uri", async |uri: Uri| uri.to_string())
        .route(GET, "cluster", async |_: AuthorizedClient| "reached");
    routes.build()
}

async fn send_request(method: &str, path: &str) -> Result<Response, Code> {
    let request = http::Request::builder().method(method).uri("/as%2Fsent?a=b").body(Body::empty()).unwrap();
    router().dispatch(path, request).await.map_err(|error| error.code)
}

async fn response_text(method: &str, path: &str) -> Result<String, Code> {
    let body = to_bytes(send_request(method, path).await?.into_body(), usize::MAX).await.unwrap();
    Ok(String::from_utf8(body.into()).unwrap())
}

#[tokio::test]
async fn parameters_arrive_exactly_as_they_were_decoded() {
    let long = "x".repeat(100_000);
    let deep = "a/".repeat(50_000);
    for name in ["a", "rotate", "..", "~", "_", "%2F", "{key}", "a b?#\0\n", "ü", &long] {
        assert_eq!(response_text("GET", &format!("keys/{name}")).await, Ok(format!("key {name}")));
        assert_eq!(response_text("POST", &format!("keys/{name}/secret")).await, Ok(format!("secret {name}")));
    }
    assert_eq!(response_text("POST", "keys//secret").await.unwrap(), "secret ");
    for name in ["", "/", "a//b/", "../..", &deep] {
        assert_eq!(response_text("PUT", &format!("files/{name}")).await, Ok(format!("file {name}")));
    }
    assert_eq!(response_text("GET", "uri").await.unwrap(), "/as%2Fsent?a=b");
}

#[tokio::test]
async fn only_a_short_path_tolerates_a_trailing_slash() {
    for path in ["keys", "keys/"] {
        assert_eq!(response_text("GET", path).await.unwrap(), "list");
    }
    for path in ["keys//", "keys/a/", "/keys", ""] {
        assert_eq!(response_text("GET", path).await, Err(Code::MethodNotAllowed), "{path}");
    }
}

#[tokio::test]
async fn axum_adds_no_method_and_no_header() {
    assert_eq!(response_text("HEAD", "keys").await, Err(Code::MethodNotAllowed));
    assert_eq!(response_text("GET", "files/a").await, Err(Code::MethodNotAllowed));
    assert_eq!(response_text("PROPFIND", "files/a").await.unwrap(), "file a");
    let headers = send_request("HEAD", "uri").await.unwrap().headers().clone();
    assert_eq!(headers.keys().collect::<Vec<_>>(), ["content-type"]);
}

#[tokio::test]
async fn the_cluster_cannot_be_reached_without_a_pass() {
    assert_eq!(response_text("GET", "cluster").await, Err(Code::AccessDenied));
}
