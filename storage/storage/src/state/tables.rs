//! The tables of `state.redb`: one per family, `groups` with each group's checkpoint metadata, and `journal` with the
//! journal's last durable frame.

use std::collections::BTreeMap;

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, TableError};
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::consensus::{LogId, StoredMembership};
use crate::entry::ChainLink;
use crate::families::Family;

/// A family's table. The key is the group prefix (four bytes, big-endian) followed by the row's key; the value is
/// encoded by the owner of the row type.
pub(crate) type RowTable = TableDefinition<'static, &'static [u8], &'static [u8]>;

/// Maps a group's number to its encoded [`CheckpointMetadata`].
pub(super) const GROUPS: TableDefinition<'static, u32, &[u8]> = TableDefinition::new("groups");

/// Maps [`DURABLE`] to the number of the journal's last durable frame when the row was written. The table is missing
/// until the first checkpoint.
const JOURNAL: TableDefinition<'static, &str, u64> = TableDefinition::new("journal");
/// Key of the only row in `JOURNAL`.
const DURABLE: &str = "durable";

pub(crate) const fn rows(family: Family) -> RowTable {
    TableDefinition::new(family.table_name())
}

/// The log position, membership and chain link that a group's checkpoint or snapshot covers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct CheckpointMetadata {
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    /// The last applied link of the chain. Without it, a restarted replica could apply an entry that the other replicas
    /// refuse.
    pub(crate) chain: ChainLink,
}

/// A row's key on disk: the group prefix, then the key.
pub(super) fn row_key(group: u32, key: &[u8]) -> Vec<u8> {
    let mut whole = Vec::with_capacity(4 + key.len());
    put_row_key(&mut whole, group, key);
    whole
}

/// Replaces the contents of the reusable buffer `whole` with a row's on-disk key.
pub(crate) fn put_row_key(whole: &mut Vec<u8>, group: u32, key: &[u8]) {
    whole.clear();
    whole.extend_from_slice(&group.to_be_bytes());
    whole.extend_from_slice(key);
}

/// Writes a group's checkpoint metadata.
pub(crate) fn put_covered(
    write: &redb::WriteTransaction,
    group: u32,
    covered: &CheckpointMetadata,
) -> Result<(), redb::Error> {
    write.open_table(GROUPS)?.insert(group, encode(covered)?.as_slice())?;
    Ok(())
}

/// Records the journal's last durable frame.
pub(super) fn put_journal_durable(write: &redb::WriteTransaction, frame: u64) -> Result<(), redb::Error> {
    write.open_table(JOURNAL)?.insert(DURABLE, frame)?;
    Ok(())
}

/// The journal's last durable frame as recorded in the state file; 0 if unknown.
pub(crate) fn journal_durable(database: &Database) -> Result<u64, redb::Error> {
    match database.begin_read()?.open_table(JOURNAL) {
        Ok(table) => Ok(table.get(DURABLE)?.map_or(0, |row| row.value())),
        Err(TableError::TableDoesNotExist(_)) => Ok(0),
        Err(other) => Err(other.into()),
    }
}

/// Creates the tables of a new file.
pub(crate) fn make_tables(write: &redb::WriteTransaction) -> Result<(), redb::Error> {
    write.open_table(GROUPS)?;
    write.open_table(JOURNAL)?;
    for family in Family::ALL {
        write.open_table(rows(family))?;
    }
    Ok(())
}

/// Reads the checkpoint metadata of every group.
pub(crate) fn load(database: &Database) -> Result<BTreeMap<u32, CheckpointMetadata>, redb::Error> {
    let read = database.begin_read()?;
    let table = read.open_table(GROUPS)?;
    table
        .iter()?
        .map(|row| {
            let (group, covered) = row?;
            Ok((group.value(), decode(covered.value())?))
        })
        .collect()
}

pub(crate) fn encode(covered: &CheckpointMetadata) -> Result<Vec<u8>, redb::Error> {
    codec::encode(covered, 256).map_err(|error| redb::Error::Corrupted(error.to_string()))
}

pub(crate) fn decode(bytes: &[u8]) -> Result<CheckpointMetadata, redb::Error> {
    codec::decode(bytes)
        .map_err(|error| redb::Error::Corrupted(format!("unreadable checkpoint metadata of a Raft group: {error}")))
}
