//! A pool of gRPC channels, one per address. Each is created on first use and shared by all
//! callers.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel as Bare, Endpoint};
use tower::service_fn;
use varve_model::Error;
use varve_runtime::config::HumanDuration;
use varve_tls::{Connector, PeerTls};

use crate::link::{SUSPECT_AFTER, UNREACHABLE_AFTER};
use crate::route::Route;
use crate::{Address, Credentials, Group, Link, LocalNetwork, TableStore, Topology};

/// HTTP/2 flow control window of one call, in bytes.
const CALL_WINDOW: u32 = 4 << 20;
/// HTTP/2 flow control window of a connection. It is the maximum that HTTP/2 allows, so that calls
/// with slow readers cannot block the others.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// How long a call waits for this process to receive a newer topology version that another process
/// already has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(250);
/// Interval at which a waiting request checks whether its replica groups are reachable. The first
/// check is delayed as well, so that the probes can detect a node that has just returned.
const REACHABILITY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Settings for gRPC connections between processes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct RpcConfig {
    /// Timeout for establishing a connection. A shorter timeout detects a dead node sooner.
    pub connect_timeout: HumanDuration,
    /// Interval between keepalive pings on an idle connection. The connection is closed if a ping
    /// gets no response within the same time.
    pub keepalive: HumanDuration,
    /// TLS settings for calls between processes. They must be the same in all processes.
    pub tls: PeerTls,
}

impl Default for RpcConfig {
    fn default() -> Self {
        Self {
            connect_timeout: HumanDuration::from_secs(2),
            keepalive: HumanDuration::from_secs(10),
            tls: PeerTls::default(),
        }
    }
}

/// A gRPC channel. Calls to other processes carry the cluster secret.
pub type Channel = InterceptedService<Link, Credentials>;

/// A connection to another process.
trait Connection: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Connection for T {}

/// Opens a connection to a host and port.
type Dialer = dyn Fn(String) -> BoxFuture<'static, io::Result<Box<dyn Connection>>> + Send + Sync;

/// The gRPC channels of a process.
pub struct Pool {
    config: RpcConfig,
    /// The custom connector, or `None` to use plain TCP.
    dialer: Option<Arc<Dialer>>,
    local: Arc<LocalNetwork>,
    credentials: Credentials,
    own: OnceLock<Address>,
    confirmed: AtomicBool,
    /// Notified when another process is seen to have a newer topology.
    pub(crate) behind: Notify,
    /// The store of cluster table versions; unset if the topology is fixed.
    pub(crate) tables: OnceLock<Arc<dyn TableStore>>,
    links: Mutex<HashMap<Address, Link>>,
}

impl Pool {
    /// Creates an empty pool. [`Address::Local`] connects to `local`.
    pub fn new(config: RpcConfig, local: Arc<LocalNetwork>) -> Self {
        let (credentials, own) = (Credentials::default(), OnceLock::new());
        let (confirmed, links) = (AtomicBool::new(true), Mutex::default());
        Self {
            config,
            dialer: None,
            local,
            credentials,
            own,
            confirmed,
            behind: Notify::new(),
            tables: OnceLock::new(),
            links,
        }
    }

    /// Enables TLS for connections to other processes if `tls` is `Some`.
    pub fn encrypted(self, tls: Option<Connector>) -> Self {
        let Some(tls) = tls else { return self };
        let limit = self.config.connect_timeout.0;
        self.with_dialer(move |host| {
            let tls = tls.clone();
            async move { tls.connect(&host, limit).await }
        })
    }

    /// Uses `dial` to connect to other processes. Its argument is `host:port`.
    pub fn with_dialer<F, C>(self, dial: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<C>> + Send + 'static,
        C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let dialer = move |host| dial(host).map_ok(|c| Box::new(c) as Box<dyn Connection>).boxed();
        Self { dialer: Some(Arc::new(dialer)), ..self }
    }

    /// Sets this process's advertised address. Calls to that address then use the in-process
    /// network. Only the first address is kept.
    pub fn set_own_address(&self, address: Address) {
        self.links.lock().remove(&address);
        let _ = self.own.set(address);
    }

    /// Returns whether an address refers to this process.
    pub fn is_own(&self, address: &Address) -> bool {
        *address == Address::Local || self.own.get() == Some(address)
    }

    /// Returns whether this node's replicas may communicate with their groups. After a restart,
    /// returns `false` until another node has confirmed that the data directory was not restored
    /// from a backup.
    pub fn is_confirmed(&self) -> bool {
        self.confirmed.load(Ordering::SeqCst)
    }

    /// Sets the value that [`Self::is_confirmed`] returns.
    pub(crate) fn confirm(&self, confirmed: bool) {
        self.confirmed.store(confirmed, Ordering::SeqCst);
    }

    /// Tries to catch up to topology `version`, which another process already has, and returns the
    /// current topology. If this process is behind, it contacts the controller immediately and
    /// waits up to 250 ms for that version.
    pub async fn catch_up(
        &self,
        topology: &watch::Receiver<Arc<Topology>>,
        version: u64,
    ) -> Arc<Topology> {
        if topology.borrow().version() < version {
            self.behind.notify_one();
            let mut topology = topology.clone();
            let _ = timeout(CATCH_UP_TIMEOUT, topology.wait_for(|t| t.version() >= version)).await;
        }
        Arc::clone(&topology.borrow())
    }

