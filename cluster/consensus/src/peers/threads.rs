//! A dedicated runtime for Raft and the links between nodes. Thousands of gateways that reconnect at once must not
//! delay a heartbeat, or each election would trigger another election.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// Two worker threads, so that Raft's core and the links can run while entries are being applied.
const THREADS: usize = 2;

/// The dedicated runtime, which shuts down when dropped.
pub(super) struct PeerRuntime(Option<Runtime>);

impl PeerRuntime {
    pub(super) fn start() -> io::Result<Self> {
        let mut threads = Builder::new_multi_thread();
        threads.worker_threads(THREADS).thread_name("twinmesh-raft").enable_all();
        Ok(Self(Some(threads.build()?)))
    }

    /// The runtime handle to spawn on.
    pub(super) fn handle(&self) -> Option<&Handle> {
        self.0.as_ref().map(Runtime::handle)
    }
}

impl Drop for PeerRuntime {
    fn drop(&mut self) {
        // Do not block: this may be dropped from within a task.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
