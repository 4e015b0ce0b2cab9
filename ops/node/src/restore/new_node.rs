//! Writes a new node's files from the frames of a backup.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use twin_backup::BackupFrame;
use twin_cluster::recovery::LineageRecovery;
use twin_cluster::{FIRST_CELL, OLD_DIRECTORY};
use twin_core::content::ContentId;
use twin_core::numbers::CellId;
use twin_storage::families::{Family, content};
use twin_storage::{BackupRow, Restorer, SealOptions, StateKey, StorageOptions, read_rows};
use twin_transports::tls::{CA_FILE, CA_KEY_FILE, CaKeyCipher};

use super::directory::RestoreDirectory;
use super::{RestoreError, migration};
use crate::node::ca_seal;

/// The first storage format that keeps the cluster directory's rows in the first cell's Raft group, instead of in a
/// separate group.
const ONE_GROUP_SINCE: u32 = 4;

/// Writes the node's files, one frame at a time.
pub(super) struct NodeRestorer<'a> {
    directory: &'a mut RestoreDirectory,
    /// The source: the backup, or the old data directory of a recovery.
    from: &'a Path,
    restorer: Restorer,
    /// The cipher for the CA's key.
    seal: Option<CaKeyCipher>,
    recovery: LineageRecovery,
    /// Storage format of the backup's rows.
    storage_format: u32,
    /// The Raft group whose rows are being read.
    group: Option<CellId>,
    ended: Vec<CellId>,
    /// The ids of the content files whose rows have been restored.
    contents: BTreeSet<ContentId>,
    /// The row families encountered so far.
    families: BTreeSet<Family>,
}

