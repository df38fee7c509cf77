"""Tests the kube-prometheus-stack examples, in which a Prometheus HA pair writes to Varve."""

import re
import time

from case import URL, ChartTestCase, apply_secret, get, kubectl, query, request
from cluster.host import REPOSITORY, wait_until


def prometheus_url(number):
    pod = f"prometheus-stack-{number}"
    address = wait_until(f"{pod} is running", lambda: get("pod", pod)["status"].get("podIP"))
    return f"http://{address}:9090"


class Prometheus(ChartTestCase):
    def test_ha_pair_is_deduplicated_without_gaps(self):
        self.install()
        self.install_prometheus("kube-prometheus-stack.yaml")
        for number in (0, 1):
            self.wait_for_chart_alerts(prometheus_url(number))
        self.verify_rule_results()
        wait_until(
            "both replicas write", lambda: query("sum(varve_head_deduplicated_samples_total) > 0")
        )

        # Restart both replicas in turn, so that the replica whose samples are stored fails once.
        for number in (0, 1):
            kubectl("delete", "pod", f"prometheus-stack-{number}")
            wait_until(
                "Prometheus scrapes again",
                lambda n=number: len(query("up == 1", prometheus_url(n))) == 3,
            )
            time.sleep(20)

        stored = query('up{job="varve"}[1h]')
        scraped = sorted(series["metric"]["pod"] for series in stored)
        self.assertEqual(scraped, ["varve-0", "varve-1", "varve-2"])
        for series in stored:
            self.assertEqual(series["metric"]["cluster"], "eu-1")
            self.assertNotIn("prometheus_replica", series["metric"])
            timestamps = [sample[0] for sample in series["values"]]
            steps = [
                later - earlier
                for earlier, later in zip(timestamps, timestamps[1:] + [time.time()])
            ]
            # Expect one sample per 5 s scrape interval, without gaps.
            self.assertAlmostEqual(
                len(timestamps), (timestamps[-1] - timestamps[0]) / 5 + 1, delta=2, msg=steps
            )
            self.assertLess(max(steps), 15, steps)

    def test_remote_write_works_with_a_thanos_sidecar(self):
        self.install("varve-trial.yaml")
        store = "{type: FILESYSTEM, config: {directory: /prometheus/bucket}}"
        apply_secret("thanos-objstore", **{"objstore.yml": store})
        self.install_prometheus("kube-prometheus-stack-thanos.yaml")
        self.verify_rule_results(pod_count=1)
        sidecar = prometheus_url(0).replace(":9090", ":10902")
        wait_until("the sidecar is ready", lambda: request("GET", f"{sidecar}/-/ready").ok)

    def test_sidecar_repairs_dropped_requests(self):
        self.install("varve-trial.yaml")
        examples = ("kube-prometheus-stack.yaml", "kube-prometheus-stack-repair.yaml")
        self.install_prometheus(*examples, replicas=1)
        wait_until("Varve has several scrapes", lambda: query("count_over_time(up[1h]) > 6"))

        # Prometheus drops the requests that get the status 429.
        limit = {"ingestion_rate": 1, "ingestion_burst": 1, "rate_limit_status_code": 429}
        self.install("varve-trial.yaml", limits={"defaults": limit})
        wait_until("samples are lost", lambda: query("time() - timestamp(up) > 60"))
        lost = f"sum(count_over_time(up[2m] @ {time.time():.0f}))"
        self.install("varve-trial.yaml")

        def count(url):
            return query(lost, url)[0]["value"][1]

        scraped = count(prometheus_url(0))
        self.assertNotEqual(count(URL), scraped)
        wait_until("the gap is repaired", lambda: count(URL) == scraped, seconds=420)

    def wait_for_chart_alerts(self, url):
        alerts = (REPOSITORY / "charts/varve/alerts.yaml").read_text()
        # The chart omits this alert unless backups are enabled.
        chart_alerts = set(re.findall(r"alert: (\w+)", alerts)) - {"VarveBackupTooOld"}

        def healthy_rules():
            groups = request("GET", f"{url}/api/v1/rules").json()["data"]["groups"]
            return {r["name"] for group in groups for r in group["rules"] if r["health"] == "ok"}

        wait_until(
            "Prometheus evaluates the chart's alerts", lambda: healthy_rules() >= chart_alerts
        )

    def verify_rule_results(self, pod_count=3):
        """Checks recorded series and alerts at the URL of the example's Grafana data source."""
        url = f"{URL}/prometheus"
        recorded = f'job:up:sum{{job="varve", cluster="eu-1"}} == {pod_count}'
        wait_until("the recorded series is stored", lambda: query(recorded, url))
        # Prometheus writes no ALERTS samples until it has restored the state of its alerts, which
        # happens after the first evaluations (rules/alerting.go).
        firing = wait_until("an alert is stored", lambda: query('ALERTS{alertstate="firing"}', url))
        self.assertEqual([series["metric"]["alertname"] for series in firing], ["Watchdog"])
