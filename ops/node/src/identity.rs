//! The identity of a data directory: `node.json`, which is created at the first start and kept from then on.
//!
//! **Invariant:** a node that has lost its data never silently starts empty. The token, CA and identity are created
//! only after the data files exist. So if the identity or the CA's key exists but the log or the state does not, the
//! data was lost, including every twin and every gateway's key. Only an operator may accept that loss
//! ([`NodeOptions::begin_empty`]).
//!
//! The data files carry the id as well, so that the files of two nodes are never mixed.
//!
//! `node.json` also records the fingerprint of the node's own CA, because the CA's files do not say which node they
//! belong to.
//!
//! A token file alone is no evidence of lost data: an operator may have put it there before the first start.
//!
//! [`NodeOptions::begin_empty`]: crate::NodeOptions::begin_empty

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use ring::rand::SecureRandom as _;
use serde::{Deserialize, Serialize};
use twin_small_file::read_small_file;
use twin_storage::{DataFileKind, Disk};
use twin_transports::tls::{CA_KEY_FILE, OwnCaRecord, TlsError};

/// Name of the identity file in the data directory.
pub const IDENTITY_FILE: &str = "node.json";

/// Name of the marker file that exists while a restore into the directory is running, or after it was interrupted.
pub const RESTORE_MARK: &str = "restore.unfinished";
/// Format version of the identity file.
const VERSION: u32 = 1;
/// Length of a node id, in random bytes.
const ID_BYTES: usize = 16;
/// Length of a SHA-256 fingerprint, in bytes.
const FINGERPRINT_BYTES: usize = 32;
/// Maximum size of the identity file. A valid file is far smaller.
const FILE_BYTES_MAX: u64 = 4096;

/// Why a directory cannot be used as a node's data directory.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// Data files are missing.
    #[error(
        "{missing} missing, but {witness} exists: this directory belonged to a node, whose data files held all its twins and gateways; \
         restore all files from one backup (`twind restore --from FILE --data-dir DIR`, with DIR empty), mount the disk that has them, \
         or start once with --begin-empty to discard the data (every gateway must then be added again)"
    )]
    StateLost {
        /// The names of the missing files, followed by "is" or "are".
        missing: String,
        /// The file that proves that the directory belonged to a node.
        witness: PathBuf,
    },
    /// `--begin-empty` was given, but a data file exists.
    #[error(
        "--begin-empty was given, but {present} exists: start without the flag, or, to discard the stored twins, move all data files out \
         of the directory first"
    )]
    NotEmpty {
        /// The data file that exists.
        present: PathBuf,
    },
    /// A restore into the directory is running or was interrupted.
    #[error(
        "{mark} exists: a restore into this directory is in progress or was interrupted; wait for it to finish, or empty the directory \
         and restore again"
    )]
    HalfRestored {
        /// The marker file of the unfinished restore.
        mark: PathBuf,
    },
    /// The identity file cannot be read or written.
    #[error("cannot read or create the node identity file {path}: {cause}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The identity file is malformed.
    #[error(
        "the node identity file {path} {why}: put back the original file, or remove it to have the id recovered from the data files (a \
         backup does not contain the id)"
    )]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The reason why the file is malformed.
        why: String,
    },
    /// The operating system's random number generator failed.
    #[error("failed to get random bytes from the operating system for a new node identity")]
    Entropy,
}

#[derive(Serialize, Deserialize)]
struct IdentityFile {
    version: u32,
    node: String,
    /// SHA-256 of the public key of the node's CA. If the file lacks it, the node accepts
    /// whichever CA it opens next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ca: Option<String>,
}

