"""The examples for kube-prometheus-stack: the Operator's pair of Prometheus servers and Varve."""

import re
import time

from case import URL, Case, ask, get, kubectl, query, secret
from cluster.host import REPOSITORY, until


def server(number):
    pod = f"prometheus-stack-{number}"
    address = until(f"{pod} runs", lambda: get("pod", pod)["status"].get("podIP"))
    return f"http://{address}:9090"


class Prometheus(Case):
    def test_a_pair_is_stored_once(self):
        self.install()
        self.install_prometheus("kube-prometheus-stack.yaml")
        for number in (0, 1):
            self.evaluates_our_alerts(server(number))
        self.results_arrive()
        until("both write", lambda: query("sum(varve_head_copies_total) > 0"))

        # The one whose samples were taken is away at some time.
        for number in (0, 1):
            kubectl("delete", "pod", f"prometheus-stack-{number}")
            until("it scrapes again", lambda n=number: len(query("up == 1", server(n))) == 3)
            time.sleep(20)

        stored = query('up{job="varve"}[1h]')
        scraped = sorted(series["metric"]["pod"] for series in stored)
        self.assertEqual(scraped, ["varve-0", "varve-1", "varve-2"])
        for series in stored:
            self.assertEqual(series["metric"]["cluster"], "eu-1")
            self.assertNotIn("prometheus_replica", series["metric"])
            at = [sample[0] for sample in series["values"]]
            steps = [later - earlier for earlier, later in zip(at, at[1:] + [time.time()])]
            # One sample for each scrape of five seconds, and no gap.
            self.assertAlmostEqual(len(at), (at[-1] - at[0]) / 5 + 1, delta=2, msg=steps)
            self.assertLess(max(steps), 15, steps)

    def test_beside_a_thanos_sidecar(self):
        self.install("varve-trial.yaml")
        store = "{type: FILESYSTEM, config: {directory: /prometheus/bucket}}"
        secret("thanos-objstore", **{"objstore.yml": store})
        self.install_prometheus("kube-prometheus-stack-thanos.yaml")
        self.results_arrive(pods=1)
        sidecar = server(0).replace(":9090", ":10902")
        until("the sidecar is ready", lambda: ask("GET", f"{sidecar}/-/ready").ok)

    def evaluates_our_alerts(self, url):
        alerts = (REPOSITORY / "charts/varve/alerts.yaml").read_text()
        ours = set(re.findall(r"alert: (\w+)", alerts))

        def sound():
            groups = ask("GET", f"{url}/api/v1/rules").json()["data"]["groups"]
            return {r["name"] for group in groups for r in group["rules"] if r["health"] == "ok"}

        until("it evaluates the chart's alerts", lambda: sound() >= ours)

    def results_arrive(self, pods=3):
        """Asks where Grafana's data source of the example does."""
        url = f"{URL}/prometheus"
        recorded = f'job:up:sum{{job="varve", cluster="eu-1"}} == {pods}'
        until("what rules record arrives", lambda: query(recorded, url))
        firing = query('ALERTS{alertstate="firing"}', url)
        self.assertEqual([series["metric"]["alertname"] for series in firing], ["Watchdog"])
