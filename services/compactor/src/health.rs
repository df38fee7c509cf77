//! The compactor's problems, as shown by `varve cluster status` and exported as metrics.

use std::collections::BTreeMap;

use ulid::Ulid;
use varve_bucket::Catalog;
use varve_bucket::catalog::Damage;
use varve_model::date::CivilTime;
use varve_model::shell::{option, quote};
use varve_model::{Error, ErrorKind, TenantId};

use crate::Compactor;
use crate::agreement::PendingChange;
use crate::scrub::UnverifiedBlock;

/// How far this node's clock may be ahead of the bucket's clock, in milliseconds. Retention and
/// garbage collection would otherwise delete data early.
const MAX_CLOCK_LEAD_MS: i64 = 600_000;

/// Maximum number of shortened settings that a problem names.
const MAX_NAMED_SETTINGS: usize = 5;

/// The place of the flags that select the bucket in a remedy. No tenant name can contain it.
const BUCKET_FLAGS: &str = "{bucket}";

/// A problem that needs an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The text that follows the count when similar problems are merged. Empty if they are not.
    pub group: &'static str,
    /// The problem.
    pub summary: String,
    /// Its effect on users.
    pub impact: &'static str,
    /// The suggested fix, with [`BUCKET_FLAGS`] in its commands.
    remedy: String,
    /// The alert whose runbook applies. Empty if the problem has no runbook.
    pub runbook: &'static str,
}

impl Problem {
    /// Returns the suggested fix. Its commands select the bucket with `bucket_flags`.
    pub fn remedy(&self, bucket_flags: &str) -> String {
        self.remedy.replace(BUCKET_FLAGS, bucket_flags)
    }
}

/// The work of a compactor since it started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Number of jobs that are building or uploading blocks.
    pub running_jobs: u64,
    /// Number of jobs whose blocks have been committed.
    pub completed_jobs: u64,
    /// Number of jobs that failed in the last run.
    pub failed_jobs: u64,
    /// Total size of the source blocks, in bytes.
    pub read_bytes: u64,
    /// Total size of the new blocks, in bytes.
    pub written_bytes: u64,
    /// The end of the last run without errors, or the start of the compactor, in milliseconds since
    /// the epoch.
    pub last_success_ms: i64,
}

/// What the last runs have found.
#[derive(Default)]
pub(crate) struct Findings {
    /// How far this node's clock is ahead of the bucket's, in seconds, if that is too far.
    clock_lead_s: Option<i64>,
    /// The number of stranded blocks of each tenant that has any.
    pub(crate) stranded: BTreeMap<TenantId, usize>,
    /// The last measured catalog version of each tenant, and the size of its blocks in bytes.
    stored: BTreeMap<TenantId, (u64, u64)>,
    /// The jobs that failed in the last run of each tenant that had any.
    failed_jobs: BTreeMap<TenantId, FailedJobs>,
    /// The blocks that the scrub could not verify.
    pub(crate) unverified: BTreeMap<Ulid, UnverifiedBlock>,
}

impl Findings {
    fn failed_job_count(&self) -> i64 {
        let of_runs: i64 = self.failed_jobs.values().map(|failed| i64::from(failed.count)).sum();
        of_runs.saturating_add(i64::try_from(self.unverified.len()).unwrap_or(i64::MAX))
    }
}

/// The jobs of one tenant that failed in one run.
pub(crate) struct FailedJobs {
    pub(crate) count: u32,
    pub(crate) first_error: String,
}

/// Sets a tenant's count of blocks, and returns the total of all tenants.
pub(crate) fn set_count(
    counts: &mut BTreeMap<TenantId, usize>,
    tenant: &TenantId,
    count: usize,
) -> i64 {
    counts.insert(tenant.clone(), count);
    counts.retain(|_, count| *count > 0);
    i64::try_from(counts.values().sum::<usize>()).unwrap_or(i64::MAX)
}

