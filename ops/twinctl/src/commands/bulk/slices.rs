//! Splits the items of a file into slices, each of which fits into one request.

use std::io::{self, BufRead};

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use twin_client::BatchLine;
use twin_client::limits::{BATCH_BYTES_MAX, BATCH_UPDATES_MAX};

use super::items::{BulkItemReader, FilePosition};
use super::run::ApplyRunId;

/// An item of the file for which the node has not yet returned a result.
pub(super) struct PendingBulkItem {
    pub(super) place: FilePosition,
    text: Vec<u8>,
    /// The twin's id. Empty if the item has none, in which case the node reports the error.
    pub(super) id: String,
    /// The idempotency key that `twinctl` adds when it sends the item. It is not part of the file.
    pub(super) key: Option<String>,
}

impl PendingBulkItem {
    /// The item as it is sent, with its idempotency key.
    pub(super) fn line(&self) -> BatchLine<'_> {
        BatchLine { json: &self.text, key: self.key.as_deref() }
    }

    /// Parses the item as it is in the file.
    pub(super) fn json(&self) -> serde_json::Result<serde_json::Value> {
        serde_json::from_slice(&self.text)
    }

    #[cfg(test)]
    pub(super) fn of(id: &str) -> Self {
        Self { place: FilePosition::default(), text: Vec::new(), id: id.to_owned(), key: None }
    }
}

/// The fields that are read from an item of the file.
#[derive(Default, Deserialize)]
#[serde(default)]
#[allow(clippy::struct_excessive_bools, reason = "which members there are")]
struct BulkItemFields {
    #[serde(alias = "deviceId", alias = "thingName")]
    id: Option<String>,
    end: Option<bool>,
    #[serde(rename = "ifMatch", deserialize_with = "is_there")]
    has_condition: bool,
    #[serde(rename = "idempotencyKey", deserialize_with = "is_there")]
    has_key: bool,
    /// Whether the item has an `etag`, as export records and twins returned by the API do.
    #[serde(rename = "etag", deserialize_with = "is_there")]
    has_etag: bool,
    /// Whether the item has an `incarnation`, as only twins returned by Twinmesh do.
    #[serde(rename = "incarnation", deserialize_with = "is_there")]
    is_shown: bool,
    /// Whether the item has `properties` or `state`, as API responses for twins and shadows do, but export records do
    /// not.
    #[serde(alias = "state", deserialize_with = "is_there")]
    properties: bool,
    /// The number of twins stated in the last line of an export.
    twins: u64,
}

/// Deserializes any value as `true`, to note that the member is present.
fn is_there<'de, D: Deserializer<'de>>(member: D) -> Result<bool, D::Error> {
    IgnoredAny::deserialize(member).map(|_| true)
}

/// Reads a file in slices, each of which fits into one request.
pub(super) struct BulkBatchReader<R> {
    pub(super) items: BulkItemReader<R>,
    /// Provides the idempotency keys of conditional items.
    run: Option<ApplyRunId>,
    /// The number of export records since the last end marker.
    exported: u64,
    /// The number of twins that are missing from the file, according to the counts in its end markers.
    missing: u64,
}

impl<R: BufRead> BulkBatchReader<R> {
    pub(super) fn of(reader: R, run: Option<ApplyRunId>) -> io::Result<Self> {
        Ok(Self { items: BulkItemReader::of(reader)?, run, exported: 0, missing: 0 })
    }

    /// Returns the next slice, and the read error that ended it, if any. The slice is empty at the end of the file.
    pub(super) fn next(&mut self) -> (Vec<PendingBulkItem>, Option<io::Error>) {
        let mut slice = Vec::new();
        let mut slice_bytes = 0;
        while slice.len() < BATCH_UPDATES_MAX && slice_bytes < BATCH_BYTES_MAX {
            let (place, text) = match self.items.next() {
                Ok(Some(item)) => item,
                Ok(None) => break,
                Err(error) => {
                    let line = self.items.place().line;
                    return (slice, Some(io::Error::new(error.kind(), format!("line {line}: {error}"))));
                }
            };

            // A malformed item is sent anyway, and the node reports its error.
            let seen: BulkItemFields = serde_json::from_slice(&text).unwrap_or_default();
            let BulkItemFields { id, end, has_condition, has_key, has_etag, is_shown, properties, twins } = seen;
            if end == Some(true) {
                self.missing += twins.saturating_sub(std::mem::take(&mut self.exported));
                continue;
            }

            self.exported += u64::from(has_etag && !properties);
            let has_condition = has_condition || (has_etag && is_shown);
            slice_bytes += text.len();
            let key = self.run.filter(|_| has_condition && !has_key).map(|run| run.key_of(place.at));
            slice.push(PendingBulkItem { place, text, id: id.unwrap_or_default(), key });
        }
        (slice, None)
    }

