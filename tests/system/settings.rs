//! docs/operations/settings.md, made of the code: what a setting means is the doc comment of its
//! field, and its default is what the code says. `make settings` writes the page.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde::Serialize;
use serde_json::Value;
use varve_distributor::{Limits, LimitsPatch};
use varve_runtime::config::{ByteSize, HumanDuration, parse};

use crate::BINARY;

const HEAD: &str = "\
# Settings

Everything that a configuration file (`--config-file`) may hold. `make settings` writes this page \
from the code. A key that is not known is refused with the nearest known one. `varve config check` \
reads the file and those that it names (rules, limits, logins, certificates), says what is wrong, \
and prints what is in force; `varve run --help` has the flags and environment variables, which win \
over the file.

```yaml
querier:
  timeout: 5m
  reads: {max_memory_per_query: 2GiB}     # the setting querier.reads.max_memory_per_query
```

Durations are written like `90s`, `1h30m` or `15d`, sizes like `1048576`, `64MiB` or `2GB`. Where \
the default is *empty*, nothing is set. Those with * are for a process that may take 8 GiB of \
memory, and [follow it](overload.md).
";

/// Settings that hold one more of each list, so that its keys and their defaults are seen.
const AUTH: &str = "inline: {users: [{}], jwt: {}}";
const FEDERATION: &str = "clusters: [{value: '', url: ''}]";
const LIMITS: &str = "
retention_rules: [{series: up, keep: 1d}]
write_relabel_configs: [{target_label: ' '}]";
const RULER: &str = "
rule_files: [{path: ''}]
alerting:
  alertmanagers: [{basic_auth: {}, authorization: {}, static_configs: [{}], dns_sd_configs: [{}]}]";

/// The default of what has none.
const EMPTY: &str = "*empty*";

/// A struct of settings, as it stands in the sources.
struct Section {
    package: String,
    docs: String,
    fields: Vec<Field>,
    /// The packages of which its file uses something, and what.
    uses: Vec<(String, String)>,
}

struct Field {
    name: String,
    docs: String,
    kind: String,
    required: bool,
    /// Parts of the memory that a process may take.
    of_memory: Option<u64>,
}

type Sections = BTreeMap<(String, String), Section>;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// All structs with public fields, by package and name.
fn sections() -> Sections {
    let mut found = Sections::new();
    for group in ["crates", "services"] {
        for package in std::fs::read_dir(root().join(group)).expect("list packages") {
            let package = package.expect("is a folder").path();
            let name = package.file_name().expect("has a name").to_string_lossy().replace('-', "_");
            scan_folder(&package.join("src"), &format!("varve_{name}"), &mut found);
        }
    }
    found
}

fn scan_folder(folder: &Path, package: &str, found: &mut Sections) {
    for entry in std::fs::read_dir(folder).into_iter().flatten() {
        let path = entry.expect("is a file").path();
        if path.is_dir() {
            scan_folder(&path, package, found);
        } else if path.extension().is_some_and(|ext| ext == "rs") {
            scan(&std::fs::read_to_string(&path).expect("read sources"), package, found);
        }
    }
}

