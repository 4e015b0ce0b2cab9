//! The quota for contents. An upload reserves its size before it writes a byte.
//!
//! The receiving node holds a reservation for the whole upload. The leader holds another reservation while the other
//! nodes fetch the file.

use twin_core::content::ContentId;

use crate::error::ContentError;
use crate::feature::Contents;
use crate::limits::CONTENTS_MAX;

/// The reservations for one content on this node. A retried upload shares its reserved quota with the attempt that it
/// replaces.
#[derive(Default)]
pub(crate) struct Reserved {
    holders: usize,
    /// Set if an upload has created the file and the leader has not asked this node to store it. The leader has not
    /// counted such a file towards a majority, so it is safe to delete.
    is_file_unclaimed: bool,
}

/// A reserved share of the quota, which is released on drop.
pub(crate) struct Reservation {
    contents: Contents,
    key: (ContentId, u64),
}

impl Contents {
    /// This node's quota for all contents together, in bytes.
    pub fn quota_bytes(&self) -> Result<u64, ContentError> {
        Ok(self.files.quota_bytes()?)
    }

    /// Reserves quota for a new content. Refuses the content if adding it to the committed contents and the uploads in
    /// progress would exceed a limit.
    pub(crate) fn reserve(&self, id: ContentId, size_bytes: u64) -> Result<Reservation, ContentError> {
        let key = (id, size_bytes);
        let mut reservations = self.state.reservations.lock();
        if !reservations.contains_key(&key) {
            let mut pending = Vec::new();
            for (other, size_bytes) in reservations.keys() {
                pending.extend(self.info(*other)?.is_none().then_some(*size_bytes));
            }
            self.check_quota(id, size_bytes, &pending)?;
        }
        reservations.entry(key).or_default().holders += 1;
        Ok(Reservation { contents: self.clone(), key })
    }

    /// Refuses a new content if adding it to the committed contents and the `pending` uploads would exceed the size or
    /// count limit.
    pub(crate) fn check_quota(&self, id: ContentId, size_bytes: u64, pending: &[u64]) -> Result<(), ContentError> {
        let totals = self.totals()?;
        let quota = self.quota_bytes()?;
        let used = totals.size_bytes + pending.iter().sum::<u64>();
        if self.info(id)?.is_some_and(|known| known.size_bytes == size_bytes) {
            Ok(())
        } else if totals.count + pending.len() as u64 >= CONTENTS_MAX {
            Err(ContentError::Full(format!(
                "the limit of {CONTENTS_MAX} content files is reached; delete unused ones with `twinctl content delete`"
            )))
        } else if used.saturating_add(size_bytes) > quota {
            let running = if pending.is_empty() { "" } else { " or reserved by uploads in progress" };
            Err(ContentError::Full(format!(
                "the file has {size_bytes} bytes, and {used} bytes of the quota of {quota} are used{running}; delete \
                 content files, or raise --content-max"
            )))
        } else {
            Ok(())
        }
    }

    /// Marks a file as claimed before it is reported to the leader as stored, so that a refused upload does not delete
    /// it.
    pub(crate) fn claim_file(&self, id: ContentId, size_bytes: u64) {
        if let Some(reserved) = self.state.reservations.lock().get_mut(&(id, size_bytes)) {
            reserved.is_file_unclaimed = false;
        }
    }
}

impl Reservation {
    /// Notes that the upload is about to rename its partial file to the final name.
    pub(crate) fn expect_file(&self) {
        if let Some(reserved) = self.contents.state.reservations.lock().get_mut(&self.key) {
            reserved.is_file_unclaimed |= !self.contents.files.has(self.key.0);
        }
    }

    /// Deletes the file of an upload that the leader has refused, unless the file is claimed (see `claim_file`) or has
    /// a row. Does blocking I/O.
    pub(crate) fn discard_file(&self) {
        let reservations = self.contents.state.reservations.lock();
        if reservations[&self.key].is_file_unclaimed && matches!(self.contents.info(self.key.0), Ok(None)) {
            // If the removal fails, the file is an orphan, which a later repair deletes.
            let _ = self.contents.files.remove(self.key.0);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.contents.state.reservations.lock().retain(|key, reserved| {
            reserved.holders -= usize::from(*key == self.key);
            reserved.holders > 0
        });
    }
}
