use axum::body::{Body, to_bytes};

use super::extract::{Cluster, Path};
use super::*;

fn router() -> Router {
    let routes = Routes::default()
        .min_segments(2)
        .route(GET, "keys", async || "list")
        .route(GET, "keys/{key}", async |Path([key]): Path<1>| format!("key {key}"))
        .route(POST, "keys/rotate", async || "rotate")
        .route(POST, "keys/{key}/secret", async |Path([key]): Path<1>| format!("secret {key}"))
        .route(NOT_READ, "files/{*name}", async |Path([name]): Path<1>| format!("file {name}"))
        .route(READ, "uri", async |uri: Uri| uri.to_string())
        .route(GET, "cluster", async |_: Cluster| "reached");
    routes.build()
}

async fn call(method: &str, path: &str) -> Result<Response, Code> {
    let request = http::Request::builder().method(method).uri("/as%2Fsent?a=b").body(Body::empty()).unwrap();
    router().call(path, request).await.map_err(|error| error.code)
}

async fn text(method: &str, path: &str) -> Result<String, Code> {
    let body = to_bytes(call(method, path).await?.into_body(), usize::MAX).await.unwrap();
    Ok(String::from_utf8(body.into()).unwrap())
}

#[tokio::test]
async fn parameters_arrive_exactly_as_they_were_decoded() {
    let (long, deep) = ("x".repeat(100_000), "a/".repeat(50_000));
    for name in ["a", "rotate", "..", "~", "_", "%2F", "{key}", "a b?#\0\n", "ü", &long] {
        assert_eq!(text("GET", &format!("keys/{name}")).await, Ok(format!("key {name}")));
        assert_eq!(text("POST", &format!("keys/{name}/secret")).await, Ok(format!("secret {name}")));
    }
    assert_eq!(text("POST", "keys//secret").await.unwrap(), "secret ");
    for name in ["", "/", "a//b/", "../..", &deep] {
        assert_eq!(text("PUT", &format!("files/{name}")).await, Ok(format!("file {name}")));
    }
    assert_eq!(text("GET", "uri").await.unwrap(), "/as%2Fsent?a=b");
}

#[tokio::test]
async fn only_a_short_path_tolerates_a_trailing_slash() {
    for path in ["keys", "keys/"] {
        assert_eq!(text("GET", path).await.unwrap(), "list");
    }
    for path in ["keys//", "keys/a/", "/keys", ""] {
        assert_eq!(text("GET", path).await, Err(Code::MethodNotAllowed), "{path}");
    }
}

#[tokio::test]
async fn axum_adds_no_method_and_no_header() {
    assert_eq!(text("HEAD", "keys").await, Err(Code::MethodNotAllowed));
    assert_eq!(text("GET", "files/a").await, Err(Code::MethodNotAllowed));
    assert_eq!(text("PROPFIND", "files/a").await.unwrap(), "file a");
    let headers = call("HEAD", "uri").await.unwrap().headers().clone();
    assert_eq!(headers.keys().collect::<Vec<_>>(), ["content-type"]);
}

#[tokio::test]
async fn the_cluster_cannot_be_reached_without_a_pass() {
    assert_eq!(text("GET", "cluster").await, Err(Code::AccessDenied));
}
