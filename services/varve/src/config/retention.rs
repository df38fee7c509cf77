//! Rejects retention periods that are so short that their unit is probably wrong.

use varve_distributor::{Limits, Overrides};
use varve_model::WINDOW_MS;
use varve_runtime::config::HumanDuration;

/// Checks every period after which data is removed.
///
/// # Errors
/// Fails if a period is not longer than the window of a block, because samples would then expire
/// before they are shipped. The message suggests the period that was probably meant.
pub(super) fn check_periods(overrides: &Overrides) -> Result<(), String> {
    let (defaults, tenants) = overrides.all();
    // The defaults come first, so that no tenant is blamed for a period that it inherits.
    check_limits("the defaults", defaults)?;
    tenants.iter().try_for_each(|(id, limits)| check_limits(&format!("tenant {id}"), limits))
}

fn check_limits(owner: &str, limits: &Limits) -> Result<(), String> {
    let periods = [
        ("retention", limits.retention),
        ("raw_retention", limits.raw_retention),
        ("rollup_5m_retention", limits.rollup_5m_retention),
        ("rollup_1h_retention", limits.rollup_1h_retention),
    ];
    let rules = limits.retention_rules.iter().map(|rule| ("keep in retention_rules", rule.keep));
    let is_implausible = |period: HumanDuration| (1..=WINDOW_MS).contains(&period.as_ms());
    match periods.into_iter().chain(rules).find(|(_, period)| is_implausible(*period)) {
        None => Ok(()),
        Some((setting, period)) => Err(format!(
            "invalid limits of {owner}: {setting} is {period}, but must be 0 or longer than {}; {}",
            HumanDuration::from_millis(WINDOW_MS.unsigned_abs()),
            suggestion(period)
        )),
    }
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
