//! Measures the CPU time of threads and processes. Other load on the machine affects CPU time less
//! than it affects wall time.

use std::time::Duration;

/// Returns the CPU time of the current thread, accurate to one scheduler tick. Returns `None` on
/// systems other than Linux.
fn thread_cpu_time() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split(' ').next()?.parse().ok().map(Duration::from_nanos)
}

/// Returns the CPU time of one call to `work`, or the wall time if CPU time is unavailable.
///
/// The result is the minimum of five measurements. Each repeats `work` for at least 200 ms.
pub fn time(mut work: impl FnMut()) -> Duration {
    let mut measure = |calls: u32| {
        let (wall, cpu) = (std::time::Instant::now(), thread_cpu_time());
        for _ in 0..calls {
            work();
        }
        match (cpu, thread_cpu_time()) {
            (Some(before), Some(after)) => after.saturating_sub(before),
            _ => wall.elapsed(),
        }
    };
    let mut calls = 1;
    while measure(calls) < Duration::from_millis(200) {
        calls *= 2;
    }
    (0..5).map(|_| measure(calls)).min().unwrap_or_default() / calls
}

/// Returns the user and system CPU time of a process, including threads that have exited.
///
/// The resolution is 10 ms. Returns `None` if the process does not exist.
pub fn process(pid: u32) -> Option<Duration> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The command name in parentheses can contain any character, so parse the fields after it.
    let mut fields = text.rsplit_once(')')?.1.split_ascii_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some(Duration::from_millis(10 * (ticks()? + ticks()?)))
}
