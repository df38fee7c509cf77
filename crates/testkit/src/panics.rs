//! Detection of panics that do not reach a test's own thread.
//!
//! Tokio catches the panic of a spawned task, and Varve treats a failed task like any other fault.
//! A test would therefore pass although an assertion has failed.

use std::cell::RefCell;
use std::panic;
use std::sync::Once;

use tokio::sync::watch;

thread_local! {
    static CURRENT: RefCell<Option<PanicWatch>> = const { RefCell::new(None) };
}

/// A record of the first panic on a simulation's threads. Clones share the record.
#[derive(Clone)]
pub struct PanicWatch(watch::Sender<Option<String>>);

impl PanicWatch {
    /// Starts to record the panics of the current thread and of the tasks that it runs.
    pub fn start() -> Self {
        static HOOK: Once = Once::new();
        HOOK.call_once(|| {
            let previous = panic::take_hook();
            panic::set_hook(Box::new(move |info| {
                previous(info);
                if let Ok(Some(Self(first))) = CURRENT.try_with(|watch| watch.borrow().clone()) {
                    first.send_modify(|first| _ = first.get_or_insert_with(|| info.to_string()));
                }
            }));
        });
        let watch = Self(watch::Sender::new(None));
        watch.enter();
        watch
    }

    /// Also records the panics of the current thread.
    pub fn enter(&self) {
        CURRENT.set(Some(self.clone()));
    }

    /// Fails with the location and message of the first panic, if there was one.
    pub fn check(&self) -> Result<(), String> {
        self.0.borrow().clone().map_or(Ok(()), Err)
    }

    /// Runs `future` until it completes or a panic is recorded, because it may be waiting for the
    /// task that has panicked.
    pub fn run<T>(
        &self,
        future: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, String>> {
        let (future, mut first) = (Box::pin(future), self.0.subscribe());
        async move {
            tokio::select! {
                biased;
                Ok(panic) = first.wait_for(Option::is_some) => Err(panic.clone().unwrap_or_default()),
                output = future => self.check().map(|()| output),
            }
        }
    }
}

/// Returns the first panic in the log of a Rust process, with its message. Skips the panics of the
/// Parquet reader on corrupt blocks, which Varve converts to errors.
pub(crate) fn first_panic(log: &str) -> Option<String> {
    let is_panic = |line: &str| {
        line.split_once(" panicked at ").is_some_and(|(_, location)| {
            !location.contains("/parquet-") && !location.contains("/arrow-")
        })
    };
    let lines: Vec<&str> = log.lines().skip_while(|line| !is_panic(line)).take(2).collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_of_a_spawned_task_ends_the_run() {
        let watch = PanicWatch::start();
        assert_eq!(watch.run(async { 1 }).await, Ok(1));
        tokio::spawn(async { panic!("broken invariant") });
        let error = watch.run(std::future::pending::<()>()).await.unwrap_err();
        assert!(error.contains("broken invariant"), "{error}");
    }

    #[test]
    fn only_panics_outside_the_parquet_reader_are_found_in_a_log() {
        let caught = "thread 'a' (1) panicked at /src/parquet-60.0.0/src/lib.rs:1:1:\noverflow\n";
        let own = "thread 'b' (2) panicked at crates/wal/src/lib.rs:1:1:\nbroken invariant";
        assert_eq!(first_panic(caught), None);
        assert_eq!(first_panic(&format!("{caught}{own}\nINFO stopped")).as_deref(), Some(own));
    }
}
