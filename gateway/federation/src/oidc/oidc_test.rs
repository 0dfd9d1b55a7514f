use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::routing::get;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use serde_json::json;

use super::*;

/// A local provider that counts the requests for its keys.
struct FakeProvider {
    provider: OidcClient,
    keys: Arc<RwLock<Vec<Value>>>,
    key_requests: Arc<AtomicUsize>,
}

fn new_key() -> EncodingKey {
    EncodingKey::from_ec_der(&rcgen::KeyPair::generate().unwrap().serialize_der())
}

fn public_jwk(key: &EncodingKey, id: &str) -> Value {
    let mut public = Jwk::from_encoding_key(key, Algorithm::ES256).unwrap();
    public.common.key_id = Some(id.to_owned());
    serde_json::to_value(public).unwrap()
}

async fn start_provider() -> FakeProvider {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("http://{}", listener.local_addr().unwrap());
    let keys = Arc::<RwLock<Vec<Value>>>::default();
    let key_requests = Arc::<AtomicUsize>::default();
    let discovery = json!({ "issuer": issuer, "jwks_uri": format!("{issuer}/jwks") }).to_string();
    let set = {
        let keys = keys.clone();
        let key_requests = key_requests.clone();
        move || async move {
            key_requests.fetch_add(1, Ordering::Relaxed);
            json!({ "keys": *keys.read() }).to_string()
        }
    };
    let routes = Router::new()
        .route("/.well-known/openid-configuration", get(move || async move { discovery }))
        .route("/jwks", get(set));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    let settings = OidcSettings { issuer, client_ids: vec!["s3".to_owned()], claim: "policy".to_owned() };
    FakeProvider { provider: OidcClient::new(settings, None), keys, key_requests }
}

impl FakeProvider {
    fn claims(&self) -> Value {
        json!({ "iss": self.provider.settings.issuer, "sub": "bob", "aud": "s3", "exp": now_ms() / 1_000 + 300 })
    }

    async fn verify_token(&self, token: &str) -> Result<TokenClaims, Code> {
        self.provider.verify_token(token).await.map_err(|error| error.code)
    }
}

fn sign_token(key: &EncodingKey, id: &str, claims: &Value) -> String {
    let header = Header { kid: (!id.is_empty()).then(|| id.to_owned()), ..Header::new(Algorithm::ES256) };
    encode(&header, claims, key).unwrap()
}

#[tokio::test]
async fn a_token_needs_the_right_issuer_audience_and_validity_period() {
    let server = start_provider().await;
    let key = new_key();
    // A key of an unknown type is skipped.
    *server.keys.write() = vec![json!({ "kty": "new", "kid": "k" }), public_jwk(&key, "k")];
    let claims_with = |name: &str, value: Value| {
        let mut claims = server.claims();
        claims[name] = value;
        sign_token(&key, "k", &claims)
    };
    let now = now_ms() / 1_000;
    assert_eq!(server.verify_token(&sign_token(&key, "k", &server.claims())).await.unwrap()["sub"], "bob");
    assert!(server.verify_token(&sign_token(&key, "", &server.claims())).await.is_ok(), "it has one key that fits");
    assert!(server.verify_token(&claims_with("aud", json!(["other", "s3"]))).await.is_ok());
    let mut for_azp = server.claims();
    (for_azp["aud"], for_azp["azp"]) = (json!("account"), json!("s3"));
    assert!(server.verify_token(&sign_token(&key, "k", &for_azp)).await.is_ok());
    for (wrong, code) in [
        (claims_with("iss", json!("http://127.0.0.1:1")), Code::InvalidIdentityToken),
        (claims_with("iss", Value::Null), Code::InvalidIdentityToken),
        (claims_with("aud", json!("other")), Code::InvalidIdentityToken),
        (claims_with("aud", Value::Null), Code::InvalidIdentityToken),
        (claims_with("sub", Value::Null), Code::InvalidIdentityToken),
        (claims_with("exp", Value::Null), Code::InvalidIdentityToken),
        (claims_with("exp", json!(now - 100)), Code::ExpiredTokenException),
        (claims_with("nbf", json!(now + 100)), Code::InvalidIdentityToken),
        (sign_token(&new_key(), "k", &server.claims()), Code::InvalidIdentityToken),
        (String::new(), Code::InvalidIdentityToken),
        ("a.b.c".to_owned(), Code::InvalidIdentityToken),
    ] {
        assert_eq!(server.verify_token(&wrong).await, Err(code), "{wrong}");
    }
}

