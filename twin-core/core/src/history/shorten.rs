//! Shortening of a change that is too large for a twin's history.

use super::{HistoryEntry, SectionDiff};
use crate::limits::{HISTORY_SHORT_NAMES_BYTES_MAX, HISTORY_SHORT_VALUES_BYTES_MAX};
use crate::rows::encode;
use crate::value::{Members, Value};

impl HistoryEntry {
    /// Shortens the entry. In each section, keeps the values of the smallest top-level properties, and only the names
    /// of the other properties.
    pub(super) fn shorten(&mut self) {
        self.tags.iter_mut().chain(&mut self.desired).for_each(SectionDiff::shorten);
    }
}

impl SectionDiff {
    fn shorten(&mut self) {
        let (Value::Object(patch), Value::Object(before)) = (&mut self.patch, &mut self.before) else { return };
        let bytes_in = |members: &Members, key: &str| encode(&(key, members.get(key))).len();
        let mut by_size: Vec<(usize, Box<str>)> =
            patch.keys().map(|key| (bytes_in(patch, key) + bytes_in(before, key), key.clone())).collect();
        by_size.sort_unstable();

        let mut values_bytes = 0;
        let mut omitted = Vec::new();
        for (bytes, key) in by_size {
            values_bytes += bytes;
            if values_bytes > HISTORY_SHORT_VALUES_BYTES_MAX {
                patch.remove(&key);
                before.remove(&key);
                omitted.push(key);
            }
        }
        if omitted.is_empty() {
            return;
        }

        omitted.sort_unstable();
        let mut room = HISTORY_SHORT_NAMES_BYTES_MAX;
        // A name's length prefix takes up to two bytes.
        omitted.retain(|key| room.checked_sub(key.len() + 2).inspect(|left| room = *left).is_some());
        self.omitted = Some(omitted);
    }
}
