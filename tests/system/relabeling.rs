//! Compares `write_relabel_configs` with the same rules in a Prometheus sender.

use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::prometheus::Prometheus;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const RULES: &str = "[\
    {source_labels: [word], regex: 'null', target_label: quoted_word, replacement: x}, \
    {source_labels: [tilde], regex: '~', target_label: quoted_tilde, replacement: x}, \
    {source_labels: [tilde], regex: 'null', target_label: mismatch, replacement: x}, \
    {source_labels: [word], regex: null, target_label: null_and_value, replacement: x}, \
    {source_labels: [absent], regex: ~, target_label: null_and_empty, replacement: x}, \
    {source_labels: [word, tilde], separator: null, target_label: null_separator}, \
    {source_labels: [word], replacement: null, target_label: null_replacement}, \
    {source_labels: [word, tilde], target_label: default_regex}]";

#[test]
fn quoted_and_unquoted_null_values_match_prometheus() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config =
        format!("limits: {{inline: {{tenants: {{ours: {{write_relabel_configs: {RULES}}}}}}}}}\n");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let config = format!(
        "remote_write: [{{url: '{}', write_relabel_configs: {RULES}, \
         queue_config: {{batch_send_deadline: 100ms}}}}]",
        varve.url("/tenant/theirs/api/v1/write")
    );
    let Some(sender) = Prometheus::start("sender", dir.path(), &config, "") else { return };
    let relabeled = |write_url: String, tenant: &str| {
        wait_for("the series arrives", Duration::from_secs(60), || {
            let labels = [("__name__", "m"), ("word", "null"), ("tilde", "~")];
            send(&write_url, tenant, body(vec![series(&labels, &[(SystemClock.now_ms(), 1.0)])]));
            let url = varve.url(&format!("/tenant/{tenant}/api/v1/series"));
            http::get(&url, &[("match[]", "m")]).json()["data"].get(0).cloned()
        })
    };
    assert_eq!(relabeled(varve.write_url(), "ours"), relabeled(sender.write_url(), "theirs"));
}
