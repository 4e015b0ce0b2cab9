//! Measures the part of the state file that holds rows.
//!
//! The file grows by doubling, so its size can hide a leak for hours, but the size of its tables cannot. The tables are
//! measured in a copy of the file, taken while the node is paused.

use std::io::IsTerminal as _;
use std::path::Path;

use anyhow::Context as _;
use redb::{Database, ReadableDatabase as _, ReadableTableMetadata as _, TableHandle as _};
use rustix::process::{Pid, Signal, kill_process};
use twin_summed_file::ChecksummedFile;

/// Size of the page cache for the copy of the state file, which is read only once.
const CACHE_BYTES: usize = 16 << 20;
/// Minimum size, in bytes, of the tables that `table_bytes` prints.
const LOGGED_BYTES_MIN: u64 = 100_000;

/// Returns the total size in bytes of the table pages in the state file of the running node `pid`. If stderr is not a
/// terminal, also prints the sizes of the larger tables to it.
pub(super) fn table_bytes(pid: u32, data_dir: &Path) -> anyhow::Result<u64> {
    let folder = tempfile::tempdir_in(data_dir.parent().context("the data directory's parent")?)?;
    let copy = folder.path().join("state.redb");
    let node = Pid::from_raw(pid.try_into()?).context("the node's process id")?;
    kill_process(node, Signal::STOP).context("pause the node")?;
    let copied = std::fs::copy(data_dir.join("state.redb"), &copy);
    kill_process(node, Signal::CONT).context("wake the node")?;
    copied.context("copy the state file")?;
    let tables = tables(&copy).context("read the copy of the state file")?;
    if !std::io::stderr().is_terminal() {
        let larger = tables.iter().filter(|(_, bytes)| *bytes >= LOGGED_BYTES_MIN);
        let larger: Vec<String> = larger.map(|(name, bytes)| format!("{name} {:.1}", *bytes as f64 / 1e6)).collect();
        eprintln!("tables in MB: {}", larger.join(", "));
    }
    Ok(tables.iter().map(|(_, bytes)| bytes).sum())
}

/// Each table's name, and the bytes of its pages.
fn tables(file: &Path) -> anyhow::Result<Vec<(String, u64)>> {
    let database = Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(ChecksummedFile::at(file)?)?;
    let read = database.begin_read()?;
    let mut tables = Vec::new();
    for table in read.list_tables()? {
        let name = table.name().to_owned();
        let stats = read.open_untyped_table(table)?.stats()?;
        tables.push((name, stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes()));
    }
    Ok(tables)
}
