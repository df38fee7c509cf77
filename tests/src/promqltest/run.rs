//! Executes the commands of a test script.

use std::panic::{AssertUnwindSafe, catch_unwind};

use varve_promql::engine::Query;

use super::compare::{Times, check_sorted, compare};
use super::result::{QueryResult, ResultValue};
use super::script::{Command, Eval, EvalTime};
use super::variations::variations;
use super::{Backend, check, load};

/// The results of a script's evaluations.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) passed: usize,
    /// The line number and error message of each failed evaluation.
    pub(crate) failures: Vec<(usize, String)>,
}

/// Clears the backend and executes the commands in order.
pub(crate) fn run(backend: &mut dyn Backend, commands: &[Command]) -> Outcome {
    let mut outcome = Outcome::default();
    backend.clear();
    for command in commands {
        match command {
            Command::Clear => backend.clear(),
            Command::Load(l) => backend.load(load::series(l)),
            Command::Eval(e) => match catch_unwind(AssertUnwindSafe(|| eval(backend, e))) {
                Ok(Ok(())) => outcome.passed += 1,
                Ok(Err(message)) => outcome.failures.push((e.line, message)),
                Err(_) => outcome.failures.push((e.line, format!("panicked: {}", e.expr))),
            },
        }
    }
    outcome
}

fn eval(backend: &mut dyn Backend, e: &Eval) -> Result<(), String> {
    match e.time {
        EvalTime::Range { start, end, step } => {
            let query = Query::range(&e.expr, start, end, step);
            let Some(result) = evaluate_and_check(backend, e, &query)? else { return Ok(()) };
            compare(e, &result.value, &Times { start, step })
                .map_err(|w| format!("{}: {w}", e.expr))
        }
        EvalTime::Instant(time) => {
            variations(&e.expr, time).into_iter().try_for_each(|(expr, time)| {
                instant(backend, e, &expr, time).map_err(|w| format!("{expr} at {time}: {w}"))
            })
        }
    }
}

/// Evaluates the query and checks its error or annotations. Returns `None` if it fails as expected.
fn evaluate_and_check(
    backend: &mut dyn Backend,
    e: &Eval,
    query: &Query,
) -> Result<Option<QueryResult>, String> {
    match backend.evaluate(query) {
        Err(message) => check::failure(e, &message).map(|()| None),
        Ok(_) if e.fail => Err("expected the query to fail".to_owned()),
        Ok(result) => check::annotations(e, &result).map(|()| Some(result)),
    }
}

fn instant(backend: &mut dyn Backend, e: &Eval, expr: &str, time: i64) -> Result<(), String> {
    let Some(result) = evaluate_and_check(backend, e, &Query::instant(expr, time))? else {
        return Ok(());
    };
    let (start, _, step) = e.matrix.unwrap_or((time, time, 1));
    compare(e, &result.value, &Times { start, step })?;
    let uses_query_range =
        ["start()", "end()", "range()", "step()"].iter().any(|f| expr.contains(f));
    let supports_range_query =
        matches!(result.value, ResultValue::Vector(_) | ResultValue::Scalar(_));
    if !supports_range_query || uses_query_range {
        return Ok(());
    }
    // The middle step of a range query must equal the instant result.
    let minute = 60_000;
    let range_result = backend
        .evaluate(&Query::range(expr, time - minute, time + minute, minute))
        .map_err(|e| format!("in range mode: {e}"))?;
    check_sorted(&range_result.value)?;
    if e.ordered {
        return Ok(());
    }
    let value = match (result.value, range_result.value.at(time)) {
        (ResultValue::Scalar(_), ResultValue::Vector(all)) => match all.as_slice() {
            [(_, super::Point::Float(v))] => ResultValue::Scalar(*v),
            other => {
                return Err(format!(
                    "in range mode: expected a single float for a scalar, got {other:?}"
                ));
            }
        },
        (_, value) => value,
    };
    compare(e, &value, &Times { start: time, step: 1 }).map_err(|w| format!("in range mode: {w}"))
}
