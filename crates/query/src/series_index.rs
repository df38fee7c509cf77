//! Matches the series of heads and blocks with each other (docs/design/queries.md).
//!
//! The index of a select maps the series IDs of every source to ranks in one sorted table of label
//! sets. The next select with the same selector reuses the index, and receives labels only for
//! series that are new.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_block::{ChunkBatch, IdCursor, SourceId};
use varve_model::{Error, ErrorKind, LabelTable, Labels};
use varve_promql::source::{MemoryBudget, RankedLabels, Ranker, Reservation};
use varve_store_rpc::known::KnownSeries;
use varve_wire::v1;

use crate::select_result::yield_point;

/// The memory for building the entry of one series ID, in bytes.
const BYTES_PER_ID: usize = 32;
/// Number of label sets without a series ID that are copied at a time.
const SETS_PER_TABLE: usize = 256;

/// The label sets of one select, and the rank of each series ID.
#[derive(Debug, Default)]
pub(crate) struct SeriesIndex {
    pub(crate) labels: Arc<RankedLabels>,
    sources: BTreeMap<SourceId, SourceSeries>,
}

#[derive(Debug, Default)]
struct SourceSeries {
    /// The series IDs in ascending order.
    ids: Vec<u64>,
    ranks: Vec<u32>,
    /// The same IDs, as requests list them.
    message: v1::KnownSeries,
}

/// An index that has all series of a response, and their ranks.
pub(crate) struct Resolved {
    pub(crate) index: Arc<SeriesIndex>,
    /// For each batch, the rank of each series.
    pub(crate) batches: Vec<Vec<u32>>,
    /// The rank of each label set that has no series ID.
    pub(crate) others: Vec<u32>,
}

impl SeriesIndex {
    pub(crate) fn has_ids(&self) -> bool {
        !self.sources.is_empty()
    }

    /// Returns the memory usage in bytes.
    pub(crate) fn memory(&self) -> usize {
        let of_source = |series: &SourceSeries| {
            2 * size_of::<(SourceId, SourceSeries)>()
                + size_of_val(&*series.ids)
                + size_of_val(&*series.ranks)
                + series.message.ids.len()
        };
        self.labels.memory() + self.sources.values().map(of_source).sum::<usize>()
    }

    /// Lists the series of `blocks` for a request, or the series of all heads if there are no blocks.
    pub(crate) fn known(&self, blocks: &[SourceId]) -> Vec<v1::KnownSeries> {
        let heads = self.sources.range(..SourceId::Block(0)).filter(|_| blocks.is_empty());
        let blocks = blocks.iter().filter_map(|block| self.sources.get_key_value(block));
        heads.chain(blocks).map(|(_, series)| series.message.clone()).collect()
    }

    /// Builds the labels of one series of a batch.
    pub(crate) fn labels_of(&self, batch: &ChunkBatch, series: usize) -> Result<Labels, Error> {
        let columns = batch.columns();
        Ok(match columns.label_sets[series] {
            Some(set) => columns.labels.labels(set),
            None => self.labels.table().labels(self.lookup(batch)(columns.ids[series])?),
        })
    }

    /// Returns a function that finds the rank of a series ID of the batch's source.
    fn lookup(&self, batch: &ChunkBatch) -> impl FnMut(u64) -> Result<u32, Error> {
        let source = batch.columns().source.and_then(|source| self.sources.get(&source));
        let (ids, ranks) = source.map_or((&[][..], &[][..]), |series| (&series.ids, &series.ranks));
        let mut cursor = IdCursor::new(ids);
        move |id| {
            let unknown =
                || Error::new(ErrorKind::Internal, format!("select: series {id} has no labels"));
            cursor.find(id).map(|position| ranks[position]).ok_or_else(unknown)
        }
    }

    /// Returns the ranks of the series whose labels a batch omits.
    fn known_ranks(&self, batch: &ChunkBatch) -> Result<Vec<u32>, Error> {
        let (columns, mut lookup) = (batch.columns(), self.lookup(batch));
        let mut ranks = Vec::with_capacity(batch.len().saturating_sub(columns.labels.sets().len()));
        for (id, _) in columns.ids.iter().zip(&columns.label_sets).filter(|(_, set)| set.is_none())
        {
            ranks.push(lookup(*id)?);
        }
        Ok(ranks)
    }

