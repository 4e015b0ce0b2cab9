//! Key layouts of automation's rows, and helpers that read the rows. Numbers are big-endian, so that keys sort
//! numerically.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use twin_automation::{Alarm, SiteTime};
use twin_cluster::rows::{decode, unreadable};
use twin_core::ids::{IdempotencyKey, SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_storage::families::{Family, RowType};
use twin_storage::{GroupReader, ScanPage};

pub(crate) const FAMILY: Family = Family::Automation;

/// The key of a row type that has only one row.
pub(crate) const fn single(row_type: &RowType) -> Bytes {
    Bytes::from_static(row_type.prefix)
}

/// The key of a site's single row of this type, or the key prefix if the site has several rows.
pub(crate) fn of_site(row_type: &RowType, site: &SiteId) -> Bytes {
    joined(row_type, site, &[])
}

/// The key of a wake-up: site, due time, twin.
pub(crate) fn wake_up(site: &SiteId, due: SiteTime, twin: &TwinId) -> Bytes {
    joined(&RowType::WAKE_UP, site, &[&due.0.to_be_bytes(), twin.as_str().as_bytes()])
}

pub(crate) fn parse_wake_up(key: &[u8]) -> Result<(SiteTime, TwinId), Refusal> {
    let parsed = after_site(key)
        .split_first_chunk()
        .and_then(|(due, twin)| Some((SiteTime(u64::from_be_bytes(*due)), twin_id(twin)?)));
    parsed.ok_or_else(|| malformed(key))
}

/// The key of an alarm: site, twin (empty for a site's own alarm), NUL, alarm number.
pub(crate) fn alarm(site: &SiteId, twin: Option<&TwinId>, alarm: &Alarm) -> Bytes {
    alarm_position(alarm_type(alarm.is_open()), site, twin, Some(alarm.number))
}

pub(crate) const fn alarm_type(is_open: bool) -> &'static RowType {
    if is_open { &RowType::OPEN_ALARM } else { &RowType::CLEARED_ALARM }
}

/// The key of an alarm. If `number` is `None`, the key prefix of the twin's alarms.
pub(crate) fn alarm_position(row_type: &RowType, site: &SiteId, twin: Option<&TwinId>, number: Option<u64>) -> Bytes {
    let twin = twin.map_or("", TwinId::as_str);
    let number = number.map(u64::to_be_bytes);
    joined(row_type, site, &[twin.as_bytes(), &[0], number.as_ref().map_or(&[], |number| &number[..])])
}

/// The twin in an alarm's key; `None` for an alarm of the site itself.
pub fn twin_of_alarm(key: &[u8]) -> Option<TwinId> {
    twin_id(after_site(key).split(|byte| *byte == 0).next()?)
}

/// The key of an edit: site, whether the edit was overruled, and its slot in the ring buffer for that outcome. If
/// `slot` is `None`, the key prefix of the ring buffer.
pub(crate) fn edit(site: &SiteId, is_overruled: bool, slot: Option<u64>) -> Bytes {
    let slot = slot.map(u64::to_be_bytes);
    joined(&RowType::SITE_EDIT, site, &[&[u8::from(is_overruled)], slot.as_ref().map_or(&[], |slot| &slot[..])])
}

/// The key of a series block: site, series, block number, twin. If `twin` is `None`, the key prefix of that block for
/// all twins. The block number precedes the twin so that new blocks are adjacent, and fill the database's pages
/// densely.
pub(crate) fn block(site: &SiteId, series: u64, block: u32, twin: Option<&TwinId>) -> Bytes {
    let twin = twin.map_or("", TwinId::as_str).as_bytes();
    joined(&RowType::SERIES_BLOCK, site, &[&series.to_be_bytes(), &block.to_be_bytes(), twin])
}

/// The parts of a block's key after its site.
pub(crate) struct BlockKey {
    pub(crate) series: u64,
    pub(crate) number: u32,
    pub(crate) twin: TwinId,
}

pub(crate) fn parse_block(key: &[u8]) -> Result<BlockKey, Refusal> {
    let parsed = after_site(key).split_first_chunk().and_then(|(series, rest)| {
        let (block, twin) = rest.split_first_chunk()?;
        // The stored key of a block from a twin's earlier incarnation may have a slash and the incarnation after
        // the twin id.
        let twin = twin_id(twin.split(|byte| *byte == b'/').next()?)?;
        Some(BlockKey { series: u64::from_be_bytes(*series), number: u32::from_be_bytes(*block), twin })
    });
    parsed.ok_or_else(|| malformed(key))
}

/// The key of a record entry: site, twin (empty for the site itself), NUL, the entry's time, alarm number, and a letter
/// for the kind of entry.
pub(crate) fn record(site: &SiteId, twin: Option<&TwinId>, (at, number): (WallTime, u64), kind: u8) -> Bytes {
    let owner = alarm_position(&RowType::RECORD, site, twin, None);
    [&owner[..], &at.get().max(0).to_be_bytes(), &number.to_be_bytes(), &[kind]].concat().into()
}

/// The time and the alarm's number in the key of a record's entry.
pub(crate) fn parse_record(key: &[u8]) -> (WallTime, u64) {
    let number = |from_end: usize| {
        key[key.len().saturating_sub(from_end)..].first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
    };
    (WallTime::new(number(17).cast_signed()), number(9))
}

/// The key of a queue's counters: site, sink.
pub(crate) fn queue(site: &SiteId, sink: u64) -> Bytes {
    joined(&RowType::QUEUE, site, &[&sink.to_be_bytes()])
}

pub(crate) fn sink_of_queue(key: &[u8]) -> Result<u64, Refusal> {
    after_site(key).try_into().map(u64::from_be_bytes).map_err(|_| malformed(key))
}

