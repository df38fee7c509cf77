//! Validation of series, samples, histograms and exemplars.
//!
//! Labels are validated only on a miss in the reference cache, because only valid series are
//! cached. Each refusal includes the offending value and the limit, and its reason identifies the
//! setting.

use std::sync::Arc;

use varve_model::{
    Exemplar, Histogram, HistogramError, Labels, LabelsError, MAX_ACCEPTED_SCHEMA,
    MAX_EXPONENTIAL_SCHEMA, METRIC_NAME, Metadata,
};
use varve_wire::batch::Samples;
use varve_wire::remote_write::{RawExemplar, RawHistogram};

use crate::Limits;
use crate::refusal::{Reason, Refusals};

/// Maximum total length of an exemplar's labels, in characters, as specified by OpenMetrics.
const MAX_EXEMPLAR_RUNES: usize = 128;

/// Maximum total length of a series' labels, in bytes. They must fit in one WAL entry together with
/// the rest of the batch.
const MAX_LABEL_BYTES: usize = 16 << 20;

/// Maximum length of a name in a refusal message, in bytes.
const MAX_NAME_BYTES: usize = 64;

/// The range of accepted sample timestamps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeBounds {
    pub(crate) now: i64,
    /// The newest timestamp that is outside the retention period. `i64::MIN` means no limit.
    pub(crate) too_old: i64,
    /// The newest timestamp that is outside the retention period of raw samples. `i64::MIN` means
    /// no limit.
    pub(crate) raw_expired: i64,
    /// The maximum accepted timestamp. Later timestamps are too far in the future.
    pub(crate) newest: i64,
}

impl TimeBounds {
    pub(crate) fn new(now: i64, limits: &Limits) -> Self {
        let before = |keep: i64| if keep == 0 { i64::MIN } else { now.saturating_sub(keep) };
        Self {
            now,
            too_old: before(limits.longest_retention().as_ms()),
            raw_expired: before(limits.raw_retention.as_ms()),
            newest: now.saturating_add(limits.creation_grace_period.as_ms()),
        }
    }

    fn refusal_reason(&self, t: i64) -> Option<Reason> {
        if t > self.newest {
            Some(Reason::FarFuture)
        } else if t <= self.too_old && self.too_old != i64::MIN {
            Some(Reason::TooOld)
        } else if t <= self.raw_expired && self.raw_expired != i64::MIN {
            Some(Reason::RawExpired)
        } else {
            None
        }
    }

    fn detail(&self, reason: Reason, t: i64) -> String {
        let now = self.now;
        match reason {
            Reason::FarFuture => {
                let (by, limit) = (t.saturating_sub(now), self.newest.saturating_sub(now));
                format!("sample is {by} ms in the future, the limit is {limit} ms")
            }
            Reason::RawExpired => {
                let (by, limit) = (now.saturating_sub(t), now.saturating_sub(self.raw_expired));
                format!("sample is {by} ms old, raw samples are kept for {limit} ms")
            }
            _ => {
                let (by, limit) = (now.saturating_sub(t), now.saturating_sub(self.too_old));
                format!("sample is {by} ms old, samples are kept for {limit} ms")
            }
        }
    }
}

/// Validates the labels of a new series and builds its label set.
pub(crate) fn labels(pairs: &[(&str, &str)], limits: &Limits) -> Result<Labels, (Reason, String)> {
    let over = |limit: u32, got: usize| limit > 0 && got > limit as usize;
    let limit = limits.max_label_names_per_series;
    if over(limit, pairs.len()) {
        let detail = format!("series has {} labels, the limit is {limit}", pairs.len());
        return Err((Reason::TooManyLabels, detail));
    }
    for (name, value) in pairs {
        let limit = limits.max_label_name_length;
        if over(limit, name.len()) {
            let (name, len) = (truncate(name, MAX_NAME_BYTES), name.len());
            let detail = format!("label name {name:?} is {len} bytes long, the limit is {limit}");
            return Err((Reason::LabelNameTooLong, detail));
        }
        let limit = limits.max_label_value_length;
        if over(limit, value.len()) {
            let (name, len) = (truncate(name, MAX_NAME_BYTES), value.len());
            let detail =
                format!("value of label {name:?} is {len} bytes long, the limit is {limit}");
            return Err((Reason::LabelValueTooLong, detail));
        }
    }
    let len: usize = pairs.iter().map(|(name, value)| name.len() + value.len()).sum();
    if len > MAX_LABEL_BYTES {
        let detail =
            format!("labels are {len} bytes long in total, the limit is {MAX_LABEL_BYTES}");
        return Err((Reason::InvalidLabels, detail));
    }
    if !pairs.iter().any(|(n, v)| *n == METRIC_NAME && !v.is_empty()) {
        let detail = "series has no metric name (label __name__)".to_owned();
        return Err((Reason::MissingMetricName, detail));
    }
    Labels::from_pairs(pairs.iter().copied()).map_err(|e| {
        let reason = match e {
            LabelsError::Duplicate(_) => Reason::DuplicateLabel,
            _ => Reason::InvalidLabels,
        };
        (reason, e.to_string())
    })
}

