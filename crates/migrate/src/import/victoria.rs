//! Reads series from `/api/v1/export` of VictoriaMetrics, which returns one JSON object per line.
//! This module follows version 1.154.1.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};

use reqwest::header::CONTENT_TYPE;
use reqwest::{Response, StatusCode};
use serde::Deserialize;
use serde_json::value::RawValue;
use varve_model::shell::quote;
use varve_model::{
    FloatSamples, Labels, METRIC_NAME, MatchOp, Matcher, Series, TimeRange, is_stale, stale_nan,
    with_causes,
};

use super::gaps::preference;
use super::server::failure;
use crate::endpoint::{seconds, selector};
use crate::error::Result;
use crate::{Endpoint, MigrateError};

/// Maximum length of a line, which holds at most one day of one series.
const MAX_LINE_BYTES: usize = 128 << 20;
/// The flag that an error names if a query selects too many samples. Its default is one billion.
const SAMPLE_LIMIT_FLAG: &str = "-search.maxSamplesPerQuery";
/// Maximum number of metric names in a note.
const MAX_LISTED_NAMES: usize = 10;

/// A client of the export API, which remembers the data that needs a note.
#[derive(Default)]
pub(super) struct VictoriaMetrics {
    /// The first names of metrics with a `vmrange` label.
    vmrange_metrics: Mutex<BTreeSet<String>>,
}

#[derive(Deserialize)]
struct Line<'a> {
    metric: BTreeMap<String, String>,
    /// The values as text. They can have 300 digits, which `serde_json` would round incorrectly.
    #[serde(borrow)]
    values: Vec<&'a RawValue>,
    timestamps: Vec<i64>,
}

impl VictoriaMetrics {
    /// Returns a client if the server has the export API.
    pub(super) async fn detect(endpoint: &Endpoint) -> Result<Option<Self>> {
        let up = [Matcher::equal(METRIC_NAME, "up")];
        let response = request(endpoint, &up, TimeRange::new(1_000, 2_000), Lines::Series).await?;
        let status = response.status();
        if status == StatusCode::UNAUTHORIZED || status.is_server_error() {
            return Err(failure(endpoint, format!("the server returned {status}")));
        }
        let kind = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let is_export =
            status.is_success() && kind.is_some_and(|kind| kind.contains("stream+json"));
        Ok(is_export.then(Self::default))
    }

    /// Passes the matching series with samples in `range` to `visit`.
    ///
    /// The stale marker of a native histogram is stored as a marker in `_sum` and a false 0 in
    /// `_count`. The `_sum` series are therefore read first, and their markers replace these zeros.
    pub(super) async fn export(
        &self,
        endpoint: &Endpoint,
        matchers: &[Matcher],
        range: TimeRange,
        visit: &mut dyn FnMut(Series) -> Result<()>,
    ) -> Result<()> {
        let mut markers: HashMap<Labels, Vec<i64>> = HashMap::new();
        let mut sums = matchers.to_vec();
        sums.retain(|matcher| matcher.name() != METRIC_NAME);
        let name = matchers.iter().find(|m| m.name() == METRIC_NAME && m.op() == MatchOp::Equal);
        sums.push(match name.map(Matcher::value) {
            Some(name) => {
                let family = name.strip_suffix("_count").or(name.strip_suffix("_sum"));
                Matcher::equal(METRIC_NAME, &format!("{}_sum", family.unwrap_or(name)))
            }
            None => Matcher::new(MatchOp::Regex, METRIC_NAME, ".+_sum")?,
        });
        let mut visit_sum = |series: Series| {
            let Series { labels, floats, .. } = &series;
            let stale = floats.times.iter().zip(&floats.values).filter(|(_, v)| is_stale(**v));
            let stale: Vec<i64> = stale.map(|(time, _)| *time).collect();
            let family = labels.metric_name().strip_suffix("_sum");
            if let Some(family) = family.filter(|_| !stale.is_empty()) {
                let count = labels.builder().set(METRIC_NAME, &format!("{family}_count")).build();
                markers.entry(count).or_default().extend(stale);
            }
            let is_selected = matchers.iter().all(|m| m.matches(labels.get(m.name())));
            if is_selected { visit(series) } else { Ok(()) }
        };
        self.stream(endpoint, &sums, range, &mut visit_sum).await?;

        let others =
            [matchers, &[Matcher::new(MatchOp::NotRegex, METRIC_NAME, ".+_sum")?]].concat();
        let mut visit_other = |mut series: Series| {
            let FloatSamples { times, values, .. } = &mut series.floats;
            for time in markers.get(&series.labels).into_iter().flatten() {
                if let Some(at) = times.binary_search(time).ok().filter(|at| values[*at] == 0.0) {
                    values[at] = stale_nan();
                }
            }
            visit(series)
        };
        self.stream(endpoint, &others, range, &mut visit_other).await
    }

