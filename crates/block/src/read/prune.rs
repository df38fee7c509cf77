//! Prunes row groups and pages with the min/max statistics in the footer. An absent label is stored
//! as the empty value, so matchers on absent labels need no special case.

use parquet::arrow::arrow_reader::{RowSelection, RowSelector};
use parquet::file::metadata::ParquetMetaData;
use parquet::file::page_index::column_index::ColumnIndexMetaData;
use varve_model::{MAX_PRUNING_MATCHERS, Matcher};

/// Returns the rows of row group `group` that may satisfy all matchers, or `None` if there are
/// none. Each matcher is paired with its column index.
pub(super) fn select_rows(
    metadata: &ParquetMetaData,
    group: usize,
    matchers: &[(usize, &Matcher)],
) -> Option<RowSelection> {
    let rows = usize::try_from(metadata.row_group(group).num_rows()).ok()?;
    let mut selection = RowSelection::from(vec![RowSelector::select(rows)]);
    let sets = matchers.iter().filter(|(_, matcher)| matcher.set_matches().is_some());
    for (column, matcher) in sets.take(MAX_PRUNING_MATCHERS) {
        let may_match =
            |min: Option<&[u8]>, max: Option<&[u8]>| matcher.may_match_between(min, max);
        let bounds = metadata.row_group(group).column(*column).statistics();
        if bounds.is_some_and(|b| !may_match(b.min_bytes_opt(), b.max_bytes_opt())) {
            return None;
        }
        if let Some(pages) = page_selection(metadata, group, *column, rows, may_match) {
            selection = selection.intersection(&pages);
        }
    }
    selection.selects_any().then_some(selection)
}

/// Narrows `rows` to the pages that may have a value greater than `after` in `column`. Returns
/// `None` if no rows remain.
pub(super) fn select_after(
    metadata: &ParquetMetaData,
    group: usize,
    (column, after): (usize, &str),
    rows: RowSelection,
) -> Option<RowSelection> {
    let all = usize::try_from(metadata.row_group(group).num_rows()).ok()?;
    let may_match = |_: Option<&[u8]>, max: Option<&[u8]>| max.is_none_or(|m| m > after.as_bytes());
    let rows = match page_selection(metadata, group, column, all, may_match) {
        Some(pages) => rows.intersection(&pages),
        None => rows,
    };
    rows.selects_any().then_some(rows)
}

/// Returns the rows of the pages whose min/max bounds satisfy `may_match`, or `None` if there is no
/// page index.
fn page_selection(
    metadata: &ParquetMetaData,
    group: usize,
    column: usize,
    rows: usize,
    may_match: impl Fn(Option<&[u8]>, Option<&[u8]>) -> bool,
) -> Option<RowSelection> {
    let index = metadata.page_index()?;
    let ColumnIndexMetaData::BYTE_ARRAY(bounds) = index.column_index(group, column)? else {
        return None;
    };
    let pages = index.offset_index(group, column)?.page_locations();
    if pages.len() as u64 != bounds.num_pages() {
        return None;
    }
    let mut selectors = Vec::with_capacity(pages.len());
    for (i, page) in pages.iter().enumerate() {
        let start = usize::try_from(page.first_row_index).ok()?;
        let end = match pages.get(i + 1) {
            Some(next) => usize::try_from(next.first_row_index).ok()?,
            None => rows,
        };
        let count = end.checked_sub(start)?;
        selectors.push(match may_match(bounds.min_value(i), bounds.max_value(i)) {
            true => RowSelector::select(count),
            false => RowSelector::skip(count),
        });
    }
    Some(RowSelection::from(selectors))
}
