"""A single-machine Kubernetes cluster that exists for the duration of a test run.

The cluster runs the real etcd, API server, controller manager, scheduler, kube-proxy, Prometheus
Operator and runc. This package simulates the other components:

    kubelet, pod, container, mounts   the kubelet
    images                            an image registry
    network                           the network plugin and cluster DNS
    disks                             a storage driver
    cloud, identities                 object storage and cloud identity providers

The cluster must run in its own network, mount and PID namespaces, which run.sh creates. It then has
no external network access, and its processes and mounts are removed when the test run ends.
"""