/// Checks that no data file is missing and that no restore is unfinished. Call before opening the data files.
pub(crate) fn check(data_dir: &Path, disk: &dyn Disk, begin_empty: bool) -> Result<(), IdentityError> {
    let mark = data_dir.join(RESTORE_MARK);
    if mark.exists() {
        return Err(IdentityError::HalfRestored { mark });
    }

    if begin_empty {
        return match DataFileKind::ALL.map(|file| disk.path(file)).into_iter().find(|file| file.exists()) {
            Some(present) => Err(IdentityError::NotEmpty { present }),
            None => Ok(()),
        };
    }

    let log = disk.path(DataFileKind::Log);
    let state = disk.path(DataFileKind::State);
    // Treat empty data files as lost data. A node never leaves empty data files, since it initializes them before they
    // get their final names.
    let is_empty = |file: &Path| fs::metadata(file).is_ok_and(|found| found.is_file() && found.len() == 0);
    let missing = match (log.exists(), state.exists()) {
        (true, true) if is_empty(&log) && is_empty(&state) => {
            format!("the contents of {} and {} are", log.display(), state.display())
        }
        // The storage checks whether the two files belong together.
        (true, true) => return Ok(()),
        (false, true) => format!("{} is", log.display()),
        (true, false) => format!("{} is", state.display()),
        (false, false) => format!("{} and {} are", log.display(), state.display()),
    };

    let witnesses = [IDENTITY_FILE, CA_KEY_FILE].map(|name| data_dir.join(name));
    match witnesses.into_iter().find(|witness| witness.exists()) {
        Some(witness) => Err(IdentityError::StateLost { missing, witness }),
        None => Ok(()),
    }
}

/// Returns the directory's id, 32 hexadecimal digits. If the identity file is missing, or `begin_empty` is set, the
/// file is written with the id of the data files (`of_files`), or else with a new random id. The caller must hold the
/// data files' lock, so that only one process does this at a time.
pub(crate) fn load_or_create(
    data_dir: &Path,
    begin_empty: bool,
    of_files: Option<&str>,
) -> Result<String, IdentityError> {
    let path = data_dir.join(IDENTITY_FILE);
    if !begin_empty {
        match read_small_file(&path, FILE_BYTES_MAX).map_err(io::Error::from) {
            Ok(bytes) => return parse(&path, &bytes).map(|written| written.node),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(cause) => return Err(IdentityError::Io { path, cause }),
        }
    }
    let node = match of_files {
        Some(node) => node.to_owned(),
        None => random_id()?,
    };
    create(data_dir, &path, &IdentityFile { version: VERSION, node: node.clone(), ca: None })
        .map_err(|cause| IdentityError::Io { path, cause })?;
    Ok(node)
}

/// Generates the id of a new directory, and returns it with the content of its [`IDENTITY_FILE`]. `ca` is the SHA-256
/// of the CA that the node's gateways trust, if known.
pub(crate) fn generate(ca: Option<&str>) -> Result<(String, String), IdentityError> {
    let written = IdentityFile { version: VERSION, node: random_id()?, ca: ca.map(ToOwned::to_owned) };
    let path = Path::new(IDENTITY_FILE);
    let text = serde_json::to_string(&written)
        .map_err(|error| IdentityError::Io { path: path.to_owned(), cause: error.into() })?;
    parse(path, text.as_bytes())?;
    Ok((written.node, text + "\n"))
}

/// Reads and writes the fingerprint of the node's own CA in an existing identity file.
pub(crate) struct NodeCaRecord {
    data_dir: PathBuf,
}

impl NodeCaRecord {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned() }
    }

    fn read(&self) -> Result<IdentityFile, TlsError> {
        let path = self.data_dir.join(IDENTITY_FILE);
        let bytes = read_small_file(&path, FILE_BYTES_MAX).map_err(io::Error::from);
        let written = bytes.and_then(|bytes| parse(&path, &bytes).map_err(io::Error::other));
        written.map_err(|source| TlsError::File { path, source })
    }
}

