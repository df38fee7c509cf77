//! Streams label sets, label names and label values to the caller while they are read.
//!
//! Names and values are read in sorted pages. The pages of all sources are merged up to the last
//! entry that every source has covered, and the next request continues after that entry. Label sets
//! are sent in arrival order and are deduplicated by hash. The seam between heads and blocks
//! needs no special handling: if the blocks are read again, entries that were already sent are
//! dropped as duplicates.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::{Either, select};
use tokio::sync::mpsc;
use varve_model::{Error, ErrorKind, LabelHashSet, Labels, Matcher, Page, TimeRange, WEEK_MS};
use varve_promql::source::{MemoryBudget, Reservation, Rollups};
use varve_store_rpc::in_process::LabelsRequest;
use varve_wire::{convert, v1};

use crate::Session;
use crate::block_request::Purpose;
use crate::fan_out::{SourceCall, SourceResponse};

/// A channel for batches of results. Each batch is sent together with its memory reservation.
pub type ResultSender<T> = mpsc::Sender<(Vec<T>, Reservation)>;

/// Number of names or values in the first page, which is small so that it arrives quickly.
const FIRST_PAGE_SIZE: usize = 1024;
/// Factor by which each page is larger than the previous one, up to the sources' page size limit.
const PAGE_GROWTH_FACTOR: usize = 16;
/// Maximum number of buffered frames of label sets.
const FRAMES_AHEAD: usize = 4;
/// Memory overhead of a string or label set, in addition to its content.
const BYTES_PER_ENTRY: usize = 64;

/// Returns the selectors to read. An empty list selects all series.
fn selectors_or_all(selectors: &[Vec<Matcher>]) -> Vec<Vec<Matcher>> {
    if selectors.is_empty() { vec![Vec::new()] } else { selectors.to_vec() }
}

/// Divides `range` into lookups that are exact to the day. A lookup of a week or more returns all
/// series of each week block, so the partial weeks at its ends get their own lookups.
fn exact_lookups(range: TimeRange) -> Vec<TimeRange> {
    if range.end.saturating_sub(range.start) < WEEK_MS {
        return vec![range];
    }
    let first = TimeRange::aligned(range.start, WEEK_MS).end;
    let last = range.end - range.end.rem_euclid(WEEK_MS);
    let parts = [(range.start, first), (first, last), (last, range.end)];
    parts
        .into_iter()
        .filter(|(start, end)| start < end)
        .map(|(a, b)| TimeRange::new(a, b))
        .collect()
}

