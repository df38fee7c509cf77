"""The examples for Varve's own chart, each installed and upgraded under a writer."""

import json
import re
import secrets

from case import URL, Case, ask, get, kubectl, pods, query, secret
from cluster.certificates import AUTHORITY, issue
from cluster.host import until

NEXT = {"tag": "next"}


class Examples(Case):
    def test_trial(self):
        self.install("varve-trial.yaml", resources={"limits": {"memory": "512Mi"}})
        writer = self.write()
        self.assertEqual(ask("GET", URL).status_code, 200)
        with self.assertRaisesRegex(RuntimeError, "not found"):
            self.kubelet.execute("varve-0", "sh")
        ask("POST", f"{URL}/api/v1/admin/ship").raise_for_status()
        small = self.bound()

        self.install("varve-trial.yaml", resources={"limits": {"memory": "2Gi"}})
        self.assertGreater(self.bound(), 4 * small)
        # The only pod was away.
        self.check(writer, longest_wait=60)

    def test_roles(self):
        examples = ("varve.yaml", "varve-roles.yaml")
        self.install(*examples)
        until("autoscalers have added pods", lambda: len(pods()) == 8)
        self.settled(8)
        sources = get("configmap", "varve-datasources")["data"]["varve.yaml"]
        [grafana] = set(re.findall(r"url: (\S+)", sources))
        writer = self.write(URL, grafana)
        ask("POST", f"{URL}/api/v1/admin/ship").raise_for_status()

        self.install_prometheus("kube-prometheus-stack.yaml", replicas=1)
        until("each pod is scraped once", lambda: query('sum(up{job="varve"}) == 8', grafana))

        before = pods()
        self.install(*examples, image=NEXT)
        until("all pods are new", lambda: len(set(pods().values()) & set(before.values())) == 1)
        self.check(writer)

    def test_logins(self):
        examples, url = ("varve.yaml", "varve-logins.yaml"), URL.replace("http:", "https:")
        tokens = {
            name: secrets.token_hex(16) for name in ("operator", "scraper", "sender", "grafana")
        }
        files = "/etc/varve-secrets/varve-tls"
        tls = {"cert_file": f"{files}/tls.crt", "key_file": f"{files}/tls.key"}
        web = {"web.yml": json.dumps({"tls_server_config": tls})}
        secret("varve-logins", **tokens, **web)
        self.certify()
        self.install(*examples)
        self.settled(3)
        writer = self.write(url, url, tokens["operator"])

        def status(path, who=None):
            return ask("GET", f"{url}{path}", tokens.get(who)).status_code

        asked = "/api/v1/query?query=1"
        self.assertEqual([status("/"), status(asked), status(asked, "sender")], [200, 401, 403])
        self.assertEqual([status(asked, "grafana"), status("/config", "grafana")], [200, 403])
        for token in tokens.values():
            self.assertNotIn(token, kubectl("get", "configmaps,pods", "-o", "json"))

        write = {
            "url": f"{url}/api/v1/write",
            "authorization": {"credentials": {"name": "varve-logins", "key": "sender"}},
            "tlsConfig": {"ca": {"secret": {"name": "varve-tls", "key": "ca.crt"}}},
        }
        self.install_prometheus("kube-prometheus-stack.yaml", replicas=1, remoteWrite=[write])
        until(
            "Prometheus scrapes and writes", lambda: query("sum(up) == 3", url, tokens["grafana"])
        )

        tokens["former"], tokens["grafana"] = tokens["grafana"], secrets.token_hex(16)
        secret("varve-logins", **tokens, **web)
        until(
            "a new token counts",
            lambda: (status(asked, "former"), status(asked, "grafana")) == (401, 200),
        )

        # Pods with the new certificate meet those that have begun with the old one.
        self.certify()
        self.install(*examples, image=NEXT)
        self.settled(3)
        self.check(writer)

    def certify(self):
        certificate, key = issue("varve", "DNS:varve.monitoring.svc", "DNS:localhost")
        files = {"tls.crt": certificate, "tls.key": key, "ca.crt": AUTHORITY}
        secret("varve-tls", **{name: path.read_text() for name, path in files.items()})

    def bound(self):
        """How many bytes a query may take."""
        config = ask("GET", f"{URL}/config").text
        number, unit = re.search(r"max_memory_per_query: \W?(\d+)([KMG]?)", config).groups()
        return int(number) << {"": 0, "K": 10, "M": 20, "G": 30}[unit]
