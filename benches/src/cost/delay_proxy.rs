//! A TCP proxy that simulates a long-distance link by delaying traffic, and counts its bytes.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

/// A delaying proxy for one server. It runs until the process exits.
#[derive(Debug)]
pub struct DelayProxy {
    port: u16,
    bytes: Arc<AtomicU64>,
}

impl DelayProxy {
    /// Listens on a free port and forwards connections to the local port `target`.
    ///
    /// Traffic in each direction is delayed by `delay`. Bandwidth is not limited.
    ///
    /// # Errors
    /// Fails if no port can be bound.
    pub fn start(target: u16, delay: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (port, bytes) = (listener.local_addr()?.port(), Arc::new(AtomicU64::new(0)));
        let counter = Arc::clone(&bytes);
        thread::spawn(move || {
            for client in listener.incoming().filter_map(Result::ok) {
                // If the setup fails, the client connection is dropped.
                if let Ok(server) = TcpStream::connect(("127.0.0.1", target)) {
                    let _ = forward(&client, &server, delay, &counter);
                }
            }
        });
        Ok(Self { port, bytes })
    }

    /// Returns the port that the proxy listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the total number of bytes forwarded in both directions.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

fn forward(
    client: &TcpStream,
    server: &TcpStream,
    delay: Duration,
    counter: &Arc<AtomicU64>,
) -> io::Result<()> {
    for (from, to) in [(client, server), (server, client)] {
        let (from, to, counter) = (from.try_clone()?, to.try_clone()?, Arc::clone(counter));
        to.set_nodelay(true)?;
        let (sender, receiver) = channel();
        thread::spawn(move || enqueue(from, &sender, delay, &counter));
        thread::spawn(move || deliver(to, &receiver));
    }
    Ok(())
}

fn enqueue(
    mut from: TcpStream,
    in_flight: &Sender<(Instant, Vec<u8>)>,
    delay: Duration,
    counter: &AtomicU64,
) {
    let mut buffer = vec![0; 256 << 10];
    while let Ok(n) = from.read(&mut buffer)
        && n > 0
    {
        counter.fetch_add(n as u64, Ordering::Relaxed);
        if in_flight.send((Instant::now() + delay, buffer[..n].to_vec())).is_err() {
            break;
        }
    }
}

fn deliver(mut to: TcpStream, in_flight: &Receiver<(Instant, Vec<u8>)>) {
    while let Ok((due, chunk)) = in_flight.recv() {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        if to.write_all(&chunk).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}
