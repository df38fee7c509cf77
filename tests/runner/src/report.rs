//! Prints the progress of a run and its summary.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::Result;
use crate::plan::Job;
use crate::process::{Outcome, Verdict};

/// The number of slowest tests that the summary lists.
const SLOWEST_TESTS: usize = 30;
/// The factor by which a tier may exceed its budget, because machines differ in speed.
const BUDGET_TOLERANCE: f64 = 2.0;

type Row<'a> = (&'a Job<'a>, Outcome);

/// The outcomes of a run that is in progress.
pub(crate) struct Report<'a> {
    total: usize,
    start: Instant,
    rows: Mutex<Vec<Row<'a>>>,
}

/// The outcomes of a finished run, in descending order of CPU time.
pub(crate) struct Summary<'a> {
    wall_time: Duration,
    rows: Vec<Row<'a>>,
}

impl<'a> Report<'a> {
    pub(crate) fn start(total: usize) -> Self {
        Self { total, start: Instant::now(), rows: Mutex::default() }
    }

    /// Records and prints the outcome of a job, with the test's output if the test has failed.
    pub(crate) fn add(&self, job: &'a Job<'a>, outcome: Outcome) {
        let mut rows = self.rows.lock().unwrap_or_else(PoisonError::into_inner);
        let (id, verdict) = (&job.test.id, label(&outcome.verdict));
        println!("[{:>4}/{}] {verdict:<7} {id}", rows.len() + 1, self.total);
        if let Verdict::Failed { output } = &outcome.verdict {
            println!("==== output of {id}\n{output}\n==== end of output");
        }
        rows.push((job, outcome));
    }

    pub(crate) fn finish(self) -> Summary<'a> {
        let mut rows = self.rows.into_inner().unwrap_or_else(PoisonError::into_inner);
        rows.sort_by_key(|(_, outcome)| Reverse(outcome.cpu_time));
        Summary { wall_time: self.start.elapsed(), rows }
    }
}

impl Summary<'_> {
    /// Writes the times of each tier's tests to `<dir>/<tier>.tsv`.
    pub(crate) fn save_times(&self, dir: &Path) -> Result<()> {
        std::fs::create_dir_all(dir)?;
        for (tier, rows) in self.by_tier() {
            let mut text = "cpu_seconds\twall_seconds\tresult\ttest\n".to_owned();
            for (job, outcome) in rows {
                let (cpu, wall) = (outcome.cpu_time.as_secs_f64(), outcome.wall_time.as_secs_f64());
                let (verdict, id) = (label(&outcome.verdict), &job.test.id);
                text += &format!("{cpu:.2}\t{wall:.2}\t{verdict}\t{id}\n");
            }
            let path = dir.join(format!("{tier}.tsv"));
            std::fs::write(&path, text)
                .map_err(|error| format!("failed to write {}: {error}", path.display()))?;
        }
        Ok(())
    }

    /// Prints the summary. Returns `true` if a test has passed, no test has failed, and no enforced
    /// budget is exceeded.
    pub(crate) fn print(&self, enforce_budgets: bool) -> bool {
        self.print_slowest();
        let (skipped, failed) = (self.print_skipped(), self.print_failed());
        let passed = self.rows.len() - skipped - failed;
        println!("\n== Totals");
        let is_within_budgets = self.print_tiers(enforce_budgets);
        println!("The tests ran for {} s.", self.wall_time.as_secs());
        if passed + failed == 0 {
            println!("No test ran.");
        }
        println!("{passed} passed, {failed} failed, {skipped} skipped");
        passed > 0 && failed == 0 && is_within_budgets
    }

    fn print_slowest(&self) {
        println!("\n== Slowest tests, including their servers\n{:>8} {:>8}", "CPU s", "Wall s");
        for (job, outcome) in self.rows.iter().take(SLOWEST_TESTS) {
            let (cpu, wall) = (outcome.cpu_time.as_secs_f64(), outcome.wall_time.as_secs_f64());
            println!("{cpu:8.1} {wall:8.1}  {}", job.test.id);
        }
    }

    /// Lists the skipped tests by remedy, and returns their number.
    fn print_skipped(&self) -> usize {
        let mut by_remedy = BTreeMap::<&str, Vec<String>>::new();
        for (job, outcome) in &self.rows {
            if let Verdict::Skipped { reason, remedy } = &outcome.verdict {
                by_remedy.entry(remedy).or_default().push(format!("{} ({reason})", job.test.id));
            }
        }
        for (remedy, tests) in &mut by_remedy {
            tests.sort();
            println!("\n== Skipped tests. To enable them, {remedy}.\n{}", tests.join("\n"));
        }
        by_remedy.values().map(Vec::len).sum()
    }

    /// Lists the failed tests, and returns their number.
    fn print_failed(&self) -> usize {
        let failed = self.rows.iter().filter(|row| matches!(row.1.verdict, Verdict::Failed { .. }));
        let ids: Vec<&str> = failed.map(|(job, _)| job.test.id.as_str()).collect();
        if !ids.is_empty() {
            println!("\n== Failed tests\n{}", ids.join("\n"));
        }
        ids.len()
    }

    /// Prints the CPU time of each tier. Returns `false` if an enforced budget is exceeded.
    fn print_tiers(&self, enforce_budgets: bool) -> bool {
        let mut is_within_budgets = true;
        for (tier, rows) in self.by_tier() {
            let cpu = rows.iter().map(|row| row.1.cpu_time).sum::<Duration>().as_secs_f64();
            let budget = rows[0].0.tier.cpu_budget;
            let note = budget.map(|seconds| format!(" (budget: {seconds})")).unwrap_or_default();
            println!("The {tier} tier used {cpu:.0} CPU seconds{note}.");
            if enforce_budgets && budget.is_some_and(|seconds| cpu > BUDGET_TOLERANCE * seconds) {
                println!("error: the {tier} tier exceeds {BUDGET_TOLERANCE} times its cpu_budget");
                is_within_budgets = false;
            }
        }
        is_within_budgets
    }

    fn by_tier(&self) -> BTreeMap<&str, Vec<&Row<'_>>> {
        let mut tiers = BTreeMap::<_, Vec<_>>::new();
        for row in &self.rows {
            tiers.entry(row.0.tier_name).or_default().push(row);
        }
        tiers
    }
}

fn label(verdict: &Verdict) -> &'static str {
    match verdict {
        Verdict::Passed => "ok",
        Verdict::Skipped { .. } => "skipped",
        Verdict::Failed { .. } => "FAILED",
    }
}
