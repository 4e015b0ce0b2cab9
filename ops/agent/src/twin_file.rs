//! `twins.redb`: the local twins and the last good maps, so that both are available when the box starts offline.
//!
//! Format 1: the table `twins` has the JSON of a [`LocalTwin`] for each id, and the table `meta` has `format`, `owner`,
//! `maps`, `site` and `revoked`. The table `code`, which may be absent, has the code of behaviours.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use parking_lot::Mutex;
use redb::{
    Database, DatabaseError, ReadableDatabase as _, ReadableTable as _, StorageError, TableDefinition, WriteTransaction,
};
use twin_gateway::{Credentials, DirectoryDisk, OutboxDisk as _, SystemEntropy, TwinId};
use twin_runner::Code;
use twin_transports::entropy::random_array;

use crate::twins::{LocalTwin, LocalTwins, Object};

const FORMAT: &[u8] = b"1";
const TWINS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("twins");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
const CODE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("code");
/// The database's cache size. It is small because the twins are loaded once, at startup, and then kept in memory.
const CACHE_BYTES: usize = 256 << 10;

pub(crate) struct TwinFile {
    path: PathBuf,
    /// The open database; `None` after an error, until it is reopened.
    database: Mutex<Option<Arc<Database>>>,
}

fn owner(credentials: &Credentials) -> String {
    format!("{} {} {}", credentials.product_key, credentials.site, credentials.name)
}

impl TwinFile {
    /// Opens the file, which locks it against a second agent, and reads the twins. The twins of another cluster are
    /// deleted.
    pub(crate) fn open(state_dir: &Path, credentials: &Credentials) -> anyhow::Result<(Self, LocalTwins)> {
        let path = state_dir.join("twins.redb");
        let failed = || {
            format!(
                "cannot open {} (it may be deleted, which loses only pending edits and blocked tokens)",
                path.display()
            )
        };
        DirectoryDisk::new(state_dir)
            .prepare()
            .with_context(|| format!("cannot create the state directory {}", state_dir.display()))?;
        let file = match Database::builder().set_cache_size(CACHE_BYTES).create(&path) {
            Err(DatabaseError::DatabaseAlreadyOpen) => {
                bail!("another agent is using {}: stop that process first", state_dir.display())
            }
            Err(DatabaseError::Storage(StorageError::Io(error))) if error.kind() == ErrorKind::PermissionDenied => {
                bail!("cannot open {}: {error}; run the agent as the owner of the state directory", path.display())
            }
            opened => Self { path: path.clone(), database: Mutex::new(Some(Arc::new(opened.with_context(failed)?))) },
        };
        file.check_owner(state_dir, credentials)?;
        Self::load(file, owner(credentials).as_bytes()).with_context(failed)
    }

    fn database(&self) -> anyhow::Result<Arc<Database>> {
        let mut open = self.database.lock();
        if open.is_none() {
            *open = Some(Arc::new(Database::builder().set_cache_size(CACHE_BYTES).open(&self.path)?));
        }
        Ok(Arc::clone(open.as_ref().expect("the file is open")))
    }

    /// Commits a change. After an I/O error, such as a full disk, redb refuses all further use, so the next call opens
    /// the file again.
    fn write(&self, change: impl FnOnce(&WriteTransaction) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let commit = || {
            let write = self.database()?.begin_write()?;
            change(&write)?;
            Ok(write.commit()?)
        };
        commit().inspect_err(|_| *self.database.lock() = None)
    }

    /// Refuses the state directory of a gateway with another site or name, whose backlog would become dead letters.
    fn check_owner(&self, state_dir: &Path, credentials: &Credentials) -> anyhow::Result<()> {
        let stored = self.meta("owner").ok().flatten().and_then(|owner| String::from_utf8(owner).ok());
        let Some((_, gateway)) = stored.as_ref().and_then(|stored| stored.split_once(' ')) else { return Ok(()) };
        ensure!(
            owner(credentials).ends_with(&format!(" {gateway}")),
            "{} belongs to gateway {}: use its credentials, or an empty state directory",
            state_dir.display(),
            gateway.replace(' ', "/")
        );
        Ok(())
    }

