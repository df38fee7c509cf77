//! Tests for credential files, and for mistakes in the files that define users.

use std::path::PathBuf;
use std::time::Duration;

use http::HeaderMap;
use http::header::AUTHORIZATION;
use serde_json::{Value, json};
use varve_model::ErrorKind;
use varve_tls::{ClientAuth, ListenerTls};

use crate::tests::{authenticate, basic};
use crate::{AccessPolicy, Authenticator, Mistake, Section};

const OLD: &str = "old-0123456789abcdef";
const NEW: &str = "new-0123456789abcdef";
const OTHER: &str = "other-0123456789abcdef";

/// The files of the users `ann` and `bob`, who have the tokens [`OLD`] and [`OTHER`].
struct Site(tempfile::TempDir);

impl Site {
    fn new() -> Self {
        let site = Self(tempfile::tempdir().unwrap());
        site.write("ann", OLD);
        site.write("bob", OTHER);
        site.write("web", "{}");
        site.write("keys", r#"{"keys": []}"#);
        site.write("users", site.users([site.user("ann"), site.user("bob")]));
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), content).unwrap();
    }

    fn user(&self, name: &str) -> Value {
        json!({"name": name, "token_file": self.path(name), "tenants": [name], "allow": ["write"]})
    }

    fn users(&self, users: impl IntoIterator<Item = Value>) -> String {
        let jwt = json!({"key_file": self.path("keys"), "audience": "varve"});
        json!({"users": Vec::from_iter(users), "jwt": jwt}).to_string()
    }

    fn start(&self) -> Authenticator {
        let section = Section { file: Some(self.path("users")), ..Section::default() };
        Authenticator::new(Some(self.path("web")), section).unwrap().unwrap()
    }
}

async fn user_of(users: &Authenticator, token: &str) -> Option<String> {
    authenticate(users, "authorization", &format!("Bearer {token}")).await.ok()
}

/// Returns whether [`OLD`], [`NEW`] and [`OTHER`] are accepted after the next reload.
async fn accepted(users: &Authenticator) -> [bool; 3] {
    tokio::time::sleep(Duration::from_secs(6)).await;
    let (old, new, other) =
        tokio::join!(user_of(users, OLD), user_of(users, NEW), user_of(users, OTHER));
    [old, new, other].map(|user| user.is_some())
}

#[tokio::test]
async fn token_works_or_its_line_is_reported_and_nothing_else_is_a_token() {
    let site = Site::new();
    let other_lines = [
        ("", true),
        ("# Managed by Ansible", true),
        ("  #0123456789abcdefghij", true),
        ("# géré à la main", true),
        ("; Managed by Ansible", false),
        ("short", false),
        ("'new-0123456789abcdef'", false),
        ("\"new-0123456789abcdef\"", false),
    ];
    for (other, is_valid) in other_lines {
        for (start, end) in [("", "\n"), ("\u{feff}", "\r\n")] {
            for token in [OLD.to_owned(), format!("\t{OLD} "), format!("\u{feff}{OLD} # {NEW}")] {
                for lines in [[other, &token], [&token, other]] {
                    site.write("ann", format!("{start}{}{end}", lines.join(end)));
                    let users = site.start();
                    assert_eq!(user_of(&users, OLD).await.as_deref(), Some("ann"), "{lines:?}");
                    assert_eq!(user_of(&users, other.trim()).await, None, "{lines:?}");
                    assert_eq!(user_of(&users, NEW).await, None, "{lines:?}");
                    let mistakes = users.mistakes();
                    assert_eq!(mistakes.is_empty(), is_valid, "{lines:?}");
                    assert!(!format!("{mistakes:?}").contains("0123456789"), "{mistakes:?}");
                }
            }
        }
    }
    site.write("ann", Vec::from_iter(OLD.encode_utf16().flat_map(u16::to_le_bytes)));
    assert!(matches!(site.start().mistakes()[..], [Mistake::Credential(_)]));
}

#[tokio::test(start_paused = true)]
async fn shared_token_belongs_to_no_user() {
    let site = Site::new();
    site.write("ann", format!("{OLD}\n{NEW}\n{NEW}"));
    let running = site.start();
    site.write("bob", format!("{OTHER}\n{OLD}"));
    for users in [running, site.start()] {
        assert_eq!(accepted(&users).await, [false, true, true]);
        assert!(users.mistakes()[0].text().contains("has a token of user \"ann\""));
    }
}

