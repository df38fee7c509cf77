//! The SLOs of each site, whose rules Sloth generates.

use std::path::Path;

use serde_json::{Value, json};
use varve_testkit::dependency::Program;

/// Returns the rule file for `count` SLOs. Each SLO covers the service with the same number.
pub(super) fn generate_rules(sloth: &Program, count: usize, dir: &Path) -> String {
    let slos: Value = (0..count).map(availability_slo).collect();
    let spec = dir.join("slo-spec.yml");
    // Sloth recognizes the format by a line that contains only the version.
    std::fs::write(&spec, format!("version: prometheus/v1\nservice: shop\nslos: {slos}\n"))
        .expect("write the SLO specification");
    let output = sloth.command().args(["generate", "--input"]).arg(spec).output();
    let output = output.expect("run Sloth");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("the rules are text")
}

fn availability_slo(service: usize) -> Value {
    let name = format!("app-{service}");
    let rate = |matchers: &str| {
        format!("sum(rate(http_requests_total{{service=\"{name}\"{matchers}}}[{{{{.window}}}}]))")
    };
    json!({
        "name": name,
        "objective": 99.9,
        "sli": {"events": {"error_query": rate(", code=~\"5..\""), "total_query": rate("")}},
        "alerting": {
            "name": "ErrorBudgetBurn",
            "annotations": {"reads_groups": "sli-recordings"},
            "page_alert": {"labels": {"severity": "critical"}},
            "ticket_alert": {"labels": {"severity": "warning"}},
        },
    })
}
