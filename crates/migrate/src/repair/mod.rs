//! `varve tools repair`: fills the gaps of a Prometheus server from its own storage.
//!
//! The command sends all samples of each gap again, as Prometheus would have sent them. Varve stores only
//! the missing samples, so the command needs no state and can be repeated.

mod backlog;
mod config;
mod scrapes;
mod target;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout};
use varve_federation::{PrometheusReader, SeriesReader};
use varve_model::{Error, METRIC_NAME, MatchOp, Matcher, SCRAPE_REPORTS, TimeRange};
use varve_runtime::{Clock, SystemClock};
use varve_wire::prompb::RequestV2;

use self::backlog::Backlog;
use self::scrapes::Scrapes;
use self::target::{Gaps, Target, sample_count};
use crate::Endpoint;
use crate::commands::{CommandError, PrintFn};
use crate::endpoint::READ_TIMEOUT;
use crate::table::utc;

/// Time before and after a gap that is sent too, in milliseconds. Prometheus queues the samples of a
/// scrape when the scrape ends, so the lost samples of other targets can have slightly different times.
const MARGIN_MS: i64 = 60_000;
/// Maximum part of a gap that one remote read covers, in milliseconds. Prometheus cannot truncate its head during a
/// read.
const READ_RANGE_MS: i64 = 15 * 60_000;
/// Number of samples after which a request is sent. This is Prometheus' own batch size.
const REQUEST_SAMPLES: usize = 2_000;
/// Time for which a single run waits until Varve has searched for gaps up to the start of the run.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(7 * 60);
/// Interval between two requests during that wait.
const SEARCH_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The options of [`run`].
pub struct RepairOptions {
    /// The Prometheus server.
    pub prometheus: Endpoint,
    /// The configuration file of that server. Each round reads the file again.
    pub config_file: PathBuf,
    /// The name or URL of the only `remote_write` entry to repair.
    pub remote_write: Option<String>,
    /// Maximum number of samples per second. It must be positive.
    pub rate: u32,
    /// The interval between rounds, or `None` for a single run.
    pub interval: Option<Duration>,
    /// The function that prints the results.
    pub print: PrintFn,
}

/// Repairs the gaps that Varve reports for the server. With an interval, this prints its errors and never
/// returns.
///
/// # Errors
/// Fails if a part of a gap remains, or if Varve has not searched for gaps up to the start of the run.
pub async fn run(options: RepairOptions) -> Result<(), CommandError> {
    let reader = PrometheusReader::new(&options.prometheus.remote_read_config())?;
    let mut repair = Repair { options, reader, backlogs: HashMap::new(), is_complete: true };
    match repair.options.interval {
        Some(interval) => repair.run_forever(interval).await,
        None => Ok(repair.run_once().await?),
    }
}

struct Repair {
    options: RepairOptions,
    reader: PrometheusReader,
    /// The state of each `remote_write` entry, by its position and [`Target::name`].
    backlogs: HashMap<(usize, String), Backlog>,
    /// Whether all gaps so far have been filled.
    is_complete: bool,
}

/// The outcome of sending one period.
#[derive(Default)]
struct Outcome {
    samples: usize,
    scrapes: Scrapes,
    /// The first response that has refused samples.
    refusal: Option<String>,
}

impl Repair {
    fn print(&self, text: &str) {
        // A closed output must not stop the repair.
        let _ = (self.options.print)(text);
    }

    async fn run_forever(&mut self, interval: Duration) -> ! {
        let mut last_state = String::new();
        loop {
            let state = match self.round().await {
                Ok(0) => "waiting for Varve to search the samples of this sender".to_owned(),
                Ok(_) => "watching for gaps".to_owned(),
                Err(error) => format!("{error}; retrying"),
            };
            if state != last_state {
                self.print(&state);
            }
            last_state = state;
            sleep(interval).await;
        }
    }

    async fn run_once(&mut self) -> Result<(), String> {
        let (started_ms, deadline) = (SystemClock.now_ms(), Instant::now() + SEARCH_TIMEOUT);
        self.print(&format!("repairing the gaps up to {}", utc(started_ms)));
        loop {
            let checked_ms = self.round().await?;
            if checked_ms >= started_ms {
                break;
            }
            if Instant::now() > deadline {
                let until = if checked_ms == 0 {
                    "at all".to_owned()
                } else {
                    format!("after {}", utc(checked_ms))
                };
                return Err(format!(
                    "Varve has not searched the samples of this sender {until}; check on the Senders page \
                     that all its replicas are up to date"
                ));
            }
            sleep(SEARCH_POLL_INTERVAL).await;
        }
        if !self.is_complete {
            return Err("some samples could not be repaired".to_owned());
        }
        self.print("no gap remains to be repaired");
        Ok(())
    }

    /// Repairs the known gaps at all targets, even if one fails. Returns the time up to which they have
    /// been searched.
    async fn round(&mut self) -> Result<i64, String> {
        let mut entries = config::read(&self.options.config_file)?;
        let only = self.options.remote_write.as_ref();
        entries.retain(|entry| only.is_none_or(|only| [&entry.name, &entry.url].contains(&only)));
        // Two entries can share a gap, which disappears when the first entry has been repaired.
        let (mut results, mut targets) = (Vec::new(), Vec::new());
        for (position, entry) in entries.into_iter().enumerate() {
            match self.list_gaps(entry).await {
                Ok(None) => {}
                Ok(Some((target, gaps))) => {
                    results.push(Ok(gaps.checked_ms));
                    targets.push(((position, target.name.clone()), target, gaps));
                }
                Err(error) => results.push(Err(error)),
            }
        }
        for (key, target, gaps) in targets {
            let mut backlog = self.backlogs.remove(&key).unwrap_or_default();
            backlog.add(&gaps, Instant::now());
            results.extend(self.repair_backlog(&target, &mut backlog).await.err().map(Err));
            self.backlogs.insert(key, backlog);
        }
        let checked: Vec<i64> = results.into_iter().collect::<Result<_, _>>()?;
        checked.into_iter().min().ok_or_else(|| {
            let file = self.options.config_file.display();
            format!("no selected remote_write entry of {file} sends to Varve 0.3.0 or later; a proxy must forward /api/v1/write/gaps")
        })
    }

