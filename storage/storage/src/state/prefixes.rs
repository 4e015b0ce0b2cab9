//! Maps groups to the key prefixes of their rows in the state file.
//!
//! A row's key on disk begins with a four-byte prefix, usually its group's number. If a group is recreated while its
//! old rows are still being deleted, the new rows get another prefix. The rows of a snapshot also get a new prefix,
//! because a snapshot is installed in parts.
//!
//! **Invariant:** a prefix either belongs to one group, or is a *leftover*, whose rows are never read and are deleted
//! in batches. So a node never finds a half-installed or half-deleted group at startup.

use std::collections::{BTreeMap, BTreeSet};

use redb::{Database, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TableError, WriteTransaction};

use super::checkpoint::group_range;
use super::tables::{GROUPS, rows};
use crate::families::Family;
use crate::limits::LEFTOVER_ROWS_DELETED;

/// Maps a group's number to its key prefix, if the two differ.
const PREFIXES: TableDefinition<'static, u32, u32> = TableDefinition::new("group_prefixes");
/// The prefixes whose rows are to be deleted.
const LEFTOVERS: TableDefinition<'static, u32, ()> = TableDefinition::new("leftover_prefixes");
/// Groups whose state is dropped, but whose log may still exist.
const DROPPED: TableDefinition<'static, u32, ()> = TableDefinition::new("dropped_groups");

/// Start of the range of prefixes for groups that cannot use their own number as their prefix.
const FIRST_OTHER: u32 = 1 << 31;

/// The key prefixes that are in use in the file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupKeyPrefixes {
    /// The prefixes of groups whose rows are not under their own number.
    moved: BTreeMap<u32, u32>,
    leftovers: BTreeSet<u32>,
}

impl GroupKeyPrefixes {
    /// Reads the prefixes in use. The tables may be missing.
    pub(crate) fn load(database: &Database) -> Result<Self, redb::Error> {
        let read = database.begin_read()?;
        let moved = read_all(&read, PREFIXES)?.into_iter().collect();
        let leftovers = read_all(&read, LEFTOVERS)?.into_iter().map(|(number, ())| number).collect();
        Ok(Self { moved, leftovers })
    }

    /// Returns a group's prefix. A group that is recreated before its old rows are deleted is assigned a new prefix.
    pub(crate) fn of(&mut self, group: u32) -> u32 {
        if let Some(number) = self.moved.get(&group) {
            return *number;
        }
        if !self.leftovers.contains(&group) {
            return group;
        }
        let number = self.unused().unwrap_or(group);
        self.moved.insert(group, number);
        number
    }

    fn unused(&self) -> Option<u32> {
        let used = |number: &u32| self.leftovers.contains(number) || self.moved.values().any(|moved| moved == number);
        (FIRST_OTHER..=u32::MAX).find(|number| !used(number))
    }

    /// Allocates an unused prefix, which counts as a leftover until `Self::replaced` assigns it to a group.
    pub(super) fn spare(&mut self) -> Option<u32> {
        let number = self.unused()?;
        self.leftovers.insert(number);
        Some(number)
    }

    /// Assigns the prefix to the group, and makes the group's previous prefix a leftover.
    pub(super) fn replaced(&mut self, group: u32, number: u32) {
        self.dropped(group);
        self.leftovers.remove(&number);
        self.moved.insert(group, number);
    }

    /// Returns the next leftover prefix whose rows are to be deleted, if any.
    pub(super) fn next_leftover(&self) -> Option<u32> {
        self.leftovers.first().copied()
    }

    /// Forgets a leftover prefix whose rows are all deleted.
    pub(super) fn leftover_gone(&mut self, number: u32) {
        self.leftovers.remove(&number);
    }

    /// Makes the group's prefix a leftover.
    pub(super) fn dropped(&mut self, group: u32) {
        let number = self.moved.remove(&group).unwrap_or(group);
        self.leftovers.insert(number);
    }
}

