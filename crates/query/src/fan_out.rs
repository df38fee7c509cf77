//! Fan-out: every source is asked the same question, and the seam between the
//! answers is closed.

use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use varve_cluster::{Address, Channel, MAX_MESSAGE};
use varve_model::{Error, ErrorKind, Matcher, TimeRange};
use varve_promql::source::Rollups;
use varve_wire::v1::store_client::StoreClient;
use varve_wire::{convert, v1};

use crate::peer::{CallTimeout, Peer};
use crate::seam::{self, Seam};
use crate::stores::BlockPlan;
use crate::{Coverage, Session, error};

/// What one source has answered.
pub(crate) struct Part<T> {
    /// Of a head: the version to which it last released data.
    pub released_at: u64,
    /// The answer.
    pub value: T,
}

/// What all sources have answered.
pub(crate) struct Gathered<T> {
    /// The answers, those of heads first.
    pub(crate) parts: Vec<T>,
    /// How many are of heads.
    pub(crate) heads: usize,
    /// The blocks that the others are from.
    pub(crate) blocks: BlockPlan,
}

/// A question: called once a source, with the scope that the source is to read.
pub(crate) type Ask<T> =
    Arc<dyn Fn(Peer, v1::Scope) -> BoxFuture<'static, Result<Part<T>, Error>> + Send + Sync>;

/// How often a read starts over because its pinned version was collected.
const ATTEMPTS: usize = 3;

impl Session {
    /// Asks all heads, and all blocks that may hold samples of `range` and
    /// series that fit `matchers`; returns the answers of all.
    ///
    /// # Errors
    /// When any source does not answer: a read is complete or it fails.
    pub(crate) async fn gather<T: Send + 'static>(
        self: &Arc<Self>,
        range: TimeRange,
        matchers: &[Matcher],
        ask: Ask<T>,
    ) -> Result<Vec<T>, Error> {
        Ok(self.gather_rolled(range, matchers, &Rollups::default(), ask).await?.parts)
    }

    /// The same of blocks of any resolution, as far as rollups may stand for raw
    /// samples.
    ///
    /// # Errors
    /// As above.
    pub(crate) async fn gather_rolled<T: Send + 'static>(
        self: &Arc<Self>,
        range: TimeRange,
        matchers: &[Matcher],
        allowed: &Rollups,
        ask: Ask<T>,
    ) -> Result<Gathered<T>, Error> {
        let begun = Instant::now();
        // the version is pinned before any head is asked.
        let mut snapshot = self.pin().await?;
        varve_runtime::failpoint!("query.between-pin-and-heads");
        let planned = self.plan_blocks(&snapshot, range, matchers, allowed).await;
        // What is answered may be on its way to the client before all is read.
        self.note_losses(range);
        self.cover(Coverage::answered);
        let heads = self.ask_heads(snapshot.version(), range, &ask);
        let blocks = async { self.ask_planned(planned?, &ask).await };
        // Blocks first: a head in this process may be read by this very thread.
        let (mut blocks, heads) = futures::join!(blocks, heads);
        let heads = heads?;

        let released_at = heads.iter().map(|p| p.released_at).max().unwrap_or(0);
        let released_at = released_at.max(self.released_unheard().await?);
        if let Seam::PinAnew(version) = seam::check(snapshot.version(), released_at) {
            snapshot = self.pin_anew(version).await?;
            blocks = self.ask_blocks(&snapshot, range, matchers, allowed, &ask).await;
        }
        for _ in 1..ATTEMPTS {
            if !blocks.as_ref().is_err_and(error::is_gone) {
                break;
            }
            let Ok(newer) = self.pin_anew(snapshot.version() + 1).await else {
                blocks = blocks.map_err(error::lost);
                break;
            };
            snapshot = newer;
            blocks = self.ask_blocks(&snapshot, range, matchers, allowed, &ask).await;
        }
        let mut parts: Vec<T> = heads.into_iter().map(|p| p.value).collect();
        let heads = parts.len();
        let Gathered { parts: of_blocks, blocks, .. } = blocks?;
        parts.extend(of_blocks.into_iter().map(|p| p.value));
        self.reader.metrics.gather_seconds.observe(begun.elapsed().as_secs_f64());
        Ok(Gathered { parts, heads, blocks })
    }

    /// Asks one source.
    pub(crate) async fn ask_one<T>(
        &self,
        (kind, address): (&'static str, &Address),
        scope: v1::Scope,
        ask: &Ask<T>,
    ) -> Result<Part<T>, Error> {
        let name = format!("{} {address}", kind.replace('_', "-"));
        let client = self.client(address)?;
        let near = self.reader.near.clone().filter(|_| self.reader.pool.is_own(address));
        let patience = CallTimeout(self.reader.config.call_timeout.0);
        let answer = ask(Peer { client, near, patience }, scope).await;
        let answer = answer.map_err(|e| Error::new(e.kind, format!("{name}: {e}")));
        let outcome = if answer.is_ok() { "ok" } else { "error" };
        self.reader.metrics.calls.with_label_values(&[kind, outcome]).inc();
        answer
    }

    /// A client of an ingester or a store-gateway.
    pub(crate) fn client(&self, address: &Address) -> Result<StoreClient<Channel>, Error> {
        let unavailable = |e| Error::new(ErrorKind::Unavailable, format!("{address}: {e}"));
        let channel = self.reader.pool.channel(address).map_err(unavailable)?;
        Ok(StoreClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE))
    }

    pub(crate) fn scope(&self, range: TimeRange) -> v1::Scope {
        convert::scope(&self.tenant, range)
    }
}
