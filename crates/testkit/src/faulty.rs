//! An object store wrapper that injects faults: failures, delays, lost responses and outages. Gates
//! let a test pause individual requests.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{BoxStream, StreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio::sync::{Semaphore, oneshot};

/// An object store that injects faults into another store. Clones share the store and the fault
/// settings.
#[derive(Clone)]
pub struct FaultyStore {
    inner: Arc<dyn ObjectStore>,
    state: Arc<std::sync::Mutex<FaultState>>,
}

#[derive(Default)]
struct FaultState {
    calls: u64,
    writes: u64,
    fail_every: u64,
    lose_every: u64,
    delay: Duration,
    outage: bool,
    ignores_conditions: bool,
    gates: VecDeque<PendingGate>,
    log: Vec<String>,
    counts: BTreeMap<String, u64>,
}

/// A gate that is waiting for a matching request.
struct PendingGate {
    trigger: GateTrigger,
    arrived: oneshot::Sender<()>,
    open: Arc<Semaphore>,
}

/// Selects the request that a gate pauses.
enum GateTrigger {
    /// A write to a path that contains this string.
    Write(String),
    /// A call whose `operation path` description contains this string.
    Call(String),
    /// The call that follows this many other calls.
    After(u64),
}

impl GateTrigger {
    fn matches(&mut self, call: &str, path: &str, write: bool) -> bool {
        match self {
            Self::Write(part) => write && path.contains(part.as_str()),
            Self::Call(part) => call.contains(part.as_str()),
            Self::After(0) => true,
            Self::After(more) => {
                *more -= 1;
                false
            }
        }
    }
}

/// Pauses the first matching request before it executes. Dropping the gate releases the request.
pub struct Gate {
    arrived: Option<oneshot::Receiver<()>>,
    open: Arc<Semaphore>,
}

impl Gate {
    /// Waits until the request is paused at the gate.
    pub async fn arrived(&mut self) {
        if let Some(arrived) = self.arrived.take() {
            let _ = arrived.await;
        }
    }

    /// Lets the request proceed.
    pub fn open(&self) {
        self.open.add_permits(1);
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.open();
    }
}

/// The fault injected into one call.
enum Injection {
    Pass,
    /// The call has no effect and returns an error.
    Fail,
    /// The call takes effect but returns an error.
    LoseResponse,
}

impl FaultyStore {
    /// Wraps `inner`, with no faults enabled.
    pub fn new(inner: Arc<dyn ObjectStore>) -> Self {
        Self { inner, state: Arc::default() }
    }

    /// Makes every `n`th call fail without effect. 0 disables this fault.
    pub fn fail_every(&self, n: u64) {
        self.faults().fail_every = n;
    }

    /// Makes every `n`th write take effect but return an error. 0 disables this fault.
    pub fn lose_every(&self, n: u64) {
        self.faults().lose_every = n;
    }

    /// Delays every call by `delay`.
    pub fn delay(&self, delay: Duration) {
        self.faults().delay = delay;
    }

    /// Starts or ends an outage, during which every call fails.
    pub fn outage(&self, on: bool) {
        self.faults().outage = on;
    }

    /// Sets whether a conditional write replaces an existing object.
    pub fn ignore_conditions(&self, on: bool) {
        self.faults().ignores_conditions = on;
    }

    /// Pauses the next write to a path that contains `part`.
    pub fn hold(&self, part: &str) -> Gate {
        self.gate(GateTrigger::Write(part.to_owned()))
    }

    /// Pauses the next call whose `operation path` description contains `part`.
    pub fn hold_call(&self, part: &str) -> Gate {
        self.gate(GateTrigger::Call(part.to_owned()))
    }

    /// Pauses the `n`th call from now (1 is the next).
    pub fn hold_nth(&self, n: u64) -> Gate {
        self.gate(GateTrigger::After(n.saturating_sub(1)))
    }

