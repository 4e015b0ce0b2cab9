//! Under which numbers the file holds the groups' rows.
//!
//! A row's key on disk begins with four bytes: usually the number of its group. What was there under this number before may still be on its
//! way out when the group begins anew; the new rows then get another number, as do those of a snapshot that is installed in parts.
//!
//! **Invariant:** a number is either that of one group, or a leftover, whose rows nobody reads and which are deleted in parts. So there is
//! never a moment at which a start would find half of what belongs together.

use std::collections::{BTreeMap, BTreeSet};

use redb::{Database, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TableError, WriteTransaction};

use super::checkpoint::group_range;
use super::tables::{GROUPS, rows};
use crate::families::Family;
use crate::limits::LEFTOVER_ROWS_DELETED;
use crate::open::{FORMAT_CELLS, raise_format};

/// Group -> the number that its rows have, where that is not the group's own.
const PREFIXES: TableDefinition<'static, u32, u32> = TableDefinition::new("group_prefixes");
/// Numbers whose rows are of no use any more.
const LEFTOVERS: TableDefinition<'static, u32, ()> = TableDefinition::new("leftover_prefixes");
/// Groups without a state of which there may be something in the log.
const DROPPED: TableDefinition<'static, u32, ()> = TableDefinition::new("dropped_groups");

/// The first number that is no group's own.
const FIRST_OTHER: u32 = 1 << 31;

/// Numbers under which the groups' rows stand in the file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupKeyPrefixes {
    /// The prefixes of groups whose rows are not under their own number.
    moved: BTreeMap<u32, u32>,
    leftovers: BTreeSet<u32>,
}

impl GroupKeyPrefixes {
    /// Reads which numbers are in use; files of earlier releases have no such tables.
    pub(crate) fn load(database: &Database) -> Result<Self, redb::Error> {
        let read = database.begin_read()?;
        let moved = read_all(&read, PREFIXES)?.into_iter().collect();
        let leftovers = read_all(&read, LEFTOVERS)?.into_iter().map(|(number, ())| number).collect();
        Ok(Self { moved, leftovers })
    }

    /// The number for a group's rows. A group that begins anew before its old rows are gone gets another one.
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

    /// A number without rows, which is a leftover until it has [replaced](Self::replaced) that of a group.
    pub(super) fn spare(&mut self) -> Option<u32> {
        let number = self.unused()?;
        self.leftovers.insert(number);
        Some(number)
    }

    /// The group's rows are under this number now, and those that it had are of no use any more.
    pub(super) fn replaced(&mut self, group: u32, number: u32) {
        self.dropped(group);
        self.leftovers.remove(&number);
        self.moved.insert(group, number);
    }

    /// A number whose rows are to be deleted.
    pub(super) fn next_leftover(&self) -> Option<u32> {
        self.leftovers.first().copied()
    }

    /// Forgets a number whose rows are gone.
    pub(super) fn leftover_gone(&mut self, number: u32) {
        self.leftovers.remove(&number);
    }

    /// The group's rows are of no use any more.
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

/// Writes where the group's rows are, with the rows.
pub(super) fn put_prefix(write: &WriteTransaction, group: u32, number: u32) -> Result<(), redb::Error> {
    let mut prefixes = write.open_table(PREFIXES)?;
    if number == group {
        prefixes.remove(group)?;
        return Ok(());
    }
    prefixes.insert(group, number)?;
    // An earlier release would not find them.
    raise_format(write, FORMAT_CELLS)
}

/// Lists a number whose rows a start is to delete.
pub(super) fn put_leftover(write: &WriteTransaction, number: u32) -> Result<(), redb::Error> {
    write.open_table(LEFTOVERS)?.insert(number, ())?;
    Ok(())
}

/// Gives a group the rows of a leftover, and makes a leftover of those that it had.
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

/// Takes the group's state away, in one go: its rows are a leftover from here on. The log is to follow.
pub(super) fn drop_group(write: &WriteTransaction, group: u32, number: u32) -> Result<(), redb::Error> {
    write.open_table(DROPPED)?.insert(group, ())?;
    write.open_table(GROUPS)?.remove(group)?;
    put_leftover(write, number)?;
    put_prefix(write, group, group)
}

/// Groups that were being dropped when the node ended.
pub(crate) fn dropped_groups(database: &Database) -> Result<Vec<u32>, redb::Error> {
    Ok(read_all(&database.begin_read()?, DROPPED)?.into_iter().map(|(group, ())| group).collect())
}

/// Finishes dropping a group, once nothing is left of it in the log either.
pub(crate) fn end_drop(database: &Database, group: u32) -> Result<(), redb::Error> {
    let mut write = database.begin_write()?;
    write.set_quick_repair(true);
    write.open_table(DROPPED)?.remove(group)?;
    write.commit()?;
    Ok(())
}

/// Deletes some rows of a leftover; says whether that were the last.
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
    fn a_group_that_begins_anew_shares_no_number_with_what_is_left_of_it() {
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
