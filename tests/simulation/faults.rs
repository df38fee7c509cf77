//! The machines of a simulated cluster and the faults that are injected into them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use object_store::memory::InMemory;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use turmoil::{Builder, Result, Sim};
use varve_cluster::{Group, GroupMember};
use varve_disk::{Crash, Disk, SimDisk};
use varve_ingester::IngesterError;
use varve_model::ErrorKind;
use varve_runtime::SimScheduler;
use varve_testkit::{FaultyStore, PanicWatch};

use crate::clients::{Clients, Command, tenant};
use crate::clock;
use crate::history::table_versions;
use crate::ledger::{Ledger, Stats};
use crate::process::{self, Machine, PARTITIONS};
use crate::zone_spread::assert_zone_spread;

/// The number of ingesters. They are the first machines, followed by the distributor and the
/// querier.
const INGESTERS: usize = 5;
const TICK: Duration = Duration::from_millis(10);
/// The maximum simulated time for the cluster to recover after all faults have ended.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// The downtime after which placement ignores the zone of a node, in milliseconds.
const REASSIGN_AFTER_MS: i64 = 300_000;

/// The reason why the tenant's only partition is split.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Split {
    /// The ingesters report many series, and the controller changes the cluster table.
    Growth,
    /// The tenant's `partitions` limit is raised, which only the distributor knows.
    Limit,
}

/// A simulated cluster with its machines, network and clients.
pub(crate) struct SimCluster {
    sim: Sim<'static>,
    bucket: Arc<InMemory>,
    machines: Vec<Rc<Machine>>,
    clients: Rc<Clients>,
    random: StdRng,
    /// Whether this schedule may lose disks. If not, every query result must be complete.
    loses_disks: bool,
    /// The nodes whose disks were lost. Unless they are replaced automatically, the administrator
    /// forgets them at the next repair.
    lost_nodes: Vec<u64>,
    panics: PanicWatch,
}

impl SimCluster {
    /// Starts all machines at once and returns when writes and reads succeed. The tenant uses all
    /// partitions.
    pub(crate) fn start(seed: u64) -> Result<Self> {
        Self::start_with_limit(seed, PARTITIONS)
    }

    /// Like [`Self::start`], but with the given `partitions` limit. With 0, the tenant has one
    /// partition until [`Self::split`] is called.
    pub(crate) fn start_with_limit(seed: u64, partitions_limit: u32) -> Result<Self> {
        Self::start_in_zones(seed, partitions_limit, "")
    }

    /// Like [`Self::start_with_limit`], but each letter of `zones` is the zone of one ingester.
    pub(crate) fn start_in_zones(seed: u64, partitions_limit: u32, zones: &str) -> Result<Self> {
        SimScheduler::new(seed).enter();
        clock::set_system_time(Duration::ZERO);
        let mut random = StdRng::seed_from_u64(seed);
        let mut builder = Builder::new();
        builder.rng_seed(seed).tick_duration(TICK).max_message_latency(4 * TICK);
        let mut sim = builder.tcp_capacity(1 << 16).enable_random_order().build();
        let (bucket, clients) = (Arc::new(InMemory::new()), Rc::<Clients>::default());
        clients.partitions_limit.set(partitions_limit);
        let mut machines = Vec::new();
        for index in 0..INGESTERS + 2 {
            let machine = Rc::new(Machine {
                name: format!("machine-{index}"),
                zone: zones.chars().nth(index).map(String::from).unwrap_or_default(),
                disk: SimDisk::new(random.random()).into(),
                store: Arc::new(FaultyStore::new(bucket.clone())),
                is_full: false.into(),
                node: None.into(),
                drained: None.into(),
                has_started: false.into(),
                needs_operator: Arc::default(),
                reports_growth: Arc::default(),
                retains_wal: random.random_bool(0.7),
                dir: tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?,
            });
            machine.store.delay(TICK);
            machines.push(Rc::clone(&machine));
            let clients = Rc::clone(&clients);
            sim.host(machine.name.clone(), move || boot(index, machine.clone(), clients.clone()));
        }
        let loses_disks = random.random_bool(0.4);
        let (lost_nodes, panics) = (Vec::new(), PanicWatch::start());
        let mut cluster =
            Self { sim, bucket, machines, clients, random, loses_disks, lost_nodes, panics };
        cluster.recover()?;
        Ok(cluster)
    }

