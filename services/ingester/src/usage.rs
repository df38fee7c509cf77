//! Reports the storage usage of recent series, grouped by the values of a label.
//!
//! The partitions are read one after the other, a few series at a time. A request therefore holds
//! only the references of one partition's matching series.

use futures::stream::BoxStream;
use tonic::Status;
use varve_head::{HeadRead, Partition};
use varve_model::Matcher;
use varve_runtime::Interrupt;
use varve_store_rpc::stream::BlockingSender;
use varve_store_rpc::usage::UsageFrames;
use varve_wire::{convert, v1};

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::scope::{Scope, interrupt_on_drop};

impl Ingester {
    pub(crate) async fn run_usage(
        &self,
        request: v1::UsageRequest,
    ) -> Result<BoxStream<'static, Result<v1::UsageFrame, Status>>> {
        let scope = self.read_scope(request.scope.as_ref())?;
        let matchers =
            varve_store_rpc::matchers::compile(request.scope.as_ref(), &request.matchers).await?;
        // A usage request scans the head like a select, so it counts toward the select concurrency
        // limit.
        let permit = self.permit(&scope, "usage request").await?;
        let ((outlet, receive), interrupt) = (BlockingSender::new(), Interrupt::default());
        let receive = interrupt_on_drop(receive, &interrupt);
        let frames = scope.partitions.clone().into_iter().flat_map(move |partition| {
            let _permit = &permit;
            let (frames, error) = match frames(&partition, &scope, &matchers, &request, &interrupt)
            {
                Ok(frames) => (Some(frames), None),
                Err(error) => (None, Some(Err(error))),
            };
            frames.into_iter().flatten().chain(error)
        });
        let frames = frames.map(|frame| frame.map_err(Status::from));
        drop(varve_runtime::spawn_blocking(move || outlet.send_all(frames)));
        Ok(receive)
    }
}

/// Returns the frames of one partition. The last frame has the header and the hash range.
fn frames(
    partition: &Partition,
    scope: &Scope,
    matchers: &[Matcher],
    request: &v1::UsageRequest,
    interrupt: &Interrupt,
) -> Result<impl Iterator<Item = Result<v1::UsageFrame>> + use<>> {
    let (by, with_hashes) = (request.by.clone(), !request.count_only);
    let selection = partition.find(&scope.tenant, matchers, scope.hash_range, interrupt)?;
    // The range is read between the selection and the snapshots, so it contains every counted series.
    let hash_range = partition.hash_range(&scope.tenant).filter(|_| !selection.is_empty());
    let hash_range = hash_range.map(|range| convert::hash_range(range).unwrap_or_default());
    let reads = selection.snapshots(scope.range, scope.catalog_version);
    let (mut frames, mut released_at) = (UsageFrames::default(), 0);
    let mut frames_of = move |read: Option<HeadRead>| {
        let Some(read) = read else {
            let mut rest = frames.take_all();
            if let Some(last) = rest.last_mut() {
                last.header = Some(v1::SelectHeader { released_at });
                last.hash_ranges.extend(hash_range);
            }
            return rest;
        };
        released_at = read.released_at.max(released_at);
        for (value, hash, estimate) in read.usage(&by, with_hashes) {
            frames.add(value, hash, estimate);
        }
        frames.take_full()
    };
    let interrupt = interrupt.clone();
    Ok(reads.map(Some).chain([None]).flat_map(move |read| match interrupt.check() {
        Ok(()) => frames_of(read).into_iter().map(Ok).collect(),
        Err(error) => vec![Err(IngesterError::Head(error.into()))],
    }))
}
