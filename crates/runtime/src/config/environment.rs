//! Settings from environment variables that share a prefix.

/// Returns the environment variables whose names start with `prefix`, sorted by name.
///
/// Empty variables are treated as unset, because container templates often leave them behind.
pub fn environment(prefix: &str) -> Vec<(String, String)> {
    let text = std::env::vars_os().filter_map(|(name, value)| {
        let pair = (name.into_string().ok()?, value.into_string().ok()?);
        (pair.0.starts_with(prefix) && !pair.1.is_empty()).then_some(pair)
    });
    let mut variables: Vec<_> = text.collect();
    variables.sort_unstable();
    variables
}
