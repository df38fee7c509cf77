//! Fan-out: sends the same request to every source, and ensures that there is no gap between the
//! data from heads and the data from blocks (see `seam`).

use std::sync::Arc;
use std::time::Instant;

use futures::future::{BoxFuture, FutureExt};
use varve_cluster::{Address, Channel, MAX_MESSAGE};
use varve_model::{Error, ErrorKind, Matcher, Omission, TimeRange};
use varve_promql::source::Rollups;
use varve_runtime::trace::Span;
use varve_wire::v1::store_client::StoreClient;
use varve_wire::{convert, v1};

use crate::Session;
use crate::block_request::Purpose;
use crate::block_retry::BlockRetry;
use crate::peer::{CallTimeout, Peer, Target};
use crate::seam::{self, SeamAction};
use crate::stores::BlockPlan;

/// The response of one source.
pub(crate) struct SourceResponse<T> {
    /// The catalog version that contains all samples that the head has dropped after shipping. 0 if
    /// the source is not a head.
    pub released_at: u64,
    /// The response payload.
    pub value: T,
}

/// The responses of all sources.
pub(crate) struct FanOutResult<T> {
    /// The response payloads. The responses from heads come first.
    pub(crate) parts: Vec<T>,
    /// Number of responses from heads.
    pub(crate) heads: usize,
    /// The plan of the blocks that the store-gateways read.
    pub(crate) blocks: BlockPlan,
}

/// A function that sends a request to one source. It is called once per source, with the scope that
/// this source must read.
pub(crate) type SourceCall<T> = Arc<
    dyn Fn(Peer, v1::Scope) -> BoxFuture<'static, Result<SourceResponse<T>, Error>> + Send + Sync,
>;

