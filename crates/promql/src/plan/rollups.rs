//! The rollup data that each function reads, and whether its result matches the result from raw
//! samples.
//!
//! docs/concepts/rollups.md contains the same information as a table.

use varve_model::rollup::{Resolution, RollupNeeds};

use super::RangeFn;
use crate::source::Rollups;

/// The rollup data that a function reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RollupAccess {
    pub(crate) needs: RollupNeeds,
    /// Whether the function returns the same result from whole rollup windows as from raw samples.
    pub(crate) exact: bool,
}

const NO_COLUMNS: RollupNeeds = RollupNeeds {
    samples: false,
    changes: false,
    decreases: false,
    min: false,
    max: false,
    sum: false,
    squares: false,
    products: false,
};

const fn exact(needs: RollupNeeds) -> RollupAccess {
    RollupAccess { needs, exact: true }
}

impl RollupAccess {
    /// Reads only the sample counts, which every rollup window has.
    pub(crate) const COUNTS: Self = exact(NO_COLUMNS);
    /// Reads the few raw samples that each rollup window keeps unchanged, such as its first and
    /// last.
    pub(crate) const SAMPLES: Self = exact(RollupNeeds { samples: true, ..NO_COLUMNS });
    /// Reads all raw samples. Where the raw samples have expired, falls back to the samples kept in
    /// rollups.
    pub(crate) const RAW: Self = Self { exact: false, ..Self::SAMPLES };

    /// Returns the rollup data that a range function reads.
    pub(crate) fn of(func: RangeFn) -> Self {
        match func {
            RangeFn::Rate | RangeFn::Increase | RangeFn::Resets => {
                exact(RollupNeeds { samples: true, decreases: true, ..NO_COLUMNS })
            }
            RangeFn::Delta
            | RangeFn::Irate
            | RangeFn::Idelta
            | RangeFn::First
            | RangeFn::Last
            | RangeFn::TsOfFirst
            | RangeFn::TsOfLast => Self::SAMPLES,
            RangeFn::Changes => exact(RollupNeeds { samples: true, changes: true, ..NO_COLUMNS }),
            RangeFn::Count | RangeFn::Present => Self::COUNTS,
            RangeFn::Min => exact(RollupNeeds { min: true, ..NO_COLUMNS }),
            RangeFn::Max => exact(RollupNeeds { max: true, ..NO_COLUMNS }),
            RangeFn::Sum | RangeFn::Avg => exact(RollupNeeds { sum: true, ..NO_COLUMNS }),
            RangeFn::Stddev | RangeFn::Stdvar => {
                exact(RollupNeeds { sum: true, squares: true, ..NO_COLUMNS })
            }
            RangeFn::Deriv | RangeFn::PredictLinear => {
                exact(RollupNeeds { sum: true, products: true, ..NO_COLUMNS })
            }
            RangeFn::Quantile
            | RangeFn::Mad
            | RangeFn::TsOfMin
            | RangeFn::TsOfMax
            | RangeFn::Integral
            | RangeFn::DoubleExponentialSmoothing => Self::RAW,
        }
    }

    /// Returns the rollup requirements of a selector that is read with this access. `limit` is the
    /// query's `max_source_resolution`.
    ///
    /// The `ranges` field of the result is empty. The caller fills it in once the evaluation times
    /// are known.
    pub(crate) fn up_to(self, limit: Option<Resolution>) -> Rollups {
        let coarsest = if self.exact { limit.unwrap_or(Resolution::Hour) } else { Resolution::Raw };
        Rollups {
            coarsest,
            allows_estimates: limit.is_some(),
            needs: self.needs,
            ranges: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::functions;

    /// Generates a Markdown table of the rollup data that each function reads. Functions that read
    /// the same data share a row.
    fn table() -> String {
        let mut rows: Vec<(RollupAccess, Vec<&str>)> = vec![
            (RollupAccess::SAMPLES, vec!["instant selectors"]),
            (RollupAccess::COUNTS, vec!["absent_over_time"]),
            (RollupAccess::RAW, vec!["range selectors as the query result"]),
        ];
        for func in functions::all() {
            let Some(access) = crate::plan::calls::range_fn(func.name).map(RollupAccess::of) else {
                continue;
            };
            match rows.iter_mut().find(|(existing, _)| *existing == access) {
                Some((_, names)) => names.push(func.name),
                None => rows.push((access, vec![func.name])),
            }
        }
        let mut text =
            "| Function | Data read per window | Resolutions |\n|---|---|---|\n".to_owned();
        for (RollupAccess { needs, exact }, names) in rows {
            let columns = [
                (needs.samples, "kept samples"),
                (needs.changes, "number of changes"),
                (needs.decreases, "decreases"),
                (needs.min, "minimum"),
                (needs.max, "maximum"),
                (needs.sum, "sum"),
                (needs.squares, "sum of squares"),
                (needs.products, "time-value products"),
            ];
            let columns: Vec<&str> = columns.iter().filter(|p| p.0).map(|p| p.1).collect();
            let reads = match (exact, columns.is_empty()) {
                (false, _) => "–".to_owned(),
                (true, true) => "number of samples".to_owned(),
                (true, false) => columns.join(", "),
            };
            let is_usable = |r: &&Resolution| **r == Resolution::Raw || exact && r.has(needs);
            let resolutions: Vec<String> =
                Resolution::ALL.iter().filter(is_usable).map(ToString::to_string).collect();
            let names: Vec<String> = names
                .iter()
                .map(|n| if n.contains(' ') { (*n).to_owned() } else { format!("`{n}`") })
                .collect();
            let (names, resolutions) = (names.join(", "), resolutions.join(", "));
            text.push_str(&format!("| {names} | {reads} | {resolutions} |\n"));
        }
        text
    }

    #[test]
    fn rollup_docs_contain_the_generated_table() {
        let docs = include_str!("../../../../docs/concepts/rollups.md");
        let table = table();
        assert!(docs.contains(&table), "docs/concepts/rollups.md must contain:\n\n{table}");
    }
}
