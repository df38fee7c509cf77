//! Selects the tests of the requested tiers.

use crate::Result;
use crate::config::{Config, Tier};
use crate::program::Test;

/// One run of a test, with the settings of a tier.
pub(crate) struct Job<'a> {
    pub(crate) test: &'a Test<'a>,
    pub(crate) tier_name: &'a str,
    pub(crate) tier: &'a Tier,
    pub(crate) lane: Lane,
}

/// The way in which a test shares the machine with other tests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    Concurrent,
    Heavy,
    Exclusive,
    Background,
}

/// Returns the jobs of the named tiers whose test IDs contain one of `filters`, if there are any.
///
/// Fails if no test is selected, or if a pattern of a tier matches no test. A renamed test would
/// otherwise leave its tier unnoticed.
pub(crate) fn jobs<'a>(
    config: &'a Config,
    tests: &'a [Test<'a>],
    tier_names: &'a [String],
    filters: &[String],
) -> Result<Vec<Job<'a>>> {
    let ids: Vec<&str> = tests.iter().map(|test| test.id.as_str()).collect();
    let is_requested = |id: &str| filters.is_empty() || filters.iter().any(|f| id.contains(f));
    let mut jobs = Vec::new();
    for tier_name in tier_names {
        let tier = config.tier(tier_name)?;
        if let Some(pattern) = tier.tests.unused_pattern(&ids) {
            return Err(format!("no test matches {pattern:?} in the {tier_name} tier").into());
        }
        let omitted = tier.without.iter().map(|name| config.tier(name));
        let omitted = omitted.collect::<Result<Vec<_>>>()?;
        for test in tests.iter().filter(|test| is_requested(&test.id)) {
            if selects(tier, test) && !omitted.iter().any(|other| selects(other, test)) {
                jobs.push(Job { test, tier_name, tier, lane: lane(config, test) });
            }
        }
    }
    if jobs.is_empty() {
        return Err(format!("no test of the tiers {tier_names:?} matches {filters:?}").into());
    }
    Ok(jobs)
}

fn selects(tier: &Tier, test: &Test<'_>) -> bool {
    tier.tests.contains(&test.id) && (tier.include_ignored || !test.is_ignored)
}

fn lane(config: &Config, test: &Test<'_>) -> Lane {
    if config.exclusive.contains(&test.id) {
        Lane::Exclusive
    } else if config.background.contains(&test.id) {
        Lane::Background
    } else if config.heavy.contains(&test.id) {
        Lane::Heavy
    } else {
        Lane::Concurrent
    }
}
