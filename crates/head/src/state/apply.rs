//! Applies the samples of one series: the rules for storing, skipping or refusing them.
//!
//! Whether a sample is accepted depends on its series, the tenant's newest timestamp and the
//! current out-of-order window. All three are derived from the log.

use std::collections::HashMap;
use std::mem::take;
use std::sync::Arc;

use smallvec::SmallVec;
use varve_model::{Histogram, Labels, WINDOW_MS, is_stale, window_end};
use varve_wire::batch::{BatchSeries, Sample, Samples};

use crate::activity::page::INACTIVE;
use crate::chunk::sealed::Files;
use crate::chunk::{Chunk, Data};
use crate::series::Series;
use crate::series::buffer::{Buffer, Value};
use crate::series::writer::{ServerId, Writer};
use crate::state::tenant::{MAX_TIME, Tenant};
use crate::state::windows::Windows;
use crate::{RefusalReason, Result};

/// The result of applying one series of a batch.
#[derive(Debug, Default)]
pub(crate) struct SeriesOutcome {
    pub(crate) samples: u64,
    pub(crate) histograms: u64,
    pub(crate) exemplars: u64,
    pub(crate) refused: Vec<RefusedSamples>,
}

/// The samples of one series that were refused for one reason.
#[derive(Debug)]
pub(crate) struct RefusedSamples {
    pub(crate) reason: RefusalReason,
    /// Timestamp of the first refused sample.
    pub(crate) time: i64,
    pub(crate) count: u32,
    /// The tenant's newest timestamp when the first sample was refused.
    pub(crate) max_time: i64,
}

/// File ID and offset of a sealed chunk.
type ChunkLocation = (u64, u64);

/// Sealed chunks that were read before the state was locked for writing.
pub(crate) type PreloadedChunks = HashMap<ChunkLocation, Arc<Buffer>>;

/// Returns the location of a chunk if it is sealed.
pub(crate) fn chunk_location(chunk: &Chunk) -> Option<ChunkLocation> {
    match &chunk.data {
        Data::Sealed(sealed) => Some((sealed.file.id, sealed.offset)),
        _ => None,
    }
}

/// The decision to store, skip or refuse one sample.
enum Admission {
    /// The sample was stored.
    Stored,
    /// The same value is already stored at this timestamp.
    AlreadyStored,
    Refused(RefusalReason),
}

impl Tenant {
    /// Adds to `out` the sealed chunks that [`Tenant::apply`] needs to detect duplicate samples.
    pub(crate) fn sealed_at(
        &self,
        reference: u64,
        batch: &BatchSeries,
        files: &Files,
        out: &mut Vec<(Chunk, Labels)>,
    ) {
        let Some(series) = self.series.get(reference) else { return };
        let mut needed: HashMap<ChunkLocation, Chunk> = HashMap::new();
        let floats = batch.floats.iter().map(|s| s.time);
        let times = floats.chain(batch.histograms.iter().map(|s| s.time));
        for time in times.filter(|t| *t <= series.newest) {
            let existing = series.chunks_at(files, time);
            needed.extend(existing.filter_map(|c| Some((chunk_location(&c)?, c))));
        }
        out.extend(needed.into_values().map(|chunk| (chunk, self.labels(reference))));
    }

    /// Applies the usual result of a scrape: one float that continues its series in the same window.
    /// [`Self::apply`] has the same effect. Returns `false` and changes nothing for other input.
    #[inline]
    pub(crate) fn try_apply_scrape(
        &mut self,
        reference: u64,
        batch: &BatchSeries,
        (index, server): (u64, Option<ServerId>),
        windows: &mut Windows,
    ) -> bool {
        let ([sample], [], []) = (&*batch.floats, &*batch.histograms, &*batch.exemplars) else {
            return false;
        };
        let Some((series, activity)) = self.series.get_with_activity(reference) else {
            return false;
        };
        let has_samples = series.newest != i64::MIN;
        let continues = has_samples
            && series.newest < sample.time
            && sample.time <= window_end(series.newest).min(MAX_TIME - 1)
            && !is_stale(sample.value);
        let pushed = continues.then(|| series.try_push_float(sample, index, windows));
        let Some(Some(grown)) = pushed else { return false };
        self.ha_series = self.ha_series + u64::from(server.is_some()) - series.writer.ha_series();
        series.writer.record(server, true);
        self.memory = self.memory.saturating_add_signed(grown);
        self.max_time = self.max_time.max(sample.time);
        windows.add_uncut(window_end(sample.time), 1);
        if activity.record_write(reference, 0, index) {
            self.active.update(series, self.index.dictionary(), true);
        }
        true
    }