impl OwnCaRecord for NodeCaRecord {
    fn known(&self) -> Result<Option<String>, TlsError> {
        match self.read() {
            // The file was deleted while the node runs. The next start recreates it, and records the CA that it finds.
            Err(TlsError::File { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
            read => Ok(read?.ca),
        }
    }

    fn remember(&self, sha256: &str) -> Result<(), TlsError> {
        let path = self.data_dir.join(IDENTITY_FILE);
        let written = IdentityFile { ca: Some(sha256.to_owned()), ..self.read()? };
        create(&self.data_dir, &path, &written).map_err(|source| TlsError::File { path, source })
    }
}

fn random_id() -> Result<String, IdentityError> {
    let mut bytes = [0; ID_BYTES];
    ring::rand::SystemRandom::new().fill(&mut bytes).map_err(|_| IdentityError::Entropy)?;
    Ok(hex::encode(bytes))
}

fn parse(path: &Path, bytes: &[u8]) -> Result<IdentityFile, IdentityError> {
    let malformed = |why: String| IdentityError::Malformed { path: path.to_owned(), why };
    let written: IdentityFile =
        serde_json::from_slice(bytes).map_err(|error| malformed(format!("is malformed ({error})")))?;
    if written.version != VERSION {
        return Err(malformed(format!("has version {}, but this release reads version {VERSION}", written.version)));
    }
    let is_hex =
        |text: &str, bytes: usize| text.len() == 2 * bytes && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_hex(&written.node, ID_BYTES) {
        return Err(malformed(format!("has an id that is not {} hexadecimal digits", 2 * ID_BYTES)));
    }
    if written.ca.as_ref().is_some_and(|ca| !is_hex(ca, FINGERPRINT_BYTES)) {
        return Err(malformed(format!(
            "has a CA fingerprint that is not {} hexadecimal digits",
            2 * FINGERPRINT_BYTES
        )));
    }
    Ok(written)
}

/// Writes the identity file atomically, so that a crash never leaves a partial file.
fn create(data_dir: &Path, path: &Path, written: &IdentityFile) -> io::Result<()> {
    let temporary = path.with_extension("json.new");
    // Remove any file that a crash or a user left under this name: opening a named pipe would block.
    let _ = fs::remove_file(&temporary);
    let mut file = fs::File::create_new(&temporary)?;
    file.write_all(serde_json::to_string(written)?.as_bytes())?;
    file.write_all(b"\n")?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    fs::File::open(data_dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_id_is_stable_until_begin_empty() {
        let dir = tempfile::tempdir().unwrap();
        let made = load_or_create(dir.path(), false, None).unwrap();
        assert_eq!(made.len(), 32);
        assert_eq!(load_or_create(dir.path(), false, None).unwrap(), made);
        assert_ne!(load_or_create(dir.path(), true, None).unwrap(), made);
    }

    #[test]
    fn missing_identity_file_is_recreated_from_the_data_files_id() {
        let dir = tempfile::tempdir().unwrap();
        let files = "00112233445566778899aabbccddeeff";
        assert_eq!(load_or_create(dir.path(), false, Some(files)).unwrap(), files);
        assert_eq!(load_or_create(dir.path(), false, Some(files)).unwrap(), files);
        // An existing id is never silently replaced. The storage checks whether it matches the data files.
        let other = "ff112233445566778899aabbccddeeff";
        assert_eq!(load_or_create(dir.path(), false, Some(other)).unwrap(), files);
    }

    #[test]
    fn malformed_identity_file_is_refused_with_advice() {
        let dir = tempfile::tempdir().unwrap();
        for content in [
            "",
            "{}",
            r#"{"version":2,"node":"00000000000000000000000000000000"}"#,
            r#"{"version":1,"node":"x"}"#,
            r#"{"version":1,"node":"00000000000000000000000000000000","ca":"x"}"#,
        ] {
            fs::write(dir.path().join(IDENTITY_FILE), content).unwrap();
            let error = load_or_create(dir.path(), false, None).unwrap_err().to_string();
            assert!(error.contains("node.json") && error.contains("backup"), "{error}");
        }
    }
}