#[tokio::test(start_paused = true)]
async fn no_mistake_elsewhere_keeps_a_removed_token_valid() {
    fn with_bob(site: &Site, key: &str, value: Value) -> Value {
        let mut bob = site.user("bob");
        bob[key] = value;
        bob
    }
    type Break = fn(&Site);
    // Each mistake, and whether the token of `bob` survives it.
    let mistakes: [(Break, bool); 9] = [
        (|site| site.write("bob", ""), false),
        (|site| site.write("bob", "# nobody"), false),
        (|site| site.write("bob", [0xff, 0xfe]), false),
        (|site| std::fs::remove_file(site.path("bob")).unwrap(), false),
        (|site| site.write("web", "basic_auth_users: ["), true),
        (|site| site.write("keys", "{"), true),
        (|site| site.write("users", site.users([site.user("ann"), site.user("bob")]) + "]"), true),
        (
            |site| {
                site.write(
                    "users",
                    json!({"user": [site.user("ann"), site.user("bob")]}).to_string(),
                );
            },
            true,
        ),
        (|site| site.write("users", site.users([site.user("ann"), json!({})])), false),
    ];
    for (at, (make, has_bob)) in mistakes.into_iter().enumerate() {
        let site = Site::new();
        let users = site.start();
        make(&site);
        assert_eq!(accepted(&users).await, [true, false, has_bob], "mistake {at}");
        site.write("ann", NEW);
        assert_eq!(accepted(&users).await, [false, true, has_bob], "mistake {at}");
        assert_eq!(users.mistakes().len(), 1, "mistake {at}");
        if at < 4 {
            assert_eq!(accepted(&site.start()).await, [false, true, false], "mistake {at}");
        }
    }
    // One edit removes a user and damages another, who keeps the last valid permissions.
    for (key, value) in
        [("matchers", json!("{")), ("tenant", json!("a")), ("allow", json!(["all"]))]
    {
        let site = Site::new();
        let users = site.start();
        site.write("users", site.users([with_bob(&site, key, value)]));
        assert_eq!(accepted(&users).await, [false, false, true], "{key}");
        assert!(matches!(users.mistakes()[..], [Mistake::Settings(_)]), "{key}");
        site.write("users", site.users([site.user("ann")]));
        assert_eq!((accepted(&users).await, users.mistakes()), ([true, false, false], vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn removals_apply_despite_a_mistake_in_the_same_file() {
    let site = Site::new();
    let users = site.start();
    let mut ann = site.user("ann");
    ann["allow"] = json!([]);
    site.write("users", site.users([ann, site.user("bob"), json!("typo")]));
    assert_eq!(accepted(&users).await, [true, false, true]);
    let header = (AUTHORIZATION, format!("Bearer {OLD}").parse().unwrap());
    let ann = users.identify(&HeaderMap::from_iter([header])).await.unwrap();
    assert!(!ann.has_right(crate::Right::Write));
    site.write("users", format!("users: [\n# {}\n{}", site.user("ann"), site.user("bob")));
    assert_eq!(accepted(&users).await, [false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn user_that_an_invalid_file_lacks_gets_a_retryable_error() {
    let site = Site::new();
    let (ann, bob) = (site.user("ann"), site.user("bob"));
    let valid = site.users([ann.clone(), bob.clone()]);
    // Each content of the file, and whether `bob` keeps access.
    for (content, has_bob) in [
        (None, false),
        (Some(String::new()), false),
        (Some("\n".to_owned()), false),
        (Some("users: [".to_owned()), false),
        (Some("user: []".to_owned()), false),
        (Some(format!("users: [{bob} # {ann}")), true),
        (Some(format!("users: [{bob}, {{name: eve, tenants: [ann]")), true),
        (Some(valid.replacen("token_file", "tokn_file", 1)), true),
        (Some(valid.replacen("\"name\"", "\"nme\"", 1)), true),
    ] {
        site.write("ann", OLD);
        site.write("users", &valid);
        let users = site.start();
        let error_of = async |token| {
            authenticate(&users, "authorization", &format!("Bearer {token}")).await.err()
        };
        match &content {
            Some(text) => site.write("users", text),
            None => std::fs::remove_file(site.path("users")).unwrap(),
        }
        assert_eq!(accepted(&users).await, [false, false, has_bob], "{content:?}");
        assert_eq!(error_of(OLD).await, Some(ErrorKind::Unavailable), "{content:?}");
        assert!(matches!(users.mistakes()[..], [Mistake::Settings(_)]), "{content:?}");
        site.write("ann", NEW);
        assert_eq!(accepted(&users).await, [false, false, has_bob], "{content:?}");
        assert_eq!(error_of(OLD).await, Some(ErrorKind::Unauthenticated), "{content:?}");
        site.write("users", &valid);
        assert_eq!(accepted(&users).await, [false, true, true], "{content:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn removing_all_users_opens_nothing() {
    let site = Site::new();
    site.write("web", format!("basic_auth_users: {{eve: {}}}", bcrypt::hash("sesame", 4).unwrap()));
    let users = site.start();
    site.write("users", "users: []");
    assert_eq!((accepted(&users).await, users.is_enabled()), ([false; 3], true));
    assert!(authenticate(&users, "authorization", &basic("eve", "sesame")).await.is_err());
}

#[tokio::test]
async fn removed_token_is_attributed_to_its_user_after_a_restart() {
    let site = Site::new();
    let stored = site.start().merge_credential_owners(b"damaged");
    assert!(!String::from_utf8_lossy(&stored).contains(OLD));
    site.write("ann", NEW);
    let users = site.start();
    users.merge_credential_owners(&stored);
    let header = (AUTHORIZATION, format!("Bearer {OLD}").parse().unwrap());
    users.record_unauthenticated_write(&HeaderMap::from_iter([header]), |_| false);
    assert_eq!(users.denied_writes()[0].user.as_deref(), Some("ann"));
}

#[tokio::test(start_paused = true)]
async fn listener_without_users_needs_client_certificates_once_http_needs_credentials() {
    let site = Site::new();
    let policy = || AccessPolicy::new(Some(site.path("web")), Section::default(), true).unwrap();
    let allowed = |policy: &AccessPolicy| {
        use ClientAuth::{NoClientCert, RequireAndVerifyClientCert, VerifyClientCertIfGiven};
        [NoClientCert, VerifyClientCertIfGiven, RequireAndVerifyClientCert].map(
            |client_auth_type| {
                policy
                    .check_listener(&ListenerTls { client_auth_type, ..ListenerTls::default() })
                    .is_ok()
            },
        )
    };
    let running = policy();
    assert_eq!(allowed(&running), [true; 3]);
    site.write("web", format!("basic_auth_users: {{ann: {}}}", bcrypt::hash("sesame", 4).unwrap()));
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(allowed(&running), [false, false, true]);
    site.write("web", "tls_server_config: {client_auth_type: RequireAndVerifyClientCert}");
    assert_eq!(allowed(&policy()), [false, false, true]);
}