    async fn stream(
        &self,
        endpoint: &Endpoint,
        matchers: &[Matcher],
        range: TimeRange,
        visit: &mut dyn FnMut(Series) -> Result<()>,
    ) -> Result<()> {
        let failed = |cause: String| export_failure(endpoint, &cause);
        let mut response = export_response(endpoint, matchers, range).await?;
        let mut line = Vec::new();
        // An error after the first series shows only as a failed transfer.
        while let Some(chunk) = response.chunk().await.map_err(|e| failed(with_causes(&e)))? {
            for part in chunk.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if line.len() > MAX_LINE_BYTES {
                    return Err(failed(format!("a line exceeds {MAX_LINE_BYTES} bytes")));
                }
                if line.ends_with(b"\n") {
                    let series = parse(&line).map_err(|e| failed(format!("invalid line: {e}")))?;
                    self.admit(series, matchers)?.into_iter().try_for_each(&mut *visit)?;
                    line.clear();
                }
            }
        }
        if line.is_empty() { Ok(()) } else { Err(failed("the last line is truncated".to_owned())) }
    }

    /// Fails if a matching series in `range` has no metric name.
    pub(super) async fn check_names(
        &self,
        endpoint: &Endpoint,
        matchers: &[Matcher],
        range: TimeRange,
    ) -> Result<()> {
        if matchers.iter().any(|matcher| matcher.name() == METRIC_NAME && !matcher.matches("")) {
            return Ok(());
        }
        let unnamed = [matchers, &[Matcher::new(MatchOp::NotRegex, METRIC_NAME, ".+")?]].concat();
        self.stream(endpoint, &unnamed, range, &mut |_| Ok(())).await
    }

    /// Returns `series` if Varve can store it. Fails otherwise, if `matchers` select it.
    fn admit(&self, series: Series, matchers: &[Matcher]) -> Result<Option<Series>> {
        let name = series.labels.metric_name();
        if name.is_empty() {
            if !matchers.iter().all(|matcher| matcher.matches(series.labels.get(matcher.name()))) {
                return Ok(None);
            }
            return Err(MigrateError::Refused(vec![format!(
                "Varve cannot store series without a metric name, such as {}. To omit them, \
                 require a name in each selector, as in --match {}",
                series.labels,
                quote(r#"{__name__=~".+"}"#)
            )]));
        }
        if !series.labels.get("vmrange").is_empty() {
            let mut names = self.vmrange_metrics.lock().unwrap_or_else(PoisonError::into_inner);
            if names.len() < MAX_LISTED_NAMES {
                names.insert(name.to_owned());
            }
        }
        Ok(Some(series))
    }

    /// Returns a note about the series that were exported.
    pub(super) fn note(&self) -> Option<String> {
        let names = self.vmrange_metrics.lock().unwrap_or_else(PoisonError::into_inner);
        (!names.is_empty()).then(|| {
            format!(
                "histograms with vmrange buckets were imported unchanged, and histogram_quantile \
                 cannot use them. Examples: {}",
                Vec::from_iter(names.iter().cloned()).join(", ")
            )
        })
    }
}

/// The unit of a line in an export.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lines {
    /// A whole series, after the server's deduplication.
    Series,
    /// A storage block. The lines of a series are unordered, can overlap and are not deduplicated.
    StorageBlocks,
}

/// Starts an export, and returns the successful response.
///
/// The sample limit of a query counts whole storage blocks, which can span days, so a shorter range
/// would exceed the limit too. An export by storage block has no such limit.
async fn export_response(
    endpoint: &Endpoint,
    matchers: &[Matcher],
    range: TimeRange,
) -> Result<Response> {
    let mut lines = Lines::Series;
    loop {
        let mut response = request(endpoint, matchers, range, lines).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = response.chunk().await.ok().flatten().unwrap_or_default();
        let body = String::from_utf8_lossy(&body);
        if lines == Lines::StorageBlocks || !body.contains(SAMPLE_LIMIT_FLAG) {
            let text: String = body.chars().take(500).collect();
            return Err(export_failure(endpoint, &format!("{status}: {}", text.trim())));
        }
        lines = Lines::StorageBlocks;
    }
}

fn export_failure(endpoint: &Endpoint, cause: &str) -> MigrateError {
    failure(endpoint, format!("failed to export series: {cause}"))
}

async fn request(
    endpoint: &Endpoint,
    matchers: &[Matcher],
    range: TimeRange,
    lines: Lines,
) -> Result<Response> {
    // Both ends are inclusive.
    let (start, end) = (seconds(range.start + 1), seconds(range.end));
    let mut query = vec![("match[]", selector(matchers)), ("start", start), ("end", end)];
    query.extend((lines == Lines::StorageBlocks).then(|| ("reduce_mem_usage", "1".to_owned())));
    let response = endpoint.client.get(endpoint.api("export")).query(&query).send().await;
    response.map_err(|error| failure(endpoint, with_causes(&error.without_url())))
}

/// Parses a line. Of the samples with one timestamp, the greatest is kept, as in VictoriaMetrics'
/// own deduplication.
fn parse(line: &[u8]) -> Result<Series, String> {
    let Line { metric, values, timestamps } =
        serde_json::from_slice(line).map_err(|e| e.to_string())?;
    if values.len() != timestamps.len() {
        return Err(format!("{} values for {} timestamps", values.len(), timestamps.len()));
    }
    let sample = |(time, text): (i64, &RawValue)| match text.get().trim_matches('"') {
        "null" => Ok((time, stale_nan())),
        number => number.parse().map(|value| (time, value)).map_err(|_| "invalid number"),
    };
    let samples = timestamps.into_iter().zip(values).map(sample);
    let mut samples: Vec<(i64, f64)> = samples.collect::<Result<_, _>>()?;
    samples.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| preference(a.1, b.1)));
    samples.dedup_by_key(|(time, _)| *time);
    let labels = Labels::from_pairs(&metric).map_err(|e| e.to_string())?;
    let mut series = Series { labels, ..Series::default() };
    samples.into_iter().for_each(|(time, value)| series.floats.push(time, value, 0));
    Ok(series)
}