    /// Sends this process's next report to the controller now, instead of within a second.
    pub fn report_now(&self) {
        self.behind.notify_one();
    }

    /// Returns whether the bucket has a newer version than `topology`. Takes one request.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn is_outdated(&self, topology: &Topology) -> Result<bool, Error> {
        let Some(tables) = self.tables.get() else { return Ok(false) };
        tables.has_newer(topology.version()).await
    }

    /// Lets a process that is not a member call the cluster's nodes. Adopts the secret of the newest
    /// table in `tables` and returns its topology, or `None` if there is no table.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable or the table is unreadable.
    pub async fn attach(
        &self,
        tables: &(dyn TableStore + 'static),
    ) -> Result<Option<Topology>, Error> {
        let Some(table) = tables.newest().await? else { return Ok(None) };
        self.credentials.set_secret(&table.secret);
        Ok(Some(Topology::of(&table, None)))
    }

    /// Returns the credentials for calls between nodes.
    pub(crate) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Drops the unused channels to all addresses for which `keep` returns false. In-flight calls
    /// continue.
    pub(crate) fn retain_channels(&self, keep: impl Fn(&Address) -> bool) {
        // A channel that is in use must follow the changes of its route if the address returns.
        self.links.lock().retain(|address, link| keep(address) || link.is_shared());
    }

    /// Returns the channel to an address. It connects lazily and reconnects automatically. Calls
    /// fail with UNAVAILABLE while it cannot connect, and when its route changes.
    ///
    /// # Errors
    /// Fails if the address is not valid in a URI.
    pub fn channel(&self, address: &Address) -> Result<Channel, tonic::transport::Error> {
        let credentials =
            if self.is_own(address) { Credentials::default() } else { self.credentials.clone() };
        Ok(Channel::new(self.link(address)?, credentials))
    }

    /// Returns whether the response to a probe of the node at `address` is overdue.
    pub fn is_suspect(&self, address: &Address) -> bool {
        self.silence(address) >= SUSPECT_AFTER
    }

    /// Returns once this process cannot reach a majority of one of the replica groups that `groups`
    /// returns, but not before one second. A request that needs these groups should then fail.
    pub async fn wait_until_unreachable(&self, groups: impl Fn() -> Vec<Arc<Group>>) {
        loop {
            sleep(REACHABILITY_CHECK_INTERVAL).await;
            if groups().iter().any(|group| !self.reaches_majority(group, UNREACHABLE_AFTER)) {
                return;
            }
        }
    }

    /// Returns whether a majority of a group has been silent on all routes for less than `limit`.
    pub(crate) fn reaches_majority(&self, group: &Group, limit: Duration) -> bool {
        let reachable = group.members.iter().filter(|m| self.silence(&m.address) < limit);
        reachable.count() * 2 > group.members.len()
    }

    /// Returns for how long the probes of an address have had no response.
    fn silence(&self, address: &Address) -> Duration {
        self.existing_link(address).map_or(Duration::ZERO, |link| link.silence())
    }

    /// Returns the link to an address, and creates it if necessary.
    pub(crate) fn link(&self, address: &Address) -> Result<Link, tonic::transport::Error> {
        let mut links = self.links.lock();
        if let Some(link) = links.get(address) {
            return Ok(link.clone());
        }
        let link = Link::new(self.connect(address)?);
        links.insert(address.clone(), link.clone());
        Ok(link)
    }

    pub(crate) fn existing_link(&self, address: &Address) -> Option<Link> {
        self.links.lock().get(address).cloned()
    }

    /// Returns a direct route to an address, with a connection of its own that opens on first use.
    pub(crate) fn connect(&self, address: &Address) -> Result<Arc<Route>, tonic::transport::Error> {
        let connection = match address {
            Address::Remote(host) if !self.is_own(address) => {
                let endpoint = self.endpoint(format!("http://{host}"))?;
                let host = host.clone();
                match self.dialer.clone() {
                    None => endpoint.connect_lazy(),
                    Some(dial) => endpoint.connect_with_connector_lazy(service_fn(move |_| {
                        dial(host.clone()).map_ok(TokioIo::new)
                    })),
                }
            }
            _ => self.local_channel(),
        };
        Ok(Arc::new(Route::direct(connection)))
    }

    fn endpoint(&self, uri: String) -> Result<Endpoint, tonic::transport::Error> {
        let keepalive: Duration = self.config.keepalive.0;
        Ok(Endpoint::from_shared(uri)?
            .connect_timeout(self.config.connect_timeout.0)
            .http2_keep_alive_interval(keepalive)
            .keep_alive_timeout(keepalive)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(CALL_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .tcp_nodelay(true))
    }

    fn local_channel(&self) -> Bare {
        let connect = self.local.connector();
        let endpoint = Endpoint::from_static("http://local")
            .initial_stream_window_size(CALL_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        endpoint.connect_with_connector_lazy(service_fn(move |_| {
            let connect = connect.clone();
            async move { LocalNetwork::connect(connect).await.map(TokioIo::new) }
        }))
    }
}
