//! Extracts PromQL queries from Grafana dashboards.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::commands::CommandError;

/// The variables and Prometheus queries of a dashboard.
#[derive(Debug, Default)]
pub(super) struct Dashboard {
    pub(super) title: String,
    /// The variable definitions, as JSON.
    pub(super) variables: Vec<Value>,
    pub(super) queries: Vec<PanelQuery>,
    /// One message for each part whose queries cannot be read.
    pub(super) omitted: Vec<String>,
}

/// One query of a panel.
#[derive(Debug)]
pub(super) struct PanelQuery {
    pub(super) panel: String,
    /// The PromQL expression, with dashboard variables unexpanded.
    pub(super) text: String,
    /// The variables for which the panel or its row is repeated.
    pub(super) repeats: Vec<String>,
}

/// Reads all dashboards with Prometheus queries from `dir` and its subdirectories.
///
/// # Errors
/// Fails if there are none, or if a file cannot be read or parsed.
pub(super) fn read(dir: &Path) -> Result<Vec<Dashboard>, CommandError> {
    let mut files = Vec::new();
    find_json_files(dir, &mut BTreeSet::new(), &mut files)
        .map_err(|e| format!("failed to read {}: {e}", dir.display()))?;
    files.sort();
    let mut all = Vec::new();
    for path in files {
        let file = path.display();
        let text =
            std::fs::read_to_string(&path).map_err(|e| format!("failed to read {file}: {e}"))?;
        let mut json: Value = serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|e| format!("failed to parse {file}: {e}"))?;
        // Grafana's HTTP APIs wrap the dashboard in an object.
        if let Some(key) = ["dashboard", "spec"].into_iter().find(|key| json[key].is_object()) {
            json = json[key].take();
        }
        let title = json["title"].as_str().map_or_else(|| file.to_string(), str::to_owned);
        let variables = json["templating"]["list"].as_array().cloned().unwrap_or_default();
        let mut dashboard = Dashboard { title, variables, ..Dashboard::default() };
        collect(&json, &json["__elements"], &mut dashboard);
        if json["elements"].is_object() {
            let message = "schema v2 is not supported; export the dashboard in the classic model";
            dashboard.omitted.push(message.to_owned());
        } else if json["panels"].is_null() && json["rows"].is_null() && embeds_panels(&json) {
            let message = "the file wraps its dashboards; save each dashboard as a separate file";
            dashboard.omitted.push(message.to_owned());
        }
        if !dashboard.queries.is_empty() || !dashboard.omitted.is_empty() {
            all.push(dashboard);
        }
    }
    match all.is_empty() {
        true => {
            Err(format!("{} contains no dashboard with Prometheus queries", dir.display()).into())
        }
        false => Ok(all),
    }
}

/// Returns whether `json` has panels at any depth, including in a string, as a ConfigMap does.
fn embeds_panels(json: &Value) -> bool {
    json.to_string().replace('\\', "").contains(r#""panels""#)
}

/// Returns whether a data source type has an `expr` field that is not PromQL. PromQL has many types,
/// because VictoriaMetrics and managed Prometheus services have their own plugins.
fn stores_logs(kind: &str) -> bool {
    kind.contains("loki") || kind.contains("logs")
}

/// Adds each JSON file at or below `path` to `files` once, however many links lead to it.
fn find_json_files(
    path: &Path,
    seen: &mut BTreeSet<PathBuf>,
    files: &mut Vec<PathBuf>,
) -> std::io::Result<()> {
    let is_json = path.extension().is_some_and(|kind| kind.eq_ignore_ascii_case("json"));
    let is_dir = path.metadata()?.is_dir();
    if !(is_dir || is_json) || !seen.insert(path.canonicalize()?) {
        return Ok(());
    }
    if !is_dir {
        files.push(path.to_owned());
        return Ok(());
    }
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        // These are the attribute files of macOS, and the versions of a mounted ConfigMap.
        if !matches!(entry.file_name().as_encoded_bytes(), [b'.', b'_' | b'.', ..]) {
            find_json_files(&entry.path(), seen, files)?;
        }
    }
    Ok(())
}

/// Collects the queries of all panels, including panels nested in rows. `library` has the exported
/// library panels by UID.
fn collect(parent: &Value, library: &Value, dashboard: &mut Dashboard) {
    let list = |name: &str| parent[name].as_array().into_iter().flatten();
    let mut row = parent;
    for mut panel in list("panels").chain(list("rows")) {
        // The panels of an expanded row follow the row.
        if panel["type"] == "row" {
            row = panel;
        }
        if let Some(uid) = panel["libraryPanel"]["uid"].as_str()
            && (!library[uid].is_null() || panel["targets"][0].is_null())
        {
            panel = &library[uid]["model"];
            dashboard.omitted.extend(panel.is_null().then(|| {
                format!("library panel {uid} is missing; export the dashboard for another instance")
            }));
        }
        let name = panel["title"].as_str().unwrap_or_default();
        for target in panel["targets"].as_array().into_iter().flatten() {
            // The type `datasource` marks a panel whose targets have their own data sources.
            let source = [&target["datasource"], &panel["datasource"]]
                .into_iter()
                .find_map(|source| source["type"].as_str().filter(|kind| *kind != "datasource"));
            let text = target["expr"].as_str().unwrap_or_default();
            if !source.is_some_and(stores_logs) && !text.is_empty() {
                let repeats = [row, panel].into_iter().filter_map(|one| one["repeat"].as_str());
                let (text, repeats) = (text.to_owned(), repeats.map(str::to_owned).collect());
                dashboard.queries.push(PanelQuery { panel: name.to_owned(), text, repeats });
            }
        }
        collect(panel, library, dashboard);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn each_dashboard_is_read_once() {
        let dir = tempfile::tempdir().expect("create a directory");
        let path = |name: &str| dir.path().join(name);
        let dashboard = |title| {
            format!(r#"{{"title": "{title}", "panels": [{{"targets": [{{"expr": "up"}}]}}]}}"#)
        };
        std::fs::create_dir(path("..2027_01_09")).expect("create a directory");
        for (name, text) in [
            ("..2027_01_09/mounted.json", dashboard("mounted")),
            ("UPPER.JSON", dashboard("upper")),
            ("marked.json", format!("\u{feff}{}", dashboard("marked"))),
            ("._marked.json", "\0\u{5}\u{16}\u{7}".to_owned()),
        ] {
            std::fs::write(path(name), text).expect("write a file");
        }
        for (target, link) in
            [("..2027_01_09", "..data"), ("..data/mounted.json", "mounted.json"), (".", "loop")]
        {
            symlink(target, path(link)).expect("create a link");
        }
        let titles = read(dir.path()).expect("valid dashboards").into_iter().map(|one| one.title);
        assert_eq!(Vec::from_iter(titles), ["upper", "marked", "mounted"]);
    }
}