    /// Injects a random fault or repair, then advances the simulation by a random time.
    pub(crate) fn inject_fault(&mut self) -> Result {
        let ingester = Rc::clone(&self.machines[self.random.random_range(0..INGESTERS)]);
        let any = Rc::clone(&self.machines[self.random.random_range(0..INGESTERS + 2)]);
        let fault = self.random.random_range(0..23);
        tracing::info!(time = ?self.sim.elapsed(), fault, ingester = ingester.name, any = any.name);
        match fault {
            0 => self.kill(&ingester, Crash::Process),
            1 => self.kill(&ingester, Crash::Power),
            2 => {
                self.kill(&any, Crash::Power);
                self.sim.bounce(&*any.name);
            }
            3 => self.disrupt_links(&any, |sim, one, other| sim.partition(one, other)),
            4 => self.disrupt_links(&any, |sim, one, other| sim.partition_oneway(one, other)),
            5 => self.disrupt_links(&any, |sim, one, other| sim.hold(one, other)),
            6 => any.store.outage(true),
            7 | 8 => {
                ingester.drained.set(ingester.node.get().or(ingester.drained.get()));
                self.command(ingester.node.get().map(Command::Drain));
            }
            9 if self.loses_disks => self.lose_disk(&ingester),
            10 => ingester.set_disk_full(true),
            11 => ingester.disk.borrow().set_sync_latency(Duration::from_millis(600)),
            12 => ingester.disk.borrow().set_sync_latency(Duration::from_secs(3600)),
            // One bad disk must lose nothing, so flip bits only in schedules without lost disks.
            13 if !self.loses_disks => self.flip_bit(),
            14..18 => self.heal(),
            18 => self.kill_zone(&ingester.zone),
            19 => self.disconnect_zone(&ingester.zone),
            _ => self.restart(),
        }
        let ticks = self.random.random_range(0..300);
        self.advance(ticks)
    }

    /// Starts a split, after which the tenant uses all partitions.
    pub(crate) fn split(&self, reason: Split) {
        tracing::info!(time = ?self.sim.elapsed(), ?reason, "splitting");
        match reason {
            Split::Growth => {
                self.machines.iter().for_each(|m| m.reports_growth.store(true, Ordering::Relaxed));
            }
            Split::Limit => self.clients.partitions_limit.set(PARTITIONS),
        }
    }

    /// Splits the tenant's partition while the querier cannot update its cluster table.
    pub(crate) fn split_while_querier_is_isolated(&mut self, reason: Split) -> Result {
        let machines = self.machines.clone();
        let querier = &machines[INGESTERS + 1];
        querier.store.outage(true);
        for other in &machines[..=INGESTERS] {
            self.sim.hold(&*querier.name, &*other.name);
        }
        self.split(reason);
        self.advance(500)
    }

    /// Loses the disks of all ingesters and forgets their nodes. Then starts replacements while the
    /// querier can reach only the bucket.
    pub(crate) fn replace_ingesters_while_querier_is_isolated(&mut self) -> Result {
        let machines = self.machines.clone();
        machines[..INGESTERS].iter().for_each(|machine| self.lose_disk(machine));
        self.heal();
        self.advance(4000)?;
        let querier = &machines[INGESTERS + 1];
        for other in &machines[..=INGESTERS] {
            self.sim.partition(&*querier.name, &*other.name);
        }
        self.restart();
        self.advance(3000)
    }

    /// Lets a group of three ship its samples while one replica cannot be opened. Then loses the
    /// disk of the second replica and restarts the third, which cannot elect a leader alone.
    pub(crate) fn break_shipped_group_with_unopened_replica(&mut self) -> Result {
        let first = self.advance_until_group(|_| true)?;
        let founder = self.machine_of(&first.members[0]);
        let full = self.machines.iter().find(|machine| machine.name != founder.name).unwrap();
        let name = full.name.clone();
        full.set_disk_full(true);
        let is_full = |member: &GroupMember| member.address.to_string().starts_with(&name);
        let group = self.advance_until_group(|group| {
            group.members.len() == 3 && group.members.iter().any(is_full)
        })?;
        let others = group.members.iter().filter(|member| !is_full(member));
        let others: Vec<_> = others.map(|member| self.machine_of(member)).collect();
        self.advance(200)?;
        others[0].drained.set(others[0].node.get());
        self.command(others[0].node.get().map(Command::Drain));
        self.advance_until_group(|other| other.number() == group.number() && other.has_shipped)?;
        self.lose_disk(&others[0]);
        self.kill(&others[1], Crash::Power);
        Ok(())
    }

