//! The layout shared by all pages, and the static assets embedded in the binary.
//!
//! Pages have no inline scripts or styles, and only load those tagged with the response's nonce. A script stored as an
//! object is on the same host, but lacks the nonce and so cannot run.

use axum::body::Body;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_federation::oidc::OidcSettings;
use cairn_gateway_protocol::error::{Code, S3Error};
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use maud::{DOCTYPE, Markup, PreEscaped, html};
use rand::Rng;

use super::language::{Language, t, tf};
use super::{CONSOLE_ROOT, ConsolePage, ConsoleRequest, console_url, form};

const LOGO: &str = include_str!("assets/logo.svg");

/// The static assets: name, content type and content.
const ASSETS: &[(&str, &str, &str)] = &[
    ("administration.css", "text/css; charset=utf-8", include_str!("assets/administration.css")),
    ("administration.js", "text/javascript; charset=utf-8", include_str!("assets/administration.js")),
    ("console.css", "text/css; charset=utf-8", include_str!("assets/console.css")),
    ("console.js", "text/javascript; charset=utf-8", include_str!("assets/console.js")),
    ("filter.js", "text/javascript; charset=utf-8", include_str!("assets/filter.js")),
    ("lists.css", "text/css; charset=utf-8", include_str!("assets/lists.css")),
    ("lists.js", "text/javascript; charset=utf-8", include_str!("assets/lists.js")),
    ("multipart.js", "text/javascript; charset=utf-8", include_str!("assets/multipart.js")),
    ("overwrite.js", "text/javascript; charset=utf-8", include_str!("assets/overwrite.js")),
    ("progress.js", "text/javascript; charset=utf-8", include_str!("assets/progress.js")),
    ("send.js", "text/javascript; charset=utf-8", include_str!("assets/send.js")),
    ("upload.js", "text/javascript; charset=utf-8", include_str!("assets/upload.js")),
    ("logo.svg", "image/svg+xml", LOGO),
];

/// Serves a static asset, or 304 if the browser's cached copy is current.
pub fn serve_asset(name: &str, headers: &HeaderMap) -> HandlerResult {
    let entry = ASSETS.iter().find(|(known, ..)| *known == name);
    let (_, kind, text) = entry.ok_or_else(|| S3Error::with_message(Code::NoSuchKey, "There is no such file."))?;
    let etag = format!("\"{}\"", blake3::hash(text.as_bytes()).to_hex().get(..16).unwrap_or_default());
    let is_cached = headers.get(IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == etag.as_bytes());
    let mut response = Response::new(if is_cached { Body::empty() } else { Body::from(*text) });
    if is_cached {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    }
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(ETAG, HeaderValue::from_str(&etag).map_err(|_| Code::InternalError)?);
    Ok(response)
}

/// Returns the confirmation message for a completed action. The URL carries only the message's name, so a link cannot
/// inject text.
fn success_message(name: &str) -> Option<&'static str> {
    Some(match name {
        "saved" => t("Saved."),
        "copied" => t("Copied."),
        "moved" => t("Moved."),
        "made" => t("Bucket created."),
        "removed" => t("Removed."),
        "restored" => t("Restored. This is now the current version."),
        "rewound" => t("Restored. An undo snapshot keeps the previous state."),
        "uploaded" => t("Uploaded."),
        "user" => t("User created. Next, create an access key and attach a policy."),
        _ => return None,
    })
}

/// Like [`success_message`], for an action that changed nothing.
fn no_change_message(name: &str) -> Option<&'static str> {
    Some(match name {
        "no-objects" => t("The selection contains no objects. Nothing was changed."),
        "nothing-to-restore" => t("There is nothing to restore."),
        _ => return None,
    })
}

