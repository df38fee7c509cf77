//! The state of one simulation seed: the disk, the clock and the model, across repeated boots.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use ulid::Ulid;
use varve_disk::{Crash, SimDisk};
use varve_model::{TenantId, WINDOW_MS};
use varve_runtime::{ManualClock, SimScheduler};
use varve_testkit::PanicWatch;

use super::model::Model;
use super::read::BlockCache;

/// Number of boots per seed. Each ends with a crash.
pub(crate) const BOOTS: u64 = 10;
/// The partitions that receive appends.
pub(crate) const PARTITIONS: [u32; 2] = [3, 8];
/// The start time of the simulation, at a window boundary.
pub(crate) const BEGIN_MS: i64 = 238_889 * WINDOW_MS;

/// The ingester's lifecycle phase, used to select which syncs to disable.
#[derive(Clone, Default)]
pub(crate) struct Phase(Arc<AtomicU8>);

pub(crate) const OPENING: u8 = 1;
pub(crate) const RUNNING: u8 = 2;

impl Phase {
    pub(crate) fn set(&self, phase: u8) {
        self.0.store(phase, Ordering::Relaxed);
    }

    pub(crate) fn is(&self, phase: u8) -> bool {
        self.0.load(Ordering::Relaxed) == phase
    }
}

/// Counts of simulation events, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventCounts(BTreeMap<&'static str, u64>);

impl EventCounts {
    pub(crate) fn count(&mut self, event: &'static str) {
        *self.0.entry(event).or_default() += 1;
    }

    pub(crate) fn add_to(&self, all: &mut Vec<(&'static str, u64)>) {
        for (event, count) in &self.0 {
            match all.iter_mut().find(|(known, _)| known == event) {
                Some((_, sum)) => *sum += count,
                None => all.push((event, *count)),
            }
        }
    }
}

pub(crate) struct World {
    pub(crate) random: StdRng,
    pub(crate) disk: SimDisk,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) tenants: Vec<TenantId>,
    pub(crate) model: Model,
    pub(crate) phase: Phase,
    /// Controls thread scheduling and the ingester's source of randomness.
    pub(crate) steps: SimScheduler,
    /// References assigned by the heads, by tenant, partition and series.
    pub(crate) references: HashMap<(usize, u32, u32), u64>,
    /// For each tenant, the newest catalog version that a read or commit has returned.
    pub(crate) versions: BTreeMap<usize, u64>,
    /// Blocks that have been shipped.
    pub(crate) blocks: BTreeSet<Ulid>,
    pub(crate) block_cache: BlockCache,
    pub(crate) events: EventCounts,
    /// Whether no disk fault was injected in this boot.
    pub(crate) healthy: bool,
    pub(crate) trace: bool,
    /// The recorded trace, if recording is enabled.
    pub(crate) notes: Option<RefCell<Vec<String>>>,
    /// A real directory for blocks under construction.
    pub(crate) scratch: tempfile::TempDir,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let memory = PathBuf::from("/dev/shm");
        let scratch =
            if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
        Self {
            random: StdRng::seed_from_u64(seed),
            disk: SimDisk::new(seed),
            clock: Arc::new(ManualClock::new(BEGIN_MS)),
            tenants: ["ant", "bee"].map(|name| TenantId::new(name).unwrap()).to_vec(),
            model: Model::default(),
            phase: Phase::default(),
            steps: SimScheduler::new(seed),
            references: HashMap::new(),
            versions: BTreeMap::new(),
            blocks: BTreeSet::new(),
            block_cache: BlockCache::default(),
            events: EventCounts::default(),
            healthy: true,
            trace: super::setting("VARVE_SIM_TRACE").is_some(),
            notes: None,
            scratch: scratch.unwrap(),
        }
    }

    /// Runs all boots. An error describes a violated invariant.
    pub(crate) fn run(&mut self) -> Result<(), String> {
        self.steps.enter();
        if self.trace {
            self.disk.ignore_syncs(|sync| {
                println!("       sync {} {:?}", sync.path.display(), sync.last_name);
                false
            });
        }
        for boot in 0..BOOTS {
            self.boot_and_crash(boot).map_err(|error| format!("boot {boot}: {error}"))?;
        }
        Ok(())
    }

    /// Runs one boot, from startup to crash.
    fn boot_and_crash(&mut self, boot: u64) -> Result<(), String> {
        self.disk = self.disk.reboot();
        let crash = if self.random.random_bool(0.6) { Crash::Power } else { Crash::Process };
        self.healthy = true;
        self.disk.set_capacity(u64::MAX);
        // The last boot has no injected faults, so that it can verify the final state.
        if boot + 1 < BOOTS {
            if self.random.random_bool(0.85) {
                let most = if self.random.random_bool(0.3) { 25 } else { 250 };
                self.disk.crash_at(self.random.random_range(1..most), crash);
            }
            if self.random.random_bool(0.12) {
                self.healthy = false;
                self.disk.fail_sync(self.random.random_range(1..40));
            }
            if self.random.random_bool(0.12) {
                self.healthy = false;
                let free = self.random.random_range(0..100 << 10);
                self.disk.set_capacity(self.disk.used() + free);
            }
        }
        let panics = PanicWatch::start();
        let (steps, thread_panics) = (self.steps.clone(), panics.clone());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            // Skip sleeps whenever the runtime is otherwise idle.
            .start_paused(true)
            .on_thread_start(move || {
                steps.enter();
                thread_panics.enter();
            })
            .build()
            .unwrap();
        self.trace_event(|| format!("boot {boot}, {crash:?}"));
        let result = runtime.block_on(panics.run(self.run_boot())).flatten();
        if self.disk.has_crashed() {
            self.events.count("crashes during an operation");
        }
        self.disk.before_change(None);
        self.steps.use_threads(false);
        self.disk.crash(crash);
        // In-flight operations fail here.
        drop(runtime);
        self.trace_event(|| format!("disk history digest: {:x}", self.disk.history()));
        result
    }

    pub(crate) fn trace_event(&self, event: impl FnOnce() -> String) {
        if self.trace || self.notes.is_some() {
            // The scratch path is the only text that differs between runs.
            let event = event().replace(&self.scratch.path().display().to_string(), "~");
            let line = format!("{:>6} {event}", self.disk.changes());
            if self.trace {
                println!("{line}");
            }
            if let Some(notes) = &self.notes {
                notes.borrow_mut().push(line);
            }
        }
    }

    pub(crate) fn wait(&mut self) {
        let minutes = match self.random.random_range(0..10) {
            0 => 25 * 60,
            1..4 => self.random.random_range(60..180),
            _ => self.random.random_range(1..40),
        };
        self.trace_event(|| format!("wait {minutes} min"));
        self.clock.advance(Duration::from_secs(minutes * 60));
    }
}
