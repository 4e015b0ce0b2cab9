//! A node's membership in a cluster: its own key, and how it joins.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::{IpAddr, ServerName};
use twin_cluster::membership::invitations::{InvalidJoinToken, JoinToken};
use twin_cluster::membership::joining::{JoinError, JoinRequest, SharedFiles, join};
use twin_cluster::membership::{JoinedCluster, NODE_NAME_DEFAULT};
use twin_cluster::peers::PeersOptions;
use twin_cluster::{is_founder_of_others, is_storage_of_non_founder};
use twin_small_file::read_small_file;
use twin_storage::{FORMAT_VERSION, Storage};
use twin_transports::private_file;
use twin_transports::tls::{CA_FILE, CA_KEY_FILE, CaKeyCipher, NodeCertificates, NodeKey, TlsError};

use crate::options::{JoinOptions, NodeOptions, PeerOptions};

/// Name of the file in the data directory that stores the cluster's response to this node's join request.
pub const MEMBER_FILE: &str = "member.json";
/// Maximum size of the member file, which takes a few hundred bytes per node.
const MEMBER_BYTES_MAX: u64 = 64 * 1024;

/// Why a node cannot join or take part in a cluster.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The join token is invalid.
    #[error(transparent)]
    Token(#[from] InvalidJoinToken),
    /// The cluster did not admit the node.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The node was told to join, but its data directory already holds a cluster of its own.
    #[error(
        "--join was given, but this data directory already has its own cluster: use an empty directory, or start without --join"
    )]
    Founded,
    /// The data directory belongs to a node that joined a cluster, but the member file is missing.
    #[error(
        "{path} is missing or does not match node.key, but this data directory belongs to a node that joined a cluster; put back the \
         original file, or move the directory away and invite the node again with an empty directory (`twinctl node invite --replace \
         NAME --out FILE`)"
    )]
    FileLost {
        /// The path of the lost file.
        path: std::path::PathBuf,
    },
    /// The cluster's URLs and CA cannot be used together.
    #[error("cannot use --cluster-urls and --cluster-ca: {0}")]
    ClusterUrls(twin_client::Error),
    /// An empty node needs a REST certificate from the operator, because it has no CA yet to issue one.
    #[error("--cluster-urls needs --tls-cert and --tls-key, unless --http is a loopback address")]
    NoRestCertificate,
    /// A key or certificate cannot be loaded or created.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A file in the data directory cannot be read or written.
    #[error("cannot read or write {path}: {cause}")]
    File {
        /// The file's path.
        path: std::path::PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The node listens on a wildcard address, and advertises no reachable one.
    #[error("other machines cannot connect to {addr}: specify a reachable address with {flag}")]
    Unspecified {
        /// The address that the node listens on.
        addr: SocketAddr,
        /// The flag that sets a reachable address.
        flag: &'static str,
    },
    /// The node cannot listen for other nodes.
    #[error(
        "cannot listen for other nodes on {addr} (UDP): {cause}; choose another address with --peer, or stop the process that uses this one"
    )]
    Peer {
        /// The address to listen on.
        addr: SocketAddr,
        /// The operating system's error.
        cause: io::Error,
    },
    /// An advertised address is invalid.
    #[error("{given:?} is not a valid address to advertise: {flag}")]
    NoAddress {
        /// The text that was given as an address.
        given: String,
        /// The flag, and the format that it expects.
        flag: &'static str,
    },
}

/// Strips the brackets from an IPv6 host.
pub(crate) fn bare_host(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

fn is_host(text: &str) -> bool {
    let is_v6 = |name| matches!(name, ServerName::IpAddress(IpAddr::V6(_)));
    // Brackets are required for IPv6 addresses, where an appended port would otherwise be ambiguous, and forbidden for
    // other hosts.
    ServerName::try_from(bare_host(text)).is_ok_and(|name| is_v6(name) == text.starts_with('['))
}

fn is_host_and_port(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok_and(|port| port > 0))
}

/// Validates a clustered node's addresses before it joins: the advertised addresses must be valid, each wildcard
/// listener must have an advertised address, and the peer port must be free.
pub(crate) fn check_addresses(options: &NodeOptions) -> Result<(), MemberError> {
    let Some(peer) = &options.peer else { return Ok(()) };
    let no_address = |given: &String, flag| MemberError::NoAddress { given: given.clone(), flag };
    if let Some(given) = options.advertise.as_ref().filter(|given| !is_host(given)) {
        return Err(no_address(
            given,
            "--advertise takes a host name, an IPv4 address, or an IPv6 address in brackets, without a port",
        ));
    }
    if let Some(given) = peer.advertise.as_ref().filter(|given| !is_host_and_port(given)) {
        return Err(no_address(given, "--advertise-peer takes HOST:PORT"));
    }
    let listeners = [
        (peer.addr, peer.advertise.is_some(), "--advertise-peer HOST:PORT"),
        (options.http, options.advertise.is_some(), "--advertise HOST"),
        (options.quic, options.advertise.is_some(), "--advertise HOST"),
    ];
    match listeners.into_iter().find(|(addr, is_advertised, _)| addr.ip().is_unspecified() && !is_advertised) {
        Some((addr, _, flag)) => Err(MemberError::Unspecified { addr, flag }),
        None => UdpSocket::bind(peer.addr).map(drop).map_err(|cause| MemberError::Peer { addr: peer.addr, cause }),
    }
}

