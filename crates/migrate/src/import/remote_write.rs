//! Finds the `remote_write` entry with which a running Prometheus sends to the destination tenant.
//!
//! An import knows only Varve's bucket, so it recognizes an entry by its URL and its tenant. It never
//! chooses between entries with different rules that could both match.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use reqwest::Url;
use reqwest::redirect::Policy;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use varve_model::TenantId;
use varve_model::shell::quote;
use varve_relabel::{Action, RelabelConfig, Rule};
use varve_runtime::{Files, config};
use varve_tls::ClientTls;

use crate::write_url::{WRITE_PATHS, WriteUrl, public_url};

/// Timeout for the request that identifies the receiver of an entry.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The headers that Varve accepts in addition to `server.tenant_header`.
const TENANT_HEADERS: [&str; 2] = ["X-Scope-OrgID", "THANOS-TENANT"];

/// The choice of the `remote_write` entry whose relabeling an import applies.
#[derive(Clone, Debug, Default)]
pub enum RemoteWriteChoice {
    /// The entry that sends to the destination tenant.
    #[default]
    Matching,
    /// The entry with this name or URL.
    Named(String),
    /// No entry.
    Ignored,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Section {
    remote_write: Vec<Entry>,
}

/// An entry as `/api/v1/status/config` shows it.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    url: String,
    name: String,
    write_relabel_configs: Vec<ShownRule>,
    headers: BTreeMap<String, String>,
    http_headers: BTreeMap<String, HeaderValues>,
    basic_auth: Option<IgnoredAny>,
    authorization: Option<IgnoredAny>,
    oauth2: Option<IgnoredAny>,
    #[serde(skip)]
    receiver: Receiver,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct HeaderValues {
    values: Vec<String>,
}

/// A rule as Prometheus shows it. Unlike in a file, a missing `separator` or `replacement` is empty,
/// and a null `regex` is empty.
#[derive(Clone, PartialEq, Deserialize)]
struct ShownRule {
    #[serde(default)]
    source_labels: Vec<String>,
    #[serde(default)]
    separator: String,
    #[serde(default = "default_regex")]
    regex: Option<String>,
    #[serde(default)]
    modulus: u64,
    #[serde(default)]
    target_label: String,
    #[serde(default)]
    replacement: String,
    #[serde(default)]
    action: Action,
}

fn default_regex() -> Option<String> {
    Some(RelabelConfig::default().regex)
}

/// The system to which an entry sends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Receiver {
    Varve,
    Other,
    /// The server is unreachable, requires credentials, or is behind a proxy.
    #[default]
    Unknown,
}

/// The tenant into which the import writes, and the header that names tenants.
pub(super) type Target<'a> = (&'a TenantId, &'a str);

/// Returns the entries whose rules apply to the import. A series is imported as each of them sends it.
///
/// # Errors
/// Fails if `yaml` is invalid, or if the entries cannot be determined. The message names the fix.
pub(super) async fn select(
    yaml: &str,
    choice: &RemoteWriteChoice,
    target: Target<'_>,
) -> Result<Vec<Entry>, String> {
    let mut entries = parse(yaml)?;
    if let RemoteWriteChoice::Named(name) = choice {
        let flags = flags(&entries);
        entries.retain(|entry| [&entry.name, &entry.url, &entry.public_url()].contains(&name));
        return match entries.as_slice() {
            [first, rest @ ..] if rest.iter().all(|other| other.has_rules_of(first)) => Ok(entries),
            _ => Err(format!(
                "--remote-write {} does not identify one remote_write entry; pass {flags}",
                quote(name)
            )),
        };
    }
    if entries.iter().any(Entry::has_rules) {
        let receivers = join_all(entries.iter().map(|entry| identify(entry.server()))).await;
        entries.iter_mut().zip(receivers).for_each(|(entry, receiver)| entry.receiver = receiver);
    }
    choose(entries, target)
}

fn parse(yaml: &str) -> Result<Vec<Entry>, String> {
    // Scrape configurations can take megabytes.
    let Some((_, rest)) = yaml.split_once("\nremote_write:") else { return Ok(Vec::new()) };
    let nested = rest.split_inclusive('\n').take_while(|line| line.starts_with([' ', '-', '\n']));
    let section = config::parse::<Section>(&format!("remote_write:{}", String::from_iter(nested)));
    Ok(section.map_err(|e| format!("failed to parse the remote_write entries: {e}"))?.remote_write)
}

