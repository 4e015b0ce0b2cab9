//! Requests to a node feature, such as content downloads or local edits. Unlike messages, requests are not durable:
//! they fail when their session ends.

use std::collections::HashMap;

use bytes::Bytes;
use tokio::sync::oneshot;
use twin_core::refusal::Refusal;
use twin_core::trace::Span;
use twin_transports::frames::feature::{FeatureRequest, FeatureResponse};
use twin_transports::limits::FEATURE_REQUEST_BYTES_MAX;

use crate::error::GetError;
use crate::gateway::Gateway;
use crate::limits::{FEATURE_REQUESTS_MAX, GET_TIMEOUT};
use crate::shared::GatewayShared;

type Response = Result<Bytes, Refusal>;

/// The requests of the current session.
#[derive(Debug, Default)]
pub(crate) struct FeatureRequests {
    is_connected: bool,
    /// Incremented when a session begins or ends.
    session: u64,
    last: u64,
    unsent: Vec<FeatureRequest>,
    waiting: HashMap<u64, oneshot::Sender<Response>>,
}

impl FeatureRequests {
    /// Records the start or the end of a session. Pending requests fail.
    pub(crate) fn session_changed(&mut self, is_connected: bool) {
        *self = Self { is_connected, session: self.session + 1, last: self.last, ..Self::default() };
    }

    pub(crate) fn session(&self) -> u64 {
        self.session
    }

    pub(crate) fn take_unsent(&mut self) -> Vec<FeatureRequest> {
        std::mem::take(&mut self.unsent)
    }

    pub(crate) fn answered(&mut self, FeatureResponse { request, result }: FeatureResponse) {
        if let Some(sender) = self.waiting.remove(&request) {
            // The caller may have dropped the receiver.
            drop(sender.send(result));
        }
    }

    fn add(&mut self, feature: &str, body: Bytes) -> Result<oneshot::Receiver<Response>, GetError> {
        if !self.is_connected {
            return Err(GetError::NotConnected);
        }
        if feature.len() + body.len() > FEATURE_REQUEST_BYTES_MAX {
            let message = format!("the request to the node exceeds the limit of {FEATURE_REQUEST_BYTES_MAX} bytes");
            return Err(GetError::Refused(Refusal::Invalid { message }));
        }
        self.waiting.retain(|_, sender| !sender.is_closed());
        self.unsent.retain(|unsent| self.waiting.contains_key(&unsent.request));
        if self.waiting.len() >= FEATURE_REQUESTS_MAX {
            return Err(GetError::Busy);
        }
        let (sender, receiver) = oneshot::channel();
        self.last += 1;
        self.waiting.insert(self.last, sender);
        let trace = Span::current().context().map(|context| context.to_string());
        self.unsent.push(FeatureRequest { request: self.last, feature: feature.to_owned(), body, trace });
        Ok(receiver)
    }
}

impl Gateway {
    /// Sends a request to a feature of the node, in the feature's own encoding, and waits for the response.
    /// `twin-agent` submits its edits this way.
    ///
    /// The request is not retried. After [`GetError::NotConnected`] or [`GetError::TimedOut`] it may or may not have
    /// taken effect.
    pub async fn ask_feature(&self, feature: &str, body: Bytes) -> Result<Bytes, GetError> {
        self.shared().ask_feature(feature, body).await
    }
}

impl GatewayShared {
    pub(crate) async fn ask_feature(&self, feature: &str, body: Bytes) -> Result<Bytes, GetError> {
        await_response(self.send_to_feature(feature, body)?).await
    }

    /// Queues a request and returns the receiver of its response. On error, nothing is sent.
    pub(crate) fn send_to_feature(&self, feature: &str, body: Bytes) -> Result<oneshot::Receiver<Response>, GetError> {
        let receiver = self.feature_requests.lock().add(feature, body)?;
        self.control_wake.notify_one();
        Ok(receiver)
    }
}

pub(crate) async fn await_response(receiver: oneshot::Receiver<Response>) -> Result<Bytes, GetError> {
    let response = tokio::time::timeout(GET_TIMEOUT, receiver).await.map_err(|_| GetError::TimedOut)?;
    response.map_err(|_| GetError::NotConnected)?.map_err(GetError::Refused)
}
