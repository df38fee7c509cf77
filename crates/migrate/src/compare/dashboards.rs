//! Extracts PromQL queries from Grafana dashboards.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::commands::CommandError;

/// The variables and Prometheus queries of a dashboard.
#[derive(Debug)]
pub(super) struct Dashboard {
    pub(super) title: String,
    /// The variable definitions, as JSON.
    pub(super) variables: Vec<Value>,
    pub(super) queries: Vec<PanelQuery>,
}

/// One query of a panel.
#[derive(Debug)]
pub(super) struct PanelQuery {
    pub(super) panel: String,
    /// The PromQL expression, with dashboard variables unexpanded.
    pub(super) text: String,
}

/// Reads all dashboards with Prometheus queries from `dir` and its subdirectories.
///
/// # Errors
/// Fails if there are none, or if a file cannot be read or parsed.
pub(super) fn read(dir: &Path) -> Result<Vec<Dashboard>, CommandError> {
    let mut files = Vec::new();
    find_json_files(dir, &mut files)
        .map_err(|e| format!("failed to read {}: {e}", dir.display()))?;
    files.sort();
    let mut all = Vec::new();
    for path in files {
        let file = path.display();
        let text = std::fs::read(&path).map_err(|e| format!("failed to read {file}: {e}"))?;
        let mut json: Value =
            serde_json::from_slice(&text).map_err(|e| format!("failed to parse {file}: {e}"))?;
        // Grafana's HTTP API wraps the dashboard in an object.
        if json["dashboard"].is_object() {
            json = json["dashboard"].take();
        }
        let mut queries = Vec::new();
        collect(&json, &mut queries);
        if queries.is_empty() {
            continue;
        }
        let title = json["title"].as_str().map_or_else(|| file.to_string(), str::to_owned);
        let variables = json["templating"]["list"].as_array().cloned().unwrap_or_default();
        all.push(Dashboard { title, variables, queries });
    }
    match all.is_empty() {
        true => {
            Err(format!("{} contains no dashboard with Prometheus queries", dir.display()).into())
        }
        false => Ok(all),
    }
}

fn find_json_files(dir: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            find_json_files(&path, files)?;
        } else if path.extension().is_some_and(|kind| kind == "json") {
            files.push(path);
        }
    }
    Ok(())
}

/// Collects the queries of all panels, including panels nested in rows.
fn collect(parent: &Value, queries: &mut Vec<PanelQuery>) {
    let list = |name: &str| parent[name].as_array().into_iter().flatten();
    for panel in list("panels").chain(list("rows")) {
        let name = panel["title"].as_str().unwrap_or_default();
        for target in panel["targets"].as_array().into_iter().flatten() {
            let source = [&target["datasource"], &panel["datasource"]]
                .into_iter()
                .find_map(|source| source["type"].as_str());
            let text = target["expr"].as_str().unwrap_or_default();
            if source.is_none_or(|kind| kind == "prometheus") && !text.is_empty() {
                queries.push(PanelQuery { panel: name.to_owned(), text: text.to_owned() });
            }
        }
        collect(panel, queries);
    }
}