fn read_all<V>(read: &ReadTransaction, table: TableDefinition<'static, u32, V>) -> Result<Vec<(u32, V)>, redb::Error>
where
    V: for<'a> redb::Value<SelfType<'a> = V> + 'static,
{
    let table = match read.open_table(table) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
        Err(other) => return Err(other.into()),
    };
    table
        .iter()?
        .map(|row| {
            let (key, value) = row?;
            Ok((key.value(), value.value()))
        })
        .collect()
}

/// Records a group's prefix, in the transaction that writes its rows.
pub(super) fn put_prefix(write: &WriteTransaction, group: u32, number: u32) -> Result<(), redb::Error> {
    let mut prefixes = write.open_table(PREFIXES)?;
    if number == group {
        prefixes.remove(group)?;
    } else {
        prefixes.insert(group, number)?;
    }
    Ok(())
}

/// Records a prefix as a leftover, so that its rows are deleted even after a restart.
pub(super) fn put_leftover(write: &WriteTransaction, number: u32) -> Result<(), redb::Error> {
    write.open_table(LEFTOVERS)?.insert(number, ())?;
    Ok(())
}

/// Assigns the leftover prefix `number` to a group, and makes its previous prefix `before` a leftover.
pub(super) fn replace_prefix(
    write: &WriteTransaction,
    group: u32,
    before: u32,
    number: u32,
) -> Result<(), redb::Error> {
    write.open_table(LEFTOVERS)?.remove(number)?;
    put_leftover(write, before)?;
    put_prefix(write, group, number)
}

/// Atomically drops a group's state by making its prefix a leftover. Its log must be dropped next.
pub(super) fn drop_group(write: &WriteTransaction, group: u32, number: u32) -> Result<(), redb::Error> {
    write.open_table(DROPPED)?.insert(group, ())?;
    write.open_table(GROUPS)?.remove(group)?;
    put_leftover(write, number)?;
    put_prefix(write, group, group)
}

/// The groups that were being dropped when the node stopped.
pub(crate) fn dropped_groups(database: &Database) -> Result<Vec<u32>, redb::Error> {
    Ok(read_all(&database.begin_read()?, DROPPED)?.into_iter().map(|(group, ())| group).collect())
}

/// Finishes dropping a group, once its log is deleted too.
pub(crate) fn end_drop(database: &Database, group: u32) -> Result<(), redb::Error> {
    let mut write = database.begin_write()?;
    write.set_quick_repair(true);
    write.open_table(DROPPED)?.remove(group)?;
    write.commit()?;
    Ok(())
}

/// Deletes a batch of the rows under a leftover prefix. Returns true if no such rows remain.
pub(super) fn delete_leftover(write: &WriteTransaction, number: u32) -> Result<bool, redb::Error> {
    let range = group_range(number);
    let mut left = LEFTOVER_ROWS_DELETED;
    for family in Family::ALL {
        let mut table = write.open_table(rows(family))?;
        let of_number = table.range(range.start.as_slice()..range.end.as_slice())?;
        let keys = of_number.take(left).map(|row| Ok(row?.0.value().to_vec())).collect::<Result<Vec<_>, redb::Error>>();
        let keys = keys?;
        for key in &keys {
            table.remove(key.as_slice())?;
        }
        left -= keys.len();
        if left == 0 {
            return Ok(false);
        }
    }
    write.open_table(LEFTOVERS)?.remove(number)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recreated_group_shares_no_prefix_with_its_leftover_rows() {
        let mut prefixes = GroupKeyPrefixes::default();
        assert_eq!(prefixes.of(3), 3);
        prefixes.dropped(3);
        let second = prefixes.of(3);
        assert_eq!((second, prefixes.of(3)), (FIRST_OTHER, FIRST_OTHER));
        prefixes.dropped(3);
        assert_eq!(prefixes.of(3), FIRST_OTHER + 1);
        prefixes.dropped(3);
        prefixes.leftover_gone(3);
        assert_eq!(prefixes.of(3), 3, "its own number is free again");
        assert_eq!(prefixes.of(4), 4);
    }
}
