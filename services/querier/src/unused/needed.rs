//! Determines the metrics on which the results of recorded selectors depend.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use futures::stream::{self, StreamExt, TryStreamExt};
use varve_model::{
    Error, METRIC_NAME, MatchOp, Matcher, SCRAPE_REPORTS, TimeRange, literal_pattern,
};
use varve_query::Session;
use varve_service::BroadSelector;

use crate::last_queried::Selector;
use crate::usage::{label_values, needs_index};

/// The metrics from which rulers restore alerts, and the name of series without a metric name.
const RESERVED_NAMES: [&str; 3] = ["ALERTS", "ALERTS_FOR_STATE", ""];
/// Number of selectors without a metric name that are resolved at the same time.
const CONCURRENT_LOOKUPS: usize = 8;
/// Maximum number of broad selectors that are reported.
const MAX_BROAD_SELECTORS: usize = 10;
/// Number of values at which a label list keeps every matching metric that has the label.
const MAX_COMPARED_VALUES: usize = 50_000;
/// Size of the values that no kept metric has, in bytes, above which the same rule applies.
const MAX_LOST_VALUE_BYTES: usize = 256 << 10;

/// Removes the `families` that Varve or one of the `used` selectors needs in `period`. `recent` is
/// the time range of the current series. Returns the broad selectors that need the most metrics.
pub(super) async fn remove_used(
    families: &mut HashSet<String>,
    used: Vec<&Selector>,
    session: &Arc<Session>,
    period: TimeRange,
    recent: TimeRange,
) -> Result<Vec<BroadSelector>, Error> {
    for name in SCRAPE_REPORTS.into_iter().chain(RESERVED_NAMES) {
        families.remove(family(name));
    }
    let (mut reads, mut lists) = (Vec::new(), Vec::new());
    for selector in used {
        match (selector.metric_name(), selector.listed_label()) {
            (Some(name), _) => _ = families.remove(family(name)),
            (None, None) => reads.push(selector),
            (None, Some(_)) => lists.push(selector),
        }
    }
    let (all_names, _reservations) =
        label_values(session, METRIC_NAME, Vec::new(), period, 0).await?;
    let mut broad = Vec::new();
    // The label lists come last, because each kept metric can provide their values.
    for selectors in [reads, lists] {
        let names = all_names.iter().map(String::as_str);
        let candidates: HashSet<_> = names.filter(|name| families.contains(family(name))).collect();
        if candidates.is_empty() {
            break;
        }
        let pattern = literal_pattern(candidates.iter().copied());
        let is_kept = Matcher::new(MatchOp::NotRegex, METRIC_NAME, &pattern).ok();
        let search = Search { session, period, recent, candidates, is_kept };
        let lookups: Vec<_> = selectors.into_iter().map(|one| search.needed_by(one)).collect();
        let mut lookups = stream::iter(lookups).buffer_unordered(CONCURRENT_LOOKUPS);
        while let Some((selector, names)) = lookups.try_next().await? {
            for name in &names {
                families.remove(family(name));
            }
            broad.extend((!names.is_empty()).then_some((Reverse(names.len()), selector)));
        }
    }
    broad.sort_unstable();
    let broad = broad.into_iter().take(MAX_BROAD_SELECTORS);
    Ok(broad
        .map(|(Reverse(metrics), one)| BroadSelector { text: one.to_string(), metrics })
        .collect())
}

/// Returns the name that all metrics of a classic histogram or summary share with its native form.
pub(super) fn family(mut name: &str) -> &str {
    // The family's own name can also end with one of the suffixes.
    while let Some((base, "bucket" | "count" | "sum")) = name.rsplit_once('_') {
        name = base;
    }
    name
}

/// The metrics that appear unused so far, and the index in which selectors are resolved.
struct Search<'a> {
    session: &'a Arc<Session>,
    period: TimeRange,
    recent: TimeRange,
    candidates: HashSet<&'a str>,
    /// A matcher for all other metrics, or `None` if its pattern is too large.
    is_kept: Option<Matcher>,
}

impl<'a> Search<'a> {
    /// Returns `selector` and the candidates without which its result would change.
    async fn needed_by<'s>(
        &self,
        selector: &'s Selector,
    ) -> Result<(&'s Selector, HashSet<&'a str>), Error> {
        let matchers = selector.matchers();
        let Some((label, is_kept)) = selector.listed_label().zip(self.is_kept.as_ref()) else {
            return Ok((selector, self.matching(matchers, self.period).await?));
        };
        // A kept metric may have had a value earlier in the period, but lack that value now.
        let mut names = self.only_providers(label, &matchers, is_kept, self.period).await?;
        names.extend(self.only_providers(label, &matchers, is_kept, self.recent).await?);
        Ok((selector, names))
    }

    /// Returns the candidates that have a matching series in `range`.
    async fn matching(
        &self,
        matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> Result<HashSet<&'a str>, Error> {
        if needs_index(&matchers) {
            let (names, _reserved) =
                label_values(self.session, METRIC_NAME, matchers, range, 0).await?;
            let known = names.iter().filter_map(|name| self.candidates.get(name.as_str()));
            return Ok(known.copied().collect());
        }
        let names = self.candidates.iter().copied().collect();
        Ok(crate::usage::matching_names(matchers, names).await.into_iter().collect())
    }

    /// Returns the candidates whose matching series have a value of `label` that the matching series
    /// of the kept metrics lack.
    async fn only_providers(
        &self,
        label: &str,
        matchers: &[Matcher],
        is_kept: &Matcher,
        range: TimeRange,
    ) -> Result<HashSet<&'a str>, Error> {
        let (session, mut matchers) = (self.session, matchers.to_vec());
        let mut of_kept = matchers.clone();
        of_kept.push(is_kept.clone());
        // Any series provides the values of the federation label and of the tenant label.
        if label_values(session, METRIC_NAME, of_kept.clone(), range, 1).await?.0.is_empty() {
            return self.matching(matchers, range).await;
        }
        if label.is_empty() {
            return Ok(HashSet::new());
        }
        let Some(is_lost) = self.lost_values(label, &matchers, of_kept, range).await? else {
            return Ok(HashSet::new());
        };
        matchers.extend(Matcher::new(MatchOp::Regex, label, &is_lost).ok());
        self.matching(matchers, range).await
    }

    /// Returns a pattern for at least the values of `label` that `matchers` select and `of_kept` do
    /// not select, or `None` if there are no such values.
    async fn lost_values(
        &self,
        label: &str,
        matchers: &[Matcher],
        of_kept: Vec<Matcher>,
        range: TimeRange,
    ) -> Result<Option<String>, Error> {
        let list = |matchers: Vec<Matcher>| {
            label_values(self.session, label, matchers, range, MAX_COMPARED_VALUES)
        };
        let (mut lost, _memory) = list(matchers.to_vec()).await?;
        if lost.len() < MAX_COMPARED_VALUES {
            let (kept, _kept_memory) = list(of_kept).await?;
            lost.retain(|value| kept.binary_search(value).is_err());
            if lost.iter().map(String::len).sum::<usize>() <= MAX_LOST_VALUE_BYTES {
                let pattern = literal_pattern(lost.iter().map(String::as_str));
                return Ok((!lost.is_empty()).then_some(pattern));
            }
        }
        Ok(Some(".+".to_owned()))
    }
}
