//! Tests for authentication with passwords, static tokens and JWTs.

use std::path::Path;
use std::time::SystemTime;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::HeaderMap;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use varve_model::{Error, ErrorKind, TenantId};
use varve_runtime::config::parse;

use crate::{Authenticator, Config, Right, Section};

/// Authenticates a request with one header and returns the user name or the error kind.
pub(crate) async fn authenticate(
    authenticator: &Authenticator,
    name: &str,
    value: &str,
) -> Result<String, ErrorKind> {
    let mut headers = HeaderMap::new();
    let value = http::HeaderValue::from_bytes(value.as_bytes()).unwrap();
    headers.insert(http::HeaderName::from_bytes(name.as_bytes()).unwrap(), value);
    let identity = authenticator.identify(&headers).await;
    identity.map(|identity| identity.name.clone()).map_err(|e: Error| e.kind)
}

pub(crate) fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

fn section(yaml: &str) -> Section {
    Section { file: None, inline: parse::<Config>(yaml).unwrap() }
}

#[tokio::test]
async fn passwords_and_tokens_authenticate_users() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name)
    };
    let hash = bcrypt::hash("sesame", 4).unwrap();
    let web = write("web.yml", &format!("basic_auth_users: {{ann: {hash}, bob: {hash}}}"));
    let token = write("token", "0123456789abcdef\n");
    let users = format!(
        "users: [{{name: ann, tenants: [a], allow: [read]}}, {{name: ci, tenants: ['*'], allow: [write], token_file: {}}}]",
        token.display()
    );
    let authenticator = Authenticator::new(Some(web.clone()), section(&users)).unwrap().unwrap();
    let cases = [
        (basic("ann", "sesame"), Ok("ann".to_owned())),
        (basic("ann", "sesame"), Ok("ann".to_owned())),
        (basic("ann", "Sesame"), Err(ErrorKind::Unauthenticated)),
        (basic("eve", "sesame"), Err(ErrorKind::Unauthenticated)),
        (basic("bob", "sesame"), Err(ErrorKind::Forbidden)),
        ("bearer 0123456789abcdef".to_owned(), Ok("ci".to_owned())),
        ("Bearer 0123456789abcdee".to_owned(), Err(ErrorKind::Unauthenticated)),
        ("Basic ???".to_owned(), Err(ErrorKind::Unauthenticated)),
        (String::new(), Err(ErrorKind::Unauthenticated)),
    ];
    for (header, want) in cases {
        assert_eq!(authenticate(&authenticator, "authorization", &header).await, want, "{header}");
    }

    // An empty user file, as seen during a rewrite, must not grant access.
    let empty = Section { file: Some(write("users.yml", "")), ..Section::default() };
    let error = Authenticator::new(Some(web.clone()), empty).err().unwrap_or_default();
    assert!(error.contains("defines no users"), "{error}");

    // Without user entries, every user with a password may read and write, but is not an admin.
    let authenticator = Authenticator::new(Some(web), Section::default()).unwrap().unwrap();
    let headers = HeaderMap::from_iter([(
        http::header::AUTHORIZATION,
        basic("bob", "sesame").parse().unwrap(),
    )]);
    let bob = authenticator.identify(&headers).await.unwrap();
    let rights = [Right::Read, Right::Write, Right::Admin].map(|right| bob.has_right(right));
    assert_eq!((rights, bob.has_all_tenants()), ([true, true, false], true));
    assert!(Authenticator::new(None, Section::default()).unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn authentication_stays_enabled_once_a_user_is_added() {
    let dir = tempfile::tempdir().unwrap();
    let web = dir.path().join("web.yml");
    std::fs::write(&web, "http_server_config: {http2: true}").unwrap();
    let authenticator = Authenticator::new(Some(web.clone()), Section::default()).unwrap().unwrap();
    assert!(!authenticator.is_enabled());
    let later = || tokio::time::sleep(std::time::Duration::from_secs(60));
    let hash = bcrypt::hash("sesame", 4).unwrap();
    std::fs::write(&web, format!("basic_auth_users: {{ann: {hash}}}")).unwrap();
    later().await;
    assert!(authenticator.is_enabled());
    // No change disables authentication, and only a valid file makes a sender drop its samples.
    let other = bcrypt::hash("other", 4).unwrap();
    for (content, expected) in [
        (Some(String::new()), Err(ErrorKind::Unavailable)),
        (Some(format!("basic_auth_users: {{ann: '{hash}'")), Ok("ann".to_owned())),
        (None, Err(ErrorKind::Unavailable)),
        (Some(format!("basic_auth_users: {{ann: '{other}'")), Err(ErrorKind::Unavailable)),
        (Some("basic_auth_users: {ann: plain}".to_owned()), Err(ErrorKind::Unavailable)),
        (Some(format!("basic_auth_users: {{ann: {hash}}}")), Ok("ann".to_owned())),
        (Some("basic_auth_users: {}".to_owned()), Err(ErrorKind::Unauthenticated)),
        (Some(String::new()), Err(ErrorKind::Unauthenticated)),
    ] {
        match &content {
            Some(text) => std::fs::write(&web, text).unwrap(),
            None => std::fs::remove_file(&web).unwrap(),
        }
        later().await;
        assert!(authenticator.is_enabled(), "{content:?}");
        let result = authenticate(&authenticator, "authorization", &basic("ann", "sesame")).await;
        assert_eq!(result, expected, "{content:?}");
    }
}

#[test]
fn password_that_is_not_a_bcrypt_hash_is_rejected_without_revealing_it() {
    let dir = tempfile::tempdir().unwrap();
    let (web, hash) = (dir.path().join("web.yml"), bcrypt::hash("sesame", 4).unwrap());
    let unsupported_cost = hash.replacen("$04$", "$03$", 1);
    for password in ["open-sesame", &hash[..59], unsupported_cost.as_str()] {
        let text = format!("basic_auth_users: {{ann: '{hash}', bob: '{password}'}}");
        std::fs::write(&web, text).unwrap();
        let result = Authenticator::new(Some(web.clone()), Section::default());
        let error = result.err().unwrap_or_default();
        assert!(error.contains("\"bob\" in basic_auth_users is not a bcrypt hash"), "{error}");
        assert!(!error.contains(password), "{error}");
    }
}

#[test]
fn config_errors_name_the_invalid_key() {
    let cases = [
        ("users: [{name: a}]", "tenants"),
        ("users: [{tenants: [a]}]", "name or a group"),
        ("users: [{name: a, group: b, tenants: [a]}]", "name or a group"),
        ("users: [{name: a, tenants: [a/b]}]", "tenants"),
        ("users: [{name: a, tenants: [a], matchers: 'up{'}]", "matchers"),
        ("users: [{name: a, tenants: [a], labels: {__name__: x}}]", "__name__"),
        ("users: [{name: a, tenants: [a], matchers: '{}'}]", "matchers"),
        ("users: [{name: a, tenants: [team-*]}]", "is a pattern"),
        ("users: [{group: a, tenants: [a], token_file: /none}]", "/none has no name"),
        ("{jwt: {issuer: x, audience: y}}", "requires `users`"),
        ("{jwt: {issuer: x}, users: [{name: a, tenants: [a]}]}", "audience"),
        ("{jwt: {audience: x}, users: [{name: a, tenants: [a]}]}", "issuer"),
    ];
    for (yaml, expected) in cases {
        let error = Authenticator::new(None, section(yaml)).err().unwrap_or_default();
        assert!(error.contains(expected), "{yaml}: {error}");
    }
    for empty in ["", "''", "' '"] {
        let error = parse::<Config>(&format!("users: [{{matchers: {empty}}}]")).unwrap_err();
        assert!(error.to_string().contains("expected a selector"), "{error}");
    }
}

/// A JWT issuer's signing key.
struct Signer {
    key: EcdsaKeyPair,
    id: &'static str,
}

impl Signer {
    fn new(id: &'static str) -> Self {
        let random = SystemRandom::new();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        Self { key: EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).unwrap(), id }
    }

    /// Returns the public key as a JWK.
    fn public(&self) -> Value {
        let [x, y] = [1..33, 33..65]
            .map(|part| URL_SAFE_NO_PAD.encode(&self.key.public_key().as_ref()[part]));
        json!({"kty": "EC", "crv": "P-256", "alg": "ES256", "use": "sig", "kid": self.id, "x": x, "y": y})
    }

    fn token(&self, algorithm: &str, claims: &Value) -> String {
        let header = json!({"alg": algorithm, "typ": "JWT", "kid": self.id});
        let parts = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let text = parts.join(".");
        let signed = self.key.sign(&SystemRandom::new(), text.as_bytes()).unwrap();
        format!("{text}.{}", URL_SAFE_NO_PAD.encode(signed))
    }
}

