//! `Range` and `If-Range` (RFC 9110, sections 14 and 13.1.5), for one range of bytes.

use std::ops::Range;

/// The part of a representation that a request asks for.
#[derive(Debug)]
pub struct ByteRange {
    /// The bytes to send with status 206. Empty if the range cannot be satisfied, which is status 416.
    pub bytes: Range<u64>,
    /// The `Content-Range` header for either status.
    pub content_range: String,
}

impl ByteRange {
    /// Evaluates a request's `Range` header and the lines of its `If-Range`. `etag` is a strong `ETag` header, with its
    /// quotes.
    ///
    /// Returns `None` if the whole representation is to be sent: `Range` is absent or invalid, has another unit or
    /// several ranges, or `If-Range` is not `etag`. A date or a weak tag never matches.
    pub fn requested<'a>(
        range: Option<&[u8]>,
        if_range: impl IntoIterator<Item = &'a [u8]>,
        etag: &str,
        size_bytes: u64,
    ) -> Option<Self> {
        let range = range.filter(|_| if_range.into_iter().all(|tag| tag == etag.as_bytes()))?;
        let bytes = parse(str::from_utf8(range).ok()?, size_bytes)?;
        Some(if bytes.is_empty() {
            Self { bytes, content_range: format!("bytes */{size_bytes}") }
        } else {
            Self { content_range: format!("bytes {}-{}/{size_bytes}", bytes.start, bytes.end - 1), bytes }
        })
    }
}

fn parse(header: &str, size: u64) -> Option<Range<u64>> {
    let ranges = http_range_header::parse_range_header(header).ok().filter(|ranges| ranges.len() == 1)?;
    let Ok(satisfiable) = ranges.validate(size) else { return Some(0..0) };
    // The list is empty for a suffix of an empty representation, which no `Content-Range` can describe.
    satisfiable.first().map(|range| *range.start()..range.end() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_clamped_unsatisfiable_or_ignored() {
        for (header, range) in [("bytes=2-4", 2..5), ("bytes=2-", 2..10), ("bytes=-3", 7..10), ("bytes=-30", 0..10)] {
            assert_eq!(parse(header, 10), Some(range), "{header}");
        }
        for header in ["bytes=9-18446744073709551615", "bytes=9-99999999999999999999999", "Bytes=9-"] {
            assert_eq!(parse(header, 10), Some(9..10), "{header}");
        }
        for header in ["bytes=10-", "bytes=11-12", "bytes=-0"] {
            assert!(parse(header, 10).unwrap().is_empty(), "{header}");
        }
        for header in ["bytes=4-2", "bytes=0-1,3-4", "bytes=-", "bytes=+1-2", "lines=1-2"] {
            assert_eq!(parse(header, 10), None, "{header}");
        }
        assert_eq!(parse("bytes=-3", 0), None);
    }

    #[test]
    fn content_range_describes_the_part_or_the_size() {
        let described =
            |range: &str| ByteRange::requested(Some(range.as_bytes()), [], "\"a\"", 10).unwrap().content_range;
        assert_eq!(described("bytes=2-4"), "bytes 2-4/10");
        assert_eq!(described("bytes=11-"), "bytes */10");
    }
}