impl<'a> NodeRestorer<'a> {
    pub(super) fn begin(
        directory: &'a mut RestoreDirectory,
        recovery: LineageRecovery,
        (from, key): (&'a Path, Option<&StateKey>),
        is_wanted: bool,
        storage_format: u32,
    ) -> Result<Self, RestoreError> {
        let mut options = StorageOptions::in_directory(&directory.path);
        let seal = key.cloned().map(ca_seal);
        let random = Arc::new(ring::rand::SystemRandom::new());
        options.seal = key.cloned().map(|key| SealOptions { key, is_wanted, random });

        for file in [twin_storage::DataFileKind::Log, twin_storage::DataFileKind::State] {
            directory.made.push(directory.path.join(file.file_name()));
            // Also track the temporary name that the file has while it is being created.
            directory.made.push(directory.path.join(format!("{}.new", file.file_name())));
        }

        let restorer = Restorer::create(options)?;
        Ok(Self {
            from,
            restorer,
            seal,
            directory,
            recovery,
            storage_format,
            group: None,
            ended: Vec::new(),
            contents: BTreeSet::new(),
            families: BTreeSet::new(),
        })
    }

    /// Restores one frame, and returns the number of its rows.
    pub(super) fn take(&mut self, frame: BackupFrame) -> Result<u64, RestoreError> {
        let incomplete = |what: &str| Err(RestoreError::Incomplete(what.to_owned()));
        match frame {
            // The reader decrypts sealed frames, and an encrypted backup without a key was refused earlier.
            BackupFrame::Sealed { .. } => return incomplete("it contains an unexpected encrypted record"),
            BackupFrame::File { name, content } => {
                if name != CA_FILE && name != CA_KEY_FILE {
                    return incomplete(&format!("it contains an unexpected file {name}"));
                }
                self.write_file(&name, content)?;
            }
            BackupFrame::Group(group) => {
                if self.group.replace(CellId::new(group)).is_some() {
                    return incomplete("the data of a Raft group starts before the previous group's data ends");
                }
            }
            BackupFrame::Rows { count, bytes } => {
                let Some(group) = self.group else { return incomplete("it contains rows outside any Raft group") };
                let rows = read_rows(bytes.into())?;
                if rows.len() != count as usize {
                    return incomplete("rows are missing");
                }
                self.put(group, rows)?;
                return Ok(u64::from(count));
            }
            BackupFrame::GroupEnd { group, covered } => {
                let group = CellId::new(group);
                if self.group.take() != Some(group) {
                    return incomplete("a Raft group has an end marker but no start");
                }

                let row = |(family, key, value)| BackupRow { family, key, value: Some(value) };
                if group == FIRST_CELL {
                    self.restorer.put(group, self.recovery.missing_floors().map(row).collect())?;
                }
                // This group is read last, so all rows that refer to a site have been seen.
                if group == self.last_group() {
                    self.restorer.put(group, self.recovery.vanished_sites().map(row).collect())?;
                }

                self.restorer.end_group(group, &Bytes::from(covered))?;
                self.ended.push(group);
            }
        }

        Ok(0)
    }

    /// Writes one of the CA's files. The CA's key is encrypted if there is a state key. Otherwise the key is written
    /// unchanged, whether it is already encrypted or not.
    pub(super) fn write_file(&mut self, name: &str, content: Vec<u8>) -> Result<(), RestoreError> {
        if name != CA_KEY_FILE {
            return self.directory.write(name, 0o644, &content);
        }
        let Some(seal) = &self.seal else { return self.directory.write(name, 0o600, &content) };
        let text =
            String::from_utf8(content).map_err(|_| RestoreError::Incomplete("its ca.key is not valid text".into()))?;
        let pem = seal.open(&text).map_err(|why| RestoreError::CaKey { path: self.from.to_owned(), why })?;
        let failed = |error| RestoreError::Io { path: self.directory.path.join(name), cause: io::Error::other(error) };
        let sealed = seal.seal(&pem).map_err(failed)?;
        self.directory.write(name, 0o600, sealed.as_bytes())
    }

    /// Returns the Raft group that holds the cluster directory's rows. A backup stores this group last.
    fn last_group(&self) -> CellId {
        if self.storage_format < ONE_GROUP_SINCE { OLD_DIRECTORY } else { FIRST_CELL }
    }

    /// Writes rows; if two have the same key, the last wins. Skips rows that are excluded from backups because only the
    /// old cluster needs them. Such rows occur in a recovery, but not in a restore.
    pub(super) fn put(&mut self, group: CellId, rows: Vec<BackupRow>) -> Result<(), RestoreError> {
        let rows = rows.into_iter().filter(|row| row.family.is_backed_up(&row.key));
        let raised: Result<Vec<_>, RestoreError> = rows.map(|row| self.raise(row)).collect();
        Ok(self.restorer.put(group, raised?)?)
    }

    fn raise(&mut self, row: BackupRow) -> Result<BackupRow, RestoreError> {
        let BackupRow { family, key, value } = row;
        self.families.insert(family);
        let value = value.map(|value| self.recovery.row(family, &key, value)).transpose()?;
        if family == content::FAMILY
            && let Ok(id) = content::decode(&key)
        {
            if value.is_some() {
                self.contents.insert(id);
            } else {
                self.contents.remove(&id);
            }
        }
        if value.is_none() {
            self.recovery.gone(family, &key)?;
        }
        Ok(BackupRow { family, key, value })
    }

    pub(super) fn has_twins(&self) -> bool {
        self.families.contains(&Family::Home)
    }

    /// Removes incomplete twins once all rows are written. Returns warnings for the operator.
    pub(super) fn check_twins(&mut self) -> Result<Vec<String>, RestoreError> {
        migration::check(&mut self.restorer, &self.families)
    }

    /// Completes the data files, and returns the ids of the content files that the node needs.
    pub(super) fn finish(self, node: &str) -> Result<BTreeSet<ContentId>, RestoreError> {
        for (group, name) in [(self.last_group(), "the cluster metadata"), (FIRST_CELL, "the first cell")] {
            if !self.ended.contains(&group) {
                return Err(RestoreError::Incomplete(format!("{name} is missing")));
            }
        }
        self.restorer.finish(node)?;
        Ok(self.contents)
    }
}
