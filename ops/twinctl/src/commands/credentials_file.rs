//! The output file for a secret, such as a gateway's credentials or a token.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::failure::CommandError;

/// An empty file with mode 0600. It is created before the credentials are requested, because they are returned only
/// once and would be lost if they could not be stored. The file is removed on drop unless [`Self::keep`] succeeds.
#[derive(Debug)]
pub(crate) struct CredentialsFile {
    file: File,
    path: PathBuf,
    kept: bool,
}

impl CredentialsFile {
    /// Creates the file.
    ///
    /// **Invariant:** an existing file or link is never opened: `create_new` fails on both.
    pub(crate) fn create(path: &Path) -> Result<Self, CommandError> {
        match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
            Ok(file) => Ok(Self { file, path: path.to_owned(), kept: false }),
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Err(CommandError::Usage(format!(
                "{} already exists and was not overwritten, as it may hold the only copy of a secret; no request was sent",
                path.display()
            ))),
            Err(error) => Err(CommandError::Usage(format!("can't create {}: {error}", path.display()))),
        }
    }

    /// Writes the credentials to the disk and keeps the file.
    pub(crate) fn keep(mut self, credentials: &str) -> std::io::Result<()> {
        self.file.write_all(credentials.as_bytes())?;
        self.file.sync_all()?;
        self.kept = true;
        Ok(())
    }
}

impl Drop for CredentialsFile {
    fn drop(&mut self) {
        if !self.kept {
            // Best effort: nothing more can be done if the removal fails.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn file_is_readable_only_by_its_owner() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("g.json");
        CredentialsFile::create(&path).unwrap().keep("{}").unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "{}");
    }

    #[test]
    fn existing_file_or_link_is_not_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("g.json");
        std::fs::write(&path, "older").unwrap();
        let link = folder.path().join("link.json");
        std::os::unix::fs::symlink(folder.path().join("elsewhere"), &link).unwrap();
        assert_eq!(CredentialsFile::create(&path).unwrap_err().exit_code(), 2);
        assert_eq!(CredentialsFile::create(&link).unwrap_err().exit_code(), 2);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "older");
        assert!(!folder.path().join("elsewhere").exists());
    }

    #[test]
    fn unused_file_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("g.json");
        drop(CredentialsFile::create(&path).unwrap());
        assert!(!path.exists());
    }
}