    fn load(file: Self, owner: &[u8]) -> anyhow::Result<(Self, LocalTwins)> {
        let format = file.meta("format")?;
        ensure!(format.as_deref().is_none_or(|format| format == FORMAT), "the file was written by a newer release");

        if file.meta("owner")?.as_deref() != Some(owner) {
            file.write(|write| {
                write.delete_table(TWINS)?;
                write.delete_table(META)?;
                write.delete_table(CODE)?;
                write.open_table(TWINS)?;
                for (key, value) in [("format", FORMAT), ("owner", owner)] {
                    write.open_table(META)?.insert(key, value)?;
                }
                Ok(())
            })?;
        }

        let mut twins = LocalTwins::default();
        let has_drivers = !file.maps()?.is_empty();
        for row in file.database()?.begin_read()?.open_table(TWINS)?.iter()? {
            let (id, twin) = row?;
            let mut twin: Box<LocalTwin> = serde_json::from_slice(twin.value())?;
            twin.resume(has_drivers);
            twins.by_id.insert(TwinId::new(id.value())?, twin);
        }

        twins.site = file.meta("site")?.map(|json| serde_json::from_slice(&json)).transpose()?.unwrap_or_default();
        twins.is_revoked = file.meta("revoked")?.is_some_and(|flag| flag == [1]);
        twins.site.start(u64::from_be_bytes(random_array(&SystemEntropy::new())?));
        Ok((file, twins))
    }

    /// Stores twins as JSON, or deletes them, in one commit with the site's settings (`site`), if given. `is_revoked`
    /// is stored only together with `site`. Does blocking I/O.
    pub(crate) fn save(
        &self,
        twins: &[(TwinId, Option<Vec<u8>>)],
        site: Option<&[u8]>,
        is_revoked: bool,
    ) -> anyhow::Result<()> {
        self.write(|write| {
            if let Some(site) = site {
                write.open_table(META)?.insert("site", site)?;
                write.open_table(META)?.insert("revoked", [u8::from(is_revoked)].as_slice())?;
            }
            let mut table = write.open_table(TWINS)?;
            for (id, twin) in twins {
                match twin {
                    Some(twin) => table.insert(id.as_str(), &twin[..])?,
                    None => table.remove(id.as_str())?,
                };
            }
            Ok(())
        })
    }

    /// The last maps that were accepted.
    pub(crate) fn maps(&self) -> anyhow::Result<Object> {
        Ok(self.meta("maps")?.map(|json| serde_json::from_slice(&json)).transpose()?.unwrap_or_default())
    }

    /// Stores the accepted maps. Does blocking I/O.
    pub(crate) fn save_maps(&self, maps: &Object) -> anyhow::Result<()> {
        self.write(|write| {
            write.open_table(META)?.insert("maps", &serde_json::to_vec(maps)?[..])?;
            Ok(())
        })
    }

    /// The code of behaviours, by key.
    pub(crate) fn code(&self) -> anyhow::Result<Vec<(String, Vec<u8>)>> {
        let read = self.database()?.begin_read()?;
        let mut all = Vec::new();
        let table = match read.open_table(CODE) {
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(all),
            table => table?,
        };
        for row in table.iter()? {
            let (key, bytes) = row?;
            all.push((key.value().to_owned(), bytes.value().to_vec()));
        }
        Ok(all)
    }

    /// Replaces all stored code. Does blocking I/O.
    pub(crate) fn save_code(&self, all: &HashMap<String, Code>) -> anyhow::Result<()> {
        self.write(|write| {
            write.delete_table(CODE)?;
            for (key, code) in all {
                write.open_table(CODE)?.insert(key.as_str(), &code.bytes()[..])?;
            }
            Ok(())
        })
    }

    fn meta(&self, key: &str) -> anyhow::Result<Option<Vec<u8>>> {
        match self.database()?.begin_read()?.open_table(META) {
            Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
            table => Ok(table?.get(key)?.map(|value| value.value().to_vec())),
        }
    }
}

#[cfg(all(test, target_env = "gnu", target_pointer_width = "64"))]
mod tests {
    use serde_json::json;
    use twin_sim_kernel::{Disk, DiskState, Host};

    use super::*;

    #[twin_sim_kernel::test]
    fn the_file_takes_writes_again_after_a_full_or_failing_disk() {
        let path = std::env::temp_dir().join("twins.redb");
        let file = TwinFile { database: Mutex::new(Some(Arc::new(Database::create(&path).unwrap()))), path };
        for (state, bytes) in [(DiskState::Full, 2 << 20), (DiskState::Failing, 1)] {
            let maps = Object::from_iter([("text".to_owned(), json!("x".repeat(bytes)))]);
            Host::MAIN.set_disk(Disk { state, ..Disk::default() });
            assert!(file.save_maps(&maps).is_err() && file.save_maps(&maps).is_err());
            Host::MAIN.set_disk(Disk::default());
            file.save_maps(&maps).unwrap();
            assert_eq!(file.maps().unwrap(), maps);
        }
    }
}
