//! The first steps of a node's start: its data directory, the storage in it, and its certificates.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;

use twin_storage::{OpenedFiles, SealOptions, StateKey, Storage, StorageOpenStats, StorageOptions};
use twin_transports::tls::{CA_KEY_FILE, CaKeyCipher, CaOptions, MissingCaPolicy, NodeCertificates};

use crate::addresses::tls_names;
use crate::error::NodeError;
use crate::options::NodeOptions;
use crate::{identity, rejoin};

/// The state of a node's data directory, as found at startup.
pub(super) struct DataDirFacts {
    /// The node's id, which the data files carry.
    pub(super) id: String,
    /// Statistics on opening the files: durations and byte counts.
    pub(super) openings: StorageOpenStats,
    /// Whether a Raft group has run on these files before.
    pub(super) is_used: bool,
    /// Whether the data files are encrypted.
    pub(super) is_sealed: bool,
}

/// Creates the data directory with mode 0700, unless it exists.
pub(super) fn make_data_dir(path: &Path) -> Result<(), NodeError> {
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(|cause| NodeError::DataDir { path: path.to_owned(), cause })
}

/// Locks and opens the storage, creating it if necessary.
pub(super) async fn open_storage(options: &NodeOptions) -> Result<(Storage, DataDirFacts), NodeError> {
    let data_dir = options.data_dir.clone();
    let mut storage_options = options.storage();
    storage_options.state_cache_bytes = options.state_cache_bytes;
    storage_options.dirty_bytes_max = options.dirty_bytes_max;
    let random = Arc::clone(&options.cluster.random);

    let rejoin_start = rejoin::begin(&data_dir, &*storage_options.disk)?;
    let is_wanted = options.encrypt_state || rejoin_start.is_sealed;
    let begin_empty = options.begin_empty || rejoin_start.is_new_replica;
    storage_options.seal = options.state_key.clone().map(|key| SealOptions { key, is_wanted, random });

    identity::check(&data_dir, &*storage_options.disk, begin_empty)?;
    check_first_start_space(&data_dir, &storage_options)?;

    let opening = tokio::task::spawn_blocking(move || {
        let mut files = OpenedFiles::open(storage_options)?;
        let id = identity::load_or_create(&data_dir, begin_empty, files.node())?;
        files.claim(&id)?;
        let facts = DataDirFacts {
            id,
            openings: files.openings(),
            is_used: files.have_groups(),
            is_sealed: files.are_sealed(),
        };
        Ok::<_, NodeError>((files.start()?, facts))
    });
    let opened = opening.await??;

    rejoin::finish(&options.data_dir)?;
    Ok(opened)
}

/// Opens the CA and the node's certificates, and creates them at the first start.
pub(super) fn open_certificates(
    options: &NodeOptions,
    facts: &DataDirFacts,
    seal: Option<CaKeyCipher>,
) -> Result<Arc<NodeCertificates>, NodeError> {
    let absent = match (options.new_ca, facts.is_used) {
        (true, _) => MissingCaPolicy::IsGivenUp,
        // A Raft group has run here, and groups start only after the CA is durable. So if the CA is missing now, it was
        // lost.
        (false, true) => MissingCaPolicy::IsRefused,
        (false, false) => MissingCaPolicy::IsMade,
    };
    let ca = CaOptions { absent, seal, own: Some(Arc::new(identity::NodeCaRecord::new(&options.data_dir))) };
    let mut certificates = NodeCertificates::open(&options.data_dir, &options.server_name, &tls_names(options), ca)?;
    if let Some(files) = options.rest_certificate.clone() {
        certificates = certificates.with_rest_files(files)?;
    }
    Ok(Arc::new(certificates))
}

/// Refuses a node's first start if the disk has too little free space to accept any write. A start after an interrupted
/// first start, or after a restore, also counts as a first start. Later starts are not checked.
fn check_first_start_space(data_dir: &Path, options: &StorageOptions) -> Result<(), NodeError> {
    let Some(needed_bytes) = options.first_start_bytes_left() else { return Ok(()) };
    // If the free space is unknown, try to start anyway.
    let free_bytes = options.disk.free_bytes().ok().flatten().unwrap_or(u64::MAX);
    if free_bytes < needed_bytes {
        return Err(NodeError::TooSmall { path: data_dir.to_owned(), free_bytes, needed_bytes });
    }
    Ok(())
}

/// Returns the cipher that encrypts the CA's key. Each encryption uses its own key, derived from `key` and a salt.
pub(crate) fn ca_seal(key: StateKey) -> CaKeyCipher {
    CaKeyCipher::new(move |salt| key.derived(salt, CA_KEY_FILE))
}
