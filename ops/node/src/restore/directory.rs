//! The data directory that a restore or recovery is writing.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::RestoreError;
use crate::identity::RESTORE_MARK;
use crate::token::{TOKEN_FILE, TokenFile};

/// A data directory under construction. If it is dropped before [`RestoreDirectory::keep`], everything created is
/// removed again.
pub(super) struct RestoreDirectory {
    pub(super) path: PathBuf,
    /// The files created in the directory, to be removed on failure.
    pub(super) made: Vec<PathBuf>,
    /// Whether the directory did not exist before. If so, it is removed on failure too.
    is_new: bool,
}

impl RestoreDirectory {
    pub(super) fn claim(path: &Path) -> Result<Self, RestoreError> {
        let failed = |cause| RestoreError::Io { path: path.to_owned(), cause };
        let is_new = !path.exists();
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
        for entry in fs::read_dir(path).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            // A freshly formatted disk has a `lost+found`.
            if name != "lost+found" {
                let mut present = name.to_string_lossy().into_owned();
                if path.join(RESTORE_MARK).exists() {
                    present = format!("{RESTORE_MARK}, left by an interrupted restore whose files can be deleted,");
                }
                return Err(RestoreError::NotEmpty { path: path.to_owned(), present });
            }
        }
        let mut directory = Self { path: path.to_owned(), made: Vec::new(), is_new };
        directory.write(
            RESTORE_MARK,
            0o600,
            b"A backup is being restored into this directory, or the restore was interrupted.\n",
        )?;
        directory.sync()?;
        Ok(directory)
    }

    pub(super) fn write(&mut self, name: &str, mode: u32, content: &[u8]) -> Result<(), RestoreError> {
        let path = self.path.join(name);
        let mut write = || -> io::Result<()> {
            let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(&path)?;
            self.made.push(path.clone());
            file.write_all(content)?;
            file.sync_all()
        };
        write().map_err(|cause| RestoreError::Io { path: path.clone(), cause })
    }

    /// Creates a new admin token, as for a new node, since the operator may have lost all of the backup's tokens.
    pub(super) fn make_token(&mut self) -> Result<(), RestoreError> {
        self.made.push(self.path.join(TOKEN_FILE));
        TokenFile::create(&self.path)?;
        Ok(())
    }

    fn sync(&self) -> Result<(), RestoreError> {
        let synced = fs::File::open(&self.path).and_then(|directory| directory.sync_all());
        synced.map_err(|cause| RestoreError::Io { path: self.path.clone(), cause })
    }

    /// Finishes the restore once everything is written, by durably removing the marker file.
    pub(super) fn keep(mut self) -> Result<(), RestoreError> {
        self.sync()?;
        let mark = self.path.join(RESTORE_MARK);
        fs::remove_file(&mark).map_err(|cause| RestoreError::Io { path: mark, cause })?;
        self.made.clear();
        self.is_new = false;
        self.sync()
    }
}

impl Drop for RestoreDirectory {
    fn drop(&mut self) {
        if !self.made.is_empty() {
            // The content folder is safe to remove, because the directory was empty when it was claimed. Errors are
            // ignored, since most restores have no content folder.
            let _ = fs::remove_dir_all(self.path.join(twin_content::CONTENT_FOLDER));
        }
        // The marker was created first, so it is removed last. If a removal fails, the marker stays and no node starts
        // here.
        for path in self.made.drain(..).rev() {
            if let Err(error) = fs::remove_file(&path)
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!(path = %path.display(), %error, "failed to remove a file of the incomplete restore");
                return;
            }
        }
        if self.is_new {
            // Removing the directory fails if somebody else has put files into it. That is intended, since those files
            // must stay.
            let _ = fs::remove_dir(&self.path);
        }
    }
}