#[expect(clippy::disallowed_methods, reason = "token validity depends on the wall clock")]
fn seconds(from_now: i64) -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    now.as_secs() as i64 + from_now
}

const USERS: &str = "users: [{name: ann, tenants: [a], allow: [read]}, {group: sre, tenants: ['*'], allow: [read, admin]}]";

fn with_jwt(jwt: &str) -> Authenticator {
    Authenticator::new(None, section(&format!("{{jwt: {{{jwt}}}, {USERS}}}"))).unwrap().unwrap()
}

#[tokio::test]
async fn jwt_cannot_impersonate_a_user_with_a_static_token() {
    let (dir, signer) = (tempfile::tempdir().unwrap(), Signer::new("one"));
    let [keys, token] = ["keys.json", "token"].map(|name| dir.path().join(name));
    std::fs::write(&keys, json!({"keys": [signer.public()]}).to_string()).unwrap();
    std::fs::write(&token, "a-token-of-some-length").unwrap();
    let config = json!({
        "jwt": {"key_file": keys, "issuer": "me", "audience": "varve"},
        "users": [{"name": "root", "token_file": token, "tenants": ["*"], "allow": ["admin"]}],
    });
    let authenticator = Authenticator::new(None, section(&config.to_string())).unwrap().unwrap();
    let claims = json!({"iss": "me", "aud": "varve", "exp": seconds(600), "sub": "root"});
    let result = authenticate(&authenticator, "x-id-token", &signer.token("ES256", &claims)).await;
    assert_eq!(result, Err(ErrorKind::Forbidden));
    std::fs::write(&token, "").unwrap();
    let authenticator = Authenticator::new(None, section(&config.to_string())).unwrap().unwrap();
    let result = authenticate(&authenticator, "x-id-token", &signer.token("ES256", &claims)).await;
    assert_eq!(result, Err(ErrorKind::Forbidden), "the name of a disabled user stays reserved");
}

