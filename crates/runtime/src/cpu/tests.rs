//! Simulates the pacer with tenants whose work takes a fixed CPU time per turn.

use std::collections::HashMap;
use std::task::{Context, Waker};
use std::time::Duration;

use super::pacer::Pacer;
use super::{CpuShare, add_delegated};

const TICK: f64 = 0.005;
const TICKS: u32 = 4000;

/// Runs `capacity` cores for 20 seconds, of which `background` cores belong to no tenant. Each tenant
/// has the given number of workers, which use a tenth of a core each. Returns the cores that each
/// tenant used in the second half.
fn simulate<const N: usize>(capacity: f64, background: f64, workers: [usize; N]) -> [f64; N] {
    let shares = workers.map(|_| CpuShare::default());
    let named = shares.iter().enumerate().map(|(i, share)| (i.to_string().into(), share.clone()));
    let (mut registry, mut pacer): (HashMap<_, _>, _) = (named.collect(), Pacer::new(capacity));
    let owners = (0..N).flat_map(|tenant| std::iter::repeat_n(tenant, workers[tenant]));
    let mut turns: Vec<_> = owners.map(|t| (t, Box::pin(shares[t].turn()))).collect();
    let mut cores = [0.0; N];
    for tick in 0..TICKS {
        let mut used = background * TICK;
        for (tenant, turn) in &mut turns {
            if turn.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
                *turn = Box::pin(shares[*tenant].turn());
                shares[*tenant].0.lock().used += Duration::from_secs_f64(0.1 * TICK);
                used += 0.1 * TICK;
                cores[*tenant] += if tick >= TICKS / 2 { 0.2 / f64::from(TICKS) } else { 0.0 };
            }
        }
        pacer.review(&mut registry);
        pacer.tick(TICK, used);
    }
    cores
}

#[track_caller]
fn assert_cores<const N: usize>(actual: [f64; N], expected: [f64; N]) {
    let is_close = actual.iter().zip(expected).all(|(a, e)| (a - e).abs() <= 0.1 * e);
    assert!(is_close, "got {actual:?}, expected {expected:?}");
}

#[test]
fn heavy_tenant_leaves_an_eighth_free_and_light_tenant_never_waits() {
    let [heavy, light] = simulate(2.0, 0.0, [40, 2]);
    assert!((1.5..=1.75).contains(&(heavy + light)), "{heavy} and {light} of two cores");
    assert_cores([light], [0.2]);
}

#[test]
fn small_container_keeps_a_fifth_of_a_core_free() {
    assert_cores(simulate(0.5, 0.0, [40, 0]), [0.3, 0.0]);
}

#[test]
fn lone_tenant_and_moderate_load_are_not_paced() {
    assert_cores(simulate(2.0, 0.0, [20]), [2.0]);
    assert_cores(simulate(2.0, 0.0, [15, 1]), [1.5, 0.1]);
}

#[test]
fn background_work_cannot_starve_a_tenant() {
    assert_cores(simulate(2.0, 2.0, [40, 1]), [1.75 / 4.0, 0.1]);
}

#[test]
fn work_of_a_thread_pool_is_charged_to_the_tenant() {
    let (share, delegated) = (CpuShare::default(), Duration::from_secs(60));
    share.run(|| add_delegated(delegated));
    assert!(share.0.lock().used >= delegated);
}
