//! Measures the cost of a request: CPU time, and the bytes and series read.
//!
//! Costs are reported as they occur, so that running, failed and canceled requests have a cost too.

use std::cell::Cell;
use std::future::poll_fn;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use varve_runtime::cpu;

thread_local! {
    /// Whether this thread is polling a measured future.
    static IS_MEASURING: Cell<bool> = const { Cell::new(false) };
}

/// The resources that a request has used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// CPU time on all queriers. It excludes the tasks of ingesters and store-gateways.
    pub cpu: Duration,
    /// Size of the encoded chunks and labels that ingesters and store-gateways returned.
    pub bytes: u64,
    /// Number of series read, summed over all reads.
    pub series: u64,
}

impl AddAssign for Cost {
    fn add_assign(&mut self, other: Self) {
        self.cpu = self.cpu.saturating_add(other.cpu);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.series = self.series.saturating_add(other.series);
    }
}

/// A receiver of the costs of one request.
pub trait CostSink: Send + Sync {
    /// Adds `cost` to the request's total.
    fn add(&self, cost: Cost);
}

impl CostSink for Mutex<Cost> {
    fn add(&self, cost: Cost) {
        *self.lock() += cost;
    }
}

/// A handle through which the parts of a request report their costs. The default discards them.
#[derive(Clone, Default)]
pub struct Meter(Option<Arc<dyn CostSink>>);

impl Meter {
    /// Creates a meter that reports to `sink`. Each task of the request keeps `sink` alive.
    pub fn new(sink: Arc<dyn CostSink>) -> Self {
        Self(Some(sink))
    }

    pub(crate) fn add(&self, cost: Cost) {
        if let Some(sink) = &self.0 {
            sink.add(cost);
        }
    }

    pub(crate) fn add_bytes(&self, bytes: usize) {
        self.add(Cost { bytes: bytes as u64, ..Cost::default() });
    }

    pub(crate) fn add_series(&self, series: usize) {
        self.add(Cost { series: series as u64, ..Cost::default() });
    }

    /// Runs `work` and reports its CPU time, unless an enclosing call measures it already.
    pub fn time<T>(&self, work: impl FnOnce() -> T) -> T {
        /// Clears the thread's flag on drop, including after a panic.
        struct FlagGuard;
        impl Drop for FlagGuard {
            fn drop(&mut self) {
                IS_MEASURING.set(false);
            }
        }
        if self.0.is_none() || IS_MEASURING.replace(true) {
            return work();
        }
        let (_guard, before) = (FlagGuard, cpu::thread_time());
        let result = work();
        self.add(Cost { cpu: cpu::thread_time().saturating_sub(before), ..Cost::default() });
        result
    }

    /// Reports the CPU time of each poll of `work`. Tasks that `work` spawns are not included.
    pub fn measure<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        let (meter, mut work) = (self.clone(), Box::pin(work));
        poll_fn(move |context| meter.time(|| work.as_mut().poll(context)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn cpu_time_excludes_waiting_and_is_counted_once() {
        let (total, busy) = (Arc::new(Mutex::new(Cost::default())), Duration::from_millis(20));
        let meter = Meter::new(Arc::clone(&total) as Arc<dyn CostSink>);
        let work = async {
            tokio::time::sleep(2 * busy).await;
            let start = cpu::thread_time();
            while cpu::thread_time() - start < busy {}
        };
        meter.measure(meter.measure(work)).await;
        let used = total.lock().cpu;
        assert!((busy..2 * busy).contains(&used), "{used:?}");
    }
}
