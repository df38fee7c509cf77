//! One gRPC channel an address, made on first use, shared by all callers.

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
use tokio::time::timeout;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel as Bare, Endpoint};
use tower::service_fn;
use varve_model::Error;
use varve_runtime::config::HumanDuration;
use varve_tls::{Connector, PeerTls};

use crate::{Address, Credentials, LocalNetwork, TableStore, Topology};

/// Bytes of one answer that may come before they are read.
const CALL_WINDOW: u32 = 4 << 20;
/// The same of all answers on a connection: as many as HTTP/2 can say, because
/// calls whose readers take their time would hold up all others.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// How long a call waits for a version of the topology that another process follows.
const CATCH_UP: Duration = Duration::from_millis(250);

/// How to talk to other processes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RpcConfig {
    /// How long to wait for a connection. Shorter finds a dead node sooner.
    pub connect_timeout: HumanDuration,
    /// How often to probe a silent connection; a probe unanswered for as long breaks it.
    pub keepalive: HumanDuration,
    /// How calls between processes are encrypted. It is the same in all of them.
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

/// A gRPC channel. What goes to another process carries the cluster's secret.
pub type Channel = InterceptedService<Bare, Credentials>;

/// A connection to another process.
trait Connection: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Connection for T {}

/// Opens a connection to a host and port.
type Dialer = dyn Fn(String) -> BoxFuture<'static, io::Result<Box<dyn Connection>>> + Send + Sync;

/// All channels of a process.
pub struct Pool {
    config: RpcConfig,
    /// `None` = plain TCP.
    dialer: Option<Arc<Dialer>>,
    local: Arc<LocalNetwork>,
    credentials: Credentials,
    own: OnceLock<Address>,
    confirmed: AtomicBool,
    /// Notified when another process follows a newer topology.
    pub(crate) behind: Notify,
    /// Where the versions of the topology are; unset when it is fixed.
    pub(crate) tables: OnceLock<Arc<dyn TableStore>>,
    channels: Mutex<HashMap<Address, Channel>>,
}

impl Pool {
    /// A pool without channels; `local` is where [`Address::Local`] leads.
    pub fn new(config: RpcConfig, local: Arc<LocalNetwork>) -> Self {
        let (credentials, own) = (Credentials::default(), OnceLock::new());
        let (confirmed, channels) = (AtomicBool::new(true), Mutex::default());
        Self {
            config,
            dialer: None,
            local,
            credentials,
            own,
            confirmed,
            behind: Notify::new(),
            tables: OnceLock::new(),
            channels,
        }
    }

    /// Encrypts what goes to other processes.
    pub fn encrypted(self, tls: Option<Connector>) -> Self {
        let Some(tls) = tls else { return self };
        let limit = self.config.connect_timeout.0;
        self.with_dialer(move |host| {
            let tls = tls.clone();
            async move { tls.connect(&host, limit).await }
        })
    }

    /// Connects to other processes by `dial`, which is given a host and port.
    pub fn with_dialer<F, C>(self, dial: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<C>> + Send + 'static,
        C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let dialer = move |host| dial(host).map_ok(|c| Box::new(c) as Box<dyn Connection>).boxed();
        Self { dialer: Some(Arc::new(dialer)), ..self }
    }

    /// Says at which address others reach this process: from here on it leads to
    /// the process' own network. The first one stays.
    pub fn set_own_address(&self, address: Address) {
        self.channels.lock().remove(&address);
        let _ = self.own.set(address);
    }

    /// Whether an address is this process'.
    pub fn is_own(&self, address: &Address) -> bool {
        *address == Address::Local || self.own.get() == Some(address)
    }

    /// Whether replicas here may talk to others of their groups. After the start of a node
    /// they may not until another one has said that its data folder is no older than known.
    pub fn is_confirmed(&self) -> bool {
        self.confirmed.load(Ordering::SeqCst)
    }

    /// Says whether they may.
    pub(crate) fn confirm(&self, confirmed: bool) {
        self.confirmed.store(confirmed, Ordering::SeqCst);
    }

    /// The topology in force, after another process has named `version`. A process that
    /// is behind reports to the controller at once, and waits up to 250 ms for that version.
    pub async fn catch_up(
        &self,
        topology: &watch::Receiver<Arc<Topology>>,
        version: u64,
    ) -> Arc<Topology> {
        if topology.borrow().version() < version {
            self.behind.notify_one();
            let mut topology = topology.clone();
            let _ = timeout(CATCH_UP, topology.wait_for(|t| t.version() >= version)).await;
        }
        Arc::clone(&topology.borrow())
    }

    /// Whether the bucket has a newer version of the topology: one request.
    ///
    /// # Errors
    /// When the bucket does not answer.
    pub async fn is_outdated(&self, topology: &Topology) -> Result<bool, Error> {
        let Some(tables) = self.tables.get() else { return Ok(false) };
        tables.has_newer(topology.version()).await
    }

    /// What calls between nodes carry.
    pub(crate) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Forgets the channels to all other addresses. Calls under way go on.
    pub(crate) fn keep_only(&self, keep: impl Fn(&Address) -> bool) {
        self.channels.lock().retain(|address, _| keep(address));
    }

    /// The channel to an address. It connects when it is used and reconnects
    /// by itself; calls fail as UNAVAILABLE while it cannot.
    ///
    /// # Errors
    /// When the address is not one that a URI can hold.
    pub fn channel(&self, address: &Address) -> Result<Channel, tonic::transport::Error> {
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = match address {
            Address::Remote(host) if !self.is_own(address) => {
                let endpoint = self.endpoint(format!("http://{host}"))?;
                let host = host.clone();
                let bare = match self.dialer.clone() {
                    None => endpoint.connect_lazy(),
                    Some(dial) => endpoint.connect_with_connector_lazy(service_fn(move |_| {
                        dial(host.clone()).map_ok(TokioIo::new)
                    })),
                };
                Channel::new(bare, self.credentials.clone())
            }
            _ => Channel::new(self.local_channel(), Credentials::default()),
        };
        channels.insert(address.clone(), channel.clone());
        Ok(channel)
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
