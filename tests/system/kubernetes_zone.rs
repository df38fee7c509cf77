//! Tests that a process reads its zone from a real API server, with the Helm chart's permissions.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;
use varve_tests::api_server::ApiServer;
use varve_tests::process::wait_for;
use varve_tests::varve::{Varve, status};

use crate::BINARY;

fn zone(varve: &Varve) -> String {
    status(varve).expect("get the cluster status").nodes[0].zone.clone()
}

#[test]
fn zone_is_read_from_the_node_and_survives_an_outage_of_the_api_server() {
    let temporary = tempfile::tempdir().expect("create a directory");
    let (dir, token_file) = (temporary.path(), temporary.path().join("token"));
    let Some(mut api) = ApiServer::start(dir) else { return };
    api.apply("/api/v1/namespaces/monitoring", &json!({"apiVersion": "v1", "kind": "Namespace"}));
    api.install_chart(
        "monitoring",
        "{replicas: 1, zoneFromNode: true, defaultRules: {create: false}}",
    );
    let metadata = json!({"labels": {"topology.kubernetes.io/zone": "eu-1a"}});
    api.apply(
        "/api/v1/nodes/first",
        &json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata}),
    );
    let path = "/api/v1/namespaces/monitoring/serviceaccounts/varve/token";
    let response = api.call(Method::POST, path, Some(&json!({})));
    let token = response["status"]["token"].as_str().expect("a token");
    std::fs::write(&token_file, token).expect("write the token");

    let access = json!({"api_server": api.url, "ca_file": api.ca_file, "token_file": token_file});
    // The rules may come from another Kubernetes cluster, which does not have this node.
    let ruler = json!({"kubernetes": {"api_server": "https://rules.invalid"}});
    let config = json!({"zone_lookup": access, "ruler": ruler}).to_string();
    let varve = Varve::new(BINARY, "varve", dir).config(&config);
    let mut varve = varve.env("VARVE_ZONE_FROM_NODE", "first").started();
    assert_eq!(zone(&varve), "eu-1a");

    api.kill();
    varve.kill();
    varve.start();
    assert_eq!(zone(&varve), "eu-1a");

    varve.kill();
    varve.set_env("VARVE_ZONE_FROM_NODE", "second");
    varve.launch();
    wait_for("the process exits", Duration::from_secs(60), || {
        varve.process().has_exited().then_some(())
    });
    let output = varve.process().output();
    assert!(output.contains("failed to read the zone of Kubernetes node second"), "{output}");
}
