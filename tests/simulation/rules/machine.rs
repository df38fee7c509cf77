//! A machine that runs a Varve node with the wiring of the binary.
//!
//! Each process has its own Tokio runtime, so a crash ends all of its tasks. A runtime reads the
//! simulated system clock, and runs only while the schedule calls [`Machine::run_until_idle`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use object_store::memory::InMemory;
use prometheus::Registry;
use tokio::io::{DuplexStream, duplex};
use tokio::runtime::{Builder, Handle, LocalOptions, LocalRuntime};
use tokio::sync::{Notify, mpsc};
use tokio::task::{JoinHandle, yield_now};
use tonic::transport::Server;
use varve::{Failure, Node, NodeDeps, ServiceSlots};
use varve_bucket::Bucket;
use varve_cluster::{LocalNetwork, Pool};
use varve_config::Config;
use varve_disk::{Crash, SimDisk};
use varve_runtime::SystemClock;

use super::alertmanager::Alertmanager;
use super::faulty_querier::FaultyQuerier;
use super::rule_files::{FOR_EACH_FILE, GLOBAL_FILE};

const PIPE_BYTES: usize = 1 << 16;

/// The external dependencies that all machines share.
#[derive(Clone, Default)]
pub(super) struct Environment {
    pub(super) alertmanager: Arc<Alertmanager>,
    store: Arc<InMemory>,
    /// The gRPC listener of each address.
    listeners: Arc<Mutex<BTreeMap<String, mpsc::UnboundedSender<DuplexStream>>>>,
}

impl Environment {
    fn connect(&self, address: &str) -> io::Result<DuplexStream> {
        let (client, server) = duplex(PIPE_BYTES);
        match self.listeners.lock().unwrap().get(address).map(|listener| listener.send(server)) {
            Some(Ok(())) => Ok(client),
            _ => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }
}

pub(super) struct Machine {
    name: String,
    roles: &'static str,
    disk: SimDisk,
    environment: Environment,
    process: Option<Process>,
}

struct Process {
    runtime: LocalRuntime,
    /// Notified when the runtime has no runnable task.
    idle: Arc<Notify>,
    stop: Rc<Notify>,
    /// The services, while the node is ready.
    services: Rc<RefCell<Option<ServiceSlots>>>,
    main: JoinHandle<()>,
}

impl Machine {
    pub(super) fn new(name: &str, roles: &'static str, environment: &Environment) -> Self {
        let (name, environment) = (name.to_owned(), environment.clone());
        Self { name, roles, disk: SimDisk::new(0), environment, process: None }
    }

    /// Starts the process. A previous process that is still running is killed.
    pub(super) fn start(&mut self) {
        self.crash();
        self.disk = self.disk.reboot();
        let idle = Arc::new(Notify::new());
        let on_idle = Arc::clone(&idle);
        let mut builder = Builder::new_current_thread();
        builder.enable_time().on_thread_park(move || on_idle.notify_waiters());
        builder.on_thread_start(|| panic!("a thread would make the schedule nondeterministic"));
        let runtime = builder.build_local(LocalOptions::default()).unwrap();
        let (stop, services) = (Rc::new(Notify::new()), Rc::default());
        let node = run_node(
            self.config(),
            self.disk.clone(),
            self.environment.clone(),
            Rc::clone(&services),
            Rc::clone(&stop),
        );
        let main = runtime.spawn_local(async { Box::pin(node).await.unwrap() });
        self.process = Some(Process { runtime, idle, stop, services, main });
    }

    /// Begins a clean shutdown.
    pub(super) fn stop(&self) {
        self.process.iter().for_each(|process| process.stop.notify_one());
    }

    pub(super) fn crash(&mut self) {
        if let Some(process) = self.process.take() {
            self.disk.crash(Crash::Process);
            drop(process);
        }
    }

