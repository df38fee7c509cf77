//! Label sets, names and values, handed on while they are read.
//!
//! Names and values come page by page: the pages of all sources are merged up
//! to where each of them is complete, and the next ones are asked for after
//! that. Label sets come in the order in which they are found; of each that was
//! handed on its hash is kept. The seam needs no more than elsewhere: what
//! is read anew was handed on already, or is new.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryFutureExt;
use futures::future::{Either, select};
use tokio::sync::mpsc;
use varve_model::{Error, ErrorKind, Labels, Matcher, Page, Seen, TimeRange};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_store_rpc::in_process::LabelsRequest;
use varve_wire::{convert, v1};

use crate::Session;
use crate::fan_out::{Ask, Part};
use crate::peer::Peer;

/// Takes results, some at a time, with what they are charged with.
pub type Taker<T> = mpsc::Sender<(Vec<T>, Reservation)>;

/// Names or values in the first page: few, so that it comes soon.
const FIRST_PAGE: usize = 1024;
/// How much larger each next one is, up to what a source sends.
const GROWTH: usize = 16;
/// Frames of label sets that wait for their turn.
const FRAMES_AHEAD: usize = 4;
/// Memory of a string or label set besides its bytes.
const EACH: usize = 64;

/// No selector means every series.
fn each(selectors: &[Vec<Matcher>]) -> Vec<Vec<Matcher>> {
    if selectors.is_empty() { vec![Vec::new()] } else { selectors.to_vec() }
}

fn at_most(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

fn gone<T>(_: mpsc::error::SendError<T>) -> Error {
    Error::new(ErrorKind::Canceled, "nobody waits for the answer any more")
}

impl Session {
    /// The label sets of series that fit any of the selectors, each once, in no
    /// particular order, at most `limit` of them (0 = all).
    pub async fn series(
        self: &Arc<Self>,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: usize,
        to: &Taker<Labels>,
    ) -> Result<(), Error> {
        let (budget, limit): (Arc<dyn MemoryBudget>, _) = (self.budget(), at_most(limit));
        let (mut seen, mut remembered) = (Seen::default(), Reservation::new(&budget, 0)?);
        for selector in each(selectors) {
            let (send, mut frames) = mpsc::channel(FRAMES_AHEAD);
            let reading = self.gather(range, &selector, series(&selector, limit, &budget, send));
            let passing = async {
                while let Some((frame, _charge)) = frames.recv().await {
                    let (mut fresh, mut bytes) = (Vec::new(), 0);
                    for labels in frame {
                        if seen.len() < limit && seen.insert(&labels) {
                            bytes += labels.len() + EACH;
                            fresh.push(labels);
                        }
                    }
                    if fresh.is_empty() {
                        continue;
                    }
                    remembered.grow(fresh.len() * Seen::EACH)?;
                    let reserved = Reservation::new(&budget, bytes)?;
                    let fresh: Result<Vec<Labels>, _> =
                        fresh.iter().map(|l| convert::read_labels(l)).collect();
                    to.send((fresh?, reserved)).await.map_err(gone)?;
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
                // There are enough: the others need not be read.
                Either::Right((passed, _reading)) => return passed,
            }
        }
        Ok(())
    }

    /// How many series match, each counted once.
    pub(crate) async fn count(
        self: &Arc<Self>,
        matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> Result<u64, Error> {
        let (send, mut found) = mpsc::channel(FRAMES_AHEAD);
        let selectors = [matchers];
        let reading = async move { self.series(&selectors, range, 0, &send).await };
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

    /// Label names in use, sorted, at most `limit` (0 = all).
    pub async fn label_names(
        self: &Arc<Self>,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: usize,
        to: &Taker<String>,
    ) -> Result<(), Error> {
        self.pages(None, selectors, range, limit, to).await
    }

    /// Values in use of one label, sorted, at most `limit` (0 = all).
    pub async fn label_values(
        self: &Arc<Self>,
        name: &str,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: usize,
        to: &Taker<String>,
    ) -> Result<(), Error> {
        self.pages(Some(name), selectors, range, limit, to).await
    }

    /// The values of a label, or all names.
    async fn pages(
        self: &Arc<Self>,
        name: Option<&str>,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: usize,
        to: &Taker<String>,
    ) -> Result<(), Error> {
        let budget: Arc<dyn MemoryBudget> = self.budget();
        let (mut after, mut left, mut count) = (String::new(), at_most(limit), FIRST_PAGE);
        loop {
            let limit = count.min(left) as u64;
            let mut page = varve_store_rpc::lists::page(&after, limit);
            for selector in each(selectors) {
                let ask = strings(name, &selector, &after, limit, &budget);
                for (part, _charge) in self.gather(range, &selector, ask).await? {
                    page.merge(&part);
                }
            }
            let Page { values, more } = page.into_page();
            match values.last() {
                Some(last) => after.clone_from(last),
                None if more => {
                    let text = format!("a page after {after:?} is empty and not the last");
                    return Err(Error::new(ErrorKind::Corrupt, text));
                }
                None => return Ok(()),
            }
            left -= values.len();
            let reserved = Reservation::new(&budget, memory(&values))?;
            to.send((values, reserved)).await.map_err(gone)?;
            if !more || left == 0 {
                return Ok(());
            }
            count = count.saturating_mul(GROWTH);
        }
    }
}

fn memory(values: &[String]) -> usize {
    values.iter().map(|value| value.len() + EACH).sum()
}

fn released(header: Option<v1::SelectHeader>) -> u64 {
    header.map_or(0, |h| h.released_at)
}

/// Asks for label sets and passes them on as they come.
fn series(
    selector: &[Matcher],
    limit: usize,
    budget: &Arc<dyn MemoryBudget>,
    to: mpsc::Sender<(Vec<Bytes>, Reservation)>,
) -> Ask<()> {
    // Without a limit of ours there is none for others.
    let limit = if limit == usize::MAX { 0 } else { limit as u64 };
    let (matchers, budget) = (convert::matchers(selector), Arc::clone(budget));
    Arc::new(move |Peer { mut client, patience, .. }, scope| {
        let request = v1::SeriesRequest { scope: Some(scope), matchers: matchers.clone(), limit };
        let (budget, to) = (Arc::clone(&budget), to.clone());
        Box::pin(async move {
            let failed = |s| varve_wire::status::error("series", &s);
            let answer = patience.wait(client.series(request).map_err(failed)).await?;
            let (mut frames, mut released_at) = (answer.into_inner(), 0);
            while let Some(frame) = patience.wait(frames.message().map_err(failed)).await? {
                released_at = released_at.max(released(frame.header));
                let bytes = frame.labels.iter().map(|l| l.len() + EACH).sum();
                let reserved = Reservation::new(&budget, bytes)?;
                to.send((frame.labels, reserved)).await.map_err(gone)?;
            }
            Ok(Part { released_at, value: () })
        })
    })
}

/// Asks for a page of the values of a label, or of all names.
fn strings(
    name: Option<&str>,
    selector: &[Matcher],
    after: &str,
    limit: u64,
    budget: &Arc<dyn MemoryBudget>,
) -> Ask<(Page, Reservation)> {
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
                peer.patience.wait(peer.labels(request)).await?;
            let reserved = Reservation::new(&budget, memory(&values))?;
            Ok(Part { released_at: released(header), value: (Page { values, more }, reserved) })
        })
    })
}
