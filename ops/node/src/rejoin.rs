//! Lets a node whose disk was rolled back rejoin its cluster as a new replica.
//!
//! The new replica's key and member file are staged in a subfolder of the data directory until the old data files are
//! deleted and new ones exist, so a node that is killed halfway can resume the rejoin. Nothing is lost, because the
//! other nodes hold all the data that was in the old files.

use std::fs;
use std::io;
use std::path::Path;

use twin_cluster::membership::joining::{JoinError, JoinRequest, RenewedIdentity, join};
use twin_cluster::membership::{JoinedCluster, NODE_NAME_DEFAULT};
use twin_small_file::read_small_text;
use twin_storage::{DataFileKind, Disk, FORMAT_VERSION};
use twin_transports::private_file;
use twin_transports::tls::{CA_FILE, NODE_KEY_FILE, NodeKey};

use crate::member::{MEMBER_FILE, MemberError, replica_of};
use crate::node::ca_seal;
use crate::options::{NodeOptions, PeerOptions};

/// Name of the staging folder in the data directory.
const REJOIN_DIR: &str = "rejoin";
/// Name of a marker file in the staging folder. It exists if the node's data was encrypted, in which case the new
/// replica's data must be encrypted too.
const SEALED_FILE: &str = "sealed";
/// Maximum size of the CA's file.
const CA_BYTES_MAX: u64 = 64 * 1024;

fn failed(path: &Path) -> impl FnOnce(io::Error) -> MemberError {
    let path = path.to_owned();
    move |cause| MemberError::File { path, cause }
}

/// Asks the cluster to accept this node as a new replica, and waits without a timeout. The node's next start switches
/// to the new replica.
///
/// `peers` are the peer addresses of the other nodes. `is_sealed` is true if all of the node's data is encrypted.
pub(crate) async fn rejoin(options: &NodeOptions, peers: &[String], is_sealed: bool) -> Result<(), MemberError> {
    let dir = &options.data_dir;
    let seal = options.state_key.clone().map(ca_seal);

    let staging_dir = dir.join(REJOIN_DIR);
    fs::create_dir_all(&staging_dir).map_err(failed(&staging_dir))?;
    if is_sealed {
        let path = staging_dir.join(SEALED_FILE);
        private_file::write(&path, b"").map_err(failed(&path))?;
    }

    let ca_path = dir.join(CA_FILE);
    let ca = read_small_text(&ca_path, CA_BYTES_MAX).map_err(|error| failed(&ca_path)(error.into()))?;
    // If an earlier attempt was interrupted, its new key is reused.
    let old = NodeKey::load_or_create(dir, seal.as_ref())?;
    let new = NodeKey::load_or_create(&staging_dir, seal.as_ref())?;
    let replica = replica_of(&new);

    let request = JoinRequest {
        secret: None,
        name: options.cluster.node_name.clone().unwrap_or_else(|| NODE_NAME_DEFAULT.to_owned()),
        replica,
        peer: options.peer.as_ref().map_or_default(PeerOptions::advertised),
        http: String::new(),
        quic: String::new(),
        seals: seal.is_some(),
        state_format: FORMAT_VERSION,
        features: twin_cluster::announced_features(),
        encrypts: Some(is_sealed),
        renewed: Some(RenewedIdentity { key: new.sha256(), replica }),
    };
    let (joined, _) = join(peers, &old.as_guest(&ca)?, &request).await?;

    if joined.members.iter().all(|member| member.replica != replica) {
        let why = "the active node runs a release that does not support rejoining: invite this node again with an empty data directory \
                   (`twinctl node invite --replace NAME --out FILE`)";
        return Err(JoinError::Refused(why.to_owned()).into());
    }

    let path = staging_dir.join(MEMBER_FILE);
    let joined = serde_json::to_vec(&joined).map_err(|error| failed(&path)(error.into()))?;
    private_file::write(&path, &joined).map_err(failed(&path))
}

/// The outcome of `begin`, which tells the startup code whether it is completing a rejoin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RejoinStart {
    /// Whether the node starts as a new replica. If so, the old data files have been deleted.
    pub(crate) is_new_replica: bool,
    pub(crate) is_sealed: bool,
}

/// If the cluster has accepted a rejoin, deletes the old data files and installs the new replica's key and member file.
/// Idempotent.
pub(crate) fn begin(data_dir: &Path, disk: &dyn Disk) -> Result<RejoinStart, MemberError> {
    let staging_dir = data_dir.join(REJOIN_DIR);
    let member = staging_dir.join(MEMBER_FILE);
    let Ok(joined) = fs::read(&member) else { return Ok(RejoinStart::default()) };
    let _: JoinedCluster = serde_json::from_slice(&joined).map_err(|error| failed(&member)(error.into()))?;
    for path in DataFileKind::ALL.map(|file| disk.path(file)) {
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(&path)(error)),
            _ => {}
        }
    }
    for name in [NODE_KEY_FILE, MEMBER_FILE] {
        let from = staging_dir.join(name);
        let to = data_dir.join(name);
        let bytes = fs::read(&from).map_err(failed(&from))?;
        private_file::write(&to, &bytes).map_err(failed(&to))?;
    }
    tracing::warn!("this node's disk was rolled back; discarding its data and replicating all twins from the cluster");
    Ok(RejoinStart { is_new_replica: true, is_sealed: staging_dir.join(SEALED_FILE).exists() })
}

/// Removes the staging folder, once the new replica's data files exist.
pub(crate) fn finish(data_dir: &Path) -> Result<(), MemberError> {
    let staging_dir = data_dir.join(REJOIN_DIR);
    // Remove the member file first: while it exists, a start would delete the data files again.
    let _may_be_gone = fs::remove_file(staging_dir.join(MEMBER_FILE));
    match fs::remove_dir_all(&staging_dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(&staging_dir)(error)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use twin_storage::DirectoryDisk;

    use super::*;

    #[test]
    fn rejoin_replaces_the_old_replica_even_after_an_interruption() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, staging_dir) = (DirectoryDisk::new(dir.path()), dir.path().join(REJOIN_DIR));
        let log = disk.path(DataFileKind::Log);
        fs::write(&log, "old").unwrap();
        assert_eq!(begin(dir.path(), &disk).unwrap(), RejoinStart::default());
        // The rejoin was requested, but the cluster has not responded yet.
        fs::create_dir(&staging_dir).unwrap();
        fs::write(staging_dir.join(NODE_KEY_FILE), "new").unwrap();
        assert_eq!(begin(dir.path(), &disk).unwrap(), RejoinStart::default());
        assert!(log.exists());
        let joined = JoinedCluster { replica: 7, life: [1; 16], members: Vec::new() };
        fs::write(staging_dir.join(MEMBER_FILE), serde_json::to_vec(&joined).unwrap()).unwrap();
        for _ in 0..2 {
            assert_eq!(begin(dir.path(), &disk).unwrap(), RejoinStart { is_new_replica: true, is_sealed: false });
            assert!(!log.exists() && fs::read(dir.path().join(NODE_KEY_FILE)).unwrap() == b"new");
            fs::write(&log, "half made").unwrap();
        }
        finish(dir.path()).unwrap();
        assert_eq!(begin(dir.path(), &disk).unwrap(), RejoinStart::default());
        assert!(log.exists());
    }
}