impl Compactor {
    /// Compares this node's clock with the bucket's clock.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable, or if this node's clock is far ahead of the bucket's.
    pub(crate) async fn check_clock(&self) -> Result<(), Error> {
        let own_ms = self.clock.now_ms();
        let Some(bucket_ms) = self.catalog.bucket().now_ms().await? else {
            return Ok(());
        };
        let lead_s =
            Some(own_ms - bucket_ms).filter(|lead| *lead > MAX_CLOCK_LEAD_MS).map(|ms| ms / 1000);
        self.findings.lock().clock_lead_s = lead_s;
        self.metrics.clock_offset.set((own_ms - bucket_ms) as f64 / 1000.0);
        lead_s.map_or(Ok(()), |seconds| {
            let text = format!("this node's clock is {seconds} s ahead of the bucket's clock");
            Err(Error::new(ErrorKind::Unavailable, text))
        })
    }

    /// Measures the size of the tenant's blocks, unless its catalog is unchanged.
    pub(crate) async fn measure_stored_bytes(&self, tenant: &TenantId) -> Result<(), Error> {
        let newest = self.catalog.newest(tenant).await?;
        let measured = self.findings.lock().stored.get(tenant).map_or(0, |(version, _)| *version);
        if measured != newest.version() {
            let size = (newest.version(), newest.stored_bytes().await?);
            self.findings.lock().stored.insert(tenant.clone(), size);
        }
        Ok(())
    }

    /// Returns each tenant's catalog version at the last run, and the size of its blocks in bytes.
    pub fn stored_bytes(&self) -> BTreeMap<TenantId, (u64, u64)> {
        self.findings.lock().stored.clone()
    }

    /// Replaces the tenant's failed jobs in the status and the metrics.
    pub(crate) fn report_failed_jobs(&self, tenant: &TenantId, failed: Option<FailedJobs>) {
        let mut findings = self.findings.lock();
        match failed {
            Some(failed) => findings.failed_jobs.insert(tenant.clone(), failed),
            None => findings.failed_jobs.remove(tenant),
        };
        self.metrics.failed_jobs.set(findings.failed_job_count());
    }

    /// Replaces the scrub's failure for a block in the status and the metrics.
    pub(crate) fn report_unverified(&self, id: Ulid, failure: Option<UnverifiedBlock>) {
        let mut findings = self.findings.lock();
        if let Some(failure) = failure {
            findings.unverified.insert(id, failure);
        } else if findings.unverified.remove(&id).is_some() {
            self.rechecks.lock().remove(&id);
        }
        self.metrics.failed_jobs.set(findings.failed_job_count());
    }

    /// Returns the work that this compactor has done and is doing.
    pub fn progress(&self) -> Progress {
        let (metrics, idle) = (&self.metrics, self.compactions.available_permits());
        Progress {
            running_jobs: self.config.compaction_concurrency.saturating_sub(idle) as u64,
            completed_jobs: metrics.compactions.with_label_values(&["ok"]).get(),
            failed_jobs: metrics.failed_jobs.get().unsigned_abs(),
            read_bytes: metrics.bytes_read.get(),
            written_bytes: metrics.bytes_written.get(),
            last_success_ms: (metrics.last_success.get() * 1000.0) as i64,
        }
    }

