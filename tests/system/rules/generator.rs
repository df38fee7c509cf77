//! Generates synthetic metrics of a Kubernetes cluster. Each series has its own deterministic
//! values, which change every few minutes.

use varve_tests::remote_write::series;
use varve_wire::prompb::v1::TimeSeries;

/// Interval between samples, in milliseconds.
pub(super) const STEP: i64 = 30_000;

/// Metric names and their dimensions. A metric has one series per combination of dimension values.
/// A leading `+` marks a counter.
const METRICS: &[(&str, &[&str])] = &[
    ("up", &["target"]),
    ("scrape_samples_scraped", &["target"]),
    ("+process_cpu_seconds_total", &["target"]),
    ("process_start_time_seconds", &["target"]),
    ("+node_cpu_seconds_total", &["node_target", "cpu", "mode"]),
    ("node_load1", &["node_target"]),
    ("node_memory_available_bytes", &["node_target"]),
    ("node_memory_total_bytes", &["node_target"]),
    ("+node_vmstat_pgmajfault", &["node_target"]),
    ("+node_disk_io_seconds_total", &["node_target", "device"]),
    ("+node_network_receive_bytes_total", &["node_target", "device"]),
    ("+node_network_transmit_bytes_total", &["node_target", "device"]),
    ("node_filesystem_available_bytes", &["node_target"]),
    ("node_filesystem_readonly", &["node_target"]),
    ("node_timex_offset_seconds", &["node_target"]),
    ("+container_cpu_usage_seconds_total", &["pod", "container"]),
    ("container_memory_working_set_bytes", &["pod", "container"]),
    ("+container_cpu_cfs_throttled_periods_total", &["pod", "container"]),
    ("+container_cpu_cfs_periods_total", &["pod", "container"]),
    ("kube_pod_info", &["pod_on_node"]),
    ("kube_pod_owner", &["pod_owner"]),
    ("kube_pod_status_phase", &["pod", "phase"]),
    ("kube_pod_container_resource_requests", &["pod", "container", "resource"]),
    ("+kube_pod_container_status_restarts_total", &["pod", "container"]),
    ("kube_pod_container_status_waiting", &["pod", "container"]),
    ("kube_node_allocatable", &["node_name", "resource"]),
    ("kube_deployment_spec_replicas", &["deployment"]),
    ("kube_deployment_status_replicas_available", &["deployment"]),
    ("kube_deployment_status_replicas_updated", &["deployment"]),
    ("kube_deployment_status_observed_generation", &["deployment"]),
    ("kube_deployment_metadata_generation", &["deployment"]),
    ("kube_statefulset_replicas", &["statefulset"]),
    ("kube_statefulset_status_replicas_updated", &["statefulset"]),
    ("kube_statefulset_status_current_revision", &["statefulset", "revision"]),
    ("kube_job_status_start_time", &["job_name"]),
    ("kube_job_status_active", &["job_name"]),
    ("kube_hpa_status_current_replicas", &["deployment"]),
    ("kube_hpa_spec_max_replicas", &["deployment"]),
    ("kube_resourcequota", &["quota", "type"]),
    ("+apiserver_request_total", &["api", "code", "verb"]),
    ("+apiserver_request_duration_seconds_bucket", &["api", "verb", "le"]),
    ("+apiserver_request_duration_seconds_count", &["api", "verb"]),
    ("+apiserver_client_certificate_expiration_seconds_bucket", &["api", "le"]),
    ("+apiserver_client_certificate_expiration_seconds_count", &["api"]),
];

