//! A TCP proxy that lets tests interrupt or delay a process' connections to a dependency.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

/// Forwards TCP connections to a target address. While it is disconnected, it closes all existing
/// and new connections.
pub struct Proxy {
    port: u16,
    /// A counter that is odd while the proxy is disconnected. Connections close when it changes.
    epoch: Arc<AtomicU64>,
    /// The delay for each chunk of up to 64 KiB, in milliseconds.
    delay: Arc<AtomicU64>,
}

impl Proxy {
    /// Starts a proxy on a free port. It runs until the test process exits.
    pub fn start(target: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let port = listener.local_addr()?.port();
        let epoch = Arc::new(AtomicU64::new(0));
        let delay = Arc::new(AtomicU64::new(0));
        let (shared_epoch, shared_delay) = (Arc::clone(&epoch), Arc::clone(&delay));
        thread::spawn(move || {
            for connection in listener.incoming().filter_map(Result::ok) {
                if shared_epoch.load(Ordering::SeqCst).is_multiple_of(2)
                    && let Ok(upstream) = TcpStream::connect(target)
                {
                    // If the setup fails, the connection is simply closed.
                    let _ = forward(&connection, &upstream, &shared_epoch, &shared_delay);
                }
            }
        });
        Ok(Self { port, epoch, delay })
    }

    /// Returns the proxy's URL, `http://127.0.0.1:<port>`.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Delays each forwarded chunk of up to 64 KiB by `delay`.
    pub fn set_delay(&self, delay: Duration) {
        self.delay.store(delay.as_millis() as u64, Ordering::SeqCst);
    }

    /// Closes all connections and rejects new ones until [`Self::reconnect`] is called.
    pub fn disconnect(&self) {
        self.epoch.fetch_or(1, Ordering::SeqCst);
    }

    /// Resumes forwarding new connections.
    pub fn reconnect(&self) {
        let _ = self
            .epoch
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, |e| (e % 2 == 1).then_some(e + 1));
    }
}

fn forward(
    client: &TcpStream,
    upstream: &TcpStream,
    epoch: &Arc<AtomicU64>,
    delay: &Arc<AtomicU64>,
) -> io::Result<()> {
    for (from, to) in [(client, upstream), (upstream, client)] {
        let (from, to) = (from.try_clone()?, to.try_clone()?);
        let (epoch, delay) = (Arc::clone(epoch), Arc::clone(delay));
        from.set_read_timeout(Some(Duration::from_millis(20)))?;
        thread::spawn(move || copy(&from, &to, &epoch, &delay));
    }
    Ok(())
}

/// Copies data in one direction until the stream ends or the proxy is disconnected.
fn copy(mut from: &TcpStream, mut to: &TcpStream, epoch: &AtomicU64, delay: &AtomicU64) {
    let initial_epoch = epoch.load(Ordering::SeqCst);
    let mut buffer = vec![0; 64 << 10];
    while epoch.load(Ordering::SeqCst) == initial_epoch {
        match from.read(&mut buffer) {
            Ok(0) => break,
            Ok(n) => {
                let delay = delay.load(Ordering::SeqCst);
                if delay > 0 {
                    thread::sleep(Duration::from_millis(delay));
                }
                if to.write_all(&buffer[..n]).is_err() {
                    break;
                }
            }
            Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {}
            Err(_) => break,
        }
    }
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}
