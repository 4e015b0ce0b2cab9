//! Reads several values of a stored section in one walk over its members.

use std::cmp::Ordering;

use smallvec::SmallVec;

use super::ViewError;
use super::fields::{Scalar, scalar_at};
use super::stored::{StoredSection, compare_keys};
use crate::msgpack::MsgpackReader;
use crate::path::Path;

/// A reader of a stored section. It caches the offsets of the top-level members that it has scanned, so that later
/// lookups can jump to them.
#[derive(Debug)]
pub struct SectionWalk<'a> {
    section: StoredSection<'a>,
    /// The section's bytes, starting at the root's first member.
    members: &'a [u8],
    count: usize,
    /// The offsets in `members` of the members reached so far.
    starts: SmallVec<u32, 24>,
}

impl<'a> SectionWalk<'a> {
    pub(super) fn new(section: StoredSection<'a>) -> Result<Self, ViewError> {
        let (reader, _, count) = section.enter_root()?;
        Ok(Self { section, members: reader.rest(), count, starts: SmallVec::from([0]) })
    }

    /// The value at a path, as [`StoredTwin::scalar`](super::StoredTwin::scalar) gives it.
    pub fn scalar(&mut self, at: &Path) -> Result<Option<Scalar<'a>>, ViewError> {
        let Some((wanted, below)) = at.keys().split_first() else { return Ok(Some(Scalar::Other)) };
        let members = self.members;
        let reader_at = |start: u32| MsgpackReader::new(&members[start as usize..]);
        let is_reached = |start: &u32| reader_at(*start).text().is_ok_and(|key| compare_keys(key, wanted).is_le());
        let first = self.starts[1..].partition_point(is_reached);
        let mut reader = reader_at(self.starts[first]);
        for index in first..self.count {
            if index == self.starts.len() {
                self.starts.push((members.len() - reader.rest().len()) as u32);
            }
            match compare_keys(reader.text()?, wanted) {
                Ordering::Less => reader.raw()?,
                Ordering::Equal => return scalar_at(&StoredSection { root: reader, ..self.section }, below),
                Ordering::Greater => break,
            };
        }
        Ok(None)
    }
}