impl Session {
    /// Queries all heads, and all blocks that may hold samples in `range` of series that match
    /// `matchers`. Returns all responses.
    ///
    /// # Errors
    /// Fails if any source fails, unless the session tolerates that failure.
    pub(crate) async fn gather<T: Send + 'static>(
        self: &Arc<Self>,
        range: TimeRange,
        matchers: &[Matcher],
        purpose: Purpose<'_>,
        call: SourceCall<T>,
    ) -> Result<Vec<T>, Error> {
        if self.is_heads_only {
            let responses = self.query_heads(0, range, &call).await?;
            return Ok(responses.into_iter().map(|response| response.value).collect());
        }
        Ok(self.fan_out(range, (purpose, matchers), &Rollups::default(), call).await?.parts)
    }

    /// Like [`Self::gather`], but for samples, and with rollups where `allowed` permits.
    ///
    /// # Errors
    /// Fails like [`Self::gather`].
    pub(crate) async fn gather_with_rollups<T: Send + 'static>(
        self: &Arc<Self>,
        range: TimeRange,
        matchers: &[Matcher],
        allowed: &Rollups,
        call: SourceCall<T>,
    ) -> Result<FanOutResult<T>, Error> {
        self.fan_out(range, (Purpose::Samples, matchers), allowed, call).await
    }

    async fn fan_out<T: Send + 'static>(
        self: &Arc<Self>,
        range: TimeRange,
        request: (Purpose<'_>, &[Matcher]),
        allowed: &Rollups,
        call: SourceCall<T>,
    ) -> Result<FanOutResult<T>, Error> {
        match self.query_heads_and_blocks(range, request, allowed, &call).await {
            Ok(result) => return Ok(result),
            // The failures of single sources are already handled, so the catalog has failed.
            Err(error) => self.omit("all shipped samples", error)?,
        }
        // Boxed, because this rare step would otherwise enlarge the future of every query.
        let heads = Box::pin(self.query_heads(0, range, &call)).await?;
        let parts: Vec<T> = heads.into_iter().map(|p| p.value).collect();
        Ok(FanOutResult { heads: parts.len(), parts, blocks: BlockPlan::empty(range) })
    }

    async fn query_heads_and_blocks<T: Send + 'static>(
        self: &Arc<Self>,
        range: TimeRange,
        request: (Purpose<'_>, &[Matcher]),
        allowed: &Rollups,
        call: &SourceCall<T>,
    ) -> Result<FanOutResult<T>, Error> {
        let (purpose, matchers) = request;
        let started = Instant::now();
        // pin the version before querying any head.
        let mut snapshot = self.pin().await?;
        varve_runtime::failpoint!("query.between-pin-and-heads");
        let planned = self.plan_blocks(&snapshot, range, request, allowed).await;
        let planned = planned.map(|plan| plan.for_request(purpose, matchers));
        // Set the coverage now, because a streamed response may start before the read ends.
        self.note_losses(purpose.needed(range));
        let skipped_version = match purpose {
            // Counts cannot be deduplicated, so the heads must skip all samples that are in blocks.
            Purpose::Usage => snapshot.version(),
            _ => self.reader.catalog.settled_version(&snapshot),
        };
        let heads = self.query_heads(skipped_version, range, call);
        let blocks = async { self.query_planned(planned?, call).await }.map(Ok);
        // Poll the block reads first, so that their requests are sent before an in-process head
        // read occupies this thread.
        let (mut blocks, heads) = futures::try_join!(blocks, heads)?;

        let released_at = heads.iter().map(|p| p.released_at).max().unwrap_or(0);
        let released_at = released_at.max(self.released_by_expired_groups().await?);
        if let SeamAction::Repin(version) = seam::check(snapshot.version(), released_at) {
            snapshot = self.repin_after_release(version, range).await?;
            blocks = self.query_blocks(&snapshot, range, request, allowed, call).await;
        }
        let mut retry = BlockRetry::default();
        let FanOutResult { parts: of_blocks, blocks, .. } = loop {
            match blocks {
                Ok(result) => break result,
                Err(error) => snapshot = retry.repin(self, snapshot.version(), error).await?,
            }
            blocks = self.query_blocks(&snapshot, range, request, allowed, call).await;
        };
        debug_assert!(
            heads.iter().all(|head| head.released_at <= snapshot.version())
                || range.end < snapshot.complete_until_ms()
                || self
                    .coverage()
                    .omissions
                    .iter()
                    .any(|(kind, _)| *kind == Omission::RolledBackCatalog),
            "Q-1: version {} lacks samples that a head has released",
            snapshot.version()
        );
        let mut parts: Vec<T> = heads.into_iter().map(|p| p.value).collect();
        let heads = parts.len();
        parts.extend(of_blocks.into_iter().map(|p| p.value));
        self.reader.metrics.gather_seconds.observe(started.elapsed().as_secs_f64());
        Ok(FanOutResult { parts, heads, blocks })
    }

    /// Calls one source, adds its name to any error, and records metrics.
    pub(crate) async fn call_source<T>(
        &self,
        target: &Target<'_>,
        scope: v1::Scope,
        call: &SourceCall<T>,
    ) -> Result<SourceResponse<T>, Error> {
        let address = target.address;
        let client = self.client(address)?;
        let in_process =
            self.reader.in_process.clone().filter(|_| self.reader.pool.is_own(address));
        let call_timeout = CallTimeout(self.reader.config.call_timeout.0);
        let span =
            Span::start_call(if scope.blocks.is_empty() { "read heads" } else { "read blocks" });
        span.set_text("server.address", address);
        span.set_number("varve.blocks", scope.blocks.len());
        let peer = Peer { client, in_process, call_timeout, blocks: target.blocks.clone() };
        let response = span.clone().instrument(call(peer, scope)).await;
        let response = response.map_err(|e| Error::new(e.kind, format!("{target}: {e}")));
        // An ingester that refuses a probe as too large has not failed.
        let has_failed = response.as_ref().is_err_and(|e| e.kind != ErrorKind::TooLarge);
        if let Some(error) = response.as_ref().err().filter(|_| has_failed) {
            span.fail(error);
        }
        let outcome = if has_failed { "error" } else { "ok" };
        self.reader.metrics.calls.with_label_values(&[target.role(), outcome]).inc();
        response
    }

    /// Returns a gRPC client for an ingester or a store-gateway.
    pub(crate) fn client(&self, address: &Address) -> Result<StoreClient<Channel>, Error> {
        let unavailable =
            |e| Error::new(ErrorKind::Unavailable, format!("failed to connect to {address}: {e}"));
        let channel = self.reader.pool.channel(address).map_err(unavailable)?;
        Ok(StoreClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE))
    }

    pub(crate) fn scope(&self, range: TimeRange) -> v1::Scope {
        let hash_range = convert::hash_range(self.hash_range());
        v1::Scope { hash_range, ..convert::scope(&self.tenant, range) }
    }
}
