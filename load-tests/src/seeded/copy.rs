//! Creates twins by copying the rows of a few template twins, directly in the state file of a stopped node.

use std::path::Path;

use anyhow::{Context as _, bail};
use redb::{Database, Durability, ReadableDatabase as _, ReadableTable as _, TableDefinition, TableHandle as _};
use twin_summed_file::ChecksummedFile;

use super::seeded_id;

/// Size of the database cache while rows are copied.
const CACHE_BYTES: usize = 256 * 1024 * 1024;

pub(super) type RawRowTable<'a> = TableDefinition<'a, &'static [u8], &'static [u8]>;

/// Bytes that contain a twin's id at known offsets.
#[derive(Clone, Debug)]
pub(crate) struct TwinIdTemplate {
    bytes: Vec<u8>,
    places: Vec<usize>,
}

impl TwinIdTemplate {
    /// Records the offsets at which `id` occurs, if any.
    fn of(bytes: &[u8], id: &str) -> Self {
        let carries = |at: &usize| bytes[*at..].starts_with(id.as_bytes());
        Self { bytes: bytes.to_vec(), places: (0..bytes.len()).filter(carries).collect() }
    }

    /// Returns the bytes with the template twin's id replaced by `id`, which must have the same length.
    pub(crate) fn to(&mut self, id: &str) -> &[u8] {
        for place in &self.places {
            self.bytes[*place..*place + id.len()].copy_from_slice(id.as_bytes());
        }
        &self.bytes
    }
}

/// The rows to copy: one row of each template twin, ordered by the twins' numbers.
#[derive(Clone, Debug)]
pub(super) struct TemplateTwinRows {
    pub(super) table: String,
    pub(super) rows: Vec<(TwinIdTemplate, TwinIdTemplate)>,
}

/// Creates the rows of twins `count..twins` by copying those of twins `0..count`. Twin `n` is a copy of twin
/// `n % count`.
pub(super) fn copy(file: &Path, count: u64, twins: u64) -> anyhow::Result<()> {
    let file = ChecksummedFile::at(file).context("the node's state file")?;
    let db = Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(file)?;
    let templates = templates(&db, count)?;
    if templates.is_empty() {
        bail!("no row of the state file carries the id {}", seeded_id(0));
    }

    for mut template in templates {
        // One transaction per template: its pages are written as it proceeds, and it syncs only once. The node is
        // stopped, so partial progress would be of no use.
        let mut txn = db.begin_write()?;
        txn.set_durability(Durability::Immediate)?;
        txn.set_quick_repair(true);
        {
            let mut table = txn.open_table(RawRowTable::new(&template.table))?;
            for number in count..twins {
                let id = seeded_id(number);
                let (key, value) = &mut template.rows[(number % count) as usize];
                table.insert(key.to(&id), value.to(&id))?;
            }
        }
        txn.commit()?;
    }
    Ok(())
}

fn templates(db: &Database, count: u64) -> anyhow::Result<Vec<TemplateTwinRows>> {
    let ids: Vec<String> = (0..count).map(seeded_id).collect();
    let read = db.begin_read()?;
    let mut templates = Vec::new();
    for table in read.list_tables()? {
        let name = table.name().to_owned();
        // Tables of other types hold no rows of twins.
        let Ok(rows) = read.open_table(RawRowTable::new(&name)) else { continue };
        // A table may have several rows per twin. Template `k` consists of the `k`th row of every twin.
        let mut of_twin: Vec<Vec<(TwinIdTemplate, TwinIdTemplate)>> = vec![Vec::new(); ids.len()];
        for row in rows.iter()? {
            let (key, value) = row?;
            let named = |id: &&String| key.value().windows(id.len()).any(|window| window == id.as_bytes());
            if let Some((at, id)) = ids.iter().enumerate().find(|(_, id)| named(id)) {
                of_twin[at].push((TwinIdTemplate::of(key.value(), id), TwinIdTemplate::of(value.value(), id)));
            }
        }

        let rows_each = of_twin.first().map_or(0, Vec::len);
        if of_twin.iter().any(|rows| rows.len() != rows_each) {
            bail!("table {name} does not hold as many rows of each seeding gateway's twin");
        }

        for at in 0..rows_each {
            let rows = of_twin.iter().map(|rows| rows[at].clone()).collect();
            templates.push(TemplateTwinRows { table: name.clone(), rows });
        }
    }
    Ok(templates)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_occurrence_of_the_id_is_renamed() {
        let bytes = [b"a\0", seeded_id(3).as_bytes(), b"b", seeded_id(3).as_bytes()].concat();
        let wanted = [b"a\0", seeded_id(77).as_bytes(), b"b", seeded_id(77).as_bytes()].concat();
        assert_eq!(TwinIdTemplate::of(&bytes, &seeded_id(3)).to(&seeded_id(77)), wanted);
    }
}