/// Reads what rustfmt has written: one field, attribute or line of docs a line.
fn scan(text: &str, package: &str, found: &mut Sections) {
    let uses = text.lines().filter_map(|line| line.strip_prefix("use ")?.split_once("::"));
    let uses: Vec<_> = uses.map(|(from, what)| (from.to_owned(), what.to_owned())).collect();
    let of_memory: BTreeMap<&str, u64> = text
        .lines()
        .filter_map(|line| line.trim().split_once(": ByteSize::of_memory("))
        .filter_map(|(name, parts)| Some((name, parts.split_once(')')?.0.parse().ok()?)))
        .collect();
    let (mut docs, mut attributes) = (String::new(), String::new());
    let mut open: Option<(String, bool, Section)> = None;
    for line in text.lines().map(str::trim) {
        if let Some(doc) = line.strip_prefix("///") {
            docs.push_str(doc);
            continue;
        }
        if line.starts_with("#[") {
            attributes.push_str(line);
            continue;
        }
        let (docs, attributes) = (std::mem::take(&mut docs), std::mem::take(&mut attributes));
        let declared = line.strip_prefix("pub(crate) ").or(line.strip_prefix("pub "));
        if let Some((name, defaults, mut section)) = open.take() {
            if line == "}" {
                if !section.fields.is_empty() {
                    found.entry((package.to_owned(), name)).or_insert(section);
                }
                continue;
            }
            // `limits!` has fields without `pub`, and their defaults behind them.
            let field = declared.or((name == "LimitsPatch").then_some(line));
            let field = field.and_then(|field| field.split_once(": "));
            if let Some((field, kind)) =
                field.filter(|(name, _)| !name.contains('$') && !attributes.contains("serde(skip)"))
            {
                let renamed =
                    attributes.split_once("rename = \"").and_then(|(_, r)| r.split('"').next());
                let kind = kind.split(" = ").next().unwrap_or(kind).trim_end_matches(',');
                section.fields.push(Field {
                    name: renamed.unwrap_or(field).to_owned(),
                    docs: docs.trim().to_owned(),
                    kind: kind.to_owned(),
                    required: !defaults
                        && !attributes.contains("default")
                        && !kind.starts_with("Option<"),
                    of_memory: of_memory.get(field).copied(),
                });
            }
            open = Some((name, defaults, section));
        } else if let Some(name) = match line {
            "limits! {" => Some("LimitsPatch"),
            _ => declared.and_then(|l| l.strip_prefix("struct ")?.strip_suffix(" {")),
        } {
            let docs = docs.trim().to_owned();
            let package = package.to_owned();
            let section = Section { package, docs, fields: Vec::new(), uses: uses.clone() };
            let defaults = attributes.contains("default") || name == "LimitsPatch";
            open = Some((name.to_owned(), defaults, section));
        }
    }
}

/// The struct that a field of `section` is of, if it is one of settings.
fn resolve<'a>(all: &'a Sections, section: &Section, kind: &str) -> Option<&'a Section> {
    let (mut package, mut name) = (section.package.as_str(), kind);
    if let Some((from, rest)) = kind.split_once("::") {
        (package, name) = (from, rest);
    } else if !all.contains_key(&(package.to_owned(), name.to_owned())) {
        let words = |what: &str| what.split(|c: char| !c.is_alphanumeric()).any(|w| w == name);
        package = section.uses.iter().find(|(_, what)| words(what)).map(|(from, _)| from)?;
    }
    // A rule that can be applied is made of one that is written.
    let name = if package == "varve_relabel" { "RelabelConfig" } else { name };
    all.get(&(package.to_owned(), name.to_owned()))
}

/// The page, but for its head.
struct Page<'a> {
    all: &'a Sections,
    text: String,
    /// Keys that each entry of a list has, which get tables of their own.
    entries: VecDeque<(String, &'a Section, Value)>,
    /// Where the keys of a struct are.
    known: BTreeMap<*const Section, String>,
}

impl<'a> Page<'a> {
    fn table(&mut self, prefix: &str, section: &'a Section, values: &Value) {
        self.text.push_str("\n| key | default | |\n|---|---|---|\n");
        self.rows(prefix, section, values);
    }

    fn rows(&mut self, prefix: &str, section: &'a Section, values: &Value) {
        for field in &section.fields {
            let path = format!("{prefix}{}", field.name);
            let value = &values[&field.name];
            let inner = ["Vec<", "Option<"].iter().find_map(|of| field.kind.strip_prefix(of));
            let kind = inner.map_or(field.kind.as_str(), |kind| kind.trim_end_matches('>'));
            let mut docs = field.docs.replace('|', "\\|");
            let default = match (resolve(self.all, section, kind), inner) {
                (Some(section), None) => {
                    if docs.is_empty() {
                        docs.clone_from(&section.docs);
                    }
                    let _ = writeln!(self.text, "| `{path}` | | {docs} |");
                    self.rows(&format!("{path}."), section, value);
                    continue;
                }
                (Some(entry), Some(_)) => {
                    let place = self.known.entry(entry).or_insert_with(|| {
                        let value = value.get(0).unwrap_or(value).clone();
                        self.entries.push_back((path.clone(), entry, value));
                        anchor(&path)
                    });
                    let _ = write!(docs, " [Its keys](#{place}).");
                    EMPTY.to_owned()
                }
                (None, _) if field.required => "required".to_owned(),
                (None, _) => match field.of_memory {
                    Some(parts) if value.is_number() => {
                        format!(
                            "`{}`*{}",
                            parts << 26,
                            readable(&field.name, &(parts << 26).into())
                        )
                    }
                    Some(parts) => format!("`{}`*", ByteSize(parts * (64 << 20))),
                    None => shown(value) + &readable(&field.name, value),
                },
            };
            assert!(!docs.is_empty(), "{path} has no doc comment");
            let _ = writeln!(self.text, "| `{path}` | {default} | {docs} |");
        }
    }
}

