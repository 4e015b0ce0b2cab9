//! A node in a temporary directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use twin_core::clock::{Clock, SystemClock};
use twin_node::{Node, NodeOptions};
use twin_node_harness::{client_of, start_node};

use crate::http::Client;

pub struct TempNode {
    pub dir: TempDir,
    pub node: Node,
}

/// A value for `unread_timeout` that no test reaches. After this timeout, a node disconnects a client that does not
/// read.
pub const NO_TIMEOUT: Duration = Duration::from_hours(24);
/// A value for `unread_timeout` that is short enough for a test to wait for it.
pub const SHORT_TIMEOUT: Duration = Duration::from_secs(10);

impl TempNode {
    pub async fn start() -> Self {
        Self::start_with_clock(Arc::new(SystemClock::new())).await
    }

    /// Starts a node with this clock.
    pub async fn start_with_clock(clock: Arc<dyn Clock>) -> Self {
        Self::start_with(|options| NodeOptions { clock, ..options }).await
    }

    /// Starts a node that disconnects clients that read nothing for `unread_timeout`.
    pub async fn start_with_unread_timeout(unread_timeout: Duration) -> Self {
        Self::start_with(|options| NodeOptions { unread_timeout, ..options }).await
    }

    /// Starts a node with options adjusted by `change`.
    pub async fn start_with(change: impl FnOnce(NodeOptions) -> NodeOptions) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = change(NodeOptions::local(data_dir(dir.path())));
        let node = start_node(options).await;
        Self { dir, node }
    }

    /// Stops the node and starts it again.
    pub async fn restart(self) -> Self {
        self.restart_with(|options| options).await
    }

    /// Stops the node and starts it again, with options adjusted by `change`.
    pub async fn restart_with(self, change: impl FnOnce(NodeOptions) -> NodeOptions) -> Self {
        let Self { dir, node } = self;
        node.shutdown().await;
        let node = start_node(change(NodeOptions::local(data_dir(dir.path())))).await;
        Self { dir, node }
    }

    pub fn data_dir(&self) -> PathBuf {
        data_dir(self.dir.path())
    }

    pub fn client(&self) -> Client {
        client_of(&self.node)
    }
}

fn data_dir(dir: &Path) -> PathBuf {
    dir.join("data")
}

pub async fn start_in(dir: &Path) -> Node {
    start_node(NodeOptions::local(data_dir(dir))).await
}
