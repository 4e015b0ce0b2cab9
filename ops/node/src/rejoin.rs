//! A node whose disk was set back joins its cluster anew, as another replica.
//!
//! What its new life begins with lies in a folder beside the files of the old one, until these are gone and new ones are there. So a node that is
//! killed half way goes on where it was. The others have all that the old files hold.

use std::fs;
use std::io;
use std::path::Path;

use twin_cluster::membership::joining::{JoinError, JoinRequest, RenewedIdentity, join};
use twin_cluster::membership::{JoinedCluster, NODE_NAME_DEFAULT};
use twin_small_file::read_small_text;
use twin_storage::{DataFileKind, Disk, FORMAT_READ};
use twin_transports::private_file;
use twin_transports::tls::{CA_FILE, NODE_KEY_FILE, NodeKey};

use crate::features::features;
use crate::member::{MEMBER_FILE, MemberError, replica_of};
use crate::node::ca_seal;
use crate::options::{NodeOptions, PeerOptions};

/// The folder, in the data directory.
const REJOIN_DIR: &str = "rejoin";
/// Name of the file in the rejoin folder that says that all the node's data are sealed, as its new life's must be.
const SEALED_FILE: &str = "sealed";
/// Longest CA that is read.
const CA_BYTES_MAX: u64 = 64 * 1024;

fn failed(path: &Path) -> impl FnOnce(io::Error) -> MemberError {
    let path = path.to_owned();
    move |cause| MemberError::File { path, cause }
}

/// Asks the cluster to go on with this node as another replica, for as long as it takes. `peers`: where other nodes listen for it. `is_sealed`: all that
/// it stores. The next start of the node begins its new life.
pub(crate) async fn rejoin(options: &NodeOptions, peers: &[String], is_sealed: bool) -> Result<(), MemberError> {
    let dir = &options.data_dir;
    let seal = options.state_key.clone().map(ca_seal);
    let beside = dir.join(REJOIN_DIR);
    fs::create_dir_all(&beside).map_err(failed(&beside))?;
    if is_sealed {
        let path = beside.join(SEALED_FILE);
        private_file::write(&path, b"").map_err(failed(&path))?;
    }
    let ca_path = dir.join(CA_FILE);
    let ca = read_small_text(&ca_path, CA_BYTES_MAX).map_err(|error| failed(&ca_path)(error.into()))?;
    // The same one where this was begun before.
    let old = NodeKey::load_or_create(dir, seal.as_ref())?;
    let new = NodeKey::load_or_create(&beside, seal.as_ref())?;
    let replica = replica_of(&new);
    let request = JoinRequest {
        secret: None,
        name: options.cluster.node_name.clone().unwrap_or_else(|| NODE_NAME_DEFAULT.to_owned()),
        replica,
        peer: options.peer.as_ref().map(PeerOptions::advertised).unwrap_or_default(),
        http: String::new(),
        quic: String::new(),
        seals: seal.is_some(),
        state_format: FORMAT_READ,
        features: features().names(),
        encrypts: Some(is_sealed),
        renewed: Some(RenewedIdentity { key: new.sha256(), replica }),
    };
    let (joined, _) = join(peers, &old.as_guest(&ca)?, &request).await?;
    if joined.members.iter().all(|member| member.replica != replica) {
        let why = "the active node runs a release that does not support rejoining: invite this node again with an empty data directory \
                   (`twinctl node invite --replace`)";
        return Err(JoinError::Refused(why.to_owned()).into());
    }
    let path = beside.join(MEMBER_FILE);
    let joined = serde_json::to_vec(&joined).map_err(|error| failed(&path)(error.into()))?;
    private_file::write(&path, &joined).map_err(failed(&path))
}

/// How a node starts that was taken anew.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RejoinStart {
    /// The files of the old one are gone.
    pub(crate) begins: bool,
    pub(crate) is_sealed: bool,
}

/// Puts what a new life begins with in the place of the old one, if the cluster has taken this node anew. Done twice it does the same.
pub(crate) fn begin(data_dir: &Path, disk: &dyn Disk) -> Result<RejoinStart, MemberError> {
    let beside = data_dir.join(REJOIN_DIR);
    let member = beside.join(MEMBER_FILE);
    let Ok(joined) = fs::read(&member) else { return Ok(RejoinStart::default()) };
    let _: JoinedCluster = serde_json::from_slice(&joined).map_err(|error| failed(&member)(error.into()))?;
    for path in DataFileKind::ALL.map(|file| disk.path(file)) {
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(&path)(error)),
            _ => {}
        }
    }
    for name in [NODE_KEY_FILE, MEMBER_FILE] {
        let from = beside.join(name);
        let to = data_dir.join(name);
        let bytes = fs::read(&from).map_err(failed(&from))?;
        private_file::write(&to, &bytes).map_err(failed(&to))?;
    }
    tracing::warn!("this node's disk was rolled back; discarding its data and replicating all twins from the cluster");
    Ok(RejoinStart { begins: true, is_sealed: beside.join(SEALED_FILE).exists() })
}

/// The files of the new life are there.
pub(crate) fn has_begun(data_dir: &Path) -> Result<(), MemberError> {
    let beside = data_dir.join(REJOIN_DIR);
    // First the file by which a start knows that there is a new life.
    let _may_be_gone = fs::remove_file(beside.join(MEMBER_FILE));
    match fs::remove_dir_all(&beside) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(&beside)(error)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use twin_storage::DirectoryDisk;

    use super::*;

    #[test]
    fn a_new_life_takes_the_place_of_the_old_one_also_where_it_was_cut_short() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, beside) = (DirectoryDisk::new(dir.path()), dir.path().join(REJOIN_DIR));
        let log = disk.path(DataFileKind::Log);
        fs::write(&log, "old").unwrap();
        assert_eq!(begin(dir.path(), &disk).unwrap(), RejoinStart::default());
        // Asked, and not answered yet.
        fs::create_dir(&beside).unwrap();
        fs::write(beside.join(NODE_KEY_FILE), "new").unwrap();
        assert_eq!(begin(dir.path(), &disk).unwrap(), RejoinStart::default());
        assert!(log.exists());
        let joined = JoinedCluster { replica: 7, life: [1; 16], members: Vec::new() };
        fs::write(beside.join(MEMBER_FILE), serde_json::to_vec(&joined).unwrap()).unwrap();
        for _ in 0..2 {
            assert_eq!(begin(dir.path(), &disk).unwrap(), RejoinStart { begins: true, is_sealed: false });
            assert!(!log.exists() && fs::read(dir.path().join(NODE_KEY_FILE)).unwrap() == b"new");
            fs::write(&log, "half made").unwrap();
        }
        has_begun(dir.path()).unwrap();
        assert_eq!(begin(dir.path(), &disk).unwrap(), RejoinStart::default());
        assert!(log.exists());
    }
}
