//! Checks the warnings, infos and errors of an evaluation against the script's expectations.

use super::result::QueryResult;
use super::script::{Eval, Pattern};

/// Checks that the result has the expected warnings and infos.
pub(crate) fn annotations(eval: &Eval, result: &QueryResult) -> Result<(), String> {
    if eval.warn && result.warnings.is_empty() {
        return Err("expected a warning".to_owned());
    }
    if eval.info && result.infos.is_empty() {
        return Err("expected an info annotation".to_owned());
    }
    match_patterns("warning", &eval.warnings, &result.warnings)?;
    match_patterns("info", &eval.infos, &result.infos)?;
    if eval.no_warn && !result.warnings.is_empty() {
        return Err(format!("unexpected warnings {:?}", result.warnings));
    }
    if eval.no_info && !result.infos.is_empty() {
        return Err(format!("unexpected infos {:?}", result.infos));
    }
    Ok(())
}

fn match_patterns(kind: &str, expected: &[Pattern], got: &[String]) -> Result<(), String> {
    if expected.is_empty() {
        return Ok(());
    }
    if let Some(e) = expected.iter().find(|e| !got.iter().any(|g| e.is_match(g))) {
        return Err(format!("expected {kind} {e}, got {got:?}"));
    }
    match got.iter().find(|g| !expected.iter().any(|e| e.is_match(g))) {
        Some(g) => Err(format!("unexpected {kind} {g}")),
        None => Ok(()),
    }
}

/// Checks that the evaluation was expected to fail with `message`.
pub(crate) fn failure(eval: &Eval, message: &str) -> Result<(), String> {
    if !eval.fail {
        return Err(format!("unexpected error: {message}"));
    }
    match &eval.fail_pattern {
        Some(p) if !p.is_match(message) => Err(format!("expected error {p}, got {message}")),
        _ => Ok(()),
    }
}