    /// Ranks the series of `batches` and the label sets of `others`. If any of them are new, or if
    /// most series of this index are absent, returns a new index that has exactly these series.
    ///
    /// # Errors
    /// Fails if a batch omits the labels of an unknown series, or if the budget is exceeded.
    pub(crate) async fn resolve(
        self: Arc<Self>,
        batches: &[ChunkBatch],
        others: &[&Labels],
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<Resolved, Error> {
        let known: Vec<_> =
            batches.iter().map(|batch| self.known_ranks(batch)).collect::<Result<_, _>>()?;
        let count: usize = batches.iter().map(ChunkBatch::len).sum();
        let mut is_kept = vec![false; self.labels.count()];
        known.iter().flatten().for_each(|rank| is_kept[*rank as usize] = true);
        let has_all = others.is_empty() && known.iter().map(Vec::len).sum::<usize>() == count;
        if has_all && 2 * is_kept.iter().filter(|is_kept| **is_kept).count() >= is_kept.len() {
            return Ok(Resolved { index: self, batches: known, others: Vec::new() });
        }

        let (mut ranker, mut reserved) = (Ranker::default(), Reservation::new(budget, 0)?);
        let mut add = |table: &LabelTable, sets: &[u32]| {
            // Assume that all sets are new, and keep the unused reservation for the next table.
            let needed = count * BYTES_PER_ID + ranker.peak_memory(table, sets.len());
            reserved.grow(needed.saturating_sub(reserved.bytes()))?;
            Ok::<_, Error>(ranker.add(table, sets))
        };
        let mut old_numbers = vec![0; is_kept.len()];
        let kept: Vec<u32> =
            (0..).zip(is_kept).filter_map(|(rank, kept)| kept.then_some(rank)).collect();
        for (rank, number) in kept.iter().zip(add(self.labels.table(), &kept)?) {
            old_numbers[*rank as usize] = number;
        }
        let mut numbers: Vec<Vec<u32>> = Vec::with_capacity(batches.len());
        for (batch, known) in batches.iter().zip(known) {
            yield_point().await?;
            let sets = &batch.columns().label_sets;
            let new: Vec<u32> = sets.iter().flatten().copied().collect();
            let mut new = add(&batch.columns().labels, &new)?.into_iter();
            let mut old = known.iter().map(|rank| old_numbers[*rank as usize]);
            numbers.push(
                sets.iter()
                    .filter_map(|set| if set.is_some() { new.next() } else { old.next() })
                    .collect(),
            );
        }
        let (texts, mut others) = (others, Vec::with_capacity(others.len()));
        for texts in texts.chunks(SETS_PER_TABLE) {
            yield_point().await?;
            let mut table = LabelTable::default();
            let sets: Vec<_> = texts.iter().map(|labels| table.push_labels(labels)).collect();
            others.extend(add(&table, &sets)?);
        }

        let (labels, ranks) = ranker.finish(yield_point).await?;
        numbers.iter_mut().flatten().chain(&mut others).for_each(|n| *n = ranks[*n as usize]);
        let index = Self { labels: Arc::new(labels), sources: by_source(batches, &numbers) };
        Ok(Resolved { index: Arc::new(index), batches: numbers, others })
    }
}

fn by_source(batches: &[ChunkBatch], ranks: &[Vec<u32>]) -> BTreeMap<SourceId, SourceSeries> {
    let mut all: BTreeMap<SourceId, Vec<(u64, u32)>> = BTreeMap::new();
    for (columns, ranks) in batches.iter().map(ChunkBatch::columns).zip(ranks) {
        if let Some(source) = columns.source {
            all.entry(source)
                .or_default()
                .extend(columns.ids.iter().copied().zip(ranks.iter().copied()));
        }
    }
    let sorted = |(source, mut series): (SourceId, Vec<(u64, u32)>)| {
        // Each batch is a sorted run, which the stable sort only merges.
        series.sort();
        series.dedup();
        let (ids, ranks): (Vec<_>, _) = series.into_iter().unzip();
        (source, SourceSeries { message: KnownSeries::message(source, &ids), ids, ranks })
    };
    all.into_iter().map(sorted).collect()
}