/// Renders a page, or its error, for a logged-in user.
pub(crate) fn render_framed_page(
    request: &ConsoleRequest,
    menu: Markup,
    result: Result<ConsolePage, S3Error>,
) -> Response<Body> {
    let ConsolePage { title, content } = result.unwrap_or_else(|error| ConsolePage {
        title: t("Request failed").to_owned(),
        content: html! { h1 { (t("Request failed")) } (error_notice(&error)) },
    });
    let name = request.login.guest_name().unwrap_or(&request.caller.name);
    let header_content = html! {
        (menu)
        (form::render_post_form(&console_url("logout", &[]), "who", html! {
            span title=(t("Logged in as")) { (name) }
            button.quiet { (t("Log out")) }
        }))
    };
    let content = html! {
        @if let Some(message) = success_message(request.query_param_or_empty("done")) { p.notice.good role="status" { (message) } }
        @if let Some(message) = no_change_message(request.query_param_or_empty("done")) { p.notice.caution role="status" { (message) } }
        @if let Some(error) = &request.action_error { (error_notice(error)) }
        (content)
    };
    render_layout(&title, &header_content, &content)
}

/// Renders an S3 error. A bare `AccessDenied` gets a fuller explanation.
pub(crate) fn error_notice(error: &S3Error) -> Markup {
    html! {
        div.notice.bad role="alert" {
            p {
                @if error.code == Code::AccessDenied && error.message.is_none() {
                    (t("You do not have permission to do this: no policy allows it, or a policy denies it. Ask the cluster's administrator for access."))
                } @else { (error.message()) }
            }
            @for (name, value) in error.details.iter().filter(|(_, value)| !value.is_empty()) {
                p.detail { (name) ": " (value) }
            }
            p.detail { (error.code.as_str()) }
        }
    }
}

/// Renders an error that occurred before the user was authenticated.
pub fn render_error_page(error: &S3Error) -> Response<Body> {
    let content = html! {
        section.card.narrow { h1 { (t("Request failed")) } (error_notice(error)) p { a href=(CONSOLE_ROOT) { (t("Back to the console")) } } }
    };
    let mut response = render_layout(t("Request failed"), &html! {}, &content);
    *response.status_mut() = error.code.status();
    response
}

/// Renders the login page, which redirects to `next` on success.
pub fn render_login_page(next: &str, oidc: Option<&OidcSettings>, error: Option<&S3Error>) -> Response<Body> {
    let content = html! {
        section.card.narrow {
            h1 { (t("Log in")) }
            @if let Some(error) = error { p.notice.bad role="alert" { (error.message()) } }
            @if let Some(oidc) = oidc {
                (form::render_post_form(&console_url("oidc", &[]), "provider", html! {
                    (form::hidden_input("next", next))
                    button.main { (tf("Continue with {provider}", &[("provider", &oidc.issuer_without_scheme().split(['/', ':']).next().unwrap_or_default())])) }
                }))
            }
            (form::render_post_form(&console_url("login", &[]), "", html! {
                input type="hidden" name="next" value=(next);
                label { (t("Access key")) input name="access_key" autocomplete="username" autocapitalize="none" spellcheck="false" required autofocus; }
                label { (t("Secret key")) input name="secret_key" type="password" autocomplete="current-password" required; }
                button.main { (t("Log in")) }
            }))
            p.hint { (t("Use the same keys as your S3 clients. The server printed the initial keys when it first started.")) }
        }
    };
    let mut response = render_layout(t("Log in"), &html! {}, &content);
    if let Some(error) = error {
        *response.status_mut() = error.code.status();
    }
    response
}

/// Renders a page that immediately redirects the browser to `url`.
pub fn redirect_page(url: &str) -> HandlerResult {
    let content = html! { section.card.narrow { h1 { (t("Log in")) } a href=(url) { (t("Continue")) } } };
    let mut response = render_layout(t("Log in"), &html! {}, &content);
    let refresh = HeaderValue::from_str(&format!("0; url={url}")).map_err(|_| Code::InvalidArgument)?;
    response.headers_mut().insert(http::header::REFRESH, refresh);
    Ok(response)
}

/// A response extension that marks a rendered page. The server must count its body as held in memory, even if the
/// page's last S3 call was a GetObject, whose responses are streamed.
#[derive(Clone)]
pub struct InMemoryPage;

