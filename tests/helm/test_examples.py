"""Installs and upgrades the Varve chart's examples under write and query load."""

import functools
import json
import re
import secrets

from case import URL, ChartTestCase, apply_secret, get, kubectl, pod_uids, query, request
from cluster.certificates import CA_CERT, issue
from cluster.host import wait_until

NEXT_IMAGE = {"tag": "next"}


class Examples(ChartTestCase):
    def test_trial_scales_query_memory_with_the_pod_limit(self):
        trial = functools.partial(
            self.install, "varve-trial.yaml", config={"server": {"remote_admin": True}}
        )
        trial(resources={"limits": {"memory": "512Mi"}})
        writer = self.start_writer()
        self.assertEqual(request("GET", URL).status_code, 200)
        with self.assertRaisesRegex(RuntimeError, "not found"):
            self.kubelet.execute("varve-0", "sh")
        request("POST", f"{URL}/api/v1/admin/ship").raise_for_status()
        initial_limit = self.query_memory_limit()

        trial(resources={"limits": {"memory": "2Gi"}})
        self.assertGreater(self.query_memory_limit(), 4 * initial_limit)
        # The only pod was unavailable while it restarted.
        self.verify(writer, longest_wait=60)

    def test_separate_roles_upgrade_without_data_loss(self):
        examples = ("varve.yaml", "varve-roles.yaml")
        self.install(*examples)
        wait_until("autoscalers have added pods", lambda: len(pod_uids()) == 8)
        self.wait_for_healthy_cluster(8)
        sources = get("configmap", "varve-datasources")["data"]["varve.yaml"]
        [grafana_url] = set(re.findall(r"url: (\S+)", sources))
        writer = self.start_writer(URL, grafana_url)
        request("POST", f"{URL}/api/v1/admin/ship").raise_for_status()

        self.install_prometheus("kube-prometheus-stack.yaml", replicas=1)
        wait_until(
            "each pod is scraped once", lambda: query('sum(up{job="varve"}) == 8', grafana_url)
        )

        before = pod_uids()
        self.install(*examples, image=NEXT_IMAGE)
        wait_until(
            "all Varve pods are replaced",
            lambda: len(set(pod_uids().values()) & set(before.values())) == 1,
        )
        self.verify(writer)

    def test_logins_enforce_permissions_and_rotate_credentials(self):
        examples, url = ("varve.yaml", "varve-logins.yaml"), URL.replace("http:", "https:")
        tokens = {
            name: secrets.token_hex(16) for name in ("operator", "scraper", "sender", "grafana")
        }
        files = "/etc/varve-secrets/varve-tls"
        tls = {"cert_file": f"{files}/tls.crt", "key_file": f"{files}/tls.key"}
        web = {"web.yml": json.dumps({"tls_server_config": tls})}
        apply_secret("varve-logins", **tokens, **web)
        self.issue_certificate()
        self.install(*examples)
        self.wait_for_healthy_cluster(3)
        writer = self.start_writer(url, url, tokens["operator"])

        def status(path, user=None):
            return request("GET", f"{url}{path}", tokens.get(user)).status_code

        query_path = "/api/v1/query?query=1"
        self.assertEqual(
            [status("/"), status(query_path), status(query_path, "sender")], [200, 401, 403]
        )
        self.assertEqual([status(query_path, "grafana"), status("/config", "grafana")], [200, 403])
        for token in tokens.values():
            self.assertNotIn(token, kubectl("get", "configmaps,pods", "-o", "json"))

        remote_write = {
            "url": f"{url}/api/v1/write",
            "authorization": {"credentials": {"name": "varve-logins", "key": "sender"}},
            "tlsConfig": {"ca": {"secret": {"name": "varve-tls", "key": "ca.crt"}}},
        }
        self.install_prometheus(
            "kube-prometheus-stack.yaml", replicas=1, remoteWrite=[remote_write]
        )
        wait_until(
            "Prometheus scrapes and writes", lambda: query("sum(up) == 3", url, tokens["grafana"])
        )

        tokens["former"], tokens["grafana"] = tokens["grafana"], secrets.token_hex(16)
        apply_secret("varve-logins", **tokens, **web)
        wait_until(
            "the new token replaces the old token",
            lambda: (status(query_path, "former"), status(query_path, "grafana")) == (401, 200),
        )

        # During the rollout, pods with the new certificate connect to pods that were started with
        # the old certificate.
        self.issue_certificate()
        self.install(*examples, image=NEXT_IMAGE)
        self.wait_for_healthy_cluster(3)
        self.verify(writer)

    def issue_certificate(self):
        certificate, key = issue("varve", "DNS:varve.monitoring.svc", "DNS:localhost")
        files = {"tls.crt": certificate, "tls.key": key, "ca.crt": CA_CERT}
        apply_secret("varve-tls", **{name: path.read_text() for name, path in files.items()})

    def query_memory_limit(self):
        """Returns `querier.reads.max_memory_per_query` in bytes."""
        config = request("GET", f"{URL}/config").text
        number, unit = re.search(r"max_memory_per_query: \W?(\d+)([KMG]?)", config).groups()
        return int(number) << {"": 0, "K": 10, "M": 20, "G": 30}[unit]
