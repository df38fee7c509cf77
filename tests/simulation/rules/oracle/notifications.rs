//! The state of one alert in the Alertmanager over time.

use varve_model::Labels;

use crate::rules::scenario::{STEP, Scenario};
use crate::rules::schedule::History;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Inactive,
    Firing,
    Resolved,
    /// The alert was not resent before its end time.
    Expired,
}

/// The notifications of one alert: the time of receipt, and the end time if the alert fires.
pub(super) struct Timeline(Vec<(i64, Option<i64>)>);

impl Timeline {
    pub(super) fn new(
        scenario: &Scenario,
        history: &History,
        is_match: impl Fn(&Labels) -> bool,
    ) -> Self {
        let own = history.notifications.iter().filter(|one| is_match(&one.labels));
        let events = own.map(|one| {
            let ends_at = (one.ends_ms > one.received_ms).then(|| scenario.to_time(one.ends_ms));
            (scenario.to_time(one.received_ms), ends_at)
        });
        Self(events.collect())
    }

    pub(super) fn state(&self, now: i64) -> State {
        match self.0[..self.0.partition_point(|(at, _)| *at <= now)].last() {
            None => State::Inactive,
            Some((_, None)) => State::Resolved,
            Some((_, Some(ends_at))) if now <= *ends_at => State::Firing,
            Some(_) => State::Expired,
        }
    }

    /// Returns whether the alert changed from firing to resolved during the step before `now`.
    pub(super) fn has_just_resolved(&self, now: i64) -> bool {
        let first = self.0.partition_point(|(at, _)| *at <= now - STEP).saturating_sub(1);
        let mut pairs = self.0[first..].windows(2).take_while(|pair| pair[1].0 <= now);
        pairs.any(|pair| pair[0].1.is_some() && pair[1].1.is_none())
    }

    /// Lists the changes between firing and resolved.
    pub(super) fn describe(&self) -> String {
        let runs = self.0.chunk_by(|a, b| a.1.is_some() == b.1.is_some());
        let describe = |run: &[(i64, Option<i64>)]| match run[0] {
            (at, Some(_)) => format!("fired at {at} (last sent at {})", run[run.len() - 1].0),
            (at, None) => format!("resolved at {at}"),
        };
        format!("[{}]", runs.map(describe).collect::<Vec<_>>().join(", "))
    }
}
