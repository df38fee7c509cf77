//! The machines of a schedule, and the faults that strike them.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use turmoil::{Builder, Result, Sim};
use varve_disk::{Crash, SimDisk};
use varve_runtime::Steps;
use varve_testkit::FaultyStore;

use crate::clients::{Clients, Command};
use crate::ledger::{Ledger, Tally};
use crate::process::{self, Machine, PARTITIONS};

/// The first machines; the distributor and the querier follow.
const INGESTERS: usize = 5;
const TICK: Duration = Duration::from_millis(10);
/// How long a cluster without faults may take until it writes and reads.
const RECOVERY: Duration = Duration::from_secs(120);

/// A cluster, and what it stands on.
pub(crate) struct Site {
    sim: Sim<'static>,
    machines: Vec<Rc<Machine>>,
    clients: Rc<Clients>,
    random: StdRng,
    /// Only some schedules lose disks: in the others no answer may lack anything.
    loses_disks: bool,
}

impl Site {
    /// Starts all machines at once, and returns when they write and read.
    pub(crate) fn start(seed: u64) -> Result<Self> {
        Steps::new(seed).enter();
        let mut random = StdRng::seed_from_u64(seed);
        let mut builder = Builder::new();
        builder.rng_seed(seed).tick_duration(TICK).max_message_latency(4 * TICK);
        let mut sim = builder.tcp_capacity(1 << 16).enable_random_order().build();
        let (bucket, clients) = (Arc::new(InMemory::new()), Rc::<Clients>::default());
        let mut machines = Vec::new();
        for at in 0..INGESTERS + 2 {
            let machine = Rc::new(Machine {
                name: format!("machine-{at}"),
                disk: SimDisk::new(random.random()).into(),
                store: Arc::new(FaultyStore::new(bucket.clone())),
                is_full: false.into(),
                node: None.into(),
                retains_log: random.random_bool(0.7),
                dir: tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?,
            });
            machine.store.delay(TICK);
            machines.push(Rc::clone(&machine));
            let clients = Rc::clone(&clients);
            sim.host(machine.name.clone(), move || boot(at, machine.clone(), clients.clone()));
        }
        let loses_disks = random.random_bool(0.4);
        let mut site = Self { sim, machines, clients, random, loses_disks };
        site.recover()?;
        Ok(site)
    }

    /// Something happens, and some time passes.
    pub(crate) fn strike(&mut self) -> Result {
        let ingester = Rc::clone(&self.machines[self.random.random_range(0..INGESTERS)]);
        let any = Rc::clone(&self.machines[self.random.random_range(0..INGESTERS + 2)]);
        let fault = self.random.random_range(0..17);
        tracing::info!(at = ?self.sim.elapsed(), fault, ingester = ingester.name, any = any.name);
        match fault {
            0 => self.kill(&ingester, Crash::Process),
            1 => self.kill(&ingester, Crash::Power),
            2 => {
                self.kill(&any, Crash::Power);
                self.sim.bounce(&*any.name);
            }
            3 => self.cut(&any, |sim, one, other| sim.partition(one, other)),
            4 => self.cut(&any, |sim, one, other| sim.partition_oneway(one, other)),
            5 => self.cut(&any, |sim, one, other| sim.hold(one, other)),
            6 => any.store.outage(true),
            7 | 8 => self.command(ingester.node.get().map(Command::Drain)),
            9 if self.loses_disks => self.lose_disk(&ingester),
            10 => ingester.fill(true),
            11..14 => self.heal(),
            _ => self.restart(),
        }
        let ticks = self.random.random_range(0..300);
        self.pass(ticks)
    }

    /// All ingesters lose their disks and are given up. New ones come while the querier
    /// reaches nothing but the bucket.
    pub(crate) fn replace_all_unseen(&mut self) -> Result {
        let machines = self.machines.clone();
        machines[..INGESTERS].iter().for_each(|machine| self.lose_disk(machine));
        self.pass(4000)?;
        let querier = &machines[INGESTERS + 1];
        for other in &machines[..=INGESTERS] {
            self.sim.partition(&*querier.name, &*other.name);
        }
        self.restart();
        self.pass(3000)
    }

    fn pass(&mut self, ticks: i32) -> Result {
        (0..ticks).try_for_each(|_| self.sim.step().map(drop))
    }

    /// Ends all faults, and waits for an answer with a new sample of each partition.
    pub(crate) fn recover(&mut self) -> Result<Tally> {
        self.heal();
        let (begun, before) = (self.sim.elapsed(), self.ledger().acknowledged.len());
        while self.sim.elapsed() < begun + RECOVERY {
            self.restart();
            self.sim.step()?;
            let ledger = self.ledger();
            let new = ledger.acknowledged.get(before..ledger.checked).unwrap_or_default();
            let partitions: BTreeSet<u32> = new.iter().map(|(partition, _)| *partition).collect();
            if partitions.len() == PARTITIONS as usize {
                return Ok(ledger.tally);
            }
        }
        Err(format!("stuck without a fault: {:#?}", self.ledger().refusals).into())
    }

    /// Waits until all that has moved has shipped, and its groups are listed no more.
    pub(crate) fn settle(&mut self) -> Result {
        let begun = self.sim.elapsed();
        while !self.clients.former.borrow().is_empty() {
            if self.sim.elapsed() >= begun + RECOVERY {
                return Err(format!("never forgotten: {:?}", self.clients.former.borrow()).into());
            }
            self.restart();
            self.sim.step()?;
        }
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

    fn lose_disk(&mut self, machine: &Machine) {
        let Some(node) = machine.node.take() else { return };
        self.kill(machine, Crash::Power);
        machine.disk.replace(SimDisk::new(self.random.random()));
        self.ledger().has_lost_a_disk = true;
        self.command(Some(Command::Forget(node)));
    }

    /// Starts the processes that have died or left.
    fn restart(&mut self) {
        for machine in &self.machines {
            if !self.sim.is_host_running(&*machine.name) {
                machine.disk.borrow().crash(Crash::Process);
                self.sim.bounce(&*machine.name);
            }
        }
    }

    /// Does something to most links of a machine.
    fn cut(&mut self, one: &Machine, fault: fn(&Sim<'_>, &str, &str)) {
        for other in self.machines.iter().filter(|other| other.name != one.name) {
            if self.random.random_bool(0.7) {
                fault(&self.sim, &one.name, &other.name);
            }
        }
    }

    fn heal(&self) {
        for (at, one) in self.machines.iter().enumerate() {
            one.store.outage(false);
            one.fill(false);
            for other in &self.machines[..at] {
                self.sim.release(&*one.name, &*other.name);
                self.sim.repair(&*one.name, &*other.name);
            }
        }
    }
}

/// The process of the machine at a place.
async fn boot(at: usize, machine: Rc<Machine>, clients: Rc<Clients>) -> Result {
    match at {
        ..INGESTERS => {
            let ended = process::run(Rc::clone(&machine), "ingester", process::ingest).await;
            // It cannot start on a full disk.
            ended.or_else(|error| if machine.is_full.get() { Ok(()) } else { Err(error) })
        }
        INGESTERS => process::run(machine, "distributor", |p| clients.distribute(p)).await,
        _ => process::run(machine, "store-gateway", |p| clients.query(p)).await,
    }
}
