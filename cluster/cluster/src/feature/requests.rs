//! A feature's requests to the leader of a cell.
//!
//! On the wire, a request is a map with one entry: the key is the feature's request name, and the value is a pair of
//! the cell id and the request. Serde encodes the variants of the core's own requests in the same way, so feature
//! requests and core requests share one stream.

use std::collections::BTreeMap;

use tokio::time::timeout;
use twin_consensus::refusals::owner_changed;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_core::request::TypedRequest;
use twin_core::trace::Span;

use super::context::FeatureContext;
use super::definition::Feature;
use crate::cell::CellHandle;
use crate::limits::FEATURE_LEADER_CHECK_INTERVAL;
use crate::node::routing::NodeRole;
use crate::node::{NodeHandle, encode_response};

impl FeatureContext {
    /// Sends a request to the leader of a cell, which may be this node.
    ///
    /// # Errors
    /// The feature's own refusal, or [`Refusal::Unavailable`] if the cell has no leader, or its leader changes or does
    /// not respond in time. With several cells, the message names the cell.
    pub async fn ask<F, R>(&self, cell: CellId, request: R) -> Result<R::Response, Refusal>
    where
        F: Feature,
        R: TypedRequest<Wire = F::Request, WireResponse = F::Response>,
    {
        response_to::<R>(self.exchange::<F>(cell, request.into_wire()).await?)
    }

    /// Like [`Self::ask`], but takes and returns the wire types. Intended for features with only one kind of response.
    pub async fn exchange<F: Feature>(&self, cell: CellId, request: F::Request) -> Result<F::Response, Refusal> {
        let response = match self.cell.node().cell(cell).filter(CellHandle::is_ready) {
            Some(local) => answer_to_completion::<F>(local.feature_context(), request).await,
            None => self.ask_other_node::<F>(cell, request).await,
        };
        response.map_err(|refusal| match (refusal, self.name_of_cell(cell)) {
            (Refusal::Unavailable { message, retry_after_ms }, Ok(name)) if self.has_further_cells() => {
                Refusal::Unavailable { message: format!("cell {name}: {message}"), retry_after_ms }
            }
            (refusal, _) => refusal,
        })
    }

    /// Sends a request to the cell's leader on another node. Gives up as soon as that node no longer leads the cell.
    async fn ask_other_node<F: Feature>(&self, cell: CellId, request: F::Request) -> Result<F::Response, Refusal> {
        let leader = || match self.cell.node().role_in(cell) {
            NodeRole::Standby { active } => active.map(|active| active.replica),
            NodeRole::Active | NodeRole::TakingOver => None,
        };
        let (Some(node), Some(peers)) = (leader(), &self.cell.node.peers) else { return Err(owner_changed()) };
        let request = envelope(F::REQUEST_NAME, cell, request);
        let replaced = async { while self.pause(FEATURE_LEADER_CHECK_INTERVAL).await && leader() == Some(node) {} };
        tokio::select! {
            response = timeout(F::REQUEST_TIMEOUT, peers.ask(node, &request)) => {
                response.ok().and_then(Result::ok).unwrap_or_else(|| Err(owner_changed()))
            }
            () = replaced => Err(owner_changed()),
        }
    }
}

/// Converts a received response to the response type of its request.
///
/// # Errors
/// [`Refusal::Unavailable`] if the response belongs to another kind of request, which is a bug. [`Refusal::Invalid`]
/// would be misleading: the request may have taken effect.
pub fn response_to<R: TypedRequest>(received: R::WireResponse) -> Result<R::Response, Refusal> {
    R::response(received).ok_or_else(|| {
        tracing::error!(request = std::any::type_name::<R>(), "received a response of the wrong type; this is a bug");
        let message = "internal error: a response within the cluster does not match its request; see the node's log";
        Refusal::Unavailable { message: message.to_owned(), retry_after_ms: 1000 }
    })
}

/// Answers another node's request; `None` if it is not for one of this node's features.
pub(crate) async fn answer_feature_request(node: &NodeHandle, bytes: &[u8]) -> Option<Vec<u8>> {
    let (name, cell, request) = open_envelope(bytes)?;
    let hooks = node.options.features.iter().find(|hooks| hooks.request_name == name)?;
    Some(match node.cell(cell) {
        Some(cell) => (hooks.answer)(cell.feature_context(), request.to_vec()).await,
        None => encode_response::<()>(&Err(owner_changed())),
    })
}

pub(super) async fn answer_encoded<F: Feature>(cell: FeatureContext, request: Vec<u8>) -> Vec<u8> {
    encode_response(&match rmp_serde::from_slice(&request) {
        Ok(request) => answer_to_completion::<F>(cell, request).await,
        Err(error) => Err(Refusal::Invalid { message: error.to_string() }),
    })
}

/// Answers a request in its own task.
///
/// **Invariant:** a request runs to completion even if its caller is cancelled. Otherwise the next request could read
/// rows whose writes are still in flight.
pub(super) async fn answer_to_completion<F: Feature>(
    cell: FeatureContext,
    request: F::Request,
) -> Result<F::Response, Refusal> {
    let answered = cell.spawn(Span::current().instrument(cell.feature::<F>().answer(request)));
    answered.await.ok().flatten().unwrap_or_else(|| Err(owner_changed()))
}

pub(super) fn envelope<R>(name: &'static str, cell: CellId, request: R) -> BTreeMap<&'static str, (CellId, R)> {
    BTreeMap::from([(name, (cell, request))])
}

/// Splits an encoded envelope into the request name, the cell and the encoded request.
fn open_envelope(mut bytes: &[u8]) -> Option<(&str, CellId, &[u8])> {
    rmp::decode::read_map_len(&mut bytes).ok().filter(|entries| *entries == 1)?;
    let (name, mut bytes) = rmp::decode::read_str_from_slice(bytes).ok()?;
    rmp::decode::read_array_len(&mut bytes).ok().filter(|members| *members == 2)?;
    let cell = CellId::new(rmp::decode::read_int(&mut bytes).ok()?);
    Some((name, cell, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::moves::{MoveTaskOutcome, move_task};

    #[test]
    fn a_response_of_the_wrong_type_is_reported_as_an_internal_error() {
        assert_eq!(response_to::<move_task::Seal>(MoveTaskOutcome::Sealed(7)), Ok(7));

        let refusal = response_to::<move_task::Seal>(MoveTaskOutcome::Done).unwrap_err();
        assert!(matches!(refusal, Refusal::Unavailable { message, .. } if message.starts_with("internal error")));
    }

    /// The wire format of requests in the release built from commit d45e8361.
    #[derive(serde::Serialize)]
    enum AsVariant {
        ChangeTask(CellId, Vec<u64>),
        WallClock,
    }

    #[test]
    fn an_envelope_is_encoded_like_an_enum_variant() {
        let (cell, request) = (CellId::new(300), vec![1_u64, 2]);
        let variant = rmp_serde::to_vec(&AsVariant::ChangeTask(cell, request.clone())).unwrap();
        assert_eq!(rmp_serde::to_vec(&envelope("ChangeTask", cell, &request)).unwrap(), variant);
        assert_eq!(open_envelope(&variant), Some(("ChangeTask", cell, &rmp_serde::to_vec(&request).unwrap()[..])));
        assert_eq!(open_envelope(&rmp_serde::to_vec(&AsVariant::WallClock).unwrap()), None);
    }
}