fn at_most(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

fn receiver_gone<T>(_: mpsc::error::SendError<T>) -> Error {
    Error::new(ErrorKind::Canceled, "the client is no longer waiting for the response")
}

impl Session {
    /// Sends the label sets of the series that match any of the selectors to the channel `to`. Each
    /// label set is sent once, in no particular order. At most `limit` label sets are sent, where 0
    /// means no limit.
    pub async fn series(
        self: &Arc<Self>,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: usize,
        to: &ResultSender<Labels>,
    ) -> Result<(), Error> {
        // The response starts with the first series, so its coverage must already include the
        // quarantined blocks of the later selectors.
        for selector in selectors.iter().skip(1).filter(|_| !self.is_heads_only) {
            let request = (Purpose::Labels(None), &selector[..]);
            let plan = async {
                self.plan_blocks(&*self.pin().await?, range, request, &Rollups::default()).await
            };
            // The read itself records a failure that the session tolerates.
            if let Err(error) = plan.await
                && !self.tolerates(&error)
            {
                return Err(error);
            }
        }
        let reads = selectors_or_all(selectors).into_iter().map(|one| (one, range)).collect();
        self.distinct_series(reads, limit, to).await
    }

    /// Like [`Self::series`], but each selector has its own time range.
    async fn distinct_series(
        self: &Arc<Self>,
        reads: Vec<(Vec<Matcher>, TimeRange)>,
        limit: usize,
        to: &ResultSender<Labels>,
    ) -> Result<(), Error> {
        let (budget, limit): (Arc<dyn MemoryBudget>, _) = (self.budget(), at_most(limit));
        let (mut seen, mut remembered) = (LabelHashSet::default(), Reservation::new(&budget, 0)?);
        for (selector, range) in reads {
            let (send, mut frames) = mpsc::channel(FRAMES_AHEAD);
            let call = series_call(&selector, limit, &budget, send);
            let reading = self.gather(range, &selector, Purpose::Labels(None), call);
            let passing = async {
                while let Some((frame, _charge)) = frames.recv().await {
                    self.reader.meter.add_bytes(frame.iter().map(Bytes::len).sum());
                    self.reader.meter.add_series(frame.len());
                    let (mut fresh, mut bytes) = (Vec::new(), 0);
                    for labels in frame {
                        if seen.len() < limit && seen.insert(&labels) {
                            bytes += labels.len() + BYTES_PER_ENTRY;
                            fresh.push(labels);
                        }
                    }
                    if fresh.is_empty() {
                        continue;
                    }
                    remembered.grow(fresh.len() * LabelHashSet::BYTES_PER_ENTRY)?;
                    let reserved = Reservation::new(&budget, bytes)?;
                    let fresh: Result<Vec<Labels>, _> =
                        fresh.iter().map(|l| convert::read_labels(l)).collect();
                    to.send((fresh?, reserved)).await.map_err(receiver_gone)?;
                    if seen.len() >= limit {
                        break;
                    }
                }
                Ok::<(), Error>(())
            };
            match select(pin!(reading), pin!(passing)).await {
                Either::Left((read, passing)) => {
                    read?;
                    passing.await?;
                }
                // The limit is reached, so the remaining reads are dropped.
                Either::Right((passed, _reading)) => return passed,
            }
        }
        Ok(())
    }

    /// Returns the number of distinct series that match.
    pub(crate) async fn count(
        self: &Arc<Self>,
        matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> Result<u64, Error> {
        let (send, mut found) = mpsc::channel(FRAMES_AHEAD);
        let reads = exact_lookups(range).into_iter().map(|part| (matchers.clone(), part)).collect();
        let reading = async move { self.distinct_series(reads, 0, &send).await };
        let counting = async {
            let mut count = 0;
            while let Some((series, _charge)) = found.recv().await {
                count += series.len() as u64;
            }
            count
        };
        let (read, count) = futures::join!(reading, counting);
        read.map(|()| count)
    }

    /// Sends the sorted label names of the matching series to the channel `to`. At most `limit`
    /// names are sent, where 0 means no limit.
    pub async fn label_names(
        self: &Arc<Self>,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: usize,
        to: &ResultSender<String>,
    ) -> Result<(), Error> {
        self.pages(None, selectors, range, limit, to).await
    }

    /// Sends the sorted values that the matching series have for label `name` to the channel `to`.
    /// At most `limit` values are sent, where 0 means no limit.
    pub async fn label_values(
        self: &Arc<Self>,
        name: &str,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: usize,
        to: &ResultSender<String>,
    ) -> Result<(), Error> {
        self.pages(Some(name), selectors, range, limit, to).await
    }

    /// Sends the values of label `name` page by page, or the label names if `name` is `None`.
    async fn pages(
        self: &Arc<Self>,
        name: Option<&str>,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: usize,
        to: &ResultSender<String>,
    ) -> Result<(), Error> {
        let budget: Arc<dyn MemoryBudget> = self.budget();
        let (mut after, mut left, mut count) = (String::new(), at_most(limit), FIRST_PAGE_SIZE);
        // With a selector, every page scans all matching series, so a small page does not arrive sooner.
        if selectors.iter().any(|selector| !selector.is_empty()) {
            count *= PAGE_GROWTH_FACTOR;
        }
        loop {
            let limit = count.min(left) as u64;
            let mut page = varve_store_rpc::lists::page(&after, limit);
            for selector in selectors_or_all(selectors) {
                let call = labels_call(name, &selector, &after, limit, &budget);
                let parts = self.gather(range, &selector, Purpose::Labels(name), call).await?;
                for (part, _charge) in parts {
                    page.merge(&part);
                }
            }
            let Page { values, more } = page.into_page();
            match values.last() {
                Some(last) => after.clone_from(last),
                None if more => {
                    let text = format!(
                        "invalid paginated response: the page after {after:?} is empty but is not \
                         marked as the last page"
                    );
                    return Err(Error::new(ErrorKind::Corrupt, text));
                }
                None => return Ok(()),
            }
            left -= values.len();
            self.reader.meter.add_bytes(values.iter().map(String::len).sum());
            let reserved = Reservation::new(&budget, memory(&values))?;
            to.send((values, reserved)).await.map_err(receiver_gone)?;
            if !more || left == 0 {
                return Ok(());
            }
            count = count.saturating_mul(PAGE_GROWTH_FACTOR);
        }
    }
}

fn memory(values: &[String]) -> usize {
    values.iter().map(|value| value.len() + BYTES_PER_ENTRY).sum()
}

fn released(header: Option<v1::SelectHeader>) -> u64 {
    header.map_or(0, |h| h.released_at)
}

/// Returns the call that requests label sets and forwards them to `to` as they arrive.
fn series_call(
    selector: &[Matcher],
    limit: usize,
    budget: &Arc<dyn MemoryBudget>,
    to: mpsc::Sender<(Vec<Bytes>, Reservation)>,
) -> SourceCall<()> {
    // On the wire, 0 means no limit.
    let limit = if limit == usize::MAX { 0 } else { limit as u64 };
    let (matchers, budget) = (convert::matchers(selector), Arc::clone(budget));
    Arc::new(move |peer, scope| {
        let request = v1::SeriesRequest { scope: Some(scope), matchers: matchers.clone(), limit };
        let (budget, to) = (Arc::clone(&budget), to.clone());
        Box::pin(async move {
            let (call_timeout, mut released_at) = (peer.call_timeout, 0);
            let mut frames = call_timeout.wait(peer.series(request)).await?;
            while let Some(frame) = call_timeout.wait(frames.try_next()).await? {
                released_at = released_at.max(released(frame.header));
                let bytes = frame.labels.iter().map(|l| l.len() + BYTES_PER_ENTRY).sum();
                let reserved = Reservation::new(&budget, bytes)?;
                to.send((frame.labels, reserved)).await.map_err(receiver_gone)?;
            }
            Ok(SourceResponse { released_at, value: () })
        })
    })
}

/// Returns the call that requests one page of the values of label `name`, or of label names.
fn labels_call(
    name: Option<&str>,
    selector: &[Matcher],
    after: &str,
    limit: u64,
    budget: &Arc<dyn MemoryBudget>,
) -> SourceCall<(Page, Reservation)> {
    let (matchers, budget) = (convert::matchers(selector), Arc::clone(budget));
    let (name, after) = (name.map(str::to_owned), after.to_owned());
    Arc::new(move |peer, scope| {
        let (scope, matchers, after) = (Some(scope), matchers.clone(), after.clone());
        let (name, budget) = (name.clone(), Arc::clone(&budget));
        Box::pin(async move {
            let request = match name {
                None => {
                    LabelsRequest::Names(v1::LabelNamesRequest { scope, matchers, limit, after })
                }
                Some(name) => LabelsRequest::Values(v1::LabelValuesRequest {
                    scope,
                    name,
                    matchers,
                    limit,
                    after,
                }),
            };
            let v1::LabelsResponse { header, values, more } =
                peer.call_timeout.wait(peer.labels(request)).await?;
            let reserved = Reservation::new(&budget, memory(&values))?;
            Ok(SourceResponse {
                released_at: released(header),
                value: (Page { values, more }, reserved),
            })
        })
    })
}
