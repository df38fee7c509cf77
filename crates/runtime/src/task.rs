//! Spawns tasks without compiling Tokio's task machinery for each type of future.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// Runs `future` in a new task, like [`tokio::spawn`].
pub fn spawn(future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(future))
}

/// This function is not generic, so it is compiled only in this crate.
fn spawn_boxed(future: Pin<Box<dyn Future<Output = ()> + Send>>) -> JoinHandle<()> {
    tokio::spawn(future)
}
