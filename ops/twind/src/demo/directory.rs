//! The demo's working directory.

use std::fs::Permissions;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tempfile::TempDir;

/// The demo's data directory: either given by the user, or temporary and removed at the end.
#[derive(Debug)]
pub(crate) struct DemoDataDir {
    path: PathBuf,
    temporary: Option<TempDir>,
}

impl DemoDataDir {
    pub(crate) fn new(given: Option<PathBuf>) -> anyhow::Result<Self> {
        if let Some(path) = given {
            // The path is made absolute, so that the printed commands work from any directory.
            let mut builder = std::fs::DirBuilder::new();
            // The directory will hold tokens and secrets.
            builder.recursive(true).mode(0o700);
            builder.create(&path).with_context(|| format!("cannot create {}", path.display()))?;
            let path = path.canonicalize().with_context(|| format!("cannot use {}", path.display()))?;
            return Ok(Self { path, temporary: None });
        }

        let temporary = tempfile::Builder::new()
            .prefix("twinmesh-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .context("cannot create a temporary directory")?;
        Ok(Self { path: temporary.path().to_owned(), temporary: Some(temporary) })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The directory that holds the credentials and outboxes of the main store's gateways.
    pub(crate) fn gateways(&self) -> PathBuf {
        self.path.join("gateways")
    }

    pub(crate) fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    /// Whether a one-node demo created the directory.
    pub(crate) fn has_one_node(&self) -> bool {
        self.path.join("node.json").exists()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_is_accessible_only_to_its_owner() {
        let parent = tempfile::tempdir().unwrap();
        for given in [None, Some(parent.path().join("a/b"))] {
            let place = DemoDataDir::new(given).unwrap();
            assert_eq!(std::fs::metadata(place.path()).unwrap().permissions().mode() & 0o777, 0o700);
        }
    }
}
