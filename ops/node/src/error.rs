//! Why a node does not start.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use twin_cluster::StartError;
use twin_core::refusal::Refusal;
use twin_storage::{Disk, OpenError};
use twin_transports::server::ServerError;
use twin_transports::tls::TlsError;

use crate::identity::IdentityError;
use crate::member::MemberError;
use crate::token::TokenError;

/// Why a node does not start. Whatever was started before is stopped again.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data directory.
    #[error("cannot use the data directory {path}: {cause}; specify a directory that this user can write to")]
    DataDir {
        /// The data directory.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// A first start on a disk that is too small.
    #[error(
        "the disk of the data directory {path} has {free_bytes} bytes free, but the first start needs {needed_bytes}: make room on it, \
         or use --data-dir to choose another disk"
    )]
    TooSmall {
        /// The data directory.
        path: PathBuf,
        /// Free disk space, in bytes.
        free_bytes: u64,
        /// Required disk space, in bytes.
        needed_bytes: u64,
    },
    /// A start that found no room for one of its small files.
    #[error(
        "the disk of {path} is full: {free_bytes} bytes are free, and a node needs {needed_bytes} to accept writes; make room on \
         the disk and restart"
    )]
    NoRoom {
        /// The file that could not be written.
        path: PathBuf,
        /// Free disk space, in bytes.
        free_bytes: u64,
        /// Free bytes with which the node takes writes.
        needed_bytes: u64,
    },
    /// An error about the node's membership in a cluster.
    #[error(transparent)]
    Member(#[from] MemberError),
    /// An error about the data directory's identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The admin token.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The audit log.
    #[error(
        "cannot use the audit log in {path}: {cause}; specify a data directory that this user can write to and that has free space"
    )]
    Audit {
        /// The data directory.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The directory does not take the first admin token.
    #[error("failed to register the data directory's admin token: {0}")]
    HandOver(#[from] Refusal),
    /// CA or certificate.
    #[error("failed to load the node's certificates: {0}")]
    Tls(#[from] TlsError),
    /// The data files.
    #[error(transparent)]
    Storage(#[from] OpenError),
    /// The Raft groups.
    #[error("failed to start the node's Raft groups: {0}")]
    Cluster(#[from] StartError),
    /// The address for MQTT.
    #[error(
        "cannot listen for MQTT on {addr}: {cause}; choose another address with --mqtt or --mqtt-https, or stop the process that uses \
         this one"
    )]
    Mqtt {
        /// The address to listen on for MQTT.
        addr: SocketAddr,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The REST's address.
    #[error(
        "the REST API cannot listen on {addr}: {cause}; choose another address with --http, or stop the process that uses this one"
    )]
    Http {
        /// The address to listen on for REST.
        addr: SocketAddr,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The gateways' address.
    #[error(
        "failed to start the QUIC endpoint: {0}; choose another address with --quic, or stop the process that uses this one"
    )]
    Quic(#[from] ServerError),
    /// A task of the start died.
    #[error("a startup task failed: {0}")]
    Died(#[from] tokio::task::JoinError),
}

impl NodeError {
    /// Picks out the want of room among what may keep a node from writing a file.
    pub(crate) fn or_no_room(self, disk: &dyn Disk, needed_bytes: u64) -> Self {
        let (Self::DataDir { path, cause }
        | Self::Audit { path, cause }
        | Self::Identity(IdentityError::Io { path, cause })
        | Self::Token(TokenError::Io { path, cause })
        | Self::Tls(TlsError::File { path, source: cause })) = &self
        else {
            return self;
        };
        if !matches!(cause.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            return self;
        }
        let free_bytes = disk.free_bytes().ok().flatten().unwrap_or_default();
        Self::NoRoom { path: path.clone(), free_bytes, needed_bytes }
    }
}