/// Drops float samples whose timestamps are out of bounds.
#[inline]
pub(crate) fn floats(
    samples: &mut Samples<f64>,
    times: &TimeBounds,
    ordinal: u32,
    refusals: &mut Refusals,
) {
    if samples.iter().any(|s| times.refusal_reason(s.time).is_some()) {
        samples.retain(|s| {
            let refused = times.refusal_reason(s.time);
            if let Some(r) = refused {
                refusals.add(r, 1, (Some(ordinal), Some(s.time)), || times.detail(r, s.time));
            }
            refused.is_none()
        });
    }
}

/// Drops histograms that are invalid, have too many buckets or have out-of-bounds timestamps.
pub(crate) fn histograms(
    raw: &mut Vec<RawHistogram>,
    times: &TimeBounds,
    limits: &Limits,
    ordinal: u32,
    refusals: &mut Refusals,
) -> Samples<Arc<Histogram>> {
    let mut out = Samples::default();
    for RawHistogram { time, start, value } in raw.drain(..) {
        let position = (Some(ordinal), Some(time));
        if let Some(r) = times.refusal_reason(time) {
            refusals.add(r, 1, position, || times.detail(r, time));
            continue;
        }
        match value.and_then(normalize) {
            Err(e) => refusals.add(Reason::InvalidHistogram, 1, position, || e.to_string()),
            Ok(h) => {
                let buckets = buckets(&h);
                let limit = limits.max_native_histogram_buckets;
                if limit > 0 && buckets > limit as usize {
                    refusals.add(Reason::TooManyBuckets, 1, position, || {
                        format!("histogram has {buckets} buckets, the limit is {limit}")
                    });
                } else {
                    out.push(time, h.into(), start);
                }
            }
        }
    }
    out
}

/// Validates a histogram. Like Prometheus, it reduces the resolution of schemas that are finer than
/// the storage supports.
fn normalize(mut h: Histogram) -> Result<Histogram, HistogramError> {
    if h.schema <= MAX_ACCEPTED_SCHEMA {
        h.reduce_resolution(MAX_EXPONENTIAL_SCHEMA)?;
    }
    h.validate()?;
    Ok(h)
}

pub(crate) fn buckets(h: &Histogram) -> usize {
    match &h.counts {
        varve_model::Counts::Int { positive, negative, .. } => positive.len() + negative.len(),
        varve_model::Counts::Float { positive, negative, .. } => positive.len() + negative.len(),
    }
}

/// Drops exemplars with invalid labels or out-of-bounds timestamps.
pub(crate) fn exemplars(
    raw: &mut Vec<RawExemplar>,
    times: &TimeBounds,
    ordinal: u32,
    refusals: &mut Refusals,
) -> Vec<Exemplar> {
    let mut out = Vec::with_capacity(raw.len());
    for RawExemplar { time, value, labels } in raw.drain(..) {
        let mut refuse = |reason: Reason, detail: &dyn Fn() -> String| {
            refusals.add(reason, 1, (Some(ordinal), Some(time)), detail);
            refusals.mark_exemplars(reason, 1);
        };
        if let Some(r) = times.refusal_reason(time) {
            refuse(r, &|| times.detail(r, time));
            continue;
        }
        match labels {
            Err(e) => refuse(Reason::InvalidExemplar, &|| format!("exemplar {e}")),
            Ok(labels) => {
                let runes: usize =
                    labels.iter().map(|(n, v)| n.chars().count() + v.chars().count()).sum();
                if runes > MAX_EXEMPLAR_RUNES {
                    refuse(Reason::InvalidExemplar, &|| {
                        format!(
                            "exemplar labels have {runes} characters in total, the limit is \
                             {MAX_EXEMPLAR_RUNES}"
                        )
                    });
                } else {
                    out.push(Exemplar { labels, value, timestamp: time });
                }
            }
        }
    }
    out
}

/// Validates metadata and truncates its help text to the length limit.
///
/// # Errors
/// Fails if the family name is empty, or if the name and unit alone exceed the limit.
pub(crate) fn metadata(family: &str, mut m: Metadata, limits: &Limits) -> Result<Metadata, String> {
    if family.is_empty() {
        return Err("metadata has no metric family name".to_owned());
    }
    let (len, limit) = (family.len() + m.unit.len(), limits.max_metadata_length as usize);
    if limit > 0 && len + m.help.len() > limit {
        let Some(available) = limit.checked_sub(len) else {
            let family = truncate(family, MAX_NAME_BYTES);
            return Err(format!(
                "name and unit of metric family {family:?} are {len} bytes long, the limit is \
                 {limit}"
            ));
        };
        m.help = m.help[..m.help.floor_char_boundary(available)].into();
    }
    Ok(m)
}

/// Truncates `text` to at most `bytes` bytes and appends `...` if anything was removed.
pub(crate) fn truncate(text: &str, bytes: usize) -> String {
    if text.len() <= bytes {
        return text.to_owned();
    }
    format!("{}...", &text[..text.floor_char_boundary(bytes)])
}
