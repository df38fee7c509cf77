//! An in-process network of in-memory pipes. Roles in the same process use it to call each other
//! over real gRPC without a socket.

use std::io;

use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

/// Buffer size of a pipe. A writer waits when the buffer is full.
const PIPE_BYTES: usize = 1 << 20;
/// Maximum number of connections waiting to be accepted.
const BACKLOG: usize = 64;

/// The in-process network, which has a single listener.
#[derive(Debug)]
pub struct LocalNetwork {
    connect: mpsc::Sender<DuplexStream>,
    accept: Mutex<Option<mpsc::Receiver<DuplexStream>>>,
}

impl LocalNetwork {
    /// Creates a network that has no listener yet.
    pub fn new() -> Self {
        let (connect, accept) = mpsc::channel(BACKLOG);
        Self { connect, accept: Mutex::new(Some(accept)) }
    }

    /// Takes the receiver of incoming connections. Returns `None` if it was already taken.
    pub(crate) fn listen(&self) -> Option<mpsc::Receiver<DuplexStream>> {
        self.accept.lock().take()
    }

    /// Opens a connection to the listener.
    pub(crate) async fn connect(connect: mpsc::Sender<DuplexStream>) -> io::Result<DuplexStream> {
        let (client, server) = tokio::io::duplex(PIPE_BYTES);
        connect.send(server).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(client)
    }

    /// Returns the handle to pass to [`Self::connect`].
    pub(crate) fn connector(&self) -> mpsc::Sender<DuplexStream> {
        self.connect.clone()
    }
}

impl Default for LocalNetwork {
    fn default() -> Self {
        Self::new()
    }
}
