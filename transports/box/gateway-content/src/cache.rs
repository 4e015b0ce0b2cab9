//! `ContentCache`, the application's handle to the cache.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::{fmt, io};

use http::request::Parts;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use twin_core::content::{ContentId, names_in_value};
use twin_gateway::{Gateway, TwinId, Value};

use crate::error::ContentError;
use crate::file::ContentFile;
use crate::limits::RETRY_FAILED;
use crate::options::ContentOptions;
use crate::response::{ContentResponse, respond};
use crate::shared::CacheShared;
use crate::{admission, server, transfers};

/// A gateway's cache of contents. Cheap to clone; its transfers and its server end with the last clone.
#[derive(Clone)]
pub struct ContentCache {
    shared: Arc<CacheShared>,
    _tasks: Arc<JoinSet<()>>,
}

impl ContentCache {
    /// Opens the cache's directory, and starts the cache's background tasks. The node need not be reachable. Must be
    /// called within a tokio runtime, at most once for a gateway.
    pub fn open(gateway: &Gateway, options: ContentOptions) -> io::Result<Self> {
        let state = admission::load(&options.dir)?;
        let listen = options.listen;
        let shared = Arc::new(CacheShared::new(gateway.clone(), options, state));
        let mut tasks = JoinSet::new();
        if let Some(address) = listen {
            tasks.spawn(server::start(Arc::clone(&shared), address));
        }
        tasks.spawn(admission::run(Arc::clone(&shared)));
        tasks.spawn(transfers::run(Arc::clone(&shared)));
        Ok(Self { shared, _tasks: Arc::new(tasks) })
    }

    /// Fetches and retains the contents that a twin's `desired` references, replacing the twin's previous references.
    /// Call it with each [`DesiredChange`](twin_gateway::DesiredChange).
    pub fn follow(&self, twin: &TwinId, desired: &Value) {
        if self.shared.state.lock().name(twin, names_in_value(desired)) {
            self.shared.admission_wake.notify_one();
        }
    }

    /// Drops the references of a twin that the gateway no longer serves, so that its contents can be evicted.
    pub fn forget(&self, twin: &TwinId) {
        self.shared.state.lock().name(twin, BTreeSet::new());
    }

    /// Waits until a content is complete, however long the uplink is down, and verifies the file. The content may be
    /// referenced by any twin of the site.
    ///
    /// # Errors
    /// Returns only errors that are not [transient](ContentError::is_transient). Transient errors are retried.
    pub async fn get(&self, id: ContentId) -> Result<ContentFile, ContentError> {
        loop {
            match self.try_get(id).await {
                Err(error) if error.is_transient() => sleep_until(Instant::now() + RETRY_FAILED).await,
                result => return result,
            }
        }
    }

    async fn try_get(&self, id: ContentId) -> Result<ContentFile, ContentError> {
        let stored = self.shared.admitted(id).await?;
        self.shared.until_have(&stored, stored.size_bytes(), true).await?;
        stored
            .blocking(|stored| (0..stored.index.chunks()).try_for_each(|chunk| stored.verify_chunk(chunk, |_| {})))
            .await?;
        Ok(ContentFile { shared: Arc::clone(&self.shared), stored })
    }

    /// Responds to a `GET` or `HEAD` of a content in the same way as the cache's own HTTP server. For use in an
    /// application's own HTTP server.
    pub async fn respond(&self, id: ContentId, request: &Parts) -> Result<ContentResponse, ContentError> {
        let stored = self.shared.admitted(id).await?;
        Ok(respond(&self.shared, stored, request, true))
    }

    /// The address that the HTTP server listens on; `None` if it is not listening.
    pub fn address(&self) -> Option<SocketAddr> {
        *self.shared.address.lock()
    }
}

impl fmt::Debug for ContentCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContentCache").field("dir", &self.shared.options.dir).finish_non_exhaustive()
    }
}