    /// Returns the services and the runtime of the node, if it is ready.
    pub(super) fn services(&self) -> Option<(ServiceSlots, &Handle)> {
        let process = self.process.as_ref()?;
        Some((process.services.borrow().clone()?, process.runtime.handle()))
    }

    /// Returns whether the process is starting or stopping.
    pub(super) fn is_changing(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.services.borrow().is_none())
    }

    /// Fires the expired timers, and runs tasks until all of them wait.
    pub(super) fn run_until_idle(&mut self) {
        let Some(process) = &self.process else { return };
        process.runtime.block_on(async {
            yield_now().await;
            process.idle.notified().await;
        });
        if process.main.is_finished() {
            self.crash();
        }
    }

    /// Returns whether a task was woken from outside since the last run.
    pub(super) fn has_woken_tasks(&self) -> bool {
        self.process.as_ref().is_some_and(|one| one.runtime.metrics().global_queue_depth() > 0)
    }

    /// Returns the settings. Paths are relative, because a group's path affects its schedule.
    /// Ingesters ship no blocks, because an upload reads its files on another thread.
    fn config(&self) -> Config {
        let Self { name, roles, .. } = self;
        let yaml = format!(
            "
roles: [{roles}]
data_dir: {name}
cluster: {{node_name: {name}, partitions: 1}}
querier: {{threads: 1}}
ingester: {{wal_segment_size: 256KiB, cut_delay: 12h}}
store_gateway: {{cache: {{memory_size: 16MiB}}}}
ruler: {{rule_files: [{GLOBAL_FILE}, {{path: {FOR_EACH_FILE}, for_each: cluster}}]}}
"
        );
        let mut config = Config::from_yaml(&yaml).unwrap();
        config.ingester.wal_stepped = true;
        config
    }
}

async fn run_node(
    config: Config,
    disk: SimDisk,
    environment: Environment,
    services: Rc<RefCell<Option<ServiceSlots>>>,
    stop: Rc<Notify>,
) -> Result<(), Failure> {
    let address = format!("{}:9095", config.cluster.node_name);
    let (listener, mut connections) = mpsc::unbounded_channel();
    environment.listeners.lock().unwrap().insert(address.clone(), listener);
    let (registry, local_network) = (Registry::new(), Arc::new(LocalNetwork::new()));
    let metrics = varve_bucket::Metrics::new(&registry);
    let bucket = Bucket::from_store(environment.store.clone(), &config.bucket.client, metrics);
    let alertmanager = Arc::clone(&environment.alertmanager);
    let pool = Pool::new(config.rpc.clone(), Arc::clone(&local_network))
        .with_dialer(move |address| std::future::ready(environment.connect(&address)));
    let deps = NodeDeps {
        address: address.parse()?,
        http_address: "127.0.0.1:9009".parse()?,
        url: "http://varve".to_owned(),
        clock: Arc::new(SystemClock),
        disk: Arc::new(disk),
        // The disk cache has its own threads.
        cache_dir: None,
        pool: Arc::new(pool),
        local_network,
        registry,
        access: Default::default(),
        alert_observer: Some(alertmanager),
        rule_querier: FaultyQuerier::wrap,
    };
    std::fs::create_dir_all(&config.data_dir)?;
    let node = Node::new(config, deps)?;
    node.create_directories()?;
    let node = node.open(bucket).await?;
    node.spawn_grpc_server("grpc", |routes, token| async move {
        let incoming = futures::stream::poll_fn(move |context| {
            connections.poll_recv(context).map(|pipe| pipe.map(io::Result::Ok))
        });
        let server = Server::builder().serve_with_incoming(routes, incoming);
        token.token().run_until_cancelled(server).await.unwrap_or(Ok(()))
    });
    let node = node.join().await?.start().await?;
    node.become_ready().await;
    services.replace(Some(node.services().clone()));
    tokio::select! {
        () = stop.notified() => {}
        () = node.shutdown_requested() => {}
    }
    services.take();
    node.stop().await
}
