//! Tests the Alertmanagers in the per-tenant limits: routing, credentials, isolation and reloads.

use std::net::TcpListener;

use varve_tests::alertmanager::Receiver;
use varve_tests::client::Client;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::setup::{TIMEOUT, notified, write_rules};
use crate::BINARY;

#[test]
fn each_tenant_sends_only_to_its_own_alertmanagers() {
    let temporary = tempfile::tempdir().expect("create a directory");
    let dir = temporary.path();
    let [shared, first, second] = [(); 3].map(|()| Receiver::start());
    // This server accepts connections and never responds.
    let stalled = TcpListener::bind("127.0.0.1:0").expect("listen");
    let stalled = stalled.local_addr().expect("get the address").to_string();
    let rule_files = ["stalled", "own", "plain"].map(|tenant| {
        write_rules(dir, tenant, &[("g", &[&format!("{{alert: {tenant}, expr: vector(1)}}")])]);
        format!("{{path: '{}/{tenant}.rules', tenant: {tenant}}}", dir.display())
    });
    let (file, token) = (dir.join("limits.yaml"), dir.join("token"));
    let set_limits = |address: &str, settings: &str| {
        let limits = format!(
            "tenants:\n  plain: {{max_series: 1000}}\n  \
             stalled: {{alertmanagers: [{{timeout: 1h, static_configs: [{{targets: ['{stalled}']}}]}}]}}\n  \
             own: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}], {settings}}}]}}\n"
        );
        std::fs::write(dir.join("new"), limits).expect("write the limits");
        std::fs::rename(dir.join("new"), &file).expect("rename the limits");
    };
    set_limits(first.address(), "");
    let config = format!(
        "limits: {{file: '{}'}}\nruler: {{rule_files: [{}], evaluation_interval: 1s, \
         resend_delay: 1s, alerting: {{alertmanagers: [{{authorization: {{credentials: global}}, \
         static_configs: [{{targets: ['{}']}}]}}]}}}}\n",
        file.display(),
        rule_files.join(", "),
        shared.address()
    );
    let varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    let wait_for_resends = |receiver: &Receiver| {
        wait_for("the alert is resent", TIMEOUT, || (receiver.alerts().len() >= 2).then_some(()));
    };
    wait_for_resends(&shared);
    wait_for_resends(&first);
    for (tenant, address) in [("own", first.address()), ("plain", shared.address())] {
        let response = Client::new(tenant, TIMEOUT).get(&varve.url("/api/v1/alertmanagers"), &[]);
        let expected = serde_json::json!([{"url": format!("http://{address}/api/v2/alerts")}]);
        assert_eq!(response.json()["data"]["activeAlertmanagers"], expected, "{tenant}");
    }

    // While the tenant's token is missing, its alerts are sent to no Alertmanager.
    let authorization = format!("authorization: {{credentials_file: '{}'}}", token.display());
    set_limits(second.address(), &authorization);
    wait_for("the status reports the missing token", TIMEOUT, || {
        varve.cluster(&["status"]).ok().filter(|output| output.contains(second.address()))
    });
    std::fs::write(dir.join("new"), "secret").expect("write the token");
    std::fs::rename(dir.join("new"), &token).expect("rename the token");
    wait_for_resends(&second);

    assert_eq!(notified(&shared, "firing", "alertname"), ["plain"]);
    assert_eq!(notified(&first, "firing", "alertname"), ["own"]);
    assert_eq!(notified(&second, "firing", "alertname"), ["own"]);
    assert_eq!(shared.credentials(), ["Bearer global"]);
    assert_eq!(first.credentials(), [""; 0]);
    assert_eq!(second.credentials(), ["Bearer secret"]);
}