fn choose(mut entries: Vec<Entry>, (tenant, header): Target<'_>) -> Result<Vec<Entry>, String> {
    let names_tenant = |entry: &Entry| entry.tenant(header).as_ref() == Some(tenant);
    let is_varve = |entry: &Entry| entry.receiver == Receiver::Varve;
    let has_varve = entries.iter().any(is_varve);
    let has_named_varve = entries.iter().any(|entry| is_varve(entry) && names_tenant(entry));
    // A Varve cluster with authentication does not identify itself.
    entries.retain(|entry| match entry.receiver {
        Receiver::Varve => true,
        Receiver::Other => false,
        Receiver::Unknown => {
            !has_varve
                || (entry.has_credentials() && entry.is_plausible())
                || (names_tenant(entry) && !has_named_varve)
        }
    });
    if !entries.iter().any(Entry::has_rules) {
        return Ok(Vec::new());
    }
    let refusal = format!(
        "failed to determine which remote_write entry sends to tenant {tenant}, so the import could \
         add series that Prometheus does not send to that tenant. Pass {}",
        flags(&entries)
    );
    let is_named = entries.iter().any(names_tenant);
    entries.retain(|entry| match entry.tenant(header) {
        Some(named) => named == *tenant,
        None if *tenant == TenantId::anonymous() => true,
        // Credentials or a proxy can select the tenant.
        None => !is_named && (entry.has_credentials() || !is_varve(entry)),
    });
    // An entry with another path may send to Varve through a proxy, but only if no entry fits better.
    if entries.iter().any(Entry::is_plausible) {
        entries.retain(|entry| entry.server().is_some() || names_tenant(entry));
    }
    let Some(first) = entries.first() else { return Err(refusal) };
    let is_unanimous = entries.iter().all(|entry| entry.has_rules_of(first));
    let has_one_destination = entries.iter().all(|entry| {
        entry.server() == first.server()
            && (names_tenant(entry) || (is_varve(entry) && !entry.has_credentials()))
    });
    let is_plausible = entries.iter().any(Entry::is_plausible);
    match (is_unanimous || has_one_destination)
        && (is_plausible || (is_unanimous && !first.has_rules()))
    {
        true => Ok(entries),
        false => Err(refusal),
    }
}

/// Returns the flags that select each entry or no entry, as alternatives.
fn flags(entries: &[Entry]) -> String {
    let flags = entries.iter().map(|entry| format!("--remote-write {} or ", quote(&entry.label())));
    format!("{}--ignore-remote-write", String::from_iter(flags))
}

/// Requests the build information of a server, without credentials.
async fn identify(server: Option<String>) -> Receiver {
    let data = async {
        let client = ClientTls::read(&mut Files::default(), None, None).ok()?.http_client();
        let client = client.redirect(Policy::none()).timeout(PROBE_TIMEOUT).build().ok()?;
        let response =
            client.get(format!("{}/api/v1/status/buildinfo", server?)).send().await.ok()?;
        Some(response.json::<Value>().await.ok()?["data"].take()).filter(Value::is_object)
    };
    match data.await {
        Some(data) if data["application"] == "Varve" => Receiver::Varve,
        Some(_) => Receiver::Other,
        None => Receiver::Unknown,
    }
}

impl Entry {
    /// Returns the name of the entry, or else its URL without credentials.
    pub(super) fn label(&self) -> String {
        if self.name.is_empty() { self.public_url() } else { self.name.clone() }
    }

    /// Compiles the relabeling rules.
    pub(super) fn rules(&self) -> Result<Vec<Rule>, String> {
        let compile = |rule: ShownRule| {
            let ShownRule {
                source_labels,
                separator,
                regex,
                modulus,
                target_label,
                replacement,
                action,
            } = rule;
            let regex = regex.unwrap_or_default();
            Rule::try_from(RelabelConfig {
                source_labels,
                separator,
                regex,
                modulus,
                target_label,
                replacement,
                action,
            })
        };
        let rules: Result<_, _> = self.write_relabel_configs.iter().cloned().map(compile).collect();
        rules.map_err(|error| {
            format!(
                "failed to apply the rules of the remote_write entry {}: {error}. Pass \
                 --ignore-remote-write, and select the series with --match",
                self.label()
            )
        })
    }

    /// Returns whether the entry probably sends to Varve. Thanos Receive and Mimir use other paths.
    fn is_plausible(&self) -> bool {
        self.receiver == Receiver::Varve || self.public_url().ends_with(WRITE_PATHS[0])
    }

    fn has_rules(&self) -> bool {
        !self.write_relabel_configs.is_empty()
    }

    fn has_rules_of(&self, other: &Self) -> bool {
        self.write_relabel_configs == other.write_relabel_configs
    }

