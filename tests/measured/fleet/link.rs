//! A TCP relay between two parts of the fleet. It balances load like a Kubernetes Service, and can
//! fail or hang.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Route {
    /// Distributes new connections over these servers, and closes the connections to other servers.
    To(Vec<SocketAddr>),
    /// Keeps all connections open without forwarding. They are closed when the route changes.
    Hang,
}

/// A relay that stops when it is dropped.
pub(super) struct Link {
    pub(super) address: SocketAddr,
    route: watch::Sender<Route>,
    _runtime: Runtime,
}

impl Link {
    /// Listens on a free port of the IP address `host`.
    pub(super) fn start(host: &str, route: Route) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_io().build();
        let runtime = runtime.expect("build a runtime");
        let listener = runtime.block_on(TcpListener::bind((host, 0))).expect("listen");
        let address = listener.local_addr().expect("get the local address");
        let (route, routes) = watch::channel(route);
        runtime.spawn(async move {
            for number in 0.. {
                if let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(relay(client, number, routes.clone()));
                }
            }
        });
        Self { address, route, _runtime: runtime }
    }

    pub(super) fn set_route(&self, route: Route) {
        if *self.route.borrow() != route {
            self.route.send_replace(route);
        }
    }
}

/// Serves the connection with the given sequence number. An error closes only that connection.
async fn relay(
    mut client: TcpStream,
    number: usize,
    mut routes: watch::Receiver<Route>,
) -> io::Result<()> {
    let target = match &*routes.borrow() {
        Route::To(targets) => targets.get(number % targets.len().max(1)).copied(),
        Route::Hang => None,
    };
    if let Some(target) = target {
        let mut server = TcpStream::connect(target).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let excludes_target =
            |route: &Route| !matches!(route, Route::To(to) if to.contains(&target));
        tokio::select! {
            copied = tokio::io::copy_bidirectional(&mut client, &mut server) => return copied.map(drop),
            _ = routes.wait_for(excludes_target) => {}
        }
    }
    routes.wait_for(|route| *route != Route::Hang).await.map(drop).map_err(io::Error::other)
}
