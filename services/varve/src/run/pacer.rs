//! Starts the thread that paces the heaviest tenants of an overloaded process, and reports its work.

use std::time::{Duration, Instant};

use prometheus::{Counter, Registry};
use varve_runtime::RateLimitedLog;
use varve_runtime::cpu::run_pacer;
use varve_runtime::os::cpu_capacity;

use crate::cli::Failure;

const LOG_INTERVAL: Duration = Duration::from_secs(60);

pub(super) fn spawn(registry: &Registry) -> Result<(), Failure> {
    let paused = Counter::new(
        "varve_cpu_pacing_seconds_total",
        "Time in which a tenant's work was paused because the process was short of CPU time, in \
         seconds.",
    )?;
    registry.register(Box::new(paused.clone()))?;
    let (cores, log) = (cpu_capacity(), RateLimitedLog::new(LOG_INTERVAL));
    let on_pause = move |tenant: &str, duration: Duration| {
        paused.inc_by(duration.as_secs_f64());
        if log.pass(Instant::now()).is_some() {
            tracing::info!(tenant, cores, "CPU time is short, delaying the work of a heavy tenant");
        }
    };
    std::thread::Builder::new()
        .name("cpu-pacer".into())
        .spawn(move || run_pacer(cores, on_pause))?;
    Ok(())
}
