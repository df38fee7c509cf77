//! Sends the requests of the noisy tenant to all nodes, and counts the responses.
//!
//! The clients ignore errors and `Retry-After`, and also send requests to a node that is starting.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::time::Instant;
use varve_runtime::{Clock, SystemClock};
use varve_tests::cardinality_spike::MEMORY_REFUSAL;
use varve_tests::http;
use varve_tests::report::report;

use super::requests::{CLIENTS, Kind, Position};
use crate::fleet::report::Section;

pub(in crate::fleet) const TENANT: &str = "noisy";

/// Minimum time between two requests of a client. It leaves the machine's CPU time to the nodes
/// when they refuse requests quickly.
const MIN_REQUEST_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for a request, which exceeds Varve's own timeouts.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(180);

/// The responses by kind of request and status. Status 0 represents a connection error.
type Responses = Mutex<BTreeMap<(Kind, u16), Tally>>;

#[derive(Default)]
struct Tally {
    count: usize,
    /// Number of responses that refused new series because memory was short.
    memory_refusals: usize,
    last_error: String,
}

pub(in crate::fleet) struct Overload {
    /// The base URL of the tenant's API on each node.
    urls: Arc<[String]>,
    responses: Arc<Responses>,
    /// The runtime of the clients, while the overload is active.
    runtime: Option<Runtime>,
}

impl Overload {
    /// Creates an inactive overload.
    pub(in crate::fleet) fn new(urls: Vec<String>) -> Self {
        Self { urls: urls.into(), responses: Arc::default(), runtime: None }
    }

    /// Starts or stops the clients. Uploaded rules remain after the clients have stopped.
    pub(in crate::fleet) fn set_active(&mut self, is_active: bool) {
        if is_active != self.runtime.is_some() {
            self.runtime = is_active.then(|| self.start_clients());
        }
    }

    fn start_clients(&self) -> Runtime {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("build a runtime");
        for (kind, count) in CLIENTS {
            for client in 0..count {
                let (urls, responses) = (Arc::clone(&self.urls), Arc::clone(&self.responses));
                runtime.spawn(run_client(kind, (client, count), urls, responses));
            }
        }
        runtime
    }

    /// Prints the responses. Checks that every kind of request was valid, and that the new series
    /// reached the memory limit.
    pub(super) fn check(&self, section: &mut Section) {
        let responses = self.responses.lock().expect("lock is not poisoned");
        for ((kind, status), Tally { count, last_error, .. }) in &*responses {
            report(format!("overload: {kind:?}, {count} × status {status} {last_error:.250}"));
            section.compared += count;
        }
        for (kind, _) in CLIENTS {
            if responses.range((kind, 200)..(kind, 300)).next().is_none() {
                section.differences.push(format!("no request of the kind {kind:?} succeeded"));
            }
        }
        if responses.get(&(Kind::NewSeries, 400)).is_none_or(|tally| tally.memory_refusals == 0) {
            section.differences.push("no series was refused because memory was short".to_owned());
        }
    }
}

/// Sends requests to the nodes round-robin, as one of `count` clients of this kind.
async fn run_client(
    kind: Kind,
    (client, count): (usize, usize),
    urls: Arc<[String]>,
    responses: Arc<Responses>,
) {
    let http = http::builder().timeout(REQUEST_TIMEOUT).build().expect("build a client");
    for round in 0..=usize::MAX {
        let next = Instant::now() + MIN_REQUEST_INTERVAL;
        let (number, time_ms) = (round * count + client, SystemClock.now_ms());
        let url = &urls[(round + client) % urls.len()];
        let request = kind.request(&http, url, &Position { client, number, time_ms });
        let (status, error) = send(request).await.unwrap_or_else(|e| (0, format!("{e:?}")));
        record(&responses, (kind, status), error);
        tokio::time::sleep_until(next).await;
    }
}

/// Returns the status of the response, and its body unless the request succeeded.
async fn send(request: reqwest::RequestBuilder) -> reqwest::Result<(u16, String)> {
    let mut response = request.send().await?;
    let status = response.status();
    if !status.is_success() {
        return Ok((status.as_u16(), response.text().await?));
    }
    while response.chunk().await?.is_some() {}
    Ok((status.as_u16(), String::new()))
}

fn record(responses: &Responses, key: (Kind, u16), error: String) {
    let mut responses = responses.lock().expect("lock is not poisoned");
    let tally = responses.entry(key).or_default();
    tally.count += 1;
    tally.memory_refusals += usize::from(error.contains(MEMORY_REFUSAL));
    tally.last_error = error;
}