    /// Returns the problems that the last runs have found.
    pub fn problems(&self) -> Vec<Problem> {
        let disagreement = self.disagreement().map(|summary| Problem {
            group: "",
            runbook: "VarveRetentionDisagreement",
            summary,
            impact: "the longest retention is applied, so the bucket may keep more data than \
                     intended",
            remedy: format!(
                "give all compactors the same settings. The settings of a stopped compactor apply \
                 for a day, unless you run on a node: varve tools bucket apply-retention \
                 {BUCKET_FLAGS} --stopped NAME"
            ),
        });
        let pending = self.pending_change().map(pending_change_problem);
        let (findings, node) = (self.findings.lock(), &self.node);
        let clock = findings.clock_lead_s.map(|seconds| Problem {
            group: "compactors have inaccurate clocks",
            runbook: "VarveClockAheadOfBucket",
            summary: format!(
                "the clock of {node} is {} min ahead of the bucket's clock",
                seconds / 60
            ),
            impact: "this node does not compact, expire or delete blocks",
            remedy: "synchronize the clocks of the node and the object store".to_owned(),
        });
        let stranded = findings.stranded.iter().map(|(tenant, count)| Problem {
            group: "tenants have blocks that their catalog does not list",
            runbook: "VarveBlocksStranded",
            summary: format!("tenant {tenant} has {count} block(s) that the catalog does not list"),
            impact: "queries do not return their samples",
            remedy: rebuild_remedy(tenant),
        });
        let failed = findings.failed_jobs.iter().map(|(tenant, failed)| Problem {
            group: "compaction runs have failed jobs",
            runbook: "VarveCompactionJobsFailing",
            summary: format!(
                "{} compaction job(s) of tenant {tenant} failed on {node}: {}",
                failed.count, failed.first_error
            ),
            impact: "queries read more blocks, and rollups, deletions or raw_retention may be \
                     delayed; other jobs continue",
            remedy: "fix the cause of the error, for example by enlarging the node's disk; every \
                     run retries the jobs"
                .to_owned(),
        });
        let unverified = findings.unverified.first_key_value().map(|(id, block)| Problem {
            group: "compactors cannot verify some blocks",
            runbook: "",
            summary: format!(
                "{node} failed to verify {} block(s), such as block {id} of tenant {}: {}",
                findings.unverified.len(),
                block.tenant,
                block.error
            ),
            impact: "queries of these blocks may fail",
            remedy: "make the files readable, for example by correcting their permissions or \
                     storage class; the compactor retries at growing intervals"
                .to_owned(),
        });
        let of_tenants = stranded.chain(failed);
        [clock, pending, disagreement, unverified].into_iter().flatten().chain(of_tenants).collect()
    }
}

fn rebuild_remedy(tenant: &TenantId) -> String {
    let tenant = option("--tenants", tenant.as_str());
    format!("run on a node: varve tools bucket rebuild-catalog {tenant} {BUCKET_FLAGS}")
}

fn pending_change_problem(PendingChange { settings, effective_ms }: PendingChange) -> Problem {
    let unnamed = settings.len().saturating_sub(MAX_NAMED_SETTINGS);
    let names = settings.into_iter().take(MAX_NAMED_SETTINGS);
    let names: Vec<String> =
        names.chain((unnamed > 0).then(|| format!("{unnamed} more"))).collect();
    Problem {
        group: "",
        runbook: "VarveRetentionShortened",
        summary: format!(
            "a shorter retention takes effect at {}Z: {}",
            CivilTime::from_unix(effective_ms / 1000),
            names.join(", ")
        ),
        impact: "data beyond the new limits is then removed permanently",
        remedy: format!(
            "if the change is a mistake, revert it. To apply it now, run on a node: varve tools bucket \
             apply-retention {BUCKET_FLAGS}"
        ),
    }
}

/// Returns a problem for each tenant whose data this process has found damaged, in any role.
pub fn damage_problems(catalog: &Catalog) -> Vec<Problem> {
    let problems = catalog.damage().into_iter().map(|(tenant, damage)| match damage {
        Damage::QuarantinedBlocks(count) => Problem {
            group: "tenants have quarantined blocks",
            runbook: "VarveBlocksQuarantined",
            summary: format!("tenant {tenant} has {count} quarantined block(s)"),
            impact: "queries that need these blocks fail, unless they allow a partial result",
            remedy: format!(
                "find them on a node with `varve tools bucket ls {} {BUCKET_FLAGS}` and restore their \
                 files; intact blocks are released automatically. To accept the loss, run: varve \
                 cluster acknowledge-loss --tenant={}",
                option("--tenants", tenant.as_str()),
                quote(tenant.as_str())
            ),
        },
        Damage::UnreadableCatalog(error) => Problem {
            group: "catalogs are damaged",
            runbook: "",
            summary: format!("the catalog of tenant {tenant} is damaged: {error}"),
            impact: "the tenant's queries of history fail, and its samples may not be shipped",
            remedy: rebuild_remedy(&tenant),
        },
    });
    problems.collect()
}
