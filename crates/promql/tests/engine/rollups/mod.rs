//! Tests that rollups give the same results, errors and annotations as raw samples wherever
//! complete windows are used.
//!
//! tests/system/layouts/rollup_fuzzer.rs includes `cases`, `compare`, `series` and `source`, to run
//! the same cases on real blocks.

mod approximate;
mod cases;
mod classic;
mod compare;
mod direct;
mod lifetimes;
mod series;
mod source;
mod tails;

use std::sync::Arc;

use proptest::prelude::*;

use self::cases::case;
use crate::store::Budget;

fn unlimited_budget() -> Arc<Budget> {
    Budget::new(usize::MAX)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(varve_testkit::cases(1000, 5000) as u32))]

    #[test]
    fn rollup_results_match_raw_results(case in case()) {
        let raw = case.run_query(&case.series, false);
        let rolled_up = case.run_query(&case.series, true);
        let comparison = compare::outputs(&case, &raw, &rolled_up);
        prop_assert!(comparison.is_ok(), "{}: {}", case.query.text, comparison.unwrap_err());
    }
}