    fn public_url(&self) -> String {
        Url::parse(&self.url).map(|url| public_url(&url)).unwrap_or_default()
    }

    /// Returns the URL of the server, if the entry has a write path of Varve.
    fn server(&self) -> Option<String> {
        Some(WriteUrl::new(&Url::parse(&self.url).ok()?)?.server)
    }

    /// Returns the tenant in the URL or in a header. `configured` is `server.tenant_header`.
    fn tenant(&self, configured: &str) -> Option<TenantId> {
        let url = Url::parse(&self.url).ok()?;
        let listed =
            self.http_headers.iter().filter_map(|(name, of)| Some((name, of.values.first()?)));
        let header = self.headers.iter().chain(listed).find(|(name, _)| {
            TENANT_HEADERS.iter().chain([&configured]).any(|known| known.eq_ignore_ascii_case(name))
        });
        let in_path = WriteUrl::new(&url).and_then(|url| url.tenant);
        TenantId::new(in_path.or(header.map(|(_, value)| value.as_str()))?).ok()
    }

    /// Returns whether requests have credentials or headers, which may determine their tenant.
    fn has_credentials(&self) -> bool {
        self.basic_auth.or(self.authorization).or(self.oauth2).is_some()
            || self.url.contains('@')
            || !self.headers.is_empty()
            || !self.http_headers.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::Receiver::{Other, Unknown, Varve};
    use super::*;

    /// An entry: its URL, further settings, the namespace that it keeps, and its receiver.
    type Case<'a> = (&'a str, &'a str, &'a str, Receiver);

    /// Returns the positions of the chosen entries, or `None` for a refusal.
    fn chosen(tenant: &str, cases: &[Case<'_>]) -> Option<String> {
        let entry = |(at, (url, settings, kept, _)): (usize, &Case<'_>)| {
            let rule = format!("{{source_labels: [namespace], regex: {kept}, action: keep}}");
            let rules = if kept.is_empty() { "" } else { &rule };
            format!(
                "- {{name: '{at}', url: 'http://{url}', write_relabel_configs: [{rules}], {settings}}}\n"
            )
        };
        let entries = String::from_iter(cases.iter().enumerate().map(entry));
        let yaml = format!("global: {{}}\nremote_write:\n{entries}otlp:\n  x: y\n");
        let mut entries = parse(&yaml).expect("valid entries");
        entries.iter_mut().zip(cases).for_each(|(entry, case)| entry.receiver = case.3);
        let tenant = TenantId::new(tenant).expect("a valid tenant");
        Some(choose(entries, (&tenant, "X-Team")).ok()?.iter().map(Entry::label).collect())
    }

    #[test]
    fn entry_is_chosen_only_if_no_entry_with_other_rules_could_match() {
        let (plain, token) = ("v/api/v1/write", "authorization: {credentials: <secret>}");
        let teams = [
            ("v/tenant/a/api/v1/write", "", "a", Varve),
            (plain, "headers: {x-scope-orgid: b}", "b", Varve),
            (plain, "http_headers: {X-Team: {values: [c]}}", "c", Varve),
            ("v/tenant/a/api/v1/push", token, "shared", Varve),
            (plain, "", "", Varve),
            ("mimir/api/v1/push", "headers: {X-Scope-OrgID: a}", "", Unknown),
        ];
        for (tenant, expected) in [("a", "03"), ("b", "1"), ("c", "2"), ("anonymous", "4")] {
            assert_eq!(chosen(tenant, &teams).as_deref(), Some(expected), "{tenant}");
        }
        assert_eq!(chosen("d", &teams), None);
        for (cases, expected) in [
            (&[(plain, token, "a", Unknown)][..], Some("0")),
            (&[(plain, token, "a", Varve), (plain, token, "b", Varve)], None),
            (&[(plain, token, "", Unknown), (plain, token, "", Unknown)], Some("")),
            (&[(plain, "", "a", Unknown), ("w/api/v1/write", "", "", Unknown)], None),
            (&[(plain, "", "a", Unknown), ("w/api/v1/write", "", "b", Other)], Some("0")),
            (&[(plain, "", "a", Other)], Some("")),
            (
                &[(plain, "", "", Varve), ("w/tenant/a/api/v1/write", token, "a", Unknown)],
                Some("1"),
            ),
            (&[("proxy/a/write", "", "a", Unknown)], None),
            (&[("cloud/push", token, "b", Unknown), (plain, token, "a", Unknown)], Some("1")),
            (&[("thanos/api/v1/receive", "", "a", Unknown)], None),
        ] {
            assert_eq!(chosen("a", cases).as_deref(), expected, "{cases:?}");
        }
    }
}
