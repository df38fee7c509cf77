//! Compares the scraped samples.

use std::ops::Range;

use super::Sources;
use super::matrix::{Matrix, Samples, check_all, check_equal, count, value_at};
use crate::fleet::report::Section;
use crate::fleet::scale::Scale;
use crate::fleet::senders::PROMETHEUS_LABEL;
use crate::fleet::sites::Site;

/// Checks that Varve has exactly the samples of a single server, or one copy of each scrape of an
/// HA pair.
pub(super) fn compare(
    sources: &Sources,
    site: &Site,
    scale: Scale,
    window: &Range<i64>,
    section: &mut Section,
) -> Result<(), String> {
    let scraped = r#"job!="", __name__!~".+:.+|ALERTS.*""#;
    let external = format!(r#"cluster="{}", prometheus="{PROMETHEUS_LABEL}""#, site.name);
    // Deduplication may have kept a sample just outside the window.
    let margin = scale.minutes(1.0);
    let wide = window.start - margin..window.end + margin;
    let stored = sources.varve.samples(&format!("{{{scraped}, {external}}}"), &wide)?;
    let read = |api: &super::Api| api.samples(&format!("{{{scraped}}}"), &wide);
    let replicas = sources.replicas.iter().map(read).collect::<Result<Vec<_>, _>>()?;
    if count(&replicas[0]) == 0 {
        return Err("Prometheus has no samples".to_owned());
    }
    section.compared += count(&replicas[0]);

    let check = |series: &str, time| match &replicas[..] {
        _ if !window.contains(&time) => Ok(()),
        [only] => check_equal(value_at(&stored, series, time), value_at(only, series, time)),
        pair => check_deduplicated(&stored, pair, series, time, scale),
    };
    section.differences.extend(check_all(replicas.iter().chain([&stored]), scale, check));
    if replicas.len() > 1 {
        section.differences.extend(check_counts(&stored, &replicas));
    }
    Ok(())
}

/// Checks that a stored sample comes from a replica, and that a dropped sample leaves no gap.
fn check_deduplicated(
    stored: &Matrix,
    replicas: &[Matrix],
    series: &str,
    time: i64,
    scale: Scale,
) -> Result<(), String> {
    if let Some(value) = value_at(stored, series, time) {
        let is_origin = |replica| check_equal(Some(value), value_at(replica, series, time)).is_ok();
        let has_origin = replicas.iter().any(is_origin);
        return has_origin.then_some(()).ok_or_else(|| format!("no replica has the value {value}"));
    }
    let distance = scale.scrape_interval_ms() * 3 / 2;
    let nearby = stored.get(series).and_then(|s| s.range(time - distance..=time + distance).next());
    nearby.map(drop).ok_or_else(|| "a replica has a sample in a gap".to_owned())
}

/// Checks that each series has about as many samples as in one replica. A switch between the
/// replicas can add or drop a sample.
fn check_counts(stored: &Matrix, replicas: &[Matrix]) -> Vec<String> {
    let check = |(series, samples): (&String, &Samples)| {
        let scrapes = replicas.iter().filter_map(|r| r.get(series)).map(Samples::len).max()?;
        let count = samples.len();
        (count.abs_diff(scrapes) > 2 + scrapes / 10)
            .then(|| format!("{series}: got {count} samples for {scrapes} scrapes"))
    };
    stored.iter().filter_map(check).collect()
}
