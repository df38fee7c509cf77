//! Emulates several machines with network namespaces on one bridge. Tests can drop the packets
//! between two machines in either direction.

use std::path::Path;
use std::process::Command;

use varve_testkit::dependency::{self, Program};

/// An unused MAC address. Packets sent to it are lost.
const BLACKHOLE_MAC: &str = "02:00:00:00:00:00";

/// A bridge with attached machines. All are removed when it is dropped.
pub struct Network {
    bridge: String,
    host_address: String,
    machines: Vec<Machine>,
    ip: &'static Program,
}

/// A network namespace in which processes can run.
#[derive(Clone)]
pub struct Machine {
    namespace: String,
    nsenter: &'static Program,
    /// The machine's IP address, which is also reachable from the test process.
    pub address: String,
}

impl Machine {
    /// Returns a command that runs `program` on this machine.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = self.nsenter.command();
        command.arg(format!("--net=/run/netns/{}", self.namespace)).arg(program);
        command
    }
}

impl Network {
    /// Creates a network of `count` machines. Reports a skipped test and returns `None` if that is
    /// not permitted.
    pub fn new(count: usize) -> Option<Self> {
        let (ip, nsenter) = (dependency::IP.require()?, dependency::NSENTER.require()?);
        // No concurrent test gets the same port, so its number identifies the network.
        let id = varve_testkit::free_port();
        let (bridge, net) = (format!("vb{id}"), format!("10.{}.{}", id / 256, id % 256));
        let machine = |i| Machine {
            namespace: format!("vn{id}-{i}"),
            nsenter,
            address: format!("{net}.{}", i + 2),
        };
        let (machines, host_address) = ((0..count).map(machine).collect(), format!("{net}.1"));
        let network = Self { bridge, host_address, machines, ip };
        let ip = |arguments: &str| network.ip(arguments);
        let bridge = &network.bridge;
        let mut created = ip(&format!("link add {bridge} type bridge"))
            && ip(&format!("address add {}/24 dev {bridge}", network.host_address))
            && ip(&format!("link set {bridge} up"));
        for (i, Machine { namespace, address, .. }) in network.machines.iter().enumerate() {
            let port = format!("ve{id}-{i}");
            created = created
                && ip(&format!("netns add {namespace}"))
                && ip(&format!("link add {port} type veth peer name eth0 netns {namespace}"))
                && ip(&format!("link set {port} master {bridge} up"))
                && ip(&format!("-n {namespace} address add {address}/24 dev eth0"))
                && ip(&format!("-n {namespace} link set eth0 up"))
                && ip(&format!("-n {namespace} link set lo up"));
        }
        if !created {
            dependency::skip_not_root("network namespaces");
        }
        created.then_some(network)
    }

    /// Returns the machines of this network.
    pub fn machines(&self) -> &[Machine] {
        &self.machines
    }

    /// Returns the IP address at which the machines reach the test process.
    pub fn host_address(&self) -> &str {
        &self.host_address
    }

    /// Drops all packets from machine `from` to machine `to` until [`Self::heal`] is called.
    pub fn drop_packets(&self, from: usize, to: usize) {
        let (from, to) = (&self.machines[from].namespace, &self.machines[to].address);
        let arp_entry = format!("{to} lladdr {BLACKHOLE_MAC} dev eth0 nud permanent");
        assert!(
            self.ip(&format!("-n {from} neighbour replace {arp_entry}")),
            "failed to drop packets from {from} to {to}"
        );
    }

    /// Restores connectivity between all machines.
    pub fn heal(&self) {
        for Machine { namespace, .. } in &self.machines {
            assert!(
                self.ip(&format!("-n {namespace} neighbour flush nud permanent")),
                "failed to restore connectivity"
            );
        }
    }

    /// Runs `ip` with space-separated arguments and returns whether it succeeded.
    fn ip(&self, arguments: &str) -> bool {
        let result = self.ip.command().args(arguments.split(' ')).output();
        result.is_ok_and(|output| output.status.success())
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for Machine { namespace, .. } in &self.machines {
            self.ip(&format!("netns delete {namespace}"));
        }
        self.ip(&format!("link delete {}", self.bridge));
    }
}
