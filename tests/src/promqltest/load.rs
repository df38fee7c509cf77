//! Converts a `load` command to series.

use std::sync::Arc;

use varve_model::Series;
use varve_promql::parse::SequenceValue;

use super::nhcb;
use super::script::Load;

/// Returns the distinct series that a `load` command defines.
pub(crate) fn series(load: &Load) -> Vec<Series> {
    let mut all: Vec<Series> = Vec::new();
    for (i, definition) in load.series.iter().enumerate() {
        // If a series is defined twice, the later definition wins.
        if load.series[i + 1..].iter().any(|later| later.labels == definition.labels) {
            continue;
        }
        let mut s = Series { labels: definition.labels.clone(), ..Series::default() };
        for (i, v) in definition.values.iter().enumerate() {
            let time = i as i64 * load.interval;
            let start = definition.starts.get(i).copied().flatten().map_or(0, |d| time + d);
            match v {
                SequenceValue::Omitted => {}
                SequenceValue::Float(v) => s.floats.push(time, *v, start),
                SequenceValue::Histogram { histogram, .. } => {
                    s.histograms.push(time, Arc::new((**histogram).clone()), start);
                }
            }
        }
        if !s.is_empty() {
            all.push(s);
        }
    }
    if load.with_nhcb {
        for (labels, histograms) in nhcb::convert(load) {
            let mut s = Series { labels, ..Series::default() };
            for (time, h) in histograms {
                s.histograms.push(time, Arc::new(h), 0);
            }
            assert!(all.iter().all(|a| a.labels != s.labels), "{} is loaded twice", s.labels);
            all.push(s);
        }
    }
    all
}