    fn gate(&self, trigger: GateTrigger) -> Gate {
        let (arrived, receiver) = oneshot::channel();
        let open = Arc::new(Semaphore::new(0));
        let pending = PendingGate { trigger, arrived, open: open.clone() };
        self.faults().gates.push_back(pending);
        Gate { arrived: Some(receiver), open }
    }

    /// Returns and resets the number of calls per operation. `put` counts both conditional and
    /// unconditional writes.
    pub fn take_counts(&self) -> BTreeMap<String, u64> {
        std::mem::take(&mut self.faults().counts)
    }

    /// Returns and clears the list of calls, each formatted as `operation path`.
    pub fn take_log(&self) -> Vec<String> {
        std::mem::take(&mut self.faults().log)
    }

    fn faults(&self) -> std::sync::MutexGuard<'_, FaultState> {
        self.state.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    async fn inject(&self, operation: &str, path: &str, write: bool) -> Result<Injection> {
        let (injection, delay, gate) = {
            let mut faults = self.faults();
            faults.log.push(format!("{operation} {path}"));
            *faults.counts.entry(operation.to_owned()).or_default() += 1;
            faults.calls += 1;
            faults.writes += u64::from(write);
            let nth = |n: u64, count: u64| n > 0 && count.is_multiple_of(n);
            let injection = if faults.outage || nth(faults.fail_every, faults.calls) {
                Injection::Fail
            } else if write && nth(faults.lose_every, faults.writes) {
                Injection::LoseResponse
            } else {
                Injection::Pass
            };
            let call = format!("{operation} {path}");
            let at = faults.gates.iter_mut().position(|g| g.trigger.matches(&call, path, write));
            let gate = at.and_then(|at| faults.gates.remove(at));
            (injection, faults.delay, gate)
        };
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        if let Some(gate) = gate {
            let _ = gate.arrived.send(());
            // The semaphore is never closed.
            let _ = gate.open.acquire().await;
        }
        match injection {
            Injection::Fail => Err(fault(operation, path)),
            other => Ok(other),
        }
    }
}

fn fault(operation: &str, path: &str) -> Error {
    Error::Generic { store: "faulty", source: format!("fault at {operation} {path}").into() }
}

/// Returns the result of a completed write, or an error if its response is to be lost.
fn finish_write<T>(
    injection: &Injection,
    result: Result<T>,
    operation: &str,
    path: &Path,
) -> Result<T> {
    match injection {
        Injection::LoseResponse => Err(fault(operation, path.as_ref())),
        _ => result,
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        mut opts: PutOptions,
    ) -> Result<PutResult> {
        let injection = self.inject("put", location.as_ref(), true).await?;
        if self.faults().ignores_conditions {
            opts.mode = PutMode::Overwrite;
        }
        finish_write(
            &injection,
            self.inner.put_opts(location, payload, opts).await,
            "put",
            location,
        )
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.inject("upload", location.as_ref(), false).await?;
        self.inner.put_multipart_opts(location, opts).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let operation = if options.head { "head" } else { "get" };
        self.inject(operation, location.as_ref(), false).await?;
        self.inner.get_opts(location, options).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        locations
            .then(move |location| {
                let store = store.clone();
                async move {
                    use object_store::ObjectStoreExt;
                    let location = location?;
                    let injection = store.inject("delete", location.as_ref(), true).await?;
                    let done = store.inner.delete(&location).await;
                    finish_write(&injection, done, "delete", &location)?;
                    Ok(location)
                }
            })
            .boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (store, owned) = (self.clone(), prefix.cloned());
        futures::stream::once(async move {
            let path = owned.as_ref().map_or("", |p| p.as_ref());
            match store.inject("list", path, false).await {
                Ok(_) => store.inner.list(owned.as_ref()),
                Err(error) => futures::stream::once(async { Err(error) }).boxed(),
            }
        })
        .flatten()
        .boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inject("list", prefix.map_or("", |p| p.as_ref()), false).await?;
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let injection = self.inject("copy", to.as_ref(), true).await?;
        finish_write(&injection, self.inner.copy_opts(from, to, options).await, "copy", to)
    }
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "faulty {}", self.inner)
    }
}

impl fmt::Debug for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