    /// Applies one series of the batch at log index `index`. `server` is the HA server that sent it.
    pub(crate) fn apply(
        &mut self,
        reference: u64,
        batch: &mut BatchSeries,
        (index, server): (u64, Option<ServerId>),
        windows: &mut Windows,
        (files, loaded): (&Files, &PreloadedChunks),
    ) -> Result<SeriesOutcome> {
        let mut outcome = SeriesOutcome::default();
        let Some((series, activity)) = self.series.get_with_activity(reference) else {
            return Ok(outcome);
        };
        let (mut has_ended, newest_before, writer_before) = (false, series.newest, series.writer);
        // An append does not change existing chunks, so their size is not computed.
        let chunks = series.unsealed().len();
        let memory_before = series.memory_after(chunks);
        series.convert_closed(windows);
        for Sample { time, value, start } in
            in_order(take(&mut batch.floats), take(&mut batch.histograms))
        {
            let is_float = matches!(value, Value::Float(_));
            let previous = series.newest;
            has_ended = value.is_stale() && time >= previous;
            let admission = AdmissionContext {
                series: &mut *series,
                max_time: &mut self.max_time,
                out_of_order: self.out_of_order,
                windows: &mut *windows,
                files,
                loaded,
                index,
            }
            .sample(time, value, start)?;
            match admission {
                Admission::Stored if previous == i64::MIN => series.writer = Writer::first(server),
                Admission::Stored => series.writer.record(server, time > previous),
                Admission::AlreadyStored | Admission::Refused(_) => {}
            }
            match admission {
                Admission::Refused(reason) => outcome.refuse(reason, time, self.max_time),
                Admission::Stored | Admission::AlreadyStored if is_float => outcome.samples += 1,
                Admission::Stored | Admission::AlreadyStored => outcome.histograms += 1,
            }
        }
        // Accept exemplars up to two hours before the tenant's newest sample, even with a shorter
        // out-of-order window. An exemplar is often older than the scrape that carried it.
        let oldest = self.max_time.saturating_sub(self.out_of_order.max(WINDOW_MS));
        for exemplar in take(&mut batch.exemplars) {
            let time = exemplar.timestamp;
            if time <= oldest.max(-MAX_TIME) || time >= MAX_TIME {
                outcome.refuse(RefusalReason::ExemplarTooOld, time, self.max_time);
            } else {
                outcome.exemplars += 1;
                if series.push_exemplar(exemplar, index) {
                    windows.add_uncut(window_end(time), 1);
                }
            }
        }
        self.memory = (self.memory + series.memory_after(chunks)).saturating_sub(memory_before);
        self.ha_series = self.ha_series + series.writer.ha_series() - writer_before.ha_series();
        // A repair or a backlog must not take a place for a series that has ended since.
        has_ended |= series.newest == newest_before
            && newest_before != i64::MIN
            && !activity.is_active(reference);
        // A new series has had the age 0 since its creation.
        if newest_before == i64::MIN {
            activity.refresh = index;
        }
        if activity.record_write(reference, if has_ended { INACTIVE } else { 0 }, index) {
            self.active.update(series, self.index.dictionary(), !has_ended);
        }
        Ok(outcome)
    }
}

/// The result of looking up a sample's timestamp in the closed chunks.
struct ChunkLookup {
    /// The decision for the sample, or `None` if the closed chunks do not determine it.
    admission: Option<Admission>,
    /// Whether a cut already contains the same value.
    was_cut: bool,
}

/// The state needed to decide whether to store a sample, and to store it.
struct AdmissionContext<'a> {
    series: &'a mut Series,
    max_time: &'a mut i64,
    out_of_order: i64,
    windows: &'a mut Windows,
    files: &'a Files,
    loaded: &'a PreloadedChunks,
    index: u64,
}

