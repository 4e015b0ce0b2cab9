//! Errors of a node's startup.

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

/// An error during a node's startup. The parts that had already started are stopped again.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data directory cannot be used.
    #[error("cannot use the data directory {path}: {cause}; specify a directory that this user can write to")]
    DataDir {
        /// The data directory.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The disk is too small for a first start.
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
    /// The disk was full when startup wrote one of the node's small files.
    #[error(
        "the disk of {path} is full: {free_bytes} bytes are free, and a node needs {needed_bytes} to accept writes; make room on \
         the disk and restart"
    )]
    NoRoom {
        /// The file that could not be written.
        path: PathBuf,
        /// Free disk space, in bytes.
        free_bytes: u64,
        /// Free disk space that the node needs to accept writes, in bytes.
        needed_bytes: u64,
    },
    /// An error about the node's membership in a cluster.
    #[error(transparent)]
    Member(#[from] MemberError),
    /// An error about the data directory's identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The admin token file cannot be read or created.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The audit log cannot be opened.
    #[error(
        "cannot use the audit log in {path}: {cause}; specify a data directory that this user can write to and that has free space"
    )]
    Audit {
        /// The data directory.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The registry refused the data directory's admin token.
    #[error("failed to register the data directory's admin token: {0}")]
    HandOver(#[from] Refusal),
    /// The CA or a certificate cannot be loaded.
    #[error("failed to load the node's certificates: {0}")]
    Tls(#[from] TlsError),
    /// The data files cannot be opened.
    #[error(transparent)]
    Storage(#[from] OpenError),
    /// The Raft groups failed to start.
    #[error("failed to start the node's Raft groups: {0}")]
    Cluster(#[from] StartError),
    /// The MQTT listener cannot be bound.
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
    /// The REST listener cannot be started.
    #[error(
        "the REST API cannot listen on {addr}: {cause}; choose another address with --http, or stop the process that uses this one"
    )]
    Http {
        /// The address to listen on for REST.
        addr: SocketAddr,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The QUIC endpoint for gateways cannot be started.
    #[error(
        "failed to start the QUIC endpoint: {0}; choose another address with --quic, or stop the process that uses this one"
    )]
    Quic(#[from] ServerError),
    /// A startup task panicked or was cancelled.
    #[error("a startup task failed: {0}")]
    Died(#[from] tokio::task::JoinError),
}

impl NodeError {
    /// Converts a file error caused by a full disk or an exceeded quota into `NoRoom`. Other errors are returned
    /// unchanged.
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
