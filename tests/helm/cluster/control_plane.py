"""Starts the real Kubernetes components and the Prometheus Operator."""

import json
import os

from . import api
from .certificates import CA_CERT, issue
from .host import STATE, run, start, wait_until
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
        # Label each pod with its machine's zone. This is the default since Kubernetes 1.35.
        "--feature-gates=PodTopologyLabelsAdmission=true",
        # This feature requires a newer etcd.
        "--feature-gates=SizeBasedListCostEstimate=false",
        # The simulated machines send no heartbeats and stay ready until they are deleted.
        "--disable-admission-plugins=TaintNodesByCondition",
    )
    wait_until("the API server is ready", lambda: run("kubectl", "get", "--raw", "/readyz"))
    common_flags = (f"--kubeconfig={_KUBECONFIG}", "--leader-elect=false", "--secure-port=0")
    start("kube-scheduler", "kube-scheduler", *common_flags)
    start(
        "kube-controller-manager",
        "kube-controller-manager",
        *common_flags,
        "--controllers=*,-node-lifecycle-controller",
        f"--root-ca-file={CA_CERT}",
    )
    # kube-proxy exits if its node is deleted, so give it a node that runs no pods and never fails.
    status = {"addresses": [{"type": "InternalIP", "address": HOST}]}
    node = {"metadata": {"name": "router"}, "spec": {"unschedulable": True}, "status": status}
    api.call("POST", "nodes", node)
    start(
        "kube-proxy",
        "kube-proxy",
        f"--kubeconfig={_KUBECONFIG}",
        "--hostname-override=router",
        "--proxy-mode=nftables",
        f"--cluster-cidr={PODS}",
        # The defaults would change host settings outside the test's namespaces.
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
    cluster = {"server": api.URL, "certificate-authority": str(CA_CERT)}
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
