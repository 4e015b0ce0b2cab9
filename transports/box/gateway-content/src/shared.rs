//! The state that the cache's tasks share, and the methods with which readers wait for a content.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};
use twin_core::content::ContentId;
use twin_gateway::{Gateway, GetError};
use twin_transports::frames::content::{DeliveryRequest, Denial, FEATURE_NAME, decode, encode};

use crate::error::ContentError;
use crate::limits::{ADMISSION_TIMEOUT, STALL_TIMEOUT};
use crate::options::ContentOptions;
use crate::state::CacheState;
use crate::stored::StoredContent;
use crate::window::LineWindow;

pub(crate) struct CacheShared {
    pub(crate) gateway: Gateway,
    pub(crate) options: ContentOptions,
    pub(crate) state: Mutex<CacheState>,
    pub(crate) window: Mutex<LineWindow>,
    /// The instant from which the timestamps of `window` are measured.
    pub(crate) opened_at: Instant,
    /// The server's address, once it listens.
    pub(crate) address: Mutex<Option<SocketAddr>>,
    /// Bytes copied from neighbours that have not been reported to the node yet.
    pub(crate) copied_bytes: AtomicU64,
    pub(crate) admission_wake: Notify,
    pub(crate) transfers_wake: Notify,
    /// Notifies all waiters when an attempt to admit a content into the cache has ended.
    pub(crate) admission_ended: Notify,
}

impl CacheShared {
    pub(crate) fn new(gateway: Gateway, options: ContentOptions, state: CacheState) -> Self {
        Self {
            gateway,
            options,
            state: Mutex::new(state),
            window: Mutex::default(),
            opened_at: Instant::now(),
            address: Mutex::default(),
            copied_bytes: AtomicU64::default(),
            admission_wake: Notify::new(),
            transfers_wake: Notify::new(),
            admission_ended: Notify::new(),
        }
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, request: DeliveryRequest) -> Result<T, ContentError> {
        Ok(decode(&self.gateway.ask_feature(FEATURE_NAME, encode(&request)).await?)?)
    }

    /// Sends a request to the node, and turns a `Denial` in the response into an error.
    pub(crate) async fn ask_for<T: DeserializeOwned>(&self, request: DeliveryRequest) -> Result<T, ContentError> {
        Ok(self.ask::<Result<T, Denial>>(request).await??)
    }

    /// Opens a content, which may be incomplete. If it is not cached, requests it and waits for its admission.
    pub(crate) async fn admitted(&self, id: ContentId) -> Result<Arc<StoredContent>, ContentError> {
        let deadline = Instant::now() + ADMISSION_TIMEOUT;
        loop {
            let mut ended = pin!(self.admission_ended.notified());
            ended.as_mut().enable();
            let stored = self.state.lock().open(id);
            if let Some(stored) = stored {
                return Ok(stored);
            }
            if self.gateway.session().is_none() {
                return Err(GetError::NotConnected.into());
            }
            self.state.lock().request(id, Instant::now())?;
            self.admission_wake.notify_one();
            timeout_at(deadline, ended).await.map_err(|_| GetError::TimedOut)?;
        }
    }

    /// Waits until `bytes` bytes of a content are cached, and fails after `STALL_TIMEOUT` without progress. With
    /// `may_fetch`, marks the content as wanted while waiting.
    pub(crate) async fn until_have(
        &self,
        stored: &StoredContent,
        bytes: u64,
        may_fetch: bool,
    ) -> Result<(), ContentError> {
        let mut have = stored.have.subscribe();
        while *have.borrow_and_update() < bytes {
            if may_fetch {
                self.state.lock().request(stored.id, Instant::now())?;
            }
            if timeout(STALL_TIMEOUT, have.changed()).await.is_err() {
                return Err(ContentError::Unavailable("the download has stalled; retry later".to_owned()));
            }
        }
        Ok(())
    }
}