/// Returns the cluster's response to this node's join request, joining first if necessary. Returns `None` if the node
/// runs alone or is the cluster's founder. Must run before the CA is opened, because a new member receives the CA from
/// its cluster.
///
/// `is_sealed` is true if all of the node's data is encrypted. `is_used` is true if `storage` already holds a Raft
/// group.
pub(crate) async fn joined(
    options: &NodeOptions,
    invitation: Option<&JoinOptions>,
    seal: Option<&CaKeyCipher>,
    is_sealed: bool,
    (is_used, storage): (bool, &Storage),
) -> Result<Option<JoinedCluster>, MemberError> {
    let path = options.data_dir.join(MEMBER_FILE);
    let failed = |cause| MemberError::File { path: path.clone(), cause };
    match read_small_file(&path, MEMBER_BYTES_MAX).map_err(io::Error::from) {
        Ok(bytes) => return serde_json::from_slice(&bytes).map(Some).map_err(|error| failed(error.into())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(cause) => return Err(failed(cause)),
    }

    let Some(peer) = &options.peer else { return Ok(None) };
    if is_used {
        let key = NodeKey::load_or_create(&options.data_dir, seal)?.sha256();
        // Without the member file this node would start under the founder's replica id, which belongs to another node.
        if is_storage_of_non_founder(storage, &key) {
            return Err(MemberError::FileLost { path });
        }
        // Accept `--join` on a node that founded a cluster which others have joined, so that all nodes can be started
        // with the same option.
        let may_start = peer.join.is_none() || is_founder_of_others(storage, &key).await;
        return if may_start { Ok(None) } else { Err(MemberError::Founded) };
    }

    let Some(asked) = invitation.or(peer.join.as_ref()) else { return Ok(None) };
    let token = JoinToken::from_text(&asked.token)?;
    let key = NodeKey::load_or_create(&options.data_dir, seal)?;
    let request = JoinRequest {
        secret: Some(token.secret),
        name: options.cluster.node_name.clone().unwrap_or_else(|| NODE_NAME_DEFAULT.to_owned()),
        replica: replica_of(&key),
        peer: peer.advertised(),
        http: String::new(),
        quic: String::new(),
        seals: seal.is_some(),
        state_format: FORMAT_VERSION,
        features: twin_cluster::announced_features(),
        encrypts: Some(is_sealed),
        renewed: None,
    };

    tracing::info!(at = asked.at, "requesting to join the cluster");
    let (joined, files) = join(std::slice::from_ref(&asked.at), &key.as_guest(&token.ca)?, &request).await?;

    for (name, content) in files {
        let path = options.data_dir.join(&name);
        let failed = |cause| MemberError::File { path: path.clone(), cause };
        match name.as_str() {
            CA_FILE => private_file::write_public(&path, content.as_bytes()).map_err(failed)?,
            CA_KEY_FILE => {
                let content = seal.map_or(Ok(content.clone()), |seal| seal.seal(&content)).map_err(TlsError::from)?;
                private_file::write(&path, content.as_bytes()).map_err(failed)?;
            }
            // Ignore files that only a newer release knows.
            _ => {}
        }
    }

    let json = serde_json::to_vec(&joined).map_err(io::Error::from);
    json.and_then(|json| private_file::write_public(&path, &json)).map_err(failed)?;
    Ok(Some(joined))
}

/// Derives the replica id from the node's key. The key is random, and is stored in the data directory before any other
/// node learns of this node. So the id is random and durable too, and a node with a wiped disk becomes a new replica.
pub(crate) fn replica_of(key: &NodeKey) -> u64 {
    let drawn = key.sha256().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
    // Avoid the reserved ids 0 (no replica) and 1 (the founder).
    drawn | 2
}

/// Builds the options for links to other nodes. `is_sealed` is true if all of the node's data is encrypted.
pub(crate) fn peers(
    peer: &PeerOptions,
    data_dir: &Path,
    certificates: &Arc<NodeCertificates>,
    seal: Option<&CaKeyCipher>,
    is_sealed: bool,
    joined: Option<JoinedCluster>,
) -> Result<PeersOptions, MemberError> {
    let key = NodeKey::load_or_create(data_dir, seal)?;
    let theirs = Arc::clone(certificates);
    let files: SharedFiles = Arc::new(move || {
        let files = theirs.ca_files(true).map_err(|error| error.to_string())?;
        Ok(files.into_iter().map(|(name, content)| (name.to_owned(), content)).collect())
    });

    Ok(PeersOptions {
        addr: peer.addr,
        data_dir: data_dir.to_owned(),
        advertise: peer.advertise.clone(),
        join_at: peer.join.as_ref().map(|join| join.at.clone()),
        tls: certificates.peer_tls(&key)?,
        key: key.sha256(),
        joined,
        files,
        seals: seal.is_some(),
        encrypts: is_sealed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_hosts_and_ports_are_validated() {
        for host in ["n1", "n_1.store.example", "10.0.0.1", "[2001:db8::1]"] {
            assert!(is_host(host) && is_host_and_port(&format!("{host}:9443")), "{host}");
        }
        for wrong in ["", "n1:8080", "http://n1", "2001:db8::1", "[10.0.0.1]", "a b", "ü", "n1/"] {
            assert!(!is_host(wrong), "{wrong}");
        }
        for wrong in ["n1", "n1:", "n1:0", "n1:70000", ":9443", "2001:db8::1:9443"] {
            assert!(!is_host_and_port(wrong), "{wrong}");
        }
    }
}
