//! What all pages have in common: the frame around them, and the files that they need, which are in the binary.
//!
//! No page has a script or a style in its text, and only those that bear the number of the answer (its nonce) count: a
//! script in somebody's object, which is a file of the same host, is none of them.

use axum::body::Body;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use maud::{DOCTYPE, Markup, PreEscaped, html};
use rand::Rng;

use super::language::{Language, t, tf};
use super::{HOME, Page, Visit, form, link};
use crate::error::{Code, S3Error};
use crate::request::Reply;
use crate::sts::Oidc;

const LOGO: &str = include_str!("assets/logo.svg");

/// The files, with their types.
const ASSETS: &[(&str, &str, &str)] = &[
    ("administration.css", "text/css; charset=utf-8", include_str!("assets/administration.css")),
    ("administration.js", "text/javascript; charset=utf-8", include_str!("assets/administration.js")),
    ("console.css", "text/css; charset=utf-8", include_str!("assets/console.css")),
    ("console.js", "text/javascript; charset=utf-8", include_str!("assets/console.js")),
    ("multipart.js", "text/javascript; charset=utf-8", include_str!("assets/multipart.js")),
    ("send.js", "text/javascript; charset=utf-8", include_str!("assets/send.js")),
    ("upload.js", "text/javascript; charset=utf-8", include_str!("assets/upload.js")),
    ("logo.svg", "image/svg+xml", LOGO),
];

/// One of the files. Whoever has it already is told that it is still the same.
pub(crate) fn asset(name: &str, headers: &HeaderMap) -> Reply {
    let found = ASSETS.iter().find(|(known, ..)| *known == name);
    let (_, kind, text) = found.ok_or_else(|| S3Error::with(Code::NoSuchKey, "There is no such file."))?;
    let etag = format!("\"{}\"", blake3::hash(text.as_bytes()).to_hex().get(..16).unwrap_or_default());
    let is_known = headers.get(IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == etag.as_bytes());
    let mut response = Response::new(if is_known { Body::empty() } else { Body::from(*text) });
    if is_known {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    }
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(ETAG, HeaderValue::from_str(&etag).map_err(|_| Code::InternalError)?);
    Ok(response)
}

/// What a page says after something was done: its address names it, so that nobody else's words can stand there.
fn done(name: &str) -> Option<&'static str> {
    Some(match name {
        "saved" => t("Saved."),
        "copied" => t("Copied."),
        "moved" => t("Moved."),
        "made" => t("The bucket is ready."),
        "removed" => t("Removed."),
        "restored" => t("Restored: this is the current version now."),
        "uploaded" => t("Uploaded."),
        "user" => t("The user was made. Give it a key and a policy."),
        _ => return None,
    })
}

/// A page for who is logged in, or what went wrong with it.
pub(super) fn page(visit: &Visit<'_>, path: &str, shown: Result<Page, S3Error>) -> Response<Body> {
    let Page { title, content } = shown.unwrap_or_else(|error| Page {
        title: t("That did not work").to_owned(),
        content: html! { h1 { (t("That did not work")) } (trouble(&error)) },
    });
    let name = visit.login.guest_name().unwrap_or(&visit.caller.name);
    let around = html! {
        (super::administration::menu(visit, path))
        (form::post(&link("logout", &[]), "who", html! {
            span title=(t("Who is logged in")) { (name) }
            button.quiet { (t("Log out")) }
        }))
    };
    let content = html! {
        @if let Some(said) = done(visit.param("done")) { p.notice.good role="status" { (said) } }
        @if let Some(error) = &visit.problem { (trouble(error)) }
        (content)
    };
    whole(&title, &around, &content)
}

/// What went wrong, in S3's words and, where they are short, in ours.
pub(super) fn trouble(error: &S3Error) -> Markup {
    html! {
        div.notice.bad role="alert" {
            p {
                @if error.code == Code::AccessDenied && error.message.is_none() {
                    (t("You may not do this: no policy allows it, or one denies it. Whoever administers this cluster can change that."))
                } @else { (error.message()) }
            }
            @for (name, value) in error.details.iter().filter(|(_, value)| !value.is_empty()) {
                p.detail { (name) ": " (value) }
            }
            p.detail { (error.code.as_str()) }
        }
    }
}

/// What went wrong before it was known who asks.
pub(crate) fn problem(error: &S3Error) -> Response<Body> {
    let content = html! {
        section.card.narrow { h1 { (t("That did not work")) } (trouble(error)) p { a href=(HOME) { (t("To the console")) } } }
    };
    let mut response = whole(t("That did not work"), &html! {}, &content);
    *response.status_mut() = error.code.status();
    response
}

