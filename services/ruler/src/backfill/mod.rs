//! Evaluates rules over a past time range and stores the results as blocks.
//!
//! ```text
//! selection ─▶ stages ─▶ replace ─▶ for each stage and day:  evaluator ─▶ buffer ─▶ store
//! ```
//!
//! A rule is evaluated over many slots at once, so it cannot wait for other rules slot by slot.
//! Instead, the rules are divided into *stages*, and a stage starts when the results of the earlier
//! stages are stored. See `docs/design/rules.md`.

mod alerts;
mod buffer;
mod evaluator;
mod label_values;
mod replace;
mod report;
mod run;
mod selection;
mod stages;
mod store;

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use varve_bucket::Catalog;
use varve_model::date::CivilTime;
use varve_model::{Error, Matcher, TenantId, TimeRange};
use varve_service::{BackfillProgress, BackfillReport, BackfillRequest, WriteLimits};

use self::report::Report;
use self::run::Run;
use self::selection::SelectedRule;
use self::store::Retention;
use crate::Ruler;

/// The operations of the process that a backfill needs.
pub trait BackfillHost: Send + Sync {
    /// Returns the current limits of a tenant.
    fn limits(&self, tenant: &TenantId) -> Box<dyn WriteLimits>;

    /// Deletes the samples in `range` of the series that match any of `selectors`. On return, the
    /// deletion is durable and in effect on all queriers.
    fn delete_series(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
    ) -> BoxFuture<'static, Result<(), Error>>;
}

/// The resources that the backfills of one process share.
pub struct Backfiller {
    pub(crate) host: Box<dyn BackfillHost>,
    catalog: Arc<Catalog>,
    scratch_dir: PathBuf,
    /// The lock that a backfill holds while it fills and stores one buffer. Concurrent backfills
    /// take turns, so together they need one buffer and run one query at a time.
    turn: tokio::sync::Mutex<()>,
}

impl Backfiller {
    /// Creates a backfiller that builds its blocks in `scratch_dir`. Removes the files that an
    /// earlier process has left in this directory.
    pub fn new(host: Box<dyn BackfillHost>, catalog: Arc<Catalog>, scratch_dir: PathBuf) -> Self {
        // The directory usually does not exist.
        let _ = std::fs::remove_dir_all(&scratch_dir);
        Self { host, catalog, scratch_dir, turn: tokio::sync::Mutex::default() }
    }
}

impl Ruler {
    /// Runs a backfill; see [`varve_service::Rules::backfill`].
    pub(crate) async fn run_backfill(
        &self,
        tenant: TenantId,
        request: BackfillRequest,
        on_progress: &(dyn Fn(BackfillProgress) + Send + Sync),
    ) -> Result<BackfillReport, Error> {
        self.shared.tenants.deleted.check_read(&tenant)?;
        let now = self.shared.clock.now_ms();
        let range = TimeRange::new(request.range.start.max(0), request.range.end.min(now));
        if range.is_empty() {
            return Err(Error::invalid("the time range must include a time between 1970 and now"));
        }
        let limits = self.deps.backfiller.host.limits(&tenant);
        let catalog = self.deps.backfiller.catalog.refresh(&tenant).await?;
        let retention = Retention::new(&*limits, None, &catalog, now);
        let mut report = Report::new(on_progress);
        if range.start < retention.expired_ms {
            let Retention { expired_ms, setting } = retention;
            let time = CivilTime::from_unix(expired_ms.div_euclid(1_000));
            let message = format!(
                "results up to {time}Z are refused, because raw samples of that age are not kept \
                 ({setting})"
            );
            if range.end <= expired_ms {
                return Err(Error::invalid(message));
            }
            report.add_failure(message);
        }

        let loaded = self.group_definitions(&tenant).await;
        let rules = self.select_rules(&tenant, &request, &loaded, &mut report)?;
        self.check_visible(&tenant, &rules, range)?;
        let stages = stages::plan(rules, &mut report)?;
        if request.replace {
            self.check_replaceable(&stages.concat(), &loaded)?;
        }
        report.publish(0.0);

        let mut run = Run { ruler: self, tenant: &tenant, range, limits, report };
        let result = async {
            if request.replace {
                run.delete_results(&stages.concat(), retention.expired_ms).await?;
            }
            run.evaluate(&stages).await
        };
        let result = result.await;
        run.report.finish(&tenant, result)
    }

    /// Checks that no time bound would hide the results for the slots in `range`. Later rules could not
    /// read such results either.
    fn check_visible(
        &self,
        tenant: &TenantId,
        rules: &[Arc<SelectedRule>],
        range: TimeRange,
    ) -> Result<(), Error> {
        let Some(federation) = &self.deps.federation else { return Ok(()) };
        let timestamps = rules.iter().map(|rule| rule.sample_range(range));
        let hidden = (federation.hidden_times)(tenant).intersection(&timestamps.collect());
        let Some(TimeRange { start, end }) =
            hidden.as_slice().iter().copied().reduce(TimeRange::hull)
        else {
            return Ok(());
        };
        let [from, to] = [start, end].map(|ms| CivilTime::from_unix(ms.div_euclid(1_000)));
        Err(Error::invalid(format!(
            "results from {from}Z to {to}Z are refused, because queries read that period only from \
             federated sources (min_time and max_time in the federation settings); choose another time \
             range, or import the history and remove the bound first"
        )))
    }
}
