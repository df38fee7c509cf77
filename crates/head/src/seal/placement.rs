//! Records where a seal wrote each series' chunks and which chunks they replace.
//!
//! The data is stored in flat vectors, because a seal covers every series of a partition.

use crate::chunk::sealed::Row;

/// The new chunk locations of several series, in the order they were sealed.
#[derive(Debug, Default)]
pub(crate) struct Placement {
    series: Vec<SeriesHeader>,
    merged: Vec<u32>,
    rows: Vec<Row>,
}

#[derive(Debug)]
struct SeriesHeader {
    reference: u64,
    merged: u32,
    rows: u32,
}

/// The new chunk locations of one series.
#[derive(Debug)]
pub(crate) struct SeriesPlacement<'a> {
    pub(crate) reference: u64,
    /// Positions of the previously sealed chunks that were merged into new chunks.
    pub(crate) merged: &'a [u32],
    /// Rows of the newly written chunks.
    pub(crate) rows: &'a [Row],
}

impl Placement {
    /// Starts the record of a series. Add the rows of its new chunks with [`Self::row`].
    pub(crate) fn series(&mut self, reference: u64) {
        self.series.push(SeriesHeader { reference, merged: 0, rows: 0 });
    }

    /// Records that a new chunk replaces the sealed chunks at `positions` in the current series.
    pub(crate) fn replaces(&mut self, positions: impl ExactSizeIterator<Item = u32>) {
        if let Some(header) = self.series.last_mut() {
            header.merged += positions.len() as u32;
            self.merged.extend(positions);
        }
    }

    pub(crate) fn row(&mut self, row: Row) {
        if let Some(header) = self.series.last_mut() {
            header.rows += 1;
            self.rows.push(row);
        }
    }

    /// Returns the references of the series from position `first` on.
    pub(crate) fn references(&self, first: usize) -> impl Iterator<Item = u64> {
        self.series[first..].iter().map(|header| header.reference)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = SeriesPlacement<'_>> {
        let (mut merged, mut rows) = (&self.merged[..], &self.rows[..]);
        self.series.iter().map(move |header| {
            let (m, rest) = merged.split_at(header.merged as usize);
            merged = rest;
            let (r, rest) = rows.split_at(header.rows as usize);
            rows = rest;
            SeriesPlacement { reference: header.reference, merged: m, rows: r }
        })
    }
}
