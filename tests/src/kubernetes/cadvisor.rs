//! Simulated cAdvisor metrics: the resource usage of each container on a node.

use super::cluster::{Node, Pod, pods};
use super::page::{Labels, Page, counter_value, gauge_value, hash_fraction};

/// Renders the cAdvisor metrics of `node` at `seconds` after the cluster's start.
pub(super) fn page(node: &Node, seconds: f64) -> String {
    let mut page = Page::default();
    let pods: Vec<Pod> = pods(seconds).into_iter().filter(|p| p.node.name == node.name).collect();
    containers(&mut page, &pods, seconds);
    networks(&mut page, &pods, seconds);
    let root: Labels<'_> = &[("id", "/")];
    page.family("machine_cpu_cores", "gauge").sample(&[], 8.0);
    page.family("machine_memory_bytes", "gauge").sample(&[], 32.0 * 1024.0 * 1024.0 * 1024.0);
    page.family("container_last_seen", "gauge").sample(&[root], 1_764_000_000.0 + seconds.floor());
    page.finish()
}

fn containers(page: &mut Page, pods: &[Pod], seconds: f64) {
    let cores = |pod: &Pod, c: &str| {
        pod.workload.cores * (0.3 + 0.9 * hash_fraction(&format!("{}{c}", pod.name)))
    };
    let name = |pod: &Pod, c: &str| format!("{}/{c}", pod.name);
    let bytes = |pod: &Pod, c: &str, fraction: f64| {
        (gauge_value(&name(pod, c), pod.workload.bytes * fraction, seconds) / 4096.0).floor()
            * 4096.0
    };
    let uptime = |pod: &Pod, c: &str| pod.uptime(c, seconds);

    page.family("container_cpu_usage_seconds_total", "counter");
    container_samples(page, pods, &[("cpu", "total")], |p, c| {
        counter_value(&name(p, c), cores(p, c), uptime(p, c))
    });
    page.family("container_cpu_cfs_periods_total", "counter");
    container_samples(page, pods, &[], |p, c| (10.0 * uptime(p, c)).floor());
    page.family("container_cpu_cfs_throttled_periods_total", "counter");
    container_samples(page, pods, &[], |p, c| {
        (10.0 * hash_fraction(&name(p, c)).powi(2) * uptime(p, c)).floor()
    });
    page.family("container_spec_cpu_quota", "gauge");
    container_samples(page, pods, &[], |p, _| p.workload.cores * 200_000.0);
    page.family("container_spec_memory_limit_bytes", "gauge");
    container_samples(page, pods, &[], |p, _| p.workload.bytes * 2.0);
    for (family, fraction) in [
        ("container_memory_working_set_bytes", 0.8),
        ("container_memory_rss", 0.6),
        ("container_memory_cache", 0.3),
        ("container_memory_usage_bytes", 1.1),
        ("container_memory_swap", 0.0),
    ] {
        page.family(family, "gauge");
        container_samples(page, pods, &[], |p, c| bytes(p, c, fraction));
    }
    for (family, rate) in [
        ("container_fs_reads_total", 4.0),
        ("container_fs_writes_total", 7.0),
        ("container_fs_reads_bytes_total", 60_000.0),
        ("container_fs_writes_bytes_total", 150_000.0),
    ] {
        page.family(family, "counter");
        container_samples(page, pods, &[("device", "/dev/sda")], |p, c| {
            counter_value(&name(p, c), rate * (0.2 + hash_fraction(&name(p, c))), uptime(p, c))
                .floor()
        });
    }
    page.family("container_start_time_seconds", "gauge");
    container_samples(page, pods, &[], |p, _| 1_763_900_000.0 + p.start_time);
}

/// Writes one sample per container, and one per pod with the sum of its containers.
fn container_samples(
    page: &mut Page,
    pods: &[Pod],
    extra_labels: Labels<'_>,
    value: impl Fn(&Pod, &str) -> f64,
) {
    for pod in pods {
        let pod_labels = [("namespace", pod.workload.namespace), ("pod", &*pod.name)];
        for container in pod.workload.containers {
            let id = format!("/kubepods/pod{}/{container}", pod.uid);
            let container_labels =
                [("container", *container), ("id", &id), ("image", "registry.example/app:1.4")];
            page.sample(&[&pod_labels, &container_labels, extra_labels], value(pod, container));
        }
        let id = format!("/kubepods/pod{}", pod.uid);
        let all = pod.workload.containers.iter().map(|c| value(pod, c)).sum();
        page.sample(
            &[&pod_labels, &[("container", ""), ("id", &id), ("image", "")], extra_labels],
            all,
        );
    }
}

fn networks(page: &mut Page, pods: &[Pod], seconds: f64) {
    for (family, rate) in [
        ("container_network_receive_bytes_total", 20_000.0),
        ("container_network_transmit_bytes_total", 35_000.0),
        ("container_network_receive_packets_total", 40.0),
        ("container_network_transmit_packets_total", 55.0),
        ("container_network_receive_packets_dropped_total", 0.1),
        ("container_network_transmit_packets_dropped_total", 0.05),
    ] {
        page.family(family, "counter");
        for pod in pods {
            let id = format!("/kubepods/pod{}", pod.uid);
            let labels = [
                ("namespace", pod.workload.namespace),
                ("pod", &*pod.name),
                ("interface", "eth0"),
                ("id", &id),
            ];
            let rate = rate * (0.2 + hash_fraction(&pod.name));
            page.sample(
                &[&labels],
                counter_value(&pod.name, rate, seconds - pod.start_time).floor(),
            );
        }
    }
}
