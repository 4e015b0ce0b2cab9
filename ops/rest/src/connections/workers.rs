//! Lets a watchdog check that the REST server's threads make progress.
//!
//! Each thread has its own runtime, so a stuck thread is not visible elsewhere: the node keeps running while some of
//! its clients wait.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle;

/// The runtimes of the REST server's threads.
#[derive(Clone, Debug, Default)]
pub struct HttpWorkers(Arc<Mutex<Vec<Handle>>>);

impl HttpWorkers {
    /// Registers the current thread. Each thread calls this before it serves its first connection.
    pub(crate) fn enter(&self) {
        if let Ok(handle) = Handle::try_current() {
            self.0.lock().push(handle);
        }
    }

    /// Resolves once every thread has run a newly spawned task.
    pub async fn progress(&self) {
        let workers = self.0.lock().clone();
        for worker in workers {
            // An error means that the worker has exited. Its replacement, if any, registers itself.
            let _ended = worker.spawn(async {}).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::time::Duration;

    use crate::connections::server::{RestServer, ServiceKind};
    use crate::connections::starting::StartupState;
    use crate::connections::unauthenticated::AnonymousConnections;
    use crate::limits::WORKERS;

    #[tokio::test(flavor = "multi_thread")]
    async fn progress_waits_for_a_stuck_worker_until_it_resumes() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let dir = tempfile::tempdir().unwrap();
        let storage = twin_storage::Storage::open(twin_storage::StorageOptions::in_directory(dir.path())).unwrap();
        let starting = StartupState {
            detail: String::new(),
            budgets: storage.budgets(),
            unauthenticated: AnonymousConnections::default(),
        };
        let serves = ServiceKind::Starting(actix_web::web::Data::new(starting));
        let server = RestServer::start_service(serves, listener, None).await.unwrap();
        let workers = server.workers().clone();
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        while workers.0.lock().len() < WORKERS {
            assert!(tokio::time::Instant::now() < deadline, "{workers:?}");
            tokio::task::yield_now().await;
        }
        workers.progress().await;
        let (release, stuck) = std::sync::mpsc::channel::<()>();
        let worker = workers.0.lock().last().cloned().unwrap();
        // Block the worker's thread, as a faulty future would. The task is not awaited.
        drop(worker.spawn(async move { stuck.recv() }));
        let progress = workers.progress();
        tokio::pin!(progress);
        assert!(tokio::time::timeout(Duration::from_millis(300), &mut progress).await.is_err(), "nobody noticed");
        drop(release);
        tokio::time::timeout(Duration::from_secs(60), progress).await.unwrap();
        server.stop().await;
    }
}
