//! The layout of the file. redb sees only its own pages, one after the other.
//!
//! ```text
//! page 0                       page 1   pages 2..=1025    page 1026   pages 1027..
//! | MAGIC ... | sum, header |  | sums | 1024 pages ... |  | sums |    1024 pages ...
//!             ^ HEADER_AT
//! ```

use std::ops::Range;

/// Page size in bytes, both in redb and in the underlying file.
pub(crate) const PAGE_BYTES: u64 = 4096;
/// Number of pages in a group. Their checksums fill exactly one page.
pub(crate) const GROUP_PAGES: u64 = PAGE_BYTES / 4;
/// File offset of redb's header, in a sector of its own, which a disk writes atomically.
pub(crate) const HEADER_AT: u64 = 512;
/// Size in bytes of the header's checksum, which directly precedes the header.
pub(crate) const HEADER_SUM_BYTES: usize = 4;
/// Number of header bytes that the header's checksum covers, including all bytes that redb does not checksum itself.
/// These bytes and the checksum fill one CPU cache line, so that even a torn sector write would not separate them.
/// redb's two commit slots follow, each with its own checksum.
pub(crate) const HEADER_SUMMED_BYTES: usize = 64 - HEADER_SUM_BYTES;
/// Maximum number of bytes of redb's first page that this layout can store; redb uses 320.
pub(crate) const HEADER_BYTES_MAX: usize = HEADER_AT as usize - HEADER_SUM_BYTES;

/// File offset of a group's checksums.
pub(crate) const fn sums_at(group: u64) -> u64 {
    PAGE_BYTES + group * (GROUP_PAGES + 1) * PAGE_BYTES
}

/// Returns the group of a redb page, and the page's index in that group. Not valid for page 0, which holds the header.
pub(crate) const fn group_of(page: u64) -> (u64, usize) {
    let page = page - 1;
    (page / GROUP_PAGES, (page % GROUP_PAGES) as usize)
}

/// File offset of the page at index `at` in a group.
pub(crate) const fn page_within(group: u64, at: usize) -> u64 {
    sums_at(group) + (1 + at as u64) * PAGE_BYTES
}

/// File offset of one of redb's pages.
pub(crate) const fn page_at(page: u64) -> u64 {
    let (group, at) = group_of(page);
    page_within(group, at)
}

/// Returns the length of the underlying file, including checksum blocks, when redb sees `len` bytes.
pub(crate) const fn outer_len(len: u64) -> u64 {
    let behind_header = len.saturating_sub(PAGE_BYTES);
    len + behind_header.div_ceil(GROUP_PAGES * PAGE_BYTES) * PAGE_BYTES
}

/// The length that redb sees for a file of length `outer`. For a truncated file, this counts the data bytes that
/// remain.
pub(crate) const fn inner_len(outer: u64) -> u64 {
    let behind_header = outer.saturating_sub(PAGE_BYTES);
    let group_bytes = (GROUP_PAGES + 1) * PAGE_BYTES;
    let groups = behind_header / group_bytes;
    let rest = behind_header % group_bytes;
    outer - behind_header + groups * GROUP_PAGES * PAGE_BYTES + rest.saturating_sub(PAGE_BYTES)
}

/// Splits `pages` pages, starting at `first`, at group boundaries, so that each range is contiguous in the file.
pub(crate) fn pieces(first: u64, pages: u64) -> impl Iterator<Item = Range<u64>> {
    let end = first + pages;
    let mut next = first;
    std::iter::from_fn(move || {
        let from = next;
        let left_of_group = GROUP_PAGES - group_of(from).1 as u64;
        next = end.min(from + left_of_group);
        (from < end).then_some(from..next)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_page_and_each_block_of_sums_has_a_place_of_its_own(page in 1_u64..1 << 40) {
            let (group, at) = group_of(page);
            prop_assert_eq!(page, 1 + group * GROUP_PAGES + at as u64);
            prop_assert!(page_at(page) > sums_at(group) && page_at(page) < sums_at(group + 1));
            let next = page_at(page + 1) - page_at(page);
            let sums_between = at as u64 + 1 == GROUP_PAGES;
            prop_assert_eq!(next, if sums_between { 2 * PAGE_BYTES } else { PAGE_BYTES });
        }

        #[test]
        fn a_file_ends_with_its_last_page_and_says_what_redb_gave_it(pages in 0_u64..1 << 40) {
            let len = pages * PAGE_BYTES;
            prop_assert_eq!(inner_len(outer_len(len)), len);
            if pages > 1 {
                prop_assert_eq!(outer_len(len), page_at(pages - 1) + PAGE_BYTES);
            }
            // The overhead is at most a thousandth of the length, plus one checksum block.
            prop_assert!(outer_len(len) - len <= len / GROUP_PAGES + PAGE_BYTES);
        }

        #[test]
        fn a_file_that_was_cut_is_never_taken_for_a_longer_one(outer in 0_u64..1 << 50, less in 0_u64..1 << 30) {
            prop_assert!(inner_len(outer.saturating_sub(less)) <= inner_len(outer));
            prop_assert!(inner_len(outer) <= outer && outer_len(inner_len(outer)) <= outer);
        }

        #[test]
        fn pieces_are_all_the_pages_in_order_and_none_crosses_a_group(first in 1_u64..1 << 20, pages in 0_u64..5000) {
            let mut next = first;
            for piece in pieces(first, pages) {
                prop_assert_eq!(piece.start, next);
                prop_assert!(piece.end > piece.start);
                prop_assert_eq!(group_of(piece.start).0, group_of(piece.end - 1).0);
                prop_assert_eq!(page_at(piece.end - 1) - page_at(piece.start), (piece.end - 1 - piece.start) * PAGE_BYTES);
                next = piece.end;
            }
            prop_assert_eq!(next, first + pages);
        }
    }
}
