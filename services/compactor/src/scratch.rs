//! The disk space that a compaction job may use.

use varve_disk::{Disk, RealDisk, Space};
use varve_model::{Error, ErrorKind};

use crate::Compactor;
use crate::compaction::OutputSpec;
use crate::plan::{self, Job, Limits, Pass, PassError};

/// Percentage of the disk that compactions leave free, because an ingester may share the disk.
const RESERVED_PERCENT: u64 = 30;
/// On a disk with little free space, compactions may still use `1 / MIN_SHARE` of that space.
const MIN_SHARE: u64 = 4;

impl Compactor {
    /// Returns the current limits for planning jobs.
    ///
    /// # Errors
    /// Fails if the free disk space cannot be determined.
    pub(crate) fn limits(&self) -> Result<Limits, Error> {
        let Space { total, free } = RealDisk.space(&self.scratch).map_err(|error| {
            let dir = self.scratch.display();
            let text = format!("failed to check free disk space in {dir}: {error}");
            Error::new(ErrorKind::Unavailable, text)
        })?;
        let usable = free.saturating_sub(total / 100 * RESERVED_PERCENT).max(free / MIN_SHARE);
        let scratch = usable / self.config.compaction_concurrency as u64;
        Ok(Limits { max_block_size: self.config.max_block_size.0, scratch })
    }

    /// Divides a job into passes that fit on the disk.
    ///
    /// # Errors
    /// Fails if the disk has too little free space for any division.
    pub(crate) fn passes<'a>(
        &self,
        job: &'a Job,
        output: &OutputSpec<'_>,
    ) -> Result<Vec<Pass<'a>>, Error> {
        let limits = self.limits()?;
        let periods = output.targets.iter().map(|target| target.periods.len()).fold(1, usize::max);
        plan::passes(job, periods as u64, limits).map_err(|error| {
            let cause = match error {
                PassError::Scratch(needed) => format!(
                    "the job needs at least {needed} bytes of disk space in {}, but may use only {} \
                     bytes",
                    self.scratch.display(),
                    limits.scratch
                ),
                PassError::Sources(count) => format!(
                    "{count} of them overlap, but the limit is {}",
                    varve_block::MAX_SOURCES
                ),
            };
            let (count, bytes) = (job.blocks.len(), job.size());
            let text = format!("failed to compact {count} block(s) of {bytes} bytes: {cause}");
            Error::new(ErrorKind::Unavailable, text)
        })
    }
}
