//! A TCP proxy that delays, interrupts and counts the traffic to a server.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

const CHUNK_BYTES: usize = 64 << 10;
/// Maximum number of chunks in flight in one direction. A full queue blocks the sender.
const MAX_QUEUED_CHUNKS: usize = 256;
/// Interval at which an idle connection checks whether the proxy was disconnected.
const DISCONNECT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A proxy for one server. It runs until the process exits.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    target: Arc<Mutex<SocketAddr>>,
    link: Arc<Link>,
}

/// The state that all connections of a proxy share.
#[derive(Debug, Default)]
struct Link {
    /// A counter that is odd while the proxy is disconnected. Connections close when it changes.
    epoch: AtomicU64,
    delay_ms: AtomicU64,
    bytes: AtomicU64,
}

/// Received bytes, and the time at which they are forwarded.
type Chunk = (Instant, Vec<u8>);

impl Proxy {
    /// Starts a proxy without a delay on a free loopback port.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub fn start(target: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (address, target) = (listener.local_addr()?, Arc::new(Mutex::new(target)));
        let proxy = Self { address, target: Arc::clone(&target), link: Arc::default() };
        let link = Arc::clone(&proxy.link);
        thread::spawn(move || {
            for client in listener.incoming().filter_map(Result::ok) {
                let target = *target.lock().unwrap_or_else(PoisonError::into_inner);
                // An error only closes the client's connection.
                let _ = link.forward(&client, target);
            }
        });
        Ok(proxy)
    }

    /// Forwards new connections to `target`. Existing connections keep their server.
    pub fn redirect(&self, target: SocketAddr) {
        *self.target.lock().unwrap_or_else(PoisonError::into_inner) = target;
    }

    /// Returns the address that the proxy listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the proxy's URL, `http://127.0.0.1:<port>`.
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
        self.link.epoch.fetch_or(1, Ordering::SeqCst);
    }

    /// Resumes forwarding new connections.
    pub fn reconnect(&self) {
        let next = |epoch: u64| Some(epoch.next_multiple_of(2));
        let _ = self.link.epoch.fetch_update(Ordering::SeqCst, Ordering::SeqCst, next);
    }
}

impl Link {
    fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::SeqCst)
    }

    fn forward(self: &Arc<Self>, client: &TcpStream, target: SocketAddr) -> io::Result<()> {
        let epoch = self.epoch();
        if !epoch.is_multiple_of(2) {
            return Ok(());
        }
        let server = TcpStream::connect(target)?;
        for (from, to) in [(client, &server), (&server, client)] {
            from.set_read_timeout(Some(DISCONNECT_POLL_INTERVAL))?;
            to.set_nodelay(true)?;
            let (sender, receiver) = sync_channel(MAX_QUEUED_CHUNKS);
            let (link, source) = (Arc::clone(self), from.try_clone()?);
            thread::spawn(move || link.receive(source, &sender, epoch));
            let (link, source, sink) = (Arc::clone(self), from.try_clone()?, to.try_clone()?);
            thread::spawn(move || {
                link.deliver(&sink, &receiver, epoch);
                let _ = source.shutdown(Shutdown::Both);
                let _ = sink.shutdown(Shutdown::Both);
            });
        }
        Ok(())
    }

    fn receive(&self, mut source: TcpStream, queue: &SyncSender<Chunk>, epoch: u64) {
        let mut buffer = vec![0; CHUNK_BYTES];
        while self.epoch() == epoch {
            let length = match source.read(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                // A read with a timeout is not restarted after a signal.
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Ok(0) | Err(_) => return,
                Ok(length) => length,
            };
            self.bytes.fetch_add(length as u64, Ordering::SeqCst);
            let delay = Duration::from_millis(self.delay_ms.load(Ordering::SeqCst));
            if queue.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                return;
            }
        }
    }

    fn deliver(&self, mut sink: &TcpStream, queue: &Receiver<Chunk>, epoch: u64) {
        for (due, bytes) in queue {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if self.epoch() != epoch || sink.write_all(&bytes).is_err() {
                return;
            }
        }
    }
}
