//! Compares each recorded series with its expression, which Prometheus evaluates over the complete
//! data at the timestamps that Varve chose.

use std::ops::Range;

use serde_json::Value;

use super::Sources;
use super::matrix::{Matrix, check_all, check_equal, count, value_at};
use crate::fleet::report::Section;
use crate::fleet::rules::Recording;
use crate::fleet::scale::{FAILOVER_MS, Scale};
use crate::fleet::schedule::Schedule;
use crate::fleet::sites::Site;

/// The relative error of a rate over deduplicated samples. A switch between the replicas can move
/// the edge of a range of ten scrapes by one and a half scrapes.
const HA_TOLERANCE: f64 = 0.15;
/// The delay of an input group that exceeds an interval only in a run with shortened intervals.
const INPUT_DELAY_MS: i64 = 15_000;

/// Checks that the rule has a correct result for every interval, and that ended series are stale.
pub(super) fn compare(
    sources: &Sources,
    site: &'static Site,
    rule: &Recording,
    schedule: &Schedule,
    window: &Range<i64>,
    section: &mut Section,
) -> Result<(), String> {
    let (scale, interval) = (schedule.scale, schedule.scale.minutes(1.0));
    let selector = |name: &str| format!("{name}{{cluster=\"{}\"}}", site.name);
    let first_slot = |name: &str| {
        let stored = sources.varve.samples(&selector(name), window)?;
        let first = stored.values().filter_map(|samples| samples.keys().next()).min();
        let first = first.ok_or_else(|| format!("{} has no samples", selector(name)))?;
        Ok::<_, String>(window.start + (first - window.start) % interval)
    };
    let slots = first_slot(&rule.name)?..window.end;
    let input_slot = rule.foreign_input.as_deref().map(first_slot).transpose()?;
    let input_age = input_slot.map(|input_slot| (slots.start - input_slot).rem_euclid(interval));
    let selector = selector(&rule.name);
    let stored = without_name(sources.varve.samples(&selector, window)?, rule);
    let visible = without_name(sources.varve.evaluate(&selector, &slots, interval)?, rule);

    let mut candidates = Vec::new();
    for replica in &sources.replicas {
        for shift in input_shifts(site, input_age, scale) {
            let shifted = slots.start + shift..slots.end + shift;
            let mut matrix = replica.evaluate(&rule.expr, &shifted, interval)?;
            for samples in matrix.values_mut() {
                *samples =
                    std::mem::take(samples).into_iter().map(|(t, v)| (t - shift, v)).collect();
            }
            candidates.push(matrix);
        }
    }
    section.compared += count(&candidates[0]);

    let incomplete = incomplete_spans(site, rule, schedule);
    let check = |series: &str, time| {
        if incomplete.iter().any(|span| span.contains(&time)) {
            return Ok(());
        }
        let actual = value_at(&stored, series, time);
        let expected: Vec<_> = candidates.iter().map(|c| value_at(c, series, time)).collect();
        if site.replicas > 1 {
            check_between(actual, &expected)?;
        } else if !expected[1..].iter().any(|older| check_equal(actual, *older).is_ok()) {
            check_equal(actual, expected[0])?;
        }
        check_equal(value_at(&visible, series, time), actual)
            .map_err(|error| format!("a query differs from the stored samples: {error}"))
    };
    let differences = check_all(candidates.iter().chain([&stored, &visible]), scale, check);
    section.differences.extend(differences.iter().map(|text| format!("{} {text}", site.name)));
    Ok(())
}

/// Returns the offsets from a result's timestamp at which the state of its inputs may be taken,
/// latest first. `input_age` is the time since the last slot of the input's group, if that is
/// another group.
///
/// Groups do not wait for groups, so a rule reads the latest or the previous evaluation of its input.
/// The servers of an HA pair scrape at different times.
fn input_shifts(site: &Site, input_age: Option<i64>, scale: Scale) -> Vec<i64> {
    let interval = scale.minutes(1.0);
    let latest = -input_age.unwrap_or(0);
    let delay = if interval < 2 * INPUT_DELAY_MS { INPUT_DELAY_MS } else { 0 };
    let oldest = latest - input_age.map_or(0, |_| interval + delay);
    let (margin, step) =
        if site.replicas > 1 { (interval, scale.scrape_interval_ms()) } else { (0, interval) };
    let shifts = (0..).map(|i| latest + margin - i * step);
    shifts.take_while(|shift| *shift >= oldest - margin).collect()
}

/// Returns the times at which a rule may lack the samples of `site`. A rule over all clusters does
/// not wait for a cluster or a shard that is cut off (docs/query/rules.md).
fn incomplete_spans(site: &'static Site, rule: &Recording, schedule: &Schedule) -> Vec<Range<i64>> {
    let cuts = schedule.cuts(site).filter(|_| !rule.is_per_cluster);
    let span = |cut: &Range<i64>| {
        let silent_since = schedule.outage_before(cut).unwrap_or(cut).start;
        silent_since - schedule.scale.minutes(1.0) - FAILOVER_MS..cut.end
    };
    cuts.map(span).collect()
}

/// Checks that a value is within the range of the candidates. A series may be absent or present if
/// that is true of any candidate. Histograms are represented by their counts.
fn check_between(actual: Option<&Value>, candidates: &[Option<&Value>]) -> Result<(), String> {
    let number = |value: &Value| -> f64 {
        let text = value.as_str().or(value["count"].as_str());
        text.and_then(|text| text.parse().ok()).expect("the value is a number or a histogram")
    };
    let numbers = || candidates.iter().copied().flatten().map(number);
    let may_be_absent = candidates.contains(&None);
    // The rate of a series that begins or ends passes through all smaller values.
    let min = if may_be_absent { Some(0.0) } else { numbers().reduce(f64::min) };
    let range = min.zip(numbers().reduce(f64::max));
    let actual = actual.map(number);
    let is_valid = match actual {
        None => may_be_absent,
        Some(value) => range.is_some_and(|(min, max)| {
            (min * (1.0 - HA_TOLERANCE)..=max * (1.0 + HA_TOLERANCE)).contains(&value)
        }),
    };
    is_valid.then_some(()).ok_or_else(|| format!("got {actual:?}, expected the range {range:?}"))
}

/// Removes the metric name, which the results of the rule's expression do not have.
fn without_name(matrix: Matrix, rule: &Recording) -> Matrix {
    let label = format!("__name__=\"{}\"", rule.name);
    let strip = |labels: String| labels.replace(&format!("{label}, "), "").replace(&label, "");
    matrix.into_iter().map(|(labels, samples)| (strip(labels), samples)).collect()
}