impl AdmissionContext<'_> {
    fn sample(&mut self, time: i64, value: Value, start: i64) -> Result<Admission> {
        if !(-MAX_TIME < time && time < MAX_TIME) {
            return Ok(Admission::Refused(RefusalReason::TooOld));
        }
        let value = value.normalize();
        if time > self.series.newest {
            self.series.push(time, value, start, self.index)?;
        } else {
            let buffered =
                self.series.buffered(time).map(|existing| compare_values(&existing, &value));
            if let Some(Admission::AlreadyStored) = buffered {
                return Ok(Admission::AlreadyStored);
            }
            let ChunkLookup { admission, was_cut } = self.in_chunks(time, &value)?;
            match admission.or(buffered) {
                // The sample repeats a value that is already in a cut, but a different value was
                // stored for this timestamp after that cut. Accept the sample without storing it
                // again.
                Some(_) if was_cut => return Ok(Admission::AlreadyStored),
                Some(admission) => return Ok(admission),
                None => {}
            }
            if time <= self.max_time.saturating_sub(self.out_of_order) && !was_cut {
                return Ok(Admission::Refused(RefusalReason::OutOfOrder));
            }
            self.series.push_late(time, value, start, self.index)?;
        }
        *self.max_time = time.max(*self.max_time);
        self.windows.add_uncut(window_end(time), 1);
        Ok(Admission::Stored)
    }

    /// Looks for an existing sample at `time` in the closed chunks and compares it with `value`.
    ///
    /// If a shipped chunk has a different value, the new sample is not refused. The conflict is
    /// resolved when the blocks are merged.
    ///
    /// If a chunk in a cut has the same value, the new sample is stored again, because a deletion
    /// request may remove the earlier copy from that cut's block.
    fn in_chunks(&mut self, time: i64, value: &Value) -> Result<ChunkLookup> {
        let mut lookup = ChunkLookup { admission: None, was_cut: false };
        for chunk in self.series.chunks_at(self.files, time) {
            let buffer = match chunk_location(&chunk).and_then(|p| self.loaded.get(&p)) {
                Some(buffer) => Arc::clone(buffer),
                None => chunk.decode(Labels::empty)?,
            };
            let Some(existing) = buffer.get(time) else { continue };
            let cut = self.windows.cut_at(chunk.window(), chunk.last_index);
            let shipped = cut.is_some_and(|c| c.shipped.is_some());
            match compare_values(&existing, value) {
                Admission::Refused(_) if shipped => {}
                Admission::Refused(reason) => lookup.admission = Some(Admission::Refused(reason)),
                _ if cut.is_some() => lookup.was_cut = true,
                same => return Ok(ChunkLookup { admission: Some(same), ..lookup }),
            }
        }
        Ok(lookup)
    }
}

fn compare_values(existing: &Value, value: &Value) -> Admission {
    if existing.same(value) {
        Admission::AlreadyStored
    } else {
        Admission::Refused(RefusalReason::Duplicate)
    }
}

impl SeriesOutcome {
    fn refuse(&mut self, reason: RefusalReason, time: i64, max_time: i64) {
        match self.refused.iter_mut().find(|r| r.reason == reason) {
            Some(refused) => refused.count += 1,
            None => self.refused.push(RefusedSamples { reason, time, count: 1, max_time }),
        }
    }
}

/// Returns the samples sorted by time. At equal timestamps, floats come before histograms, and
/// samples of the same type stay in the order in which they were sent.
fn in_order(
    floats: Samples<f64>,
    histograms: Samples<Arc<Histogram>>,
) -> impl Iterator<Item = Sample<Value>> {
    let sorted = histograms.is_empty() && floats.is_sorted_by_key(|s| s.time);
    let float = |Sample { time, start, value }| Sample { time, start, value: Value::Float(value) };
    let histogram =
        |Sample { time, start, value }| Sample { time, start, value: Value::Histogram(value) };
    let all = floats.into_iter().map(float).chain(histograms.into_iter().map(histogram));
    let mut all: SmallVec<Sample<Value>, 1> = all.collect();
    if !sorted {
        all.sort_by_key(|s| s.time);
    }
    all.into_iter()
}