#[tokio::test(start_paused = true)]
async fn jwt_is_suspended_if_an_invalid_file_has_no_issuer() {
    let (dir, signer) = (tempfile::tempdir().unwrap(), Signer::new("one"));
    let [keys, file] = ["keys.json", "users.yml"].map(|name| dir.path().join(name));
    std::fs::write(&keys, json!({"keys": [signer.public()]}).to_string()).unwrap();
    let jwt = json!({"key_file": keys, "issuer": "me", "audience": "varve"});
    std::fs::write(&file, format!("jwt: {jwt}\n{USERS}")).unwrap();
    let section = Section { file: Some(file.clone()), ..Section::default() };
    let authenticator = Authenticator::new(None, section).unwrap().unwrap();
    let claims = json!({"iss": "me", "aud": "varve", "exp": seconds(600), "sub": "ann"});
    let token = signer.token("ES256", &claims);
    for (start, expected) in [("#", Err(ErrorKind::Unavailable)), ("", Ok("ann".to_owned()))] {
        std::fs::write(&file, format!("{start}jwt: {jwt}\n{USERS}]")).unwrap();
        tokio::time::sleep(std::time::Duration::from_secs(6)).await;
        assert_eq!(authenticate(&authenticator, "x-id-token", &token).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn misspelled_entry_does_not_yield_to_a_later_entry() {
    let dir = tempfile::tempdir().unwrap();
    let (keys, file, signer) =
        (dir.path().join("keys"), dir.path().join("users"), Signer::new("a"));
    std::fs::write(&keys, json!({"keys": [signer.public()]}).to_string()).unwrap();
    let users = |key: &str| {
        let users =
            json!([{key: "guests", "tenants": ["a"]}, {"group": "staff", "tenants": ["*"]}]);
        json!({"jwt": {"key_file": keys, "audience": "varve"}, "users": users}).to_string()
    };
    std::fs::write(&file, users("group")).unwrap();
    let section = Section { file: Some(file.clone()), ..Section::default() };
    let authenticator = Authenticator::new(None, section).unwrap().unwrap();
    std::fs::write(&file, users("gruop")).unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    for (groups, expected) in [
        (json!(["guests", "staff"]), Err(ErrorKind::Unavailable)),
        (json!(["staff"]), Ok("ann".to_owned())),
    ] {
        let claims = json!({"aud": "varve", "exp": seconds(600), "sub": "ann", "groups": groups});
        let header = format!("Bearer {}", signer.token("ES256", &claims));
        assert_eq!(authenticate(&authenticator, "authorization", &header).await, expected);
    }
}

#[tokio::test]
async fn jwt_requires_valid_signature_and_claims() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("keys.json");
    let (signer, stranger) = (Signer::new("one"), Signer::new("one"));
    std::fs::write(&file, json!({"keys": [signer.public()]}).to_string()).unwrap();
    let jwt = format!("key_file: {}, issuer: me, audience: varve", file.display());
    let authenticator = with_jwt(&jwt);
    let valid = json!({
        "iss": "me", "aud": ["other", "varve"], "exp": seconds(600), "sub": "ann",
    });
    let with = |name: &str, value: Value| {
        let mut claims = valid.clone();
        claims[name] = value;
        claims
    };
    let (no, forbidden) = (Err(ErrorKind::Unauthenticated), Err(ErrorKind::Forbidden));
    let cases = [
        (valid.clone(), Ok("ann".to_owned())),
        (with("sub", json!("eve")), forbidden),
        (with("exp", json!(seconds(-600))), no.clone()),
        (with("exp", Value::Null), no.clone()),
        (with("nbf", json!(seconds(600))), no.clone()),
        (with("iss", json!("you")), no.clone()),
        (with("aud", json!("other")), no.clone()),
        (with("sub", json!(7)), no.clone()),
    ];
    for (claims, want) in cases {
        let header = format!("Bearer {}", signer.token("ES256", &claims));
        assert_eq!(authenticate(&authenticator, "authorization", &header).await, want, "{claims}");
    }
    let mut member = with("sub", json!("eve"));
    member["groups"] = json!(["dev", "sre"]);
    let token = signer.token("ES256", &member);
    assert_eq!(authenticate(&authenticator, "X-Id-Token", &token).await, Ok("eve".to_owned()));
    // Tokens with a wrong key, no signature, an HMAC signature or a truncated body are rejected.
    let forged = stranger.token("ES256", &valid);
    let unsigned = signer.token("none", &valid);
    let shared = signer.token("HS256", &valid);
    let cut = &signer.token("ES256", &valid)[..200];
    for token in [&*forged, &*unsigned, &*shared, cut, "a.b.c"] {
        let got = authenticate(&authenticator, "authorization", &format!("Bearer {token}")).await;
        assert_eq!(got, no, "{token}");
    }
}

/// Starts a fake issuer that serves the key file. Returns its URL and the number of key fetches.
async fn issuer(keys: &Path) -> (String, tokio::sync::watch::Receiver<u32>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (keys, own) = (keys.to_owned(), url.clone());
    let (count, fetches) = tokio::sync::watch::channel(0);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = [0; 4096];
            let read = stream.read(&mut head).await.unwrap();
            let is_discovery = head[..read].starts_with(b"GET /.well-known/openid-configuration ");
            let body = match is_discovery {
                true => json!({"issuer": own, "jwks_uri": format!("{own}/keys")}).to_string(),
                false => std::fs::read_to_string(&keys).unwrap(),
            };
            count.send_modify(|count| *count += u32::from(!is_discovery));
            let length = body.len();
            let response = format!(
                "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
            );
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    (url, fetches)
}

#[tokio::test]
async fn issuer_keys_are_cached_and_refetched_for_unknown_ids() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("keys.json");
    let (first, second) = (Signer::new("one"), Signer::new("two"));
    let publish = |signer: &Signer| {
        std::fs::write(&file, json!({"keys": [signer.public()]}).to_string()).unwrap();
    };
    publish(&first);
    let (url, fetches) = issuer(&file).await;
    let authenticator = with_jwt(&format!("issuer: '{url}', audience: varve"));
    let token = |signer: &Signer| {
        let claims = json!({"iss": url, "aud": "varve", "exp": seconds(600), "sub": "ann"});
        format!("Bearer {}", signer.token("ES256", &claims))
    };
    for _ in 0..3 {
        assert_eq!(
            authenticate(&authenticator, "authorization", &token(&first)).await,
            Ok("ann".to_owned())
        );
    }
    assert_eq!(*fetches.borrow(), 1);
    // An unknown key ID triggers a fetch, but such fetches are rate limited.
    publish(&second);
    tokio::time::pause();
    tokio::time::advance(std::time::Duration::from_secs(31)).await;
    tokio::time::resume();
    assert_eq!(
        authenticate(&authenticator, "authorization", &token(&second)).await,
        Ok("ann".to_owned())
    );
    for _ in 0..3 {
        let got =
            authenticate(&authenticator, "authorization", &token(&Signer::new("three"))).await;
        assert_eq!(got, Err(ErrorKind::Unauthenticated));
    }
    assert_eq!(*fetches.borrow(), 2);
    let unreachable_issuer = with_jwt("issuer: 'http://127.0.0.1:1', audience: varve");
    assert_eq!(
        authenticate(&unreachable_issuer, "authorization", &token(&first)).await,
        Err(ErrorKind::Unavailable)
    );
}

#[tokio::test]
async fn concurrent_requests_wait_for_the_fetch_that_a_canceled_request_started() {
    let dir = tempfile::tempdir().unwrap();
    let (file, signer) = (dir.path().join("keys.json"), Signer::new("one"));
    std::fs::write(&file, json!({"keys": [signer.public()]}).to_string()).unwrap();
    let (url, fetches) = issuer(&file).await;
    let authenticator = with_jwt(&format!("issuer: '{url}', audience: varve"));
    let claims = json!({"iss": url, "aud": "varve", "exp": seconds(600), "sub": "ann"});
    let token = format!("Bearer {}", signer.token("ES256", &claims));
    let request = || authenticate(&authenticator, "authorization", &token);
    tokio::select! {
        biased;
        result = request() => panic!("the request did not wait: {result:?}"),
        () = std::future::ready(()) => {}
    }
    let ann = Ok("ann".to_owned());
    assert_eq!(tokio::join!(request(), request()), (ann.clone(), ann));
    assert_eq!(*fetches.borrow(), 1);
}

#[test]
fn single_tenant_user_defaults_to_that_tenant() {
    let id = |name: &str| TenantId::new(name).unwrap();
    let user = |tenants: &str| {
        let config = format!("users: [{{name: ann, tenants: [{tenants}], allow: [read]}}]");
        let config = parse::<Config>(&config).unwrap();
        crate::Identity::new(&config.users[0]).unwrap()
    };
    assert_eq!(user("a").tenant(None), Ok(Some(id("a"))));
    assert_eq!(user("a, b").tenant(Some(id("b"))), Ok(Some(id("b"))));
    assert!(user("a, b").tenant(None).is_err(), "the user may not access the default tenant");
    assert_eq!(user("'*'").tenant(None), Ok(None));
    assert!(user("a").tenant(Some(id("b"))).is_err());
}
