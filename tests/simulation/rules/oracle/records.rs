//! Checks the stored results of recording rules.

use super::conditions::{Evaluator, Truth};
use super::delays::{self, Delays};
use super::{Output, Report};
use crate::rules::rule_shapes::CHURN;
use crate::rules::scenario::{FaultKind, NEVER, Scenario, Span, overlap};
use crate::rules::schedule::History;

/// The default of `ruler.catch_up_window`.
const CATCH_UP_WINDOW: i64 = 3600;

pub(super) fn check(output: &Output<'_>, report: &mut Report) {
    let Output { scenario, history, rule, .. } = output;
    let (name, cluster, delays) = (output.name(), output.cluster_label(), Delays::of(output));
    let evaluator = Evaluator::new(output, &delays);
    let own = history.recorded.iter().filter(|series| {
        (series.labels.get("id"), series.labels.get("cluster")) == (&rule.id, &cluster)
    });
    let samples = own.flat_map(|series| series.floats.times.iter().zip(&series.floats.values));
    let samples: Vec<_> = samples.map(|(ms, value)| (scenario.to_time(*ms), *value)).collect();
    for &(slot, value) in &samples {
        // The second replica of a pair scrapes up to a second later.
        let [earlier, exact] = [slot - 1, slot].map(|slot| evaluator.evaluate(slot));
        if earlier.incomplete_from == NEVER && exact.incomplete_from == NEVER {
            let kind = if exact.is_late { "records_exactly_after_wait" } else { "records_exactly" };
            let why = || format!("recorded {value} instead of {} for {slot}", exact.sum);
            report.check(kind, &name, value == exact.sum || value == earlier.sum, why);
        }
    }

    let first = scenario.clusters.iter().map(|cluster| cluster.known_from()).max().unwrap();
    let ends_at = scenario.duration.min(rule.deleted_at).min(output.removed_at());
    // Returns whether an evaluation in `slots` must have stored a result.
    let is_due = |slots: &Span| {
        let evaluated_by = delays.evaluated_by(slots.end);
        // A renamed group has other evaluation times, and does not repeat earlier evaluations.
        let waits = delays.waits.iter().filter(|wait| overlap(&wait.span, slots));
        let since = waits.map(|wait| wait.span.start).fold(slots.start, i64::min) - rule.interval;
        let is_edited = |edit| (since..evaluated_by).contains(edit);
        evaluated_by < ends_at.min(slots.start + CATCH_UP_WINDOW)
            && !scenario.edits.iter().any(is_edited)
            && slots.clone().step_by(5).all(|t| evaluator.evaluate(t).available == Truth::True)
    };
    let times = || samples.iter().map(|(slot, _)| *slot).filter(|slot| *slot > first);
    for (previous, next) in [first].into_iter().chain(times()).zip(times().chain([ends_at])) {
        let starts = (previous + 1..=next - rule.interval - 1).step_by(rule.interval as usize);
        let missing = starts.map(|start| start..start + rule.interval + 1).find(is_due);
        let why = || format!("no result in {missing:?}, between results for {previous} and {next}");
        report.check("records_every_slot", &name, missing.is_none(), why);
    }
}

/// Checks that each result ends the series that it does not continue.
pub(super) fn check_stale_markers(history: &History, report: &mut Report) {
    let unended = history.unended.first();
    let why = || format!("an older series remains after the result for {unended:?}");
    report.check("recorded_series_end", CHURN, unended.is_none(), why);
}

/// Checks that the series of deleted rules have ended, unless a fault may have delayed the ruler.
pub(super) fn check_deletions(scenario: &Scenario, history: &History, report: &mut Report) {
    let mut disturbed = delays::outages(scenario, history);
    let faults = scenario.faults.iter().zip(&history.caught_up_at);
    let faults = faults.filter(|(fault, _)| {
        matches!(fault.kind, FaultKind::Outage { .. } | FaultKind::RulerDown { .. })
    });
    disturbed.extend(faults.map(|(fault, caught_up_at)| fault.span.start..*caught_up_at + 60));
    for &(index, now, count) in &history.remaining_series {
        let rule = &scenario.rules[index];
        if !disturbed.iter().any(|span| overlap(span, &(rule.deleted_at - 60..now))) {
            let why = || format!("{count} series remain at {now}");
            report.check(
                "deleted_series_end",
                &format!("{}/{}", rule.name, rule.id),
                count == 0,
                why,
            );
        }
    }
}