    fn advance(&mut self, ticks: i32) -> Result {
        (0..ticks).try_for_each(|_| self.step())
    }

    /// Advances the simulation until the distributor's topology has a group that matches
    /// `predicate`, and returns that group.
    fn advance_until_group(&mut self, predicate: impl Fn(&Group) -> bool) -> Result<Arc<Group>> {
        let deadline = self.sim.elapsed() + RECOVERY_TIMEOUT;
        while self.sim.elapsed() < deadline {
            if let Some(group) = self.clients.topology.borrow().groups().find(|g| predicate(g)) {
                return Ok(Arc::clone(group));
            }
            self.step()?;
        }
        Err("the expected replica group never appeared".into())
    }

    fn step(&mut self) -> Result {
        clock::set_system_time(self.sim.elapsed());
        let step = self.sim.step();
        self.panics.check()?;
        step.map(drop)
    }

    fn machine_of(&self, member: &GroupMember) -> Rc<Machine> {
        let host = member.address.to_string();
        Rc::clone(self.machines.iter().find(|machine| host.starts_with(&machine.name)).unwrap())
    }

    /// Ends all faults and waits until a query returns a new sample from every writer.
    pub(crate) fn recover(&mut self) -> Result<Stats> {
        self.heal();
        let (start, before) = (self.sim.elapsed(), self.ledger().acknowledged.len());
        while self.sim.elapsed() < start + RECOVERY_TIMEOUT {
            self.replace_damaged_disk();
            self.restart();
            self.step()?;
            let ledger = self.ledger();
            let new = ledger.acknowledged.get(before..ledger.checked).unwrap_or_default();
            let writers: BTreeSet<u32> = new.iter().map(|(writer, _)| *writer).collect();
            if writers.len() == PARTITIONS as usize {
                return Ok(ledger.stats);
            }
        }
        Err(format!(
            "cluster did not recover after all faults ended; last errors: {:#?}",
            self.ledger().last_errors
        )
        .into())
    }

    /// Waits until the tenant's reach covers all partitions, and the cluster works afterwards.
    pub(crate) fn recover_after_split(&mut self) -> Result<Stats> {
        self.recover()?;
        let deadline = self.sim.elapsed() + RECOVERY_TIMEOUT;
        while self.clients.topology.borrow().reach(tenant().as_str()) < PARTITIONS {
            if self.sim.elapsed() >= deadline {
                return Err("the tenant's partition was never split".into());
            }
            self.replace_damaged_disk();
            self.restart();
            self.step()?;
        }
        self.recover()
    }

    /// Waits until all former replica groups have shipped their data and left the cluster table.
    pub(crate) fn wait_for_former_groups(&mut self) -> Result {
        let start = self.sim.elapsed();
        while !self.clients.former_groups().is_empty() {
            if self.sim.elapsed() >= start + RECOVERY_TIMEOUT {
                return Err(format!(
                    "former replica groups were never removed: {:?}",
                    self.clients.former_groups()
                )
                .into());
            }
            self.replace_damaged_disk();
            self.restart();
            self.step()?;
        }
        Ok(())
    }

    /// Asserts that the table versions spread replicas over zones. Skips the versions of a long
    /// schedule from the time at which a node could have been down for five minutes.
    pub(crate) fn check_zone_spread(&self) -> Result {
        let mut versions = table_versions(&self.bucket)?;
        assert!(!versions.is_empty(), "the bucket has no cluster table");
        versions.retain(|table| table.moved_ms < clock::START_MS + REASSIGN_AFTER_MS);
        assert_zone_spread(&versions);
        Ok(())
    }

