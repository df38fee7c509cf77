//! Decides which tenants wait, and grants their turns.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::share::{CpuShare, SHARES, TICK};
use crate::os::process_cpu_time;

/// Interval between ticks while a tenant is paced. It is a small part of a cgroup's period.
const TURN: Duration = Duration::from_millis(5);
/// Interval between reviews of all tenants.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);
/// The period over which a tenant's usage is averaged, in seconds.
const USAGE_PERIOD: f64 = 2.0;
/// Time after its last work for which a tenant counts as active, in seconds.
const ACTIVE_PERIOD: f64 = 120.0;
/// The part of the capacity that stays free while a tenant is paced.
const HEADROOM: f64 = 1.0 / 8.0;
/// The cores that stay free in a small container, up to half of its capacity. One turn can take
/// 20 ms, which must not exhaust the quota for a cgroup's period of 100 ms.
const MIN_HEADROOM_CORES: f64 = 0.2;
/// The part of the target that a paced tenant always gets. A tenant is paced only if it uses at
/// least half as much.
const GUARANTEED: f64 = 1.0 / 4.0;
/// The time for which unused CPU time, and overuse, are remembered, in seconds.
const CREDIT_PERIOD: f64 = 0.01;
const DEBT_PERIOD: f64 = 0.2;

/// A token bucket of CPU seconds, which can become negative.
#[derive(Default)]
struct Balance(f64);

impl Balance {
    /// Adds `rate` for `elapsed` seconds, and subtracts `used`. Returns whether time is left.
    fn update(&mut self, rate: f64, elapsed: f64, used: f64) -> bool {
        self.0 = (self.0 + rate * elapsed - used).clamp(-rate * DEBT_PERIOD, rate * CREDIT_PERIOD);
        self.0 > 0.0
    }
}

/// The recent work of one tenant.
#[derive(Default)]
struct Usage {
    share: CpuShare,
    /// The moving average of the cores in use.
    cores: f64,
    idle_seconds: f64,
    guaranteed: Balance,
    is_heavy: bool,
    /// Number of turns that the next tick grants. It doubles while CPU time is left.
    turns: usize,
}

pub(super) struct Pacer {
    /// The cores that the process may use while a tenant is paced.
    target: f64,
    process: Balance,
    tenants: HashMap<Box<str>, Usage>,
}

impl Pacer {
    pub(super) fn new(capacity: f64) -> Self {
        let headroom = (capacity * HEADROOM).max(MIN_HEADROOM_CORES).min(capacity / 2.0);
        Self { target: capacity - headroom, process: Balance::default(), tenants: HashMap::new() }
    }

    /// Adds the new tenants of `shares`, and removes the inactive tenants from it. Marks the tenants
    /// that use more than the average as heavy, so a lone tenant is never paced.
    pub(super) fn review(&mut self, shares: &mut HashMap<Box<str>, CpuShare>) {
        // An unused share has one handle in each map.
        self.tenants.retain(|name, usage| {
            let is_active =
                usage.idle_seconds < ACTIVE_PERIOD || Arc::strong_count(&usage.share.0) > 2;
            if !is_active {
                shares.remove(name);
            }
            is_active
        });
        for (name, share) in &*shares {
            if !self.tenants.contains_key(name) {
                let usage = Usage { share: share.clone(), ..Usage::default() };
                self.tenants.insert(name.clone(), usage);
            }
        }
        let total: f64 = self.tenants.values().map(|usage| usage.cores).sum();
        let average = total / self.tenants.len() as f64;
        let threshold = average.max(self.target * GUARANTEED / 2.0);
        self.tenants.values_mut().for_each(|usage| usage.is_heavy = usage.cores > threshold);
    }

    /// Grants turns after the process has used `used` CPU seconds within `elapsed` seconds. Returns a
    /// tenant that is paused afterward.
    pub(super) fn tick(&mut self, elapsed: f64, used: f64) -> Option<&str> {
        let has_time = self.process.update(self.target, elapsed, used);
        let mut paused = None;
        for (name, usage) in &mut self.tenants {
            let mut account = usage.share.0.lock();
            let own = std::mem::take(&mut account.used).as_secs_f64();
            usage.cores = usage.cores * (-elapsed / USAGE_PERIOD).exp() + own / USAGE_PERIOD;
            usage.idle_seconds = if own > 0.0 { 0.0 } else { usage.idle_seconds + elapsed };
            let has_guarantee = usage.guaranteed.update(self.target * GUARANTEED, elapsed, own);
            let may_run = has_time || has_guarantee;
            usage.turns = if may_run { usage.turns.saturating_mul(2).max(1) } else { 0 };
            let turns = if usage.is_heavy { usage.turns } else { usize::MAX };
            // Unused turns show that the tenant needs no pacing.
            account.is_paused = turns <= account.waiting.len();
            let granted = turns.min(account.waiting.len());
            account.waiting.drain(..granted);
            paused = paused.or(account.is_paused.then_some(&**name));
        }
        paused
    }
}

/// Paces the tenants of this process, which can use `capacity` cores. Call this on a dedicated
/// thread. `on_pause` receives each interval in which a tenant was paused.
pub fn run_pacer(capacity: f64, mut on_pause: impl FnMut(&str, Duration)) -> ! {
    let mut pacer = Pacer::new(capacity);
    let (mut reviewed, mut last) = (Instant::now(), (Instant::now(), process_cpu_time()));
    let mut paused_at: Option<Instant> = None;
    loop {
        // Overload usually returns, and is then detected within one turn.
        let is_alert = paused_at.is_some_and(|at| at.elapsed().as_secs_f64() < USAGE_PERIOD);
        std::thread::sleep(if is_alert { TURN } else { REVIEW_INTERVAL });
        let now = (Instant::now(), process_cpu_time());
        if now.0 - reviewed >= REVIEW_INTERVAL {
            pacer.review(&mut SHARES.write());
            reviewed = now.0;
        }
        TICK.fetch_add(1, Ordering::Relaxed);
        let (elapsed, used) = (now.0 - last.0, now.1.saturating_sub(last.1));
        if let Some(tenant) = pacer.tick(elapsed.as_secs_f64(), used.as_secs_f64()) {
            on_pause(tenant, elapsed);
            paused_at = Some(now.0);
        }
        last = now;
    }
}
