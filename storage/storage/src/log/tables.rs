//! The tables of `log.redb`.
//!
//! - `groups`: group (four bytes, big-endian) and kind -> record. Kinds: 1 vote, 2 committed id, 3 purged id. Only a
//!   restore writes these starting points; everything later is in the journal.
//! - `journal`: a row that records that the journal was created, so that a lost journal is not silently recreated.
//! - `journal_durable`: the journal's last durable frame at the last shutdown, so that an older journal is detected.

use std::collections::BTreeMap;

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, TableError};

use super::journal::LogMetadata;
use crate::codec;
use crate::consensus::{LogId, ReplicaId, Vote};

const GROUPS: TableDefinition<'static, &[u8; 5], &[u8]> = TableDefinition::new("groups");
const JOURNAL: TableDefinition<'static, &str, u32> = TableDefinition::new("journal");
/// The key and value of the row in `JOURNAL` which records that the journal was created.
const MADE: (&str, u32) = ("made", 1);
/// Maps [`STOPPED`] to the number of the journal's last durable frame. Created by the first shutdown. A release that
/// does not know the table leaves the number unchanged, so the number remains a valid lower bound.
const JOURNAL_DURABLE: TableDefinition<'static, &str, u64> = TableDefinition::new("journal_durable");
/// Key of the only row in `JOURNAL_DURABLE`.
const STOPPED: &str = "stopped";

const KIND_VOTE: u8 = 1;
const KIND_COMMITTED: u8 = 2;
const KIND_PURGED: u8 = 3;

fn group_key(group: u32, kind: u8) -> [u8; 5] {
    let [a, b, c, d] = group.to_be_bytes();
    [a, b, c, d, kind]
}

/// Creates the tables of a new file.
pub(crate) fn make_tables(write: &redb::WriteTransaction) -> Result<(), redb::Error> {
    write.open_table(GROUPS)?;
    write.open_table(JOURNAL)?;
    Ok(())
}

/// Writes the starting point of an empty log that continues after `applied`, with a vote for `replica` in that entry's
/// term.
pub(crate) fn put_starting_point(
    write: &redb::WriteTransaction,
    group: u32,
    applied: LogId,
    replica: ReplicaId,
) -> Result<(), redb::Error> {
    let encode =
        |record: Result<Vec<u8>, codec::CodecError>| record.map_err(|error| redb::Error::Corrupted(error.to_string()));
    let mut groups = write.open_table(GROUPS)?;
    let vote = Vote::new_committed(*applied.leader_id, replica);
    groups.insert(&group_key(group, KIND_VOTE), encode(codec::encode(&Some(vote), 0))?.as_slice())?;
    groups.insert(&group_key(group, KIND_COMMITTED), encode(codec::encode(&Some(applied), 0))?.as_slice())?;
    groups.insert(&group_key(group, KIND_PURGED), encode(codec::encode(&Some(applied), 0))?.as_slice())?;
    Ok(())
}

/// Reads the starting points of a restored node's logs.
pub(super) fn starting_points(database: &Database) -> Result<BTreeMap<u32, LogMetadata>, redb::Error> {
    let read = database.begin_read()?;
    let mut groups: BTreeMap<u32, LogMetadata> = BTreeMap::new();
    for row in read.open_table(GROUPS)?.iter()? {
        let (key, value) = row?;
        let [a, b, c, d, kind] = *key.value();
        let group = groups.entry(u32::from_be_bytes([a, b, c, d])).or_default();
        match kind {
            KIND_VOTE => group.vote = decode(value.value())?,
            KIND_COMMITTED => group.committed = decode(value.value())?,
            KIND_PURGED => group.purged = decode(value.value())?,
            other => return Err(redb::Error::Corrupted(format!("unknown kind {other} of Raft log metadata"))),
        }
        group.first = group.purged.map_or(0, |purged| purged.index.saturating_add(1));
        group.next = group.first;
    }
    Ok(groups)
}

/// Whether the journal is recorded as created.
pub(super) fn has_journal(database: &Database) -> Result<bool, redb::Error> {
    let read = database.begin_read()?;
    let made = read.open_table(JOURNAL)?.get(MADE.0)?.is_some();
    Ok(made)
}

/// Durably records that the journal was created.
pub(super) fn journal_made(database: &Database) -> Result<(), redb::Error> {
    let mut write = database.begin_write()?;
    write.set_quick_repair(true);
    write.open_table(JOURNAL)?.insert(MADE.0, MADE.1)?;
    write.commit()?;
    Ok(())
}

/// Records the journal's last durable frame at shutdown.
pub(super) fn put_journal_durable(database: &Database, frame: u64) -> Result<(), redb::Error> {
    let mut write = database.begin_write()?;
    write.set_quick_repair(true);
    write.open_table(JOURNAL_DURABLE)?.insert(STOPPED, frame)?;
    write.commit()?;
    Ok(())
}

/// The journal's last durable frame at the last shutdown; 0 if unknown.
pub(crate) fn journal_durable(database: &Database) -> Result<u64, redb::Error> {
    match database.begin_read()?.open_table(JOURNAL_DURABLE) {
        Ok(table) => Ok(table.get(STOPPED)?.map_or(0, |row| row.value())),
        Err(TableError::TableDoesNotExist(_)) => Ok(0),
        Err(other) => Err(other.into()),
    }
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, redb::Error> {
    codec::decode(bytes).map_err(|error| redb::Error::Corrupted(format!("unreadable log record: {error}")))
}
