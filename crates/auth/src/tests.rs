//! Passwords, tokens and JWTs of people who are known, and of those who are not.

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

/// Who is known by a header, or what is wrong.
async fn who(callers: &Authenticator, name: &str, value: &str) -> Result<String, ErrorKind> {
    let mut headers = HeaderMap::new();
    headers.insert(http::HeaderName::from_bytes(name.as_bytes()).unwrap(), value.parse().unwrap());
    let identity = callers.identify(&headers).await;
    identity.map(|identity| identity.name.clone()).map_err(|e: Error| e.kind)
}

fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

fn section(yaml: &str) -> Section {
    Section { file: None, inline: parse::<Config>(yaml).unwrap() }
}

#[tokio::test]
async fn passwords_and_tokens_name_people() {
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
    let callers = Authenticator::new(Some(web.clone()), section(&users)).unwrap().unwrap();
    let known = [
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
    for (header, want) in known {
        assert_eq!(who(&callers, "authorization", &header).await, want, "{header}");
    }

    // A file without users, as one is while it is written, opens nothing.
    let empty = Section { file: Some(write("users.yml", "")), ..Section::default() };
    let error = Authenticator::new(Some(web.clone()), empty).err().unwrap_or_default();
    assert!(error.contains("names no users"), "{error}");

    // With passwords alone all may read and write, and nobody may administer.
    let callers = Authenticator::new(Some(web), Section::default()).unwrap().unwrap();
    let headers = HeaderMap::from_iter([(
        http::header::AUTHORIZATION,
        basic("bob", "sesame").parse().unwrap(),
    )]);
    let bob = callers.identify(&headers).await.unwrap();
    let rights = [Right::Read, Right::Write, Right::Admin].map(|right| bob.may(right));
    assert_eq!((rights, bob.has_all_tenants()), ([true, true, false], true));
    assert!(Authenticator::new(None, Section::default()).unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn callers_are_asked_from_the_first_user_on() {
    let dir = tempfile::tempdir().unwrap();
    let web = dir.path().join("web.yml");
    std::fs::write(&web, "http_server_config: {http2: true}").unwrap();
    let callers = Authenticator::new(Some(web.clone()), Section::default()).unwrap().unwrap();
    assert!(!callers.asks());
    let later = || tokio::time::sleep(std::time::Duration::from_secs(60));
    let hash = bcrypt::hash("sesame", 4).unwrap();
    std::fs::write(&web, format!("basic_auth_users: {{ann: {hash}}}")).unwrap();
    later().await;
    assert!(callers.asks());
    // A file that is being written opens nothing.
    std::fs::write(&web, "").unwrap();
    later().await;
    assert!(callers.asks());
    assert_eq!(who(&callers, "authorization", &basic("ann", "sesame")).await, Ok("ann".to_owned()));
}

#[test]
fn what_is_missing_or_wrong_is_named() {
    let cases = [
        ("users: [{name: a}]", "tenants"),
        ("users: [{tenants: [a]}]", "name or a group"),
        ("users: [{name: a, group: b, tenants: [a]}]", "name or a group"),
        ("users: [{name: a, tenants: [a/b]}]", "tenants"),
        ("users: [{name: a, tenants: [a], matchers: 'up{'}]", "matchers"),
        ("users: [{name: a, tenants: [a], labels: {__name__: x}}]", "__name__"),
        ("users: [{name: a, tenants: [a], token_file: /none}]", "/none"),
        ("{jwt: {issuer: x, audience: y}}", "auth.users"),
        ("{jwt: {issuer: x}, users: [{name: a, tenants: [a]}]}", "audience"),
        ("{jwt: {audience: x}, users: [{name: a, tenants: [a]}]}", "issuer"),
    ];
    for (yaml, named) in cases {
        let error = Authenticator::new(None, section(yaml)).err().unwrap_or_default();
        assert!(error.contains(named), "{yaml}: {error}");
    }
}

/// Signs tokens.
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

    /// Its public key as issuers publish it.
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

#[expect(clippy::disallowed_methods, reason = "tokens are valid by the time of day")]
fn seconds(from_now: i64) -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    now.as_secs() as i64 + from_now
}

const USERS: &str = "users: [{name: ann, tenants: [a], allow: [read]}, {group: sre, tenants: ['*'], allow: [read, admin]}]";

fn with_jwt(jwt: &str) -> Authenticator {
    Authenticator::new(None, section(&format!("{{jwt: {{{jwt}}}, {USERS}}}"))).unwrap().unwrap()
}

#[tokio::test]
async fn an_issuer_does_not_speak_for_who_has_a_token() {
    let (dir, signer) = (tempfile::tempdir().unwrap(), Signer::new("one"));
    let [keys, token] = ["keys.json", "token"].map(|name| dir.path().join(name));
    std::fs::write(&keys, json!({"keys": [signer.public()]}).to_string()).unwrap();
    std::fs::write(&token, "a-token-of-some-length").unwrap();
    let config = json!({
        "jwt": {"key_file": keys, "issuer": "me", "audience": "varve"},
        "users": [{"name": "root", "token_file": token, "tenants": ["*"], "allow": ["admin"]}],
    });
    let callers = Authenticator::new(None, section(&config.to_string())).unwrap().unwrap();
    let claims = json!({"iss": "me", "aud": "varve", "exp": seconds(600), "sub": "root"});
    let known = who(&callers, "x-id-token", &signer.token("ES256", &claims)).await;
    assert_eq!(known, Err(ErrorKind::Forbidden));
}

#[tokio::test]
async fn tokens_of_an_issuer_count_while_they_are_valid() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("keys.json");
    let (signer, stranger) = (Signer::new("one"), Signer::new("one"));
    std::fs::write(&file, json!({"keys": [signer.public()]}).to_string()).unwrap();
    let jwt = format!("key_file: {}, issuer: me, audience: varve", file.display());
    let callers = with_jwt(&jwt);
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
        assert_eq!(who(&callers, "authorization", &header).await, want, "{claims}");
    }
    let mut member = with("sub", json!("eve"));
    member["groups"] = json!(["dev", "sre"]);
    let token = signer.token("ES256", &member);
    assert_eq!(who(&callers, "X-Id-Token", &token).await, Ok("eve".to_owned()));
    // Signed by somebody else, by nobody, and by what is no secret.
    let forged = stranger.token("ES256", &valid);
    let unsigned = signer.token("none", &valid);
    let shared = signer.token("HS256", &valid);
    let cut = &signer.token("ES256", &valid)[..200];
    for token in [&*forged, &*unsigned, &*shared, cut, "a.b.c"] {
        let got = who(&callers, "authorization", &format!("Bearer {token}")).await;
        assert_eq!(got, no, "{token}");
    }
}

