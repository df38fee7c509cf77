//! A TCP proxy that balances, delays, interrupts and counts the traffic to servers.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};

const CHUNK_BYTES: usize = 64 << 10;
/// Maximum number of chunks in flight in one direction. A full queue blocks the sender.
const MAX_QUEUED_CHUNKS: usize = 256;

/// A proxy on its own thread. It runs until the process exits.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    link: Arc<Link>,
}

/// The state that all connections of a proxy share.
#[derive(Debug)]
struct Link {
    route: watch::Sender<Route>,
    delay_ms: AtomicU64,
    bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct Route {
    mode: Mode,
    /// The number of mode changes. A connection stops forwarding when this number changes.
    epoch: u64,
    /// The servers that receive new connections, in round-robin order.
    targets: Vec<SocketAddr>,
    /// The servers that keep their connections after [`Proxy::redirect`].
    former_targets: Vec<SocketAddr>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Forwarding,
    Disconnected,
    Hanging,
}

impl Proxy {
    /// Starts a proxy for one server on a free loopback port.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub fn start(target: SocketAddr) -> io::Result<Self> {
        Self::start_on("127.0.0.1", vec![target])
    }

    /// Starts a proxy on a free port of the IP address `host`. Like a Kubernetes Service, it
    /// distributes new connections over `targets`, and rejects them if the list is empty.
    ///
    /// # Errors
    /// Fails if the proxy cannot listen on `host`.
    pub fn start_on(host: &str, targets: Vec<SocketAddr>) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = runtime.block_on(TcpListener::bind((host, 0)))?;
        let route = watch::Sender::new(Route { targets, ..Route::default() });
        let link = Arc::new(Link { route, delay_ms: 0.into(), bytes: 0.into() });
        let proxy = Self { address: listener.local_addr()?, link: Arc::clone(&link) };
        std::thread::spawn(move || runtime.block_on(link.accept(listener)));
        Ok(proxy)
    }

    /// Forwards new connections to `targets`, and closes the connections to other servers.
    pub fn set_targets(&self, targets: Vec<SocketAddr>) {
        self.link.route.send_modify(|route| {
            route.targets = targets;
            route.former_targets.clear();
        });
    }

    /// Forwards new connections to `target`. Existing connections keep their server.
    pub fn redirect(&self, target: SocketAddr) {
        self.link.route.send_modify(|route| {
            route.former_targets.append(&mut route.targets);
            route.targets.push(target);
        });
    }

    /// Returns the address that the proxy listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the proxy's URL, `http://<host>:<port>`.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the total number of bytes received in both directions.
    pub fn bytes(&self) -> u64 {
        self.link.bytes.load(Ordering::SeqCst)
    }

    /// Delays the traffic in each direction by `delay`, like a long-distance link.
    pub fn set_delay(&self, delay: Duration) {
        self.link.delay_ms.store(delay.as_millis() as u64, Ordering::SeqCst);
    }

    /// Closes all connections and rejects new ones until [`Self::reconnect`] is called.
    pub fn disconnect(&self) {
        self.set_mode(Mode::Disconnected);
    }

    /// Keeps existing and new connections open without forwarding. [`Self::reconnect`] closes them.
    pub fn hang(&self) {
        self.set_mode(Mode::Hanging);
    }

    /// Resumes forwarding new connections. Does nothing if the proxy is already forwarding.
    pub fn reconnect(&self) {
        self.set_mode(Mode::Forwarding);
    }

    fn set_mode(&self, mode: Mode) {
        self.link.route.send_modify(|route| {
            route.epoch += u64::from(route.mode != mode);
            route.mode = mode;
        });
    }
}

impl Route {
    /// Returns the server for the connection with the given sequence number.
    fn target(&self, number: usize) -> Option<SocketAddr> {
        let index = number.checked_rem(self.targets.len())?;
        (self.mode == Mode::Forwarding).then(|| self.targets[index])
    }

    fn keeps(&self, target: SocketAddr) -> bool {
        self.targets.contains(&target) || self.former_targets.contains(&target)
    }
}

