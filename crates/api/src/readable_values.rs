//! Finds the label values that a user with label matchers may see outside of query results.
//!
//! Senders and `for_each` rule groups are named after label values. The user's matchers alone often
//! cannot determine whether such a value is hidden: `namespace!="payroll"` hides a cluster that has
//! only payroll series. A value is therefore shown only if a readable series has it.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::TryStreamExt;
use varve_model::{AccessMatchers, Error, TenantId, TimeRange};
use varve_service::{Caller, SeriesQuery};

use crate::restricted;
use crate::state::{ProcessState, not_started};

/// Maximum age of the series that are considered, in milliseconds (one day).
const LOOKBACK_MS: i64 = 86_400_000;

/// The labels that identify a sender and are stored in its series.
pub(crate) const SENDER_LABELS: [&str; 2] = ["cluster", "prometheus"];

/// The readable values of [`SENDER_LABELS`]. Empty if the user's matchers alone are sufficient.
pub(crate) struct ReadableSenders(Vec<(&'static str, BTreeSet<String>)>);

impl ReadableSenders {
    /// Reads the values. Fails like [`readable_values`].
    pub(crate) async fn load(
        state: &ProcessState,
        tenant: &TenantId,
        access: &AccessMatchers,
    ) -> Result<Self, Error> {
        let mut all = Vec::new();
        if !access.depends_only_on(&SENDER_LABELS) {
            for label in SENDER_LABELS {
                all.push((label, readable_values(state, tenant, access, label).await?));
            }
        }
        Ok(Self(all))
    }

    /// Returns whether readable series have a sender's values. `label` looks up a value by name.
    pub(crate) fn contains<'a>(&self, label: impl Fn(&str) -> Option<&'a String>) -> bool {
        self.0.iter().all(|(name, values)| {
            label(name).is_none_or(|value| value.is_empty() || values.contains(value))
        })
    }
}

/// Returns the values of `label` in the recent series that the user may read. Returns no values if
/// this process has no querier role.
///
/// # Errors
/// Fails if the querier has not started or the values cannot be read.
pub(crate) async fn readable_values(
    state: &ProcessState,
    tenant: &TenantId,
    access: &AccessMatchers,
    label: &str,
) -> Result<BTreeSet<String>, Error> {
    let Some(slot) = &state.querier else { return Ok(BTreeSet::new()) };
    let querier = Arc::clone(slot.get().ok_or_else(|| not_started("querier"))?);
    let caller = Caller { is_builtin: true, ..Caller::default() };
    let querier = restricted::querier_for(querier, caller, access.clone());
    let range = Some(TimeRange::new(state.clock.now_ms() - LOOKBACK_MS, i64::MAX));
    let query = SeriesQuery { range, ..SeriesQuery::default() };
    let mut batches = querier.label_values(tenant.clone(), label.to_owned(), query).await?.value;
    let mut values = BTreeSet::new();
    while let Some((batch, _reservation)) = batches.try_next().await? {
        values.extend(batch);
    }
    Ok(values)
}
