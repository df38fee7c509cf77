"""A Kubernetes cluster on one machine, for as long as a test runs.

Real are etcd, the API server, the controller manager, the scheduler, kube-proxy, the Prometheus
Operator and runc. This package stands in for the rest:

    kubelet, pod, container, mounts   the kubelet
    images                            a registry
    network                           the network plugin and the cluster's DNS
    disks                             a storage driver
    cloud, identities                 buckets, and who lets pods use them

It must run in network, mount and process namespaces of its own, as run.sh sees to: it reaches
nothing outside, and what it starts or mounts ends with it.
"""