fn render_layout(title: &str, header_content: &Markup, content: &Markup) -> Response<Body> {
    let nonce = hex::encode(rand::rng().random::<[u8; 16]>());
    let asset_url = |name: &str| format!("{CONSOLE_ROOT}/assets/{name}");
    let page = html! {
        (DOCTYPE)
        html lang=(Language::current().tag()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · Cairn" }
                link rel="icon" type="image/svg+xml" href=(asset_url("logo.svg"));
                link rel="stylesheet" href=(asset_url("console.css")) nonce=(nonce);
                script type="module" src=(asset_url("console.js")) nonce=(nonce) {}
                link rel="stylesheet" href=(asset_url("administration.css")) nonce=(nonce);
                script type="module" src=(asset_url("administration.js")) nonce=(nonce) {}
                link rel="stylesheet" href=(asset_url("lists.css")) nonce=(nonce);
                script type="module" src=(asset_url("lists.js")) nonce=(nonce) {}
            }
            body data-copied=(t("Copied.")) data-copy-by-hand=(t("Press Ctrl+C")) {
                a.skip href="#main" { (t("Skip to content")) }
                header { a.logo href=(CONSOLE_ROOT) aria-label=(t("Cairn home")) { (PreEscaped(LOGO)) span { "Cairn" } } (header_content) }
                main id="main" tabindex="-1" { (content) }
                footer {
                    nav aria-label=(t("Language")) {
                        @for (language, name) in Language::ALL {
                            a href={ (CONSOLE_ROOT) "/language/" (language.tag()) } lang=(language.tag())
                                aria-current=[(language == Language::current()).then_some("true")] { (name) }
                        }
                    }
                }
            }
        }
    };
    let mut response = Response::new(Body::from(page.into_string()));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; img-src 'self'; media-src 'self'; \
         frame-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    );
    if let Ok(policy) = HeaderValue::from_str(&policy) {
        headers.insert(CONTENT_SECURITY_POLICY, policy);
    }
    response.extensions_mut().insert(InMemoryPage);
    response
}

#[cfg(test)]
mod tests {

    use super::*;

    async fn body_text(response: Response<Body>) -> String {
        let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
        String::from_utf8(body.to_vec()).unwrap()
    }

    #[tokio::test]
    async fn untrusted_text_is_escaped() {
        let evil = "\"><img src=x onerror=alert(1)>";
        let error = S3Error::with_message(Code::NoSuchKey, evil).with_detail("Key", evil);
        for response in [render_error_page(&error), render_login_page(evil, None, Some(&error))] {
            let page = body_text(response).await;
            assert!(!page.contains("<img") && page.contains("&lt;img src=x"), "{page}");
        }
    }

    #[tokio::test]
    async fn only_scripts_with_the_response_nonce_can_run() {
        let first = render_login_page("", None, None);
        let second = render_login_page("", None, None);
        let policy = first.headers()[CONTENT_SECURITY_POLICY].to_str().unwrap().to_owned();
        assert_ne!(policy, second.headers()[CONTENT_SECURITY_POLICY], "each response has its own nonce");
        assert!(!policy.contains("unsafe") && policy.contains("default-src 'none'"), "{policy}");
        let nonce = policy.split("'nonce-").nth(1).unwrap().split('\'').next().unwrap();
        let page = body_text(first).await;
        assert_eq!(page.matches("<script").count(), page.matches(&format!(" nonce=\"{nonce}\"></script>")).count());
        assert!(!page.contains(" style=") && !page.contains(" onclick="));
    }

    #[test]
    fn the_first_page_takes_less_than_100_kib() {
        let len: usize = ASSETS.iter().map(|(_, _, text)| text.len()).sum();
        assert!(len < 90 << 10, "{len}");
    }

    #[test]
    fn a_cached_asset_is_not_sent_again() {
        let first = serve_asset("console.css", &HeaderMap::new()).unwrap();
        let known = HeaderMap::from_iter([(IF_NONE_MATCH, first.headers()[ETAG].clone())]);
        assert_eq!(serve_asset("console.css", &known).unwrap().status(), StatusCode::NOT_MODIFIED);
        assert_eq!(serve_asset("../mod.rs", &known).unwrap_err().code, Code::NoSuchKey);
    }
}
