"""Starts the real programs of Kubernetes, and the Prometheus Operator."""

import json
import os

from . import api
from .certificates import AUTHORITY, issue
from .host import STATE, run, start, until
from .network import HOST, PODS, SERVICES

_KUBECONFIG = STATE / "kubeconfig"
_APPLY = ("kubectl", "apply", "--server-side", "--validate=false", "-f", "-")


def apply(*objects):
    items = {"apiVersion": "v1", "kind": "List", "items": objects}
    run(*_APPLY, stdin=json.dumps(items))


def start_kubernetes():
    certificate, key = issue("api", f"IP:{HOST}", "IP:10.96.0.1")
    tokens = STATE / "tokens.csv"
    tokens.write_text(f"{api.TOKEN},admin,1,system:masters\n")
    _write_kubeconfig()
    start("etcd", "etcd", f"--data-dir={STATE / 'etcd'}")
    start(
        "kube-apiserver",
        "kube-apiserver",
        "--etcd-servers=http://127.0.0.1:2379",
        f"--advertise-address={HOST}",
        f"--service-cluster-ip-range={SERVICES}",
        f"--tls-cert-file={certificate}",
        f"--tls-private-key-file={key}",
        f"--token-auth-file={tokens}",
        "--authorization-mode=RBAC",
        f"--service-account-issuer={api.URL}",
        f"--service-account-key-file={certificate}",
        f"--service-account-signing-key-file={key}",
        # Pods get the zone of their machine as a label, as they do by default from 1.35 on.
        "--feature-gates=PodTopologyLabelsAdmission=true",
        # This needs a newer etcd.
        "--feature-gates=SizeBasedListCostEstimate=false",
        # Machines send no heartbeats here: they are ready until they are deleted.
        "--disable-admission-plugins=TaintNodesByCondition",
    )
    until("the API server is ready", lambda: run("kubectl", "get", "--raw", "/readyz"))
    alone = (f"--kubeconfig={_KUBECONFIG}", "--leader-elect=false", "--secure-port=0")
    start("kube-scheduler", "kube-scheduler", *alone)
    start(
        "kube-controller-manager",
        "kube-controller-manager",
        *alone,
        "--controllers=*,-node-lifecycle-controller",
        f"--root-ca-file={AUTHORITY}",
    )
    start(
        "kube-proxy",
        "kube-proxy",
        f"--kubeconfig={_KUBECONFIG}",
        "--hostname-override=machine-0",
        "--proxy-mode=nftables",
        f"--cluster-cidr={PODS}",
        # These would reach beyond the test's namespaces.
        "--conntrack-max-per-core=0",
        "--oom-score-adj=0",
    )


def start_operator():
    run(*_APPLY, stdin=run("operator", "crds"))
    run("kubectl", "wait", "--for=condition=Established", "--timeout=5m", "crd", "--all")
    start(
        "operator",
        "operator",
        "--kubelet-endpoints=false",
        "--prometheus-config-reloader=prometheus-config-reloader",
    )


def _write_kubeconfig():
    cluster = {"server": api.URL, "certificate-authority": str(AUTHORITY)}
    context = {"cluster": "test", "user": "admin", "namespace": "monitoring"}
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": api.TOKEN}}],
        "contexts": [{"name": "test", "context": context}],
        "current-context": "test",
    }
    _KUBECONFIG.touch(0o600)
    _KUBECONFIG.write_text(json.dumps(config))
    os.environ.update(KUBECONFIG=str(_KUBECONFIG), KUBECACHEDIR=str(STATE / "cache"))
