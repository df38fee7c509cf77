//! The side of a handover that runs on an earlier head: it streams the series and then their dropped
//! stale markers, one frame at a time.

use futures::stream::{self, BoxStream, StreamExt};
use tokio::time::timeout;
use tonic::Status;
use varve_head::{MovedMarkersReader, MovedSeries, MovedSeriesReader};
use varve_runtime::cpu::CpuShare;
use varve_wire::{convert, v1};

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::replicas::{READ_BARRIER_TIMEOUT, up_to_date};
use crate::scope::{blocking, paced};

/// Size of the label sets at which a frame ends, in bytes.
const FRAME_BYTES: usize = 256 << 10;
/// Maximum number of items of a [`MovedSeriesReader`] per frame. It bounds the time between frames
/// if few series are in the requested range.
const MAX_FRAME_ITEMS: usize = 256;
/// Maximum number of items of a [`MovedMarkersReader`] per frame.
const MAX_FRAME_MARKERS: usize = 4_096;

/// The response to a handover request.
pub(crate) type HandoverFrames = BoxStream<'static, Result<v1::HandOverFrame, Status>>;

impl Ingester {
    /// Returns the requested series, or `None` if this ingester has no data of the replica.
    ///
    /// # Errors
    /// Fails if the replica is not open or may lack acknowledged entries.
    pub(crate) async fn run_hand_over(
        &self,
        request: v1::HandOverRequest,
    ) -> Result<Option<HandoverFrames>> {
        let (tenant, _) = convert::read_scope(request.scope.as_ref())?;
        let range = convert::read_hash_range(request.scope.as_ref().and_then(|s| s.hash_range))?;
        let Some(hosted) = self.earlier_replica(request.replica)? else { return Ok(None) };
        if !timeout(READ_BARRIER_TIMEOUT, up_to_date(&hosted)).await.unwrap_or(false) {
            return Err(IngesterError::NoLeader(hosted.id));
        }
        let cpu = CpuShare::of(tenant.as_str());
        let open = move || {
            let partition = &hosted.partition;
            let markers =
                request.after_index.is_none().then(|| partition.moved_markers(&tenant, range));
            Ok((partition.moved_series(&tenant, range, request.after_index), markers))
        };
        let readers = blocking("series handover", open).await?;
        let first = v1::HandOverFrame { index: Some(readers.0.index()), ..Default::default() };
        let frames = stream::try_unfold(readers, move |(mut series, mut markers)| {
            paced(cpu.clone(), "series handover", move || {
                let frame =
                    next_frame(&mut series).or_else(|| next_marker_frame(markers.as_mut()?));
                Ok(frame.map(|frame| (frame, (series, markers))))
            })
        });
        let frames = frames.map(|frame| frame.map_err(Status::from));
        Ok(Some(stream::iter([Ok(first)]).chain(frames).boxed()))
    }
}

/// Returns the next frame, or `None` after the last series.
fn next_frame(reader: &mut MovedSeriesReader) -> Option<v1::HandOverFrame> {
    let (mut frame, mut bytes) = (None::<v1::HandOverFrame>, 0);
    for item in reader.take(MAX_FRAME_ITEMS) {
        let series = &mut frame.get_or_insert_default().series;
        for MovedSeries { labels, age, newest, writer, interval } in item {
            bytes += labels.as_bytes().len();
            let labels = convert::labels(&labels);
            series.push(v1::MovedSeries { labels, age, newest, writer, interval });
        }
        if bytes >= FRAME_BYTES {
            break;
        }
    }
    frame
}

/// Returns the next frame of markers, or `None` after the last marker.
fn next_marker_frame(reader: &mut MovedMarkersReader) -> Option<v1::HandOverFrame> {
    let mut encoded = reader.next()?;
    for item in reader.take(MAX_FRAME_MARKERS - 1) {
        encoded.extend(item);
        if encoded.len() >= FRAME_BYTES {
            break;
        }
    }
    Some(v1::HandOverFrame { dropped_markers: encoded.into(), ..Default::default() })
}