impl Link {
    async fn accept(self: Arc<Self>, listener: TcpListener) {
        for number in 0..=usize::MAX {
            if let Ok((client, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&self).serve(client, number));
            }
        }
    }

    /// Serves the connection with the given sequence number. An error closes only that connection.
    async fn serve(self: Arc<Self>, mut client: TcpStream, number: usize) -> io::Result<()> {
        let mut routes = self.route.subscribe();
        let (epoch, target) = {
            let route = routes.borrow();
            (route.epoch, route.target(number))
        };
        if let Some(target) = target {
            let mut server = TcpStream::connect(target).await?;
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;
            let (from_client, to_client) = client.split();
            let (from_server, to_server) = server.split();
            let forward = futures::future::try_join(
                self.forward(from_client, to_server),
                self.forward(from_server, to_client),
            );
            tokio::select! {
                // Forward nothing more once the route has changed.
                biased;
                _ = routes.wait_for(|route| route.epoch != epoch || !route.keeps(target)) => {}
                result = forward => return result.map(drop),
            }
        }
        let resumed = routes.wait_for(|route| route.mode != Mode::Hanging);
        resumed.await.map(drop).map_err(io::Error::other)
    }

    /// Forwards one direction of a connection, including its end.
    async fn forward(&self, mut source: ReadHalf<'_>, mut sink: WriteHalf<'_>) -> io::Result<()> {
        let (sender, mut queue) = mpsc::channel::<(Instant, Vec<u8>)>(MAX_QUEUED_CHUNKS);
        let receive = async move {
            let mut buffer = vec![0; CHUNK_BYTES];
            // After a read error, the queued chunks are still delivered.
            while let Ok(length @ 1..) = source.read(&mut buffer).await {
                self.bytes.fetch_add(length as u64, Ordering::SeqCst);
                let delay = Duration::from_millis(self.delay_ms.load(Ordering::SeqCst));
                let chunk = (Instant::now() + delay, buffer[..length].to_vec());
                sender.send(chunk).await.map_err(io::Error::other)?;
            }
            io::Result::Ok(())
        };
        let deliver = async move {
            while let Some((due, bytes)) = queue.recv().await {
                // A timer would round up to the next millisecond, even without a delay.
                if due > Instant::now() {
                    tokio::time::sleep_until(due.into()).await;
                }
                sink.write_all(&bytes).await?;
            }
            sink.shutdown().await
        };
        futures::future::try_join(receive, deliver).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// Starts a server that responds to every byte with `id`.
    fn server(id: u8) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                std::thread::spawn(move || {
                    while stream.read_exact(&mut [0]).is_ok() && stream.write_all(&[id]).is_ok() {}
                });
            }
        });
        address
    }

    fn connect(proxy: &Proxy) -> TcpStream {
        TcpStream::connect(proxy.address()).unwrap()
    }

    /// Returns the ID of the server, or `None` if the connection is closed.
    fn server_id(mut stream: &TcpStream) -> Option<u8> {
        let mut id = [0];
        stream.write_all(&id).and_then(|()| stream.read_exact(&mut id)).ok().map(|()| id[0])
    }

    #[test]
    fn connections_are_balanced_and_closed_when_their_target_is_removed() {
        let (one, two) = (server(1), server(2));
        let proxy = Proxy::start_on("127.0.0.1", vec![one, two]).unwrap();
        let streams = [connect(&proxy), connect(&proxy)];
        assert_eq!(streams.each_ref().map(server_id), [Some(1), Some(2)]);
        proxy.redirect(two);
        assert_eq!(server_id(&connect(&proxy)), Some(2));
        assert_eq!(streams.each_ref().map(server_id), [Some(1), Some(2)]);
        proxy.set_targets(vec![two]);
        assert_eq!(streams.each_ref().map(server_id), [None, Some(2)]);
    }

    #[test]
    fn interrupted_connections_are_closed_after_reconnecting() {
        let proxy = Proxy::start(server(1)).unwrap();
        for interrupt in [Proxy::disconnect, Proxy::hang] {
            let stream = connect(&proxy);
            assert_eq!(server_id(&stream), Some(1));
            proxy.reconnect();
            assert_eq!(server_id(&stream), Some(1));
            interrupt(&proxy);
            proxy.reconnect();
            assert_eq!(server_id(&stream), None);
        }
    }
}
