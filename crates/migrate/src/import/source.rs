//! The source of an import: blocks in a directory or bucket, or a running server.

use std::fmt;

use tokio::runtime::Handle;
use varve_model::shell::quote;
use varve_model::{Labels, Matcher, TenantId, TimeRange};
use varve_tsdb::block::{BlockReader, BlockSeries};

use super::find::{BlockDir, find};
use super::{Server, SourceBlock};
use crate::error::Result;
use crate::{Location, MigrateError};

/// The source of an import.
pub enum Source {
    /// Prometheus, Thanos, Mimir or Cortex blocks.
    Blocks(Location),
    /// A running Prometheus or VictoriaMetrics server. Each period of its data acts as one block.
    Server(Box<Server>),
}

impl Source {
    pub(super) async fn blocks(&self, tenant: Option<&TenantId>) -> Result<Vec<BlockDir>> {
        match self {
            Self::Blocks(location) => find(location, tenant).await,
            Self::Server(server) => Ok(server.blocks()),
        }
    }

    /// Passes the series of `block` to `visit`. A server returns only the samples in `range`, and
    /// may return a series several times. Blocks the calling thread.
    pub(super) fn read(
        &self,
        block: &SourceBlock,
        range: TimeRange,
        visit: &mut dyn FnMut(BlockSeries) -> Result<()>,
    ) -> Result<()> {
        match self {
            Self::Blocks(location) => {
                let files = location.block(&block.path);
                BlockReader::open(&*files)?.series()?.try_for_each(|series| visit(series?))
            }
            Self::Server(server) => Handle::current().block_on(server.read(range, visit)),
        }
    }

    /// Passes the label sets of `block` to `visit`, until it returns false. A server returns only the
    /// series with samples in `range`. Blocks the calling thread.
    pub(super) fn label_sets(
        &self,
        block: &SourceBlock,
        range: TimeRange,
        visit: &mut dyn FnMut(&Labels) -> bool,
    ) -> Result<()> {
        let Self::Blocks(location) = self else {
            let mut is_wanted = true;
            return self.read(block, range, &mut |series| {
                is_wanted = is_wanted && visit(&series.labels);
                Ok(())
            });
        };
        let files = location.block(&block.path);
        let mut read = || -> Result<()> {
            let reader = BlockReader::open(&*files)?;
            for labels in reader.label_sets()? {
                if !visit(&labels?) {
                    break;
                }
            }
            Ok(())
        };
        read().map_err(|error| {
            MigrateError::Refused(vec![format!(
                "failed to read the series of block {}: {error}; run the command again, or omit a \
                 damaged block with --skip-block {}",
                block.path,
                quote(&block.meta.ulid)
            )])
        })
    }

    /// Returns whether a series that [`Self::read`] has returned matches one of `selectors`. A server
    /// applies the selectors itself.
    pub(super) fn selects(&self, selectors: &[Vec<Matcher>], labels: &Labels) -> bool {
        let matches = |matcher: &Matcher| matcher.matches(labels.get(matcher.name()));
        matches!(self, Self::Server(_)) || selectors.iter().any(|all| all.iter().all(matches))
    }

    /// Returns the external labels that the source adds to its series, or `None` if they are unknown.
    pub(crate) fn added_labels(&self) -> Option<Labels> {
        match self {
            Self::Blocks(_) => Some(Labels::empty()),
            Self::Server(server) => server.external_labels.clone(),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blocks(location) => location.fmt(f),
            Self::Server(server) => server.endpoint.fmt(f),
        }
    }
}
