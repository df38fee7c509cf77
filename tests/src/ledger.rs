//! Records sent and acknowledged samples, and checks query results against that record.
//!
//! A shared counter orders all events. A result must contain every sample that was acknowledged
//! before the query was sent. It must not contain a sample that was first sent after the response
//! arrived. Other samples may be present or absent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::{Value, json};

use crate::traffic::{Sample, T0, TICK_MS, api_value, labels};

/// The lookback delta of instant selectors (five minutes), in ticks of `TICK_MS` milliseconds.
const LOOKBACK: i64 = 300_000 / TICK_MS;

/// A logical clock that orders the events of all writers and readers.
#[derive(Clone, Default)]
pub struct EventCounter(Arc<AtomicU64>);

impl EventCounter {
    /// Returns the next event number.
    pub fn now(&self) -> u64 {
        self.0.fetch_add(1, Ordering::SeqCst)
    }
}

/// The event numbers at which a sample was first sent and first acknowledged.
struct SampleEvents {
    sent: u64,
    acknowledged: Option<u64>,
}

/// The record of the samples that one writer has sent.
pub struct Ledger {
    writer: u32,
    counter: EventCounter,
    samples: Mutex<BTreeMap<Sample, SampleEvents>>,
}

/// The start and end of a query, as event numbers from an `EventCounter`.
#[derive(Clone, Copy, Debug)]
pub struct QueryInterval {
    /// An event number taken before the query was sent.
    pub before: u64,
    /// An event number taken after the response arrived.
    pub after: u64,
}

/// Sample and series counts of a ledger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The number of acknowledged samples.
    pub acknowledged: usize,
    /// The number of samples that were sent but not acknowledged.
    pub unacknowledged: usize,
    /// The number of distinct series.
    pub series: usize,
}

impl Ledger {
    /// Creates an empty ledger for `writer`.
    pub fn new(writer: u32, counter: EventCounter) -> Self {
        Self { writer, counter, samples: Mutex::default() }
    }

    /// Records that `samples` are about to be sent. A retry keeps the event number of the first
    /// attempt.
    pub fn record_sent(&self, samples: &[Sample]) {
        let mut all = self.lock();
        for sample in samples {
            let sent = self.counter.now();
            all.entry(*sample).or_insert(SampleEvents { sent, acknowledged: None });
        }
    }

    /// Records that `samples` were acknowledged.
    pub fn record_acknowledged(&self, samples: &[Sample]) {
        let mut all = self.lock();
        for sample in samples {
            let now = self.counter.now();
            let events = all.get_mut(sample).expect("an acknowledged sample was recorded as sent");
            events.acknowledged.get_or_insert(now);
        }
    }

    /// Returns the current sample and series counts.
    pub fn totals(&self) -> Totals {
        let all = self.lock();
        let acknowledged = all.values().filter(|f| f.acknowledged.is_some()).count();
        let series = all.keys().map(|(id, _)| id).collect::<BTreeSet<_>>().len();
        Totals { acknowledged, unacknowledged: all.len() - acknowledged, series }
    }

    /// Checks that the query result `data` contains the correct raw samples for the ticks in
    /// `(from, to]`. Returns the number of samples in `data`.
    ///
    /// # Errors
    /// Describes the first sample that is missing, has the wrong value or was never sent.
    pub fn check_raw(
        &self,
        data: &Value,
        (from, to): (i64, i64),
        interval: QueryInterval,
    ) -> Result<usize, String> {
        let mut points = self.points(data)?;
        let count = points.len();
        for (&(id, tick), events) in &*self.lock() {
            if tick <= from || tick > to {
                continue;
            }
            let Some(expected) = api_value(self.writer, (id, tick)) else { continue };
            match points.remove(&(id, tick)) {
                Some(value) if value != expected => {
                    return Err(format!(
                        "series {id} tick {tick}: got {value}, expected {expected}"
                    ));
                }
                Some(_) if events.sent > interval.after => {
                    return Err(format!(
                        "series {id} tick {tick}: sample was returned before it was sent"
                    ));
                }
                None if events.acknowledged.is_some_and(|a| a < interval.before) => {
                    return Err(format!(
                        "series {id} tick {tick}: acknowledged sample is missing from a result \
                         of {count} samples"
                    ));
                }
                _ => {}
            }
        }
        match points.into_iter().next() {
            Some(((id, tick), value)) => {
                Err(format!("series {id} tick {tick}: got {value}, which was never sent"))
            }
            None => Ok(count),
        }
    }