    fn ledger(&self) -> std::cell::RefMut<'_, Ledger> {
        self.clients.ledger.borrow_mut()
    }

    fn command(&self, command: Option<Command>) {
        self.clients.commands.borrow_mut().extend(command);
    }

    fn kill(&mut self, machine: &Machine, crash: Crash) {
        machine.disk.borrow().crash(crash);
        self.sim.crash(&*machine.name);
    }

    /// Cuts the power of all ingesters in a zone.
    fn kill_zone(&mut self, zone: &str) {
        let machines = self.machines.clone();
        for machine in machines[..INGESTERS].iter().filter(|machine| machine.zone == zone) {
            self.kill(machine, Crash::Power);
        }
    }

    /// Drops the packets that leave a zone, the packets that enter it, or both.
    fn disconnect_zone(&mut self, zone: &str) {
        let directions = [(true, false), (false, true), (true, true)];
        let (outgoing, incoming) = directions[self.random.random_range(0..directions.len())];
        for inside in self.machines.iter().filter(|machine| machine.zone == zone) {
            for outside in self.machines.iter().filter(|machine| machine.zone != zone) {
                if outgoing {
                    self.sim.partition_oneway(&*inside.name, &*outside.name);
                }
                if incoming {
                    self.sim.partition_oneway(&*outside.name, &*inside.name);
                }
            }
        }
    }

    fn lose_disk(&mut self, machine: &Machine) {
        let Some(node) = machine.node.take() else { return };
        self.kill(machine, Crash::Power);
        machine.disk.replace(SimDisk::new(self.random.random()));
        self.ledger().disk_lost = true;
        machine.needs_operator.store(false, Ordering::Relaxed);
        self.lost_nodes.push(node);
    }

    /// Corrupts one byte of a sealed file or a WAL segment of the first ingester.
    fn flip_bit(&mut self) {
        let machine = &self.machines[0];
        let (disk, dir) = (machine.disk.borrow().reboot(), machine.dir.path().join("ingester"));
        let list = |dir: &Path| -> Vec<PathBuf> {
            disk.list(dir).unwrap_or_default().into_iter().map(|name| dir.join(name)).collect()
        };
        let mut files: Vec<_> =
            list(&dir.join("partitions")).iter().flat_map(|d| list(d)).collect();
        files.extend(list(&dir.join("log")));
        if let Some(file) = files.choose(&mut self.random) {
            let len = disk.stat(file).map_or(0, |stat| stat.len.min(2048));
            let offset = self.random.random_range(0..=len as usize);
            tracing::info!(?file, offset, flipped = disk.flip(file, offset));
        }
    }

    /// Does what the cluster status asks of an operator: replaces a disk on which the only replica
    /// of some samples is damaged.
    fn replace_damaged_disk(&mut self) {
        let machine = Rc::clone(&self.machines[0]);
        if machine.needs_operator.load(Ordering::Relaxed) {
            self.lose_disk(&machine);
            self.heal();
        }
    }

    /// Restarts the processes that have crashed or left the cluster.
    fn restart(&mut self) {
        for machine in &self.machines {
            if !self.sim.is_host_running(&*machine.name) {
                machine.disk.borrow().crash(Crash::Process);
                self.sim.bounce(&*machine.name);
            }
        }
    }

    /// Applies `fault` to each of the machine's network links with a probability of 70%.
    fn disrupt_links(&mut self, one: &Machine, fault: fn(&Sim<'_>, &str, &str)) {
        for other in self.machines.iter().filter(|other| other.name != one.name) {
            if self.random.random_bool(0.7) {
                fault(&self.sim, &one.name, &other.name);
            }
        }
    }

    /// Repairs all network, bucket and disk faults, and forgets the nodes whose disks were lost.
    fn heal(&mut self) {
        self.clients.commands.borrow_mut().extend(self.lost_nodes.drain(..).map(Command::Forget));
        for (index, one) in self.machines.iter().enumerate() {
            one.store.outage(false);
            one.set_disk_full(false);
            one.disk.borrow().set_sync_latency(Duration::ZERO);
            for other in &self.machines[..index] {
                self.sim.release(&*one.name, &*other.name);
                self.sim.repair(&*one.name, &*other.name);
            }
        }
    }
}

/// Runs the process of the machine at `index`.
async fn boot(index: usize, machine: Rc<Machine>, clients: Rc<Clients>) -> Result {
    match index {
        ..INGESTERS => {
            let result = process::run(Rc::clone(&machine), "ingester", process::ingest).await;
            result.or_else(|error| {
                let kind = error.downcast_ref::<IngesterError>().map(IngesterError::kind);
                let is_damaged = index == 0 && kind == Some(ErrorKind::Corrupt);
                machine.needs_operator.store(is_damaged, Ordering::Relaxed);
                // A running ingester must survive a full disk and damaged files.
                let may_fail = !machine.has_started.get() && (machine.is_full.get() || is_damaged);
                if may_fail { Ok(()) } else { Err(error) }
            })
        }
        INGESTERS => process::run(machine, "distributor", |p| clients.distribute(p)).await,
        _ => Box::pin(process::run(machine, "store-gateway", |p| clients.query(p))).await,
    }
}
