//! Formats matchers as a PromQL selector.

use varve_model::Matcher;

/// Formats `matchers` as a PromQL selector, quoting label names where necessary.
pub(crate) fn selector(matchers: &[Matcher]) -> String {
    let quote = varve_promql::parse::quote;
    let is_classic = |name: &str| {
        name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
            && !name.starts_with(|c: char| c.is_ascii_digit())
    };
    let one = |matcher: &Matcher| {
        let (name, op) = (matcher.name(), matcher.op().as_str());
        let name = if is_classic(name) { name.to_owned() } else { quote(name) };
        format!("{name}{op}{}", quote(matcher.value()))
    };
    format!("{{{}}}", matchers.iter().map(one).collect::<Vec<_>>().join(","))
}