    /// Checks the result of an instant selector at every tick in `[from, to]`, and returns the
    /// number of points in `data`.
    ///
    /// # Errors
    /// Describes the first step with an unexpected result.
    pub fn check_steps(
        &self,
        data: &Value,
        (from, to): (i64, i64),
        interval: QueryInterval,
    ) -> Result<usize, String> {
        let mut points = self.points(data)?;
        let count = points.len();
        let all = self.lock();
        let mut tick_ranges: BTreeMap<u32, (i64, i64)> = BTreeMap::new();
        for (id, tick) in all.keys() {
            tick_ranges.entry(*id).or_insert((*tick, *tick)).1 = *tick;
        }
        for (id, (first, last)) in tick_ranges {
            for tick in from.max(first)..=to.min(last + LOOKBACK) {
                let got = points.remove(&(id, tick));
                let mut allowed = Vec::new();
                let mut may_be_absent = true;
                for ((_, at), events) in all.range((id, tick - LOOKBACK + 1)..=(id, tick)).rev() {
                    if events.sent < interval.after {
                        allowed.push(api_value(self.writer, (id, *at)));
                    }
                    if events.acknowledged.is_some_and(|a| a < interval.before) {
                        may_be_absent = false;
                        break;
                    }
                }
                if !(allowed.contains(&got) || got.is_none() && may_be_absent) {
                    return Err(format!(
                        "series {id} step {tick}: got {got:?}, expected one of {allowed:?}"
                    ));
                }
            }
        }
        match points.into_iter().next() {
            Some(((id, tick), value)) => {
                Err(format!("series {id} step {tick}: unexpected value {value}"))
            }
            None => Ok(count),
        }
    }

    /// Checks the result of a query that counts the samples with ticks in `(from, to]`, and returns
    /// the count. Stale markers are not counted.
    ///
    /// # Errors
    /// Fails if the count is below the number of acknowledged samples or above the number of sent
    /// samples.
    pub fn check_count(
        &self,
        data: &Value,
        (from, to): (i64, i64),
        interval: QueryInterval,
    ) -> Result<usize, String> {
        let result = data["result"].as_array().cloned().unwrap_or_default();
        let text = result.first().map_or("0", |s| s["value"][1].as_str().unwrap_or_default());
        let count: usize = text.parse().map_err(|_| format!("result is not a count: {data}"))?;
        let (mut min, mut max) = (0, 0);
        for (&(id, tick), events) in &*self.lock() {
            if tick > from && tick <= to && api_value(self.writer, (id, tick)).is_some() {
                max += usize::from(events.sent < interval.after);
                min += usize::from(events.acknowledged.is_some_and(|a| a < interval.before));
            }
        }
        if (min..=max).contains(&count) {
            Ok(count)
        } else {
            Err(format!("counted {count} samples, expected {min} to {max}"))
        }
    }

    /// Returns all points of a result, keyed by series and tick.
    fn points(&self, data: &Value) -> Result<BTreeMap<Sample, Value>, String> {
        let mut points = BTreeMap::new();
        let Some(result) = data["result"].as_array() else {
            return Err(format!("response has no result: {data}"));
        };
        for series in result {
            let metric = &series["metric"];
            let id: u32 = metric["id"]
                .as_str()
                .and_then(|id| id.parse().ok())
                .ok_or_else(|| format!("series has no valid id label: {metric}"))?;
            let expected: serde_json::Map<String, Value> =
                labels(self.writer, id).into_iter().map(|(n, v)| (n, json!(v))).collect();
            if metric.as_object() != Some(&expected) {
                return Err(format!("series was never sent: {metric}"));
            }
            for key in ["values", "histograms"] {
                for point in series[key].as_array().into_iter().flatten() {
                    let ms = point[0].as_i64().map_or(-1, |s| s * 1000 - T0);
                    if ms % TICK_MS != 0 {
                        return Err(format!("series {id}: timestamp was never sent: {point}"));
                    }
                    if points.insert((id, ms / TICK_MS), point[1].clone()).is_some() {
                        return Err(format!("series {id}: duplicate point: {point}"));
                    }
                }
            }
        }
        Ok(points)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Sample, SampleEvents>> {
        self.samples.lock().expect("lock is not poisoned")
    }
}
