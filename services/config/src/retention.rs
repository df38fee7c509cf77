//! Detects retention periods that are so short that their unit is probably wrong.

use varve_distributor::{Limits, Overrides};
use varve_model::{DAY_MS, WINDOW_MS};
use varve_runtime::config::HumanDuration;

/// Checks every period after which data is removed. Returns a warning if a period is below a day.
///
/// # Errors
/// Fails if a period is not longer than the window of a block, because samples would then expire
/// before they are shipped. The message suggests the period that was probably meant.
pub(super) fn check_periods(overrides: &Overrides) -> Result<Option<String>, String> {
    if let Some((owner, setting, period)) = find_period(overrides, WINDOW_MS) {
        return Err(format!(
            "invalid limits of {owner}: {setting} is {period}, but must be 0 or longer than {}; {}",
            HumanDuration::from_millis(WINDOW_MS.unsigned_abs()),
            suggestion(period)
        ));
    }
    Ok(find_period(overrides, DAY_MS - 1).map(|(owner, setting, period)| {
        format!(
            "limits of {owner}: {setting} is {period}, which is less than a day; check its unit, \
             because m means minutes"
        )
    }))
}

/// Returns the owner, the setting and the value of the first period from 1 to `max_ms` milliseconds.
fn find_period(
    overrides: &Overrides,
    max_ms: i64,
) -> Option<(String, &'static str, HumanDuration)> {
    let find = |owner: String, limits: &Limits| {
        let periods = [
            ("retention", limits.retention),
            ("raw_retention", limits.raw_retention),
            ("rollup_5m_retention", limits.rollup_5m_retention),
            ("rollup_1h_retention", limits.rollup_1h_retention),
        ];
        let rules = limits.retention_rules.iter().map(|r| ("keep in retention_rules", r.keep));
        let mut all = periods.into_iter().chain(rules);
        let (setting, period) = all.find(|(_, period)| (1..=max_ms).contains(&period.as_ms()))?;
        Some((owner, setting, period))
    };
    let (defaults, tenants) = overrides.all();
    // The defaults come first, so that no tenant is blamed for a period that it inherits.
    find("the defaults".to_owned(), defaults)
        .or_else(|| tenants.iter().find_map(|(id, limits)| find(format!("tenant {id}"), limits)))
}

/// Returns advice for a period whose unit was probably meant as months or days.
fn suggestion(period: HumanDuration) -> String {
    let seconds = period.0.as_secs().max(1);
    if seconds.is_multiple_of(60) {
        let months = seconds / 60;
        let meant = HumanDuration::from_secs((months * 365).div_ceil(12) * 86_400);
        format!("the unit m means minutes, so write {meant} for {months} month(s)")
    } else {
        format!("write {seconds}d for {seconds} day(s)")
    }
}
