//! Writes the index file from the state, after a seal has been committed.
//!
//! Later entries are applied meanwhile. They only add series with higher references, and unsealed
//! data. Only the next seal can change the records and the postings of the sealed series.

use std::path::Path;

use parking_lot::RwLock;
use varve_model::TenantId;

use super::frames::Frames;
use crate::Result;
use crate::codec::{put_bytes, put_i64, put_u64};
use crate::index::dictionary::PairId;
use crate::seal::Sealer;
use crate::series::map::PAGES_PER_LOCK;
use crate::series::prefetch::{self, GROUP_SERIES, SeriesGroup};
use crate::state::State;
use crate::state::tenant::Tenant;

/// Size at which a frame of pairs ends, in bytes. Tests use a smaller value.
const FRAME_BYTES: usize = if cfg!(test) { 64 } else { 256 << 10 };

/// Writes the index of the seal at `position`, a term and a log index. `tenants` has the number of
/// series of each tenant in the seal. Returns the size of the file, which is not durable.
pub(crate) fn write(
    sealer: &Sealer,
    path: &Path,
    state: &RwLock<State>,
    (position, tenants): ((u64, u64), &[(TenantId, u64)]),
) -> Result<u64> {
    let (mut frames, mut body) = (Frames::create(&*sealer.disk, path)?, Vec::new());
    put_header(&mut body, &state.read(), sealer.partition, position);
    frames.write(&mut body)?;
    let end = sealer.next_reference;
    for (id, count) in tenants {
        put_u64(&mut body, *count);
        frames.write(&mut body)?;
        let mut next = 0;
        // An empty frame ends the pairs.
        loop {
            state.read().tenants.get(id).inspect(|t| put_pairs(&mut body, t, &mut next, end));
            let is_last = body.is_empty();
            frames.write(&mut body)?;
            if is_last {
                break;
            }
        }
        let pages = state.read().tenants.get(id).map(|t| t.series.pages()).unwrap_or_default();
        for pages in pages.chunks(PAGES_PER_LOCK) {
            state.read().tenants.get(id).inspect(|t| put_series(&mut body, t, pages, end));
            if !body.is_empty() {
                frames.write(&mut body)?;
            }
        }
    }
    Ok(frames.offset)
}

fn put_header(out: &mut Vec<u8>, state: &State, partition: u32, (term, index): (u64, u64)) {
    for number in [partition.into(), term, index] {
        put_u64(out, number);
    }
    for (slot, file) in state.files.slots() {
        for number in [slot.into(), file.id, file.len, file.sections.len() as u64] {
            put_u64(out, number);
        }
        for section in &file.sections {
            out.push(section.kind as u8);
            put_i64(out, section.window);
            put_u64(out, section.index);
        }
    }
}

/// Appends the pairs from the ID `next` on, with their references below `end`, until a frame is full.
fn put_pairs(out: &mut Vec<u8>, tenant: &Tenant, next: &mut PairId, end: u64) {
    while out.len() < FRAME_BYTES
        && let Some(postings) = tenant.index.postings(*next)
    {
        if let Some((pair, postings)) =
            tenant.index.dictionary().get(*next).zip(postings.before(end))
        {
            put_u64(out, (*next).into());
            put_bytes(out, pair.name.as_bytes());
            put_bytes(out, pair.value.as_bytes());
            postings.put(out);
        }
        *next += 1;
    }
}

/// Appends the series of `pages` whose references are below `end`.
fn put_series(out: &mut Vec<u8>, tenant: &Tenant, pages: &[u64], end: u64) {
    let mut all = tenant.series.in_pages(pages).take_while(|series| series.reference < end).fuse();
    let mut previous = 0;
    loop {
        let group: SeriesGroup<'_> = all.by_ref().take(GROUP_SERIES).collect();
        if group.is_empty() {
            return;
        }
        prefetch::records(&group);
        for series in group {
            put_u64(out, series.reference - previous);
            previous = series.reference;
            out.extend_from_slice(&series.hash_prefix.to_le_bytes());
            put_bytes(out, series.record.as_bytes());
        }
    }
}