/// The prefix of a queue's items: site, sink.
pub(crate) fn items(site: &SiteId, sink: u64) -> Bytes {
    joined(&RowType::QUEUE_ITEM, site, &[&sink.to_be_bytes()])
}

/// The key of a queue item: site, sink, sequence number, and whether the item is an alarm. If `is_alarm` is `None`, a
/// key that sorts just before the item.
pub(crate) fn item(site: &SiteId, sink: u64, sequence: u64, is_alarm: Option<bool>) -> Bytes {
    let flag = is_alarm.map(u8::from);
    joined(&RowType::QUEUE_ITEM, site, &[&sink.to_be_bytes(), &sequence.to_be_bytes(), flag.as_slice()])
}

/// The parts of an item's key after its sink.
pub(crate) struct ItemKey {
    pub(crate) sequence: u64,
    pub(crate) is_alarm: bool,
}

pub(crate) fn parse_item(key: &[u8]) -> Result<ItemKey, Refusal> {
    let [sequence @ .., flag] = key.last_chunk::<9>().ok_or_else(|| malformed(key))?;
    Ok(ItemKey { sequence: u64::from_be_bytes(*sequence), is_alarm: *flag == 1 })
}

/// The key of a mailbox item or remote message: site, addressee (a twin or a site), NUL, sequence number. If `sequence`
/// is `None`, the key prefix of the addressee's mail.
pub(crate) fn mail(row_type: &RowType, site: &SiteId, addressee: &str, sequence: Option<u64>) -> Bytes {
    let sequence = sequence.map(u64::to_be_bytes);
    joined(row_type, site, &[addressee.as_bytes(), &[0], sequence.as_ref().map_or(&[], |sequence| &sequence[..])])
}

/// Parses the addressee and the sequence number from the key of a mailbox item or remote message.
pub(crate) fn parse_mail(key: &[u8]) -> Result<(&str, u64), Refusal> {
    let parsed = after_site(key).split_last_chunk::<8>().and_then(|(addressee, sequence)| {
        Some((std::str::from_utf8(addressee).ok()?.strip_suffix('\0')?, u64::from_be_bytes(*sequence)))
    });
    parsed.ok_or_else(|| malformed(key))
}

/// The key of a kept call: site, expiry time, twin, NUL, idempotency key. If `call` is `None`, the key prefix of all
/// calls that expire at that time.
pub(crate) fn kept_call(site: &SiteId, until: SiteTime, call: Option<(&TwinId, &IdempotencyKey)>) -> Bytes {
    let until = until.0.to_be_bytes();
    match call {
        Some((twin, key)) => {
            joined(&RowType::KEPT_CALL, site, &[&until, twin.as_str().as_bytes(), &[0], key.as_str().as_bytes()])
        }
        None => joined(&RowType::KEPT_CALL, site, &[&until]),
    }
}

/// The site in the key of any row that a site owns.
pub(crate) fn site_of(key: &[u8]) -> Result<SiteId, Refusal> {
    RowType::SITE_CLOCK.site_of(key).map_err(|_| malformed(key))
}

/// Reads and decodes a row. Does blocking I/O.
pub(crate) fn read<T: DeserializeOwned>(reader: &GroupReader, key: &[u8]) -> Result<Option<T>, Refusal> {
    reader.get(FAMILY, key).map_err(broken)?.map(|row| parse(&row)).transpose()
}

pub(crate) fn parse<T: DeserializeOwned>(row: &[u8]) -> Result<T, Refusal> {
    decode("automation", row).map_err(broken)
}

/// Reads a page of rows. Does blocking I/O.
pub(crate) fn scan(
    reader: &GroupReader,
    prefix: &[u8],
    after: Option<&[u8]>,
    limit: usize,
) -> Result<ScanPage, Refusal> {
    reader.scan(FAMILY, prefix, after, limit).map_err(broken)
}

/// Visits all rows of a family whose keys start with `prefix`. Does blocking I/O.
pub fn each(
    reader: &GroupReader,
    (family, prefix): (Family, &[u8]),
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    reader.rows(family, prefix).try_for_each(|row| row.map_err(broken).and_then(|(key, value)| visit(&key, &value)))
}

/// The sites that have rows of a type, in order. Does blocking I/O.
pub fn sites_with(reader: &GroupReader, row_type: &RowType) -> Result<Vec<SiteId>, Refusal> {
    let mut sites = Vec::new();
    let mut after = None;
    while let Some((key, _)) = scan(reader, row_type.prefix, after.as_deref(), 1)?.rows.pop() {
        let site = site_of(&key)?;
        after = Some([row_type.prefix, site.as_str().as_bytes(), &[1]].concat());
        sites.push(site);
    }
    Ok(sites)
}

pub(crate) fn broken(error: impl std::fmt::Display) -> Refusal {
    unreadable("rules, alarms and sinks", error)
}

fn joined(row_type: &RowType, site: &SiteId, parts: &[&[u8]]) -> Bytes {
    let head = [row_type.prefix, site.as_str().as_bytes(), &[0]];
    let mut key = Vec::with_capacity(head.iter().chain(parts).map(|part| part.len()).sum());
    head.iter().chain(parts).for_each(|part| key.extend_from_slice(part));
    key.into()
}

fn after_site(key: &[u8]) -> &[u8] {
    key.splitn(2, |byte| *byte == 0).nth(1).unwrap_or_default()
}

fn twin_id(bytes: &[u8]) -> Option<TwinId> {
    std::str::from_utf8(bytes).ok()?.parse().ok()
}

fn malformed(key: &[u8]) -> Refusal {
    broken(format_args!("malformed key {}", key.escape_ascii()))
}
