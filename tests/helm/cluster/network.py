"""Pod networking and DNS. Each pod has a network namespace, and the test routes between them."""

import itertools
import signal

from .host import STATE, run, start

HOST = "10.244.0.1"
PODS = "10.244.0.0/16"
SERVICES = "10.96.0.0/16"

_HOSTS = STATE / "hosts"
# Addresses are never reused, so a recreated pod always gets a new address.
_address_numbers = itertools.count(2)


def resolver(namespace):
    """Returns the path of resolv.conf for a namespace's pods, with the kubelet's content."""
    path = STATE / f"resolv.{namespace}.conf"
    if not path.exists():
        search = f"{namespace}.svc.cluster.local svc.cluster.local cluster.local"
        path.write_text(f"nameserver {HOST}\nsearch {search}\noptions ndots:5\n")
    return path


class Network:
    def __init__(self):
        run("ip", "link", "set", "lo", "up")
        run("ip", "address", "add", f"{HOST}/32", "dev", "lo")
        run("ip", "route", "add", SERVICES, "dev", "lo", "src", HOST)
        run("sysctl", "net.ipv4.ip_forward=1")
        # Resolve names in the test process in the same way as in a pod.
        run("mount", "--bind", resolver("default"), "/etc/resolv.conf")
        _HOSTS.touch()
        self._dns = start(
            *("dns", "dnsmasq", "--keep-in-foreground", "--conf-file=", "--pid-file="),
            *("--user=root", "--log-facility=-", "--no-resolv", "--no-hosts", "--local=/#/"),
            *(f"--addn-hosts={_HOSTS}", f"--listen-address={HOST}", "--bind-interfaces"),
        )

    def update_dns(self, services, endpoints):
        """Replaces the DNS records with these Services, and with the endpoints that have a name."""

        def domain(item):
            return "{name}.{namespace}.svc.cluster.local".format_map(item["metadata"])

        records = [(service["spec"]["clusterIP"], domain(service)) for service in services]
        records += [
            (address["ip"], f"{address['hostname']}.{domain(item)}")
            for item in endpoints
            for subset in item.get("subsets", [])
            for address in subset.get("addresses", [])
            if "hostname" in address
        ]
        hosts = "".join(f"{address} {name}\n" for address, name in records if address != "None")
        if hosts != _HOSTS.read_text():
            _HOSTS.write_text(hosts)
            self._dns.send_signal(signal.SIGHUP)


class Link:
    """The network namespace of one pod."""

    def __init__(self):
        number = next(_address_numbers)
        self.address = f"10.244.{number // 256}.{number % 256}"
        self.namespace = STATE / f"network-{number}"
        self._device = f"pod{number}"
        self.namespace.touch()
        run("unshare", f"--net={self.namespace}", "true")
        host_commands = f"""
            link add {self._device} up type veth peer name eth0 netns {self.namespace}
            address add {HOST}/32 dev {self._device}
            route add {self.address} dev {self._device}"""
        pod_commands = f"""
            link set lo up
            link set eth0 up
            address add {self.address}/32 dev eth0
            route add default via {HOST} dev eth0 onlink"""
        run("ip", "-batch", "-", stdin=host_commands)
        run("nsenter", f"--net={self.namespace}", "ip", "-batch", "-", stdin=pod_commands)

    def hosts(self, name):
        """Writes the pod's hosts file as the kubelet does, and returns its path."""
        path = self.namespace.with_suffix(".hosts")
        path.write_text(f"127.0.0.1 localhost\n::1 localhost\n{self.address} {name}\n")
        return path

    def delete(self):
        run("ip", "link", "delete", self._device)
        run("umount", self.namespace)
