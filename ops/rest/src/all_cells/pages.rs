//! Merges the pages of several cells into one page.

use std::collections::BTreeMap;

/// A cell's page, in the order of its keys.
pub(super) struct CellPage<K, T> {
    pub(super) items: Vec<(K, T)>,
    /// The last key that the cell scanned, or `None` if the cell has no more items.
    pub(super) next: Option<K>,
}

/// Merges the pages into one page of at most `limit` items, sorted by key. Its `next` is the key after which the next
/// page begins.
///
/// **Invariant:** no item is skipped, because the page ends no later than the lowest `next` of any cell. An item that
/// moved between cells meanwhile, and is in two pages, appears once.
pub(super) fn merge<K: Ord + Clone, T>(pages: Vec<CellPage<K, T>>, limit: usize) -> CellPage<K, T> {
    let end = pages.iter().filter_map(|page| page.next.clone()).min();
    let mut all: BTreeMap<K, T> = pages.into_iter().flat_map(|page| page.items).collect();
    if let Some(end) = &end {
        all.retain(|key, _| key <= end);
    }
    let is_cut = all.len() > limit;
    let items: Vec<(K, T)> = all.into_iter().take(limit).collect();
    let next = if is_cut { items.last().map(|(key, _)| key.clone()) } else { end };
    CellPage { items, next }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the page of `cell` that starts after the key `after`.
    fn page(cell: &[u32], after: Option<u32>, limit: usize) -> CellPage<u32, ()> {
        let mut behind = cell.iter().copied().filter(|key| after.is_none_or(|after| *key > after));
        let items: Vec<(u32, ())> = behind.by_ref().take(limit).map(|key| (key, ())).collect();
        let next = items.last().map(|(key, ())| *key).filter(|_| behind.next().is_some());
        CellPage { items, next }
    }

    #[test]
    fn merged_pages_have_each_item_once_and_in_order() {
        let cells: [&[u32]; 4] = [&[1, 2, 3, 4, 5, 20], &[6, 7, 21, 22], &[], &[0, 8, 9, 30]];
        let mut expected: Vec<u32> = cells.concat();
        expected.sort_unstable();
        for limit in 1..20 {
            let (mut seen, mut after) = (Vec::new(), None);
            loop {
                let merged = merge(cells.iter().map(|cell| page(cell, after, limit)).collect(), limit);
                assert!(merged.items.len() <= limit);
                seen.extend(merged.items.iter().map(|(key, ())| *key));
                after = merged.next;
                if after.is_none() {
                    break;
                }
            }
            assert_eq!(seen, expected, "{limit}");
        }
    }

    #[test]
    fn item_returned_by_two_cells_appears_once() {
        let one = CellPage { items: vec![(1, 'a'), (2, 'a')], next: None };
        let other = CellPage { items: vec![(2, 'b'), (3, 'b')], next: None };
        let keys: Vec<i32> = merge(vec![one, other], 10).items.into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, [1, 2, 3]);
    }
}