/// The login, after which the browser goes on to `next`.
pub(crate) fn login(next: &str, oidc: Option<&Oidc>, error: Option<&S3Error>) -> Response<Body> {
    let content = html! {
        section.card.narrow {
            h1 { (t("Log in")) }
            @if let Some(error) = error { p.notice.bad role="alert" { (error.message()) } }
            @if let Some(oidc) = oidc {
                (form::post(&link("oidc", &[]), "provider", html! {
                    (form::hidden("next", next))
                    button.main { (tf("Continue with {provider}", &[("provider", &oidc.name().split(['/', ':']).next().unwrap_or_default())])) }
                }))
            }
            (form::post(&link("login", &[]), "", html! {
                input type="hidden" name="next" value=(next);
                label { (t("Access key")) input name="access_key" autocomplete="username" autocapitalize="none" spellcheck="false" required autofocus; }
                label { (t("Secret key")) input name="secret_key" type="password" autocomplete="current-password" required; }
                button.main { (t("Log in")) }
            }))
            p.hint { (t("These are the keys that your S3 clients use. The server printed the first ones at its first start.")) }
        }
    };
    let mut response = whole(t("Log in"), &html! {}, &content);
    if let Some(error) = error {
        *response.status_mut() = error.code.status();
    }
    response
}

/// A page from which the browser goes on at once.
pub(crate) fn onward(url: &str) -> Reply {
    let content = html! { section.card.narrow { h1 { (t("Log in")) } a href=(url) { (t("Continue")) } } };
    let mut response = whole(t("Log in"), &html! {}, &content);
    let refresh = HeaderValue::from_str(&format!("0; url={url}")).map_err(|_| Code::InvalidArgument)?;
    response.headers_mut().insert(http::header::REFRESH, refresh);
    Ok(response)
}

/// The mark of a page: it is in memory, whichever operation was asked for last.
#[derive(Clone)]
pub struct InMemory;

fn whole(title: &str, around: &Markup, content: &Markup) -> Response<Body> {
    let nonce = hex::encode(rand::rng().random::<[u8; 16]>());
    let asset = |name: &str| format!("{HOME}/assets/{name}");
    let page = html! {
        (DOCTYPE)
        html lang=(Language::current().tag()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · Cairn" }
                link rel="icon" type="image/svg+xml" href=(asset("logo.svg"));
                link rel="stylesheet" href=(asset("console.css")) nonce=(nonce);
                script type="module" src=(asset("console.js")) nonce=(nonce) {}
                link rel="stylesheet" href=(asset("administration.css")) nonce=(nonce);
                script type="module" src=(asset("administration.js")) nonce=(nonce) {}
            }
            body data-copied=(t("Copied.")) data-copy-by-hand=(t("Press Ctrl+C")) {
                a.skip href="#main" { (t("To the content")) }
                header { a.logo href=(HOME) aria-label=(t("Cairn, to the buckets")) { (PreEscaped(LOGO)) span { "Cairn" } } (around) }
                main id="main" tabindex="-1" { (content) }
                footer {
                    nav aria-label=(t("Language")) {
                        @for (language, name) in Language::ALL {
                            a href={ (HOME) "/language/" (language.tag()) } lang=(language.tag())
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
    response.extensions_mut().insert(InMemory);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn text(response: Response<Body>) -> String {
        let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
        String::from_utf8(body.to_vec()).unwrap()
    }

    #[tokio::test]
    async fn what_somebody_else_wrote_is_text_in_a_page() {
        let evil = "\"><img src=x onerror=alert(1)>";
        let error = S3Error::with(Code::NoSuchKey, evil).detail("Key", evil);
        for response in [problem(&error), login(evil, None, Some(&error))] {
            let page = text(response).await;
            assert!(!page.contains("<img") && page.contains("&lt;img src=x"), "{page}");
        }
    }

    #[tokio::test]
    async fn only_what_bears_the_answers_number_runs_in_a_page() {
        let (first, second) = (login("", None, None), login("", None, None));
        let policy = first.headers()[CONTENT_SECURITY_POLICY].to_str().unwrap().to_owned();
        assert_ne!(policy, second.headers()[CONTENT_SECURITY_POLICY], "a number is used once");
        assert!(!policy.contains("unsafe") && policy.contains("default-src 'none'"), "{policy}");
        let nonce = policy.split("'nonce-").nth(1).unwrap().split('\'').next().unwrap();
        let page = text(first).await;
        assert_eq!(page.matches("<script").count(), page.matches(&format!(" nonce=\"{nonce}\"></script>")).count());
        assert!(!page.contains(" style=") && !page.contains(" onclick="));
    }

    #[test]
    fn the_first_page_takes_less_than_100_kib() {
        let len: usize = ASSETS.iter().map(|(_, _, text)| text.len()).sum();
        assert!(len < 90 << 10, "{len}");
    }

    #[test]
    fn a_file_that_is_known_is_not_sent_again() {
        let first = asset("console.css", &HeaderMap::new()).unwrap();
        let known = HeaderMap::from_iter([(IF_NONE_MATCH, first.headers()[ETAG].clone())]);
        assert_eq!(asset("console.css", &known).unwrap().status(), StatusCode::NOT_MODIFIED);
        assert_eq!(asset("../mod.rs", &known).unwrap_err().code, Code::NoSuchKey);
    }
}