    /// Returns a warning if the file is an incomplete export.
    pub(super) fn lacks(&self) -> Option<String> {
        if self.missing > 0 {
            let missing = self.missing;
            return Some(format!(
                "{missing} twins of the original export are missing (expected if this is the remainder of a longer file)"
            ));
        }
        let is_cut = self.exported > 0;
        is_cut.then(|| {
            "the export has no end marker, so twins may be missing; complete it with `twinctl twin export --resume`"
                .to_owned()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slices(text: &str, run: Option<ApplyRunId>) -> BulkBatchReader<&[u8]> {
        BulkBatchReader::of(text.as_bytes(), run).unwrap()
    }

    #[test]
    fn slices_record_line_numbers() {
        let text: String =
            (0..BATCH_UPDATES_MAX + 5).flat_map(|n| [format!("{{\"id\":\"t-{n}\"}}"), "\n\n".to_owned()]).collect();
        let mut slices = slices(&text, None);
        let (first, _) = slices.next();
        assert_eq!((first.len(), first[1].place.line, first[1].id.as_str()), (BATCH_UPDATES_MAX, 3, "t-1"));
        let (second, _) = slices.next();
        assert_eq!((second.len(), slices.items.bytes()), (5, text.len() as u64));
        assert!(slices.next().0.is_empty());

        let (last, _) = self::slices("{\"end\":true,\"twins\":1}\n{torn", None).next();
        assert_eq!((last.len(), last[0].place.line, &last[0].text[..]), (1, 2, &b"{torn\n"[..]));
    }

    #[test]
    fn incomplete_export_is_detected() {
        let lacks = |text: &str| {
            let mut slices = slices(text, None);
            slices.next();
            slices.lacks()
        };
        let (twin, end) = ("{\"id\":\"a\",\"etag\":\"1-1-1\"}\n", "{\"end\":true,\"twins\":2}\n");
        assert_eq!(lacks(&[twin, twin, end, twin, twin, end].concat()), None);
        assert_eq!(lacks("{\"id\":\"a\"}\n"), None, "written by hand");
        assert!(
            lacks(&[twin, end].concat())
                .is_some_and(|said| said.contains("1 twins of the original export are missing"))
        );
        assert!(lacks(&[twin, end, twin].concat()).is_some());
        assert!(lacks(twin).is_some_and(|said| said.contains("--resume")));
    }

    #[test]
    fn a_line_that_is_too_long_is_named_by_its_number_and_a_byte_order_mark_is_skipped() {
        let long = "x".repeat(crate::limits::BULK_LINE_BYTES_MAX as usize + 1);
        let (before, unread) = slices(&format!("\u{feff}{{\"id\":\"a\"}}\n\n{long}\n"), None).next();
        assert_eq!(before.len(), 1, "earlier items are kept");
        let refused = unread.map(|error| error.to_string());
        assert!(refused.as_ref().is_some_and(|said| said.starts_with("line 3: ")), "{refused:?}");
        let (slice, _) = slices("\u{feff}{\"id\":\"a\"}\n", None).next();
        assert_eq!((slice[0].id.as_str(), slice[0].text.as_slice()), ("a", &b"{\"id\":\"a\"}\n"[..]));
    }

    #[test]
    fn only_items_with_a_condition_and_without_a_key_are_given_one() {
        let text = "{\"id\":\"a\"}\n{\"id\":\"b\",\"ifMatch\":\"1-1-1\" }\r\n{\"id\":\"c\",\"ifMatch\":\"*\",\"idempotencyKey\":\"k\"}\n\
                    {\"id\":\"d\",\"ifMatch\":\"*\",\"idempotencyKey\":null}\n[\"e\",false,1]\n";
        let run = ApplyRunId::begin();
        let sent = |text: &str, run: Option<ApplyRunId>| {
            let mut body = Vec::new();
            for item in slices(text, run).next().0 {
                item.line().write(&mut body);
            }
            String::from_utf8(body).unwrap()
        };
        let keyed = format!("{{\"id\":\"b\",\"ifMatch\":\"1-1-1\" ,\"idempotencyKey\":\"{}\"}}\n", run.key_of(2));
        let lines: Vec<&str> = text.split_inclusive('\n').collect();
        assert_eq!(sent(text, Some(run)), [lines[0], &keyed, lines[2], lines[3], lines[4]].concat());
        assert_eq!(sent(text, None), text, "an import has no conditions");
        // Items that share a line get distinct idempotency keys.
        let array = "[{\"id\":\"a\",\"ifMatch\":\"*\"},{\"id\":\"a\",\"ifMatch\":\"*\"}]";
        let keys = [2, 27].map(|byte| run.key_of(byte));
        let with = |key: &String| format!("{{\"id\":\"a\",\"ifMatch\":\"*\",\"idempotencyKey\":\"{key}\"}}\n");
        assert_eq!(sent(array, Some(run)), keys.each_ref().map(with).concat());
    }
}