    /// Returns `None` if the entry does not send to Varve.
    async fn list_gaps(
        &self,
        entry: config::RemoteWrite,
    ) -> Result<Option<(Target, Gaps)>, String> {
        let directory = self.options.config_file.parent().unwrap_or(Path::new("."));
        let Some(mut target) = Target::new(entry, directory)? else { return Ok(None) };
        let external = self.read(self.reader.external_labels()).await?;
        Ok(target.gaps(&external).await?.map(|gaps| (target, gaps)))
    }

    async fn repair_backlog(
        &mut self,
        target: &Target,
        backlog: &mut Backlog,
    ) -> Result<(), String> {
        while let Some(gap) = backlog.next() {
            let period = format!("the gap from {} to {}", utc(gap.start), utc(gap.end));
            let mut outcome = Outcome::default();
            for start in (gap.start..gap.end).step_by(READ_RANGE_MS as usize) {
                let part = TimeRange::new(start, gap.end.min(start + READ_RANGE_MS));
                let result = self.send(target, part, &mut outcome).await;
                result.map_err(|cause| format!("failed to repair {period}: {cause}"))?;
                backlog.record_sent(part, outcome.refusal.is_some(), Instant::now());
            }
            self.report(target, (gap, &period), outcome);
        }
        Ok(())
    }

    fn report(&mut self, target: &Target, (gap, period): (TimeRange, &str), outcome: Outcome) {
        self.print(&format!("sent {} samples for {period} to {}", outcome.samples, target.name));
        let mut remaining: Vec<String> = outcome.scrapes.pauses(gap).iter().map(|pause| {
            format!("Prometheus has no samples from {} to {}: it was down, or its retention has removed them", utc(pause.start), utc(pause.end))
        }).collect();
        remaining.extend(
            outcome.refusal.map(|response| format!("Varve has refused samples: {response}")),
        );
        remaining.iter().for_each(|cause| self.print(&format!("  not repaired: {cause}")));
        self.is_complete &= remaining.is_empty();
        if outcome.samples > 0 {
            self.print(&format!(
                "  to fill in the results of rules, run: varve rules backfill --start {} --end {} {}",
                utc(gap.start),
                utc(gap.end + 1_000),
                target.flags()
            ));
        }
    }

    /// Sends the samples of a part of a gap. Varve closes a gap when its scrape reports have arrived, so they
    /// come last.
    async fn send(
        &self,
        target: &Target,
        part: TimeRange,
        outcome: &mut Outcome,
    ) -> Result<(), String> {
        let range = TimeRange::new(part.start - MARGIN_MS, part.end + MARGIN_MS);
        for op in [MatchOp::NotRegex, MatchOp::Regex] {
            let matcher = Matcher::new(op, METRIC_NAME, &SCRAPE_REPORTS.join("|"))
                .map_err(|error| error.to_string())?;
            let response = self.read(self.reader.read(matcher, range)).await?;
            self.forward(response, target, outcome).await?;
        }
        Ok(())
    }

    /// Writes the series of a response, one request at a time.
    async fn forward(
        &self,
        mut response: SeriesReader<'_>,
        target: &Target,
        outcome: &mut Outcome,
    ) -> Result<(), String> {
        let mut pending = (RequestV2::new(), 0);
        while let Some(batch) = self.read(response.next()).await? {
            for series in batch {
                outcome.scrapes.record(&series);
                let Some(series) = target.as_sent(series) else { continue };
                pending.0.push(&series, &[], None);
                pending.1 += sample_count(&series);
                if pending.1 >= REQUEST_SAMPLES {
                    self.write(
                        target,
                        std::mem::replace(&mut pending, (RequestV2::new(), 0)),
                        outcome,
                    )
                    .await?;
                }
            }
        }
        if pending.1 > 0 {
            self.write(target, pending, outcome).await?;
        }
        Ok(())
    }

    async fn write(
        &self,
        target: &Target,
        (request, samples): (RequestV2, usize),
        outcome: &mut Outcome,
    ) -> Result<(), String> {
        let next = Instant::now() + Duration::from_secs(samples as u64) / self.options.rate;
        let refusal = target.write(request).await?;
        (outcome.samples, outcome.refusal) =
            (outcome.samples + samples, outcome.refusal.take().or(refusal));
        sleep_until(next).await;
        Ok(())
    }

    /// Runs a request to Prometheus.
    async fn read<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
        let prometheus = &self.options.prometheus;
        let cause = match timeout(READ_TIMEOUT, request).await {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(error)) => prometheus.read_error(&error),
            Err(_) => format!("timed out after {READ_TIMEOUT:?}"),
        };
        let hint = if cause.contains("WAL-only storage") {
            "; an agent has no storage from which to repair"
        } else {
            ""
        };
        Err(format!("failed to read from {prometheus}: {cause}{hint}"))
    }
}
