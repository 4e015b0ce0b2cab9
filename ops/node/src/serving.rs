//! Runs a node until it is stopped. A node whose disk was rolled back rejoins its cluster, and starts again.

use twin_cluster::membership::NodeStopReason;
use twin_storage::StorageFailure;

use crate::error::NodeError;
use crate::limits::SHUTDOWN_TIMEOUT;
use crate::member::MemberError;
use crate::node::Node;
use crate::options::NodeOptions;
use crate::rejoin::rejoin;

/// The current phase of [`serve`].
#[derive(Clone, Copy, Debug)]
pub enum Phase<'a> {
    /// The node is starting, and is not ready yet. A stop request ends [`serve`] immediately.
    Starting,
    /// The node is ready. A stop request shuts it down gracefully.
    Serving(&'a Node),
    /// The node is shutting down. A stop request aborts the shutdown with [`ServeError::Interrupted`].
    Stopping {
        /// Whether the node starts again afterwards.
        will_rejoin: bool,
    },
    /// The node is waiting for its cluster to accept it as a new replica. A stop request ends [`serve`] immediately.
    Rejoining,
}

/// Why [`serve`] ended, other than by a graceful stop.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The node did not start.
    #[error(transparent)]
    Start(#[from] NodeError),
    /// The node failed to rejoin its cluster.
    #[error(transparent)]
    Rejoin(#[from] MemberError),
    /// The cluster has excluded this node.
    #[error(transparent)]
    Excluded(NodeStopReason),
    /// The storage failed after it was opened.
    #[error("storage failed, stopping the node: {0}")]
    Storage(StorageFailure),
    /// The storage failed during shutdown, for example while writing the final checkpoint.
    #[error("storage failed during shutdown: {0}")]
    StorageAtShutdown(StorageFailure),
    /// The shutdown took too long.
    #[error("the node did not stop within {} s", SHUTDOWN_TIMEOUT.as_secs())]
    StopTimeout,
    /// A stop request interrupted the shutdown.
    #[error("the shutdown was interrupted")]
    Interrupted,
}

/// Runs a node. `wait_for_stop` is called at the start of each phase, and resolves when the operator wants the node to
/// stop.
pub async fn serve(mut options: NodeOptions, mut wait_for_stop: impl AsyncFnMut(Phase<'_>)) -> Result<(), ServeError> {
    loop {
        let started = async {
            let node = Node::start(options.clone()).await?;
            // Also wait for a failure, since a node whose storage has failed never becomes ready.
            tokio::select! {
                () = node.ready() => {}
                _ = node.failed() => {}
            }
            Ok::<_, NodeError>(node)
        };
        let node = tokio::select! {
            node = started => node?,
            () = wait_for_stop(Phase::Starting) => return Ok(()),
        };

        let outcome = tokio::select! {
            biased;
            // Checked first, so that a node with failed storage is not announced as ready.
            failure = node.failed() => Err(ServeError::Storage(failure)),
            () = wait_for_stop(Phase::Serving(&node)) => Ok(None),
            reason = node.given_up() => match reason {
                NodeStopReason::SetBack { peers } => {
                    tracing::warn!("disk was rolled back and lacks entries that this node acknowledged; rejoining the cluster");
                    Ok(Some(peers))
                }
                reason => Err(ServeError::Excluded(reason)),
            },
        };

        // The next start keeps the ports that the system chose.
        options.http = node.http_addr();
        options.quic = node.quic_addr();
        options.mqtt = node.mqtt_addr();
        options.mqtt_https = node.mqtt_https_addr();

        let is_sealed = node.is_sealed();
        let failure = node.failure();
        tokio::select! {
            biased;
            () = wait_for_stop(Phase::Stopping { will_rejoin: matches!(outcome, Ok(Some(_))) }) => return Err(ServeError::Interrupted),
            stopped = tokio::time::timeout(SHUTDOWN_TIMEOUT, node.shutdown()) => stopped.map_err(|_| ServeError::StopTimeout)?,
        }

        let peers = outcome?;
        // A full disk does not fail the shutdown, because all committed data is still in the log.
        if let Some(failure) = failure.borrow().clone().filter(|failure| !failure.no_room) {
            return Err(ServeError::StorageAtShutdown(failure));
        }

        let Some(peers) = peers else { return Ok(()) };
        tokio::select! {
            joined = rejoin(&options, &peers, is_sealed) => joined?,
            () = wait_for_stop(Phase::Rejoining) => return Ok(()),
        }
    }
}
