//! Compares a selector with a label whose value is known without reading series.

use varve_model::Matcher;
use varve_runtime::block_if_costly;

/// Returns whether `value` satisfies all matchers on the label `name`. Slow matchers do not occupy an
/// async worker.
pub fn allows_label(matchers: &[Matcher], name: &str, value: &str) -> bool {
    let on_label = || matchers.iter().filter(|matcher| matcher.name() == name);
    let cost = on_label().map(|matcher| matcher.cost(value)).fold(0, usize::saturating_add);
    block_if_costly(cost, || on_label().all(|matcher| matcher.matches(value)))
}