#[tokio::test]
async fn unsigned_and_hmac_signed_tokens_are_rejected() {
    let server = start_provider().await;
    let key = new_key();
    *server.keys.write() = vec![public_jwk(&key, "k")];
    let base64 = |text: &str| {
        use base64::Engine;
        base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(text)
    };
    let unsigned = format!("{}.{}.", base64(r#"{"alg":"none","kid":"k"}"#), base64(&server.claims().to_string()));
    assert_eq!(server.verify_token(&unsigned).await, Err(Code::InvalidIdentityToken));
    let x = public_jwk(&key, "k")["x"].as_str().unwrap().to_owned();
    let header = Header { kid: Some("k".to_owned()), ..Header::new(Algorithm::HS256) };
    let hmac_token = encode(&header, &server.claims(), &EncodingKey::from_secret(x.as_bytes()).unwrap()).unwrap();
    assert_eq!(server.verify_token(&hmac_token).await, Err(Code::InvalidIdentityToken));
    // The token is also rejected if the provider publishes a symmetric key.
    server.keys.write().push(json!({ "kty": "oct", "kid": "k", "k": base64(&x) }));
    assert_eq!(server.verify_token(&hmac_token).await, Err(Code::InvalidIdentityToken));
}

#[tokio::test]
async fn a_new_key_is_fetched_and_made_up_ones_do_not_keep_the_provider_busy() {
    let server = start_provider().await;
    let old = new_key();
    let new = new_key();
    *server.keys.write() = vec![public_jwk(&old, "old")];
    for _ in 0..3 {
        assert!(server.verify_token(&sign_token(&old, "old", &server.claims())).await.is_ok());
        assert!(server.verify_token(&sign_token(&new, "made up", &server.claims())).await.is_err());
    }
    assert_eq!(server.key_requests.load(Ordering::Relaxed), 1);
    *server.keys.write() = vec![public_jwk(&new, "new")];
    // As if a while had passed.
    *server.provider.last_key_fetch.lock().await = None;
    assert!(server.verify_token(&sign_token(&new, "new", &server.claims())).await.is_ok());
    assert_eq!(server.key_requests.load(Ordering::Relaxed), 2);
    assert!(server.verify_token(&sign_token(&old, "old", &server.claims())).await.is_err(), "the old key was revoked");

    // A different key with the same ID is picked up once the cached keys are old enough.
    *server.keys.write() = vec![public_jwk(&old, "new")];
    *server.provider.last_key_fetch.lock().await = None;
    server.provider.keys.write().as_mut().unwrap().fetched_at -= 2 * MIN_FETCH_INTERVAL;
    assert!(server.verify_token(&sign_token(&old, "new", &server.claims())).await.is_ok());
    assert_eq!(server.key_requests.load(Ordering::Relaxed), 3);
}

#[tokio::test]
async fn an_unreachable_provider_gives_a_communication_error() {
    let settings =
        OidcSettings { issuer: "http://127.0.0.1:1".to_owned(), client_ids: Vec::new(), claim: String::new() };
    let provider = OidcClient::new(settings, None);
    let key = new_key();
    let token = sign_token(&key, "k", &json!({ "sub": "bob" }));
    assert_eq!(provider.verify_token(&token).await.unwrap_err().code, Code::IDPCommunicationError);
    // The same holds if it was reachable earlier, and may have rotated its keys since.
    *provider.keys.write() = Some(CachedKeys { keys: [].into(), fetched_at: Instant::now() - MIN_FETCH_INTERVAL });
    assert_eq!(provider.verify_token(&token).await.unwrap_err().code, Code::IDPCommunicationError);
}
