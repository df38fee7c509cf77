//! Generates the rules of the SLOs with Sloth.

use std::io;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::workload::{REQUESTS_METRIC, service_name};
use crate::cost::process::output;

/// The `service` of the specification, which contains all SLOs.
const SPEC_SERVICE: &str = "shop";
/// The last raw window of each SLO's first recording group, and the last rule of its second group.
pub(super) const RECORDED_METRICS: [&str; 2] = ["slo:sli_error:ratio_rate3d", "sloth_slo_info"];

/// Returns the rule file for `slos` SLOs. The `incident` label of a page is the number of its SLO.
pub(super) fn generate(sloth: &Path, slos: u32, dir: &Path) -> io::Result<String> {
    let slos: Value = (0..slos).map(availability_slo).collect();
    let spec = dir.join("spec.yml");
    // Sloth recognizes the format by a line that contains only the version.
    let text = format!("version: prometheus/v1\nservice: {SPEC_SERVICE}\nslos: {slos}\n");
    std::fs::write(&spec, text)?;
    output(Command::new(sloth).args(["generate", "--input"]).arg(spec))
}

fn availability_slo(slo: u32) -> Value {
    let name = service_name(slo);
    let rate = |matchers: &str| {
        format!("sum(rate({REQUESTS_METRIC}{{job=\"{name}\"{matchers}}}[{{{{.window}}}}]))")
    };
    json!({
        "name": name,
        "objective": 99.9,
        "sli": {"events": {"error_query": rate(", code=~\"5..\""), "total_query": rate("")}},
        "alerting": {
            "name": "ErrorBudgetBurn",
            "page_alert": {"labels": {"severity": "critical", "incident": slo.to_string()}},
            "ticket_alert": {"labels": {"severity": "warning"}},
        },
    })
}

/// Returns the labels of an SLO's five-minute error ratio, from which Sloth derives the ratio of 30
/// days.
pub(super) fn error_ratio_labels(slo: u32) -> Vec<(&'static str, String)> {
    let name = service_name(slo);
    vec![
        ("__name__", "slo:sli_error:ratio_rate5m".to_owned()),
        ("sloth_id", format!("{SPEC_SERVICE}-{name}")),
        ("sloth_service", SPEC_SERVICE.to_owned()),
        ("sloth_slo", name),
        ("sloth_window", "5m".to_owned()),
    ]
}