/// Answers like an issuer whose keys a file has, and counts how often it is asked for them.
async fn issuer(keys: &Path) -> (String, tokio::sync::watch::Receiver<u32>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (keys, own) = (keys.to_owned(), url.clone());
    let (count, asked) = tokio::sync::watch::channel(0);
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
            let answer = format!(
                "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
            );
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    (url, asked)
}

#[tokio::test]
async fn an_issuer_is_asked_for_its_keys_now_and_then() {
    let _ = rustls::crypto::ring::default_provider().install_default();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("keys.json");
    let (first, second) = (Signer::new("one"), Signer::new("two"));
    let publish = |signer: &Signer| {
        std::fs::write(&file, json!({"keys": [signer.public()]}).to_string()).unwrap();
    };
    publish(&first);
    let (url, asked) = issuer(&file).await;
    let callers = with_jwt(&format!("issuer: '{url}', audience: varve"));
    let token = |signer: &Signer| {
        let claims = json!({"iss": url, "aud": "varve", "exp": seconds(600), "sub": "ann"});
        format!("Bearer {}", signer.token("ES256", &claims))
    };
    for _ in 0..3 {
        assert_eq!(who(&callers, "authorization", &token(&first)).await, Ok("ann".to_owned()));
    }
    assert_eq!(*asked.borrow(), 1);
    // A key that is not known has it asked again, but not by each who makes one up.
    publish(&second);
    tokio::time::pause();
    tokio::time::advance(std::time::Duration::from_secs(31)).await;
    tokio::time::resume();
    assert_eq!(who(&callers, "authorization", &token(&second)).await, Ok("ann".to_owned()));
    for _ in 0..3 {
        let got = who(&callers, "authorization", &token(&Signer::new("three"))).await;
        assert_eq!(got, Err(ErrorKind::Unauthenticated));
    }
    assert_eq!(*asked.borrow(), 2);
    let away = with_jwt("issuer: 'http://127.0.0.1:1', audience: varve");
    assert_eq!(who(&away, "authorization", &token(&first)).await, Err(ErrorKind::Unavailable));
}

#[test]
fn who_has_one_tenant_need_not_name_it() {
    let id = |name: &str| TenantId::new(name).unwrap();
    let user = |tenants: &str| {
        let config = format!("users: [{{name: ann, tenants: [{tenants}], allow: [read]}}]");
        let config = parse::<Config>(&config).unwrap();
        crate::Identity::new(&config.users[0]).unwrap()
    };
    assert_eq!(user("a").tenant(None), Ok(Some(id("a"))));
    assert_eq!(user("a, b").tenant(Some(id("b"))), Ok(Some(id("b"))));
    assert!(user("a, b").tenant(None).is_err(), "neither is anonymous");
    assert_eq!(user("'*'").tenant(None), Ok(None));
    assert!(user("a").tenant(Some(id("b"))).is_err());
}