/// Where GitHub puts a heading that is a path.
fn anchor(path: &str) -> String {
    path.replace('.', "")
}

fn shown(value: &Value) -> String {
    match value {
        Value::Null => EMPTY.to_owned(),
        Value::String(text) if text.trim().is_empty() => EMPTY.to_owned(),
        Value::Array(list) if list.is_empty() => EMPTY.to_owned(),
        Value::Object(map) if map.is_empty() => EMPTY.to_owned(),
        Value::String(text) => format!("`{text}`"),
        other => format!(
            "`{}`",
            other.to_string().replace('"', "").replace(',', ", ").replace(':', ": ")
        ),
    }
}

/// A number of milliseconds or bytes as people write it.
fn readable(name: &str, value: &Value) -> String {
    match value.as_u64().filter(|number| *number > 0) {
        Some(ms) if name.ends_with("_ms") => {
            format!(" ({})", HumanDuration(Duration::from_millis(ms)))
        }
        Some(bytes) if name.ends_with("_bytes") => format!(" ({})", ByteSize(bytes)),
        _ => String::new(),
    }
}

/// The defaults of all settings.
fn defaults() -> Value {
    fn section<T: Default + Serialize + serde::de::DeserializeOwned>(yaml: &str) -> Value {
        serde_json::to_value(parse::<T>(yaml).expect(yaml)).expect("is JSON")
    }
    let printed = Command::new(BINARY).args(["config", "check"]).output().expect("run varve");
    let printed = String::from_utf8(printed.stdout).expect("is text");
    let mut all: Value = parse(&printed).expect("is YAML");
    all["auth"] = section::<varve_auth::Section>(AUTH);
    all["federation"] = section::<varve_federation::Config>(FEDERATION);
    all["ruler"] = section::<varve_ruler::Config>(RULER);
    let patch: LimitsPatch = parse(LIMITS).expect("are limits");
    let limits = Limits::default().with(&patch);
    all["limits"]["inline"]["defaults"] = serde_json::to_value(limits).expect("is JSON");
    all
}

fn page() -> String {
    let (all, defaults) = (sections(), defaults());
    let config = &all[&("varve_varve".to_owned(), "Config".to_owned())];
    let mut page =
        Page { all: &all, text: HEAD.to_owned(), entries: VecDeque::new(), known: BTreeMap::new() };
    let (parts, single): (Vec<_>, Vec<_>) =
        config.fields.iter().partition(|field| resolve(&all, config, &field.kind).is_some());
    page.text.push_str("\n## Of the process\n\n| key | default | |\n|---|---|---|\n");
    for field in single {
        let default = shown(&defaults[&field.name]);
        let _ = writeln!(page.text, "| `{}` | {default} | {} |", field.name, field.docs);
    }
    for field in parts {
        let section = resolve(&all, config, &field.kind).expect("is a section");
        let _ = write!(page.text, "\n## {}\n\n{}\n", field.name, section.docs);
        page.table(&format!("{}.", field.name), section, &defaults[&field.name]);
        while let Some((path, entry, value)) = page.entries.pop_front() {
            let _ = write!(page.text, "\n### {path}\n\n{}\n", entry.docs);
            page.table("", entry, &value);
        }
    }
    page.text
}

#[test]
fn the_page_of_settings_is_what_the_code_says() {
    let (path, page) = (root().join("docs/operations/settings.md"), page());
    if std::env::var_os("VARVE_BLESS").is_some() {
        std::fs::write(&path, &page).expect("write the page");
    }
    let there = std::fs::read_to_string(&path).unwrap_or_default();
    let differs = there.lines().zip(page.lines()).find(|(there, made)| there != made);
    assert!(
        there == page,
        "run `make settings`: docs/operations/settings.md has, and should have\n{differs:#?}"
    );
}