/// Returns the values of a dimension. Each value consists of one or more labels.
fn values(dimension: &str) -> Vec<Vec<(&'static str, String)>> {
    let one = |name: &'static str, values: &[&str]| -> Vec<Vec<(&'static str, String)>> {
        values.iter().map(|value| vec![(name, (*value).to_owned())]).collect()
    };
    let with = |labels: &[(&'static str, &str)]| -> Vec<(&'static str, String)> {
        labels.iter().map(|(name, value)| (*name, (*value).to_owned())).collect()
    };
    let nodes = ["n1:9100", "n2:9100", "n3:9100"];
    let pods =
        [("shop", "cart-5d-a"), ("shop", "cart-5d-b"), ("shop", "pay-7f-c"), ("mon", "db-0")];
    match dimension {
        "node_target" => nodes.map(|node| with(&[("instance", node), ("job", "node")])).into(),
        "target" => {
            let mut targets = values("node_target");
            let labels_to_add =
                [("k1:10250", "kubelet"), ("k2:10250", "kubelet"), ("a:443", "apiserver")];
            targets.extend(labels_to_add.map(|(i, job)| {
                with(&[("instance", i), ("job", job), ("namespace", "kube-system")])
            }));
            targets
        }
        "api" => vec![with(&[("instance", "a:443"), ("job", "apiserver")])],
        "node_name" => one("node", &["n1", "n2", "n3"]),
        "pod" => pods.map(|(ns, pod)| with(&[("namespace", ns), ("pod", pod)])).into(),
        "pod_on_node" => {
            let on = |(i, (ns, pod)): (usize, &(&str, &str))| {
                with(&[("namespace", ns), ("pod", pod), ("node", ["n1", "n2", "n3"][i % 3])])
            };
            pods.iter().enumerate().map(on).collect()
        }
        "pod_owner" => {
            let owned = |(ns, pod): &(&str, &str)| {
                let (owner, _) = pod.rsplit_once('-').unwrap_or((pod, ""));
                let kind = if *ns == "mon" { "StatefulSet" } else { "ReplicaSet" };
                with(&[
                    ("namespace", ns),
                    ("pod", pod),
                    ("owner_kind", kind),
                    ("owner_name", owner),
                ])
            };
            pods.iter().map(owned).collect()
        }
        "cpu" => one("cpu", &["0", "1"]),
        "mode" => one("mode", &["idle", "iowait", "user"]),
        "device" => one("device", &["eth0", "lo"]),
        "container" => one("container", &["main", "sidecar"]),
        "phase" => one("phase", &["Pending", "Running", "Unknown"]),
        "resource" => one("resource", &["cpu", "memory"]),
        "deployment" => one("deployment", &["cart", "pay"]),
        "statefulset" => one("statefulset", &["db"]),
        "revision" => one("revision", &["a", "b"]),
        "job_name" => one("job_name", &["backup", "report"]),
        "quota" => one("namespace", &["shop", "mon"]),
        "type" => one("type", &["used", "hard"]),
        "code" => one("code", &["200", "404", "500"]),
        "verb" => one("verb", &["GET", "POST"]),
        "le" => one("le", &["0.1", "1", "10", "+Inf"]),
        other => panic!("no such dimension: {other}"),
    }
}

/// Returns a deterministic hash of `text` and `tick`.
fn hash_at(text: &str, tick: i64) -> u64 {
    let seed = text.bytes().fold(1_469_598_103_934_665_603_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(1_099_511_628_211)
    });
    let mixed = (seed ^ tick.unsigned_abs()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed >> 29) ^ (mixed >> 7)
}

/// Returns the value of a gauge series at a tick.
fn value(name: &str, series: &str, tick: i64) -> f64 {
    // `era` is a pseudorandom number that changes every nine ticks (4.5 minutes).
    let era = hash_at(series, tick / 9);
    match name {
        "up" => f64::from(!era.is_multiple_of(4)),
        _ if name.starts_with("kube_pod_status") || name.contains("_waiting") => {
            f64::from(era.is_multiple_of(3))
        }
        _ if name.contains("replicas") || name.contains("generation") => (1 + era % 2) as f64,
        _ if name.contains("memory_total") => 1_000.0,
        _ if name.contains("node_timex") => (era % 100) as f64 / 1_000.0,
        _ if name.contains("start_time") => 1_699_999_000.0 + (hash_at(series, 0) % 900) as f64,
        _ if name.contains("requests") || name.contains("owner") || name.contains("info") => {
            (1 + hash_at(series, 0) % 3) as f64
        }
        _ => (era % 900) as f64 + (tick % 9) as f64 / 8.0,
    }
}

/// Returns a cluster's samples for `ticks`, as one write request per tick. Adds `extra_labels` to
/// every series.
pub(super) fn requests(
    cluster: &str,
    extra_labels: &[(&str, &str)],
    ticks: std::ops::Range<i64>,
) -> Vec<Vec<TimeSeries>> {
    let mut all = Vec::new();
    for (name, dimensions) in METRICS {
        let mut sets = vec![Vec::new()];
        for dimension in *dimensions {
            let dimension_values = values(dimension);
            let with = |set: &Vec<(&'static str, String)>| {
                let set = set.clone();
                dimension_values
                    .iter()
                    .map(move |labels_to_add| [set.clone(), labels_to_add.clone()].concat())
                    .collect::<Vec<_>>()
            };
            sets = sets.iter().flat_map(with).collect();
        }
        all.extend(sets.into_iter().map(|set| (*name, set)));
    }
    let mut totals = vec![0.0; all.len()];
    let mut requests = Vec::new();
    for tick in ticks {
        let mut request = Vec::new();
        for ((name, set), total) in all.iter().zip(&mut totals) {
            let key = format!("{cluster} {name} {set:?}");
            let plain = name.trim_start_matches('+');
            let sample = match *name == plain {
                true => value(name, &key, tick),
                false => {
                    // Simulate process restarts, which reset counters.
                    *total = if hash_at(&key, tick).is_multiple_of(97) { 0.0 } else { *total };
                    *total += (hash_at(&key, tick / 9) % 40) as f64 / 4.0;
                    *total
                }
            };
            // Some series disappear for a while.
            if hash_at(&key, tick / 20).is_multiple_of(23) {
                continue;
            }
            let mut labels = vec![("__name__", plain)];
            labels.extend(set.iter().map(|(name, value)| (*name, value.as_str())));
            labels.extend(extra_labels);
            request.push(series(&labels, &[(tick * STEP, sample)]));
        }
        requests.push(request);
    }
    requests
}
