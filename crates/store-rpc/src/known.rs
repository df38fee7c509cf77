//! The series whose labels a querier already has, and which a select therefore omits.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};
use varve_block::SourceId;
use varve_wire::v1;

use crate::batch::{read_source, write_source};

/// The known series of one request, by source.
#[derive(Debug, Default)]
pub struct KnownSeries(HashMap<SourceId, Bytes>);

impl KnownSeries {
    /// Takes the known series out of a request.
    pub fn take(request: &mut v1::SelectRequest) -> Self {
        let lists = request.known.drain(..).filter(|_| request.accepts_batches);
        Self(lists.filter_map(|list| Some((read_source(list.source?), list.ids))).collect())
    }

    /// Returns the sorted IDs of the known series of a source.
    pub fn of(&self, source: SourceId) -> Arc<[u64]> {
        let mut rest = self.0.get(&source).map_or(&[][..], |ids| ids);
        let (mut ids, mut id) = (Vec::with_capacity(rest.len()), 0_u64);
        while !rest.is_empty()
            && let Ok(delta) = decode_varint(&mut rest)
        {
            id = id.saturating_add(delta);
            ids.push(id);
        }
        ids.into()
    }

    /// Returns the message that lists the sorted `ids` of a source. Its clones share the list.
    pub fn message(source: SourceId, ids: &[u64]) -> v1::KnownSeries {
        let (mut encoded, mut previous) = (Vec::with_capacity(ids.len()), 0);
        for id in ids {
            encode_varint(id - std::mem::replace(&mut previous, *id), &mut encoded);
        }
        v1::KnownSeries { source: Some(write_source(source)), ids: encoded.into() }
    }
}
