//! Tests that a day of backlog is stored completely with the default limits.
//!
//! Each sender has one counter, whose value is the number of its scrape. Scrapes are a minute apart.

mod ha_pairs;
mod protocols;
mod storage;

use std::ops::Range;
use std::time::Duration;

use varve_model::DAY_MS;
use varve_tests::client::Client;
use varve_tests::http::Response;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

const TENANT: &str = "anonymous";
const TIMEOUT: Duration = Duration::from_secs(60);
const MINUTE_MS: i64 = 60_000;
/// Number of scrapes in a day. This is also the number of the first live scrape.
const DAY: i64 = DAY_MS / MINUTE_MS;
/// Start of the UTC day of the backlog.
const START_MS: i64 = 1_700_000_000_000 / DAY_MS * DAY_MS;

fn time_ms(scrape: i64) -> i64 {
    START_MS + scrape * MINUTE_MS + 1000
}

/// Divides `scrapes` into requests of `size` scrapes. Every second request overtakes the previous one.
fn overtaking(scrapes: Range<i64>, size: i64) -> Vec<Range<i64>> {
    let firsts = scrapes.clone().step_by(size as usize);
    let mut requests: Vec<_> = firsts.map(|first| first..scrapes.end.min(first + size)).collect();
    requests.chunks_mut(2).for_each(<[_]>::reverse);
    requests
}

/// A remote write 1.0 sender.
#[derive(Clone, Copy)]
struct Sender {
    cluster: &'static str,
    /// The HA replica name, or an empty string.
    replica: &'static str,
    /// Delay of the sender's scrapes after the scrapes of its HA partner.
    delay_ms: i64,
}

const LIVE: Sender = Sender { cluster: "live", replica: "", delay_ms: 0 };
const EDGE: Sender = Sender { cluster: "edge", ..LIVE };

impl Sender {
    /// Sends one request, and retries it after a 503.
    fn try_write(self, varve: &Varve, scrapes: Range<i64>) -> Response {
        let mut labels = vec![("__name__", "jobs_total"), ("cluster", self.cluster)];
        labels.extend((!self.replica.is_empty()).then_some(("prometheus_replica", self.replica)));
        let samples: Vec<_> = scrapes.map(|n| (time_ms(n) + self.delay_ms, n as f64)).collect();
        wait_for("the partition is available", TIMEOUT, || {
            let response = send(&varve.write_url(), TENANT, body(vec![series(&labels, &samples)]));
            (response.status != 503).then_some(response)
        })
    }

    fn write(self, varve: &Varve, scrapes: Range<i64>) {
        let response = self.try_write(varve, scrapes.clone());
        assert_eq!(response.status, 204, "scrapes {scrapes:?}: {}", response.body);
    }

    /// Sends the requests of [`overtaking`].
    fn replay(self, varve: &Varve, scrapes: Range<i64>, size: i64) {
        overtaking(scrapes, size).into_iter().for_each(|request| self.write(varve, request));
    }

    /// Asserts that the counter of the sender's cluster has each scrape of the day exactly once.
    #[track_caller]
    fn assert_complete(self, varve: &Varve) {
        let day = format!("jobs_total{{cluster='{}'}}[1d]", self.cluster);
        assert_value(varve, &format!("count_over_time({day})"), DAY);
        assert_value(varve, &format!("sum_over_time({day})"), (0..DAY).sum());
    }
}

/// Asserts the value of `query` at the end of the day.
#[track_caller]
fn assert_value(varve: &Varve, query: &str, expected: i64) {
    let client = Client::new(TENANT, TIMEOUT);
    let data = client.query(&varve.url(""), query, (START_MS + DAY_MS) / 1000);
    let data = data.unwrap_or_else(|response| panic!("{query}: {}", response.body));
    assert_eq!(data["result"][0]["value"][1], expected.to_string(), "{query}");
}
