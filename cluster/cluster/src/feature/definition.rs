//! The trait that a feature implements, and the list of a node's features.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use twin_consensus::LeaderHandle;
use twin_core::ids::{GatewayId, SiteId};
use twin_core::recovery::CounterRaise;
use twin_core::refusal::Refusal;
use twin_storage::families::RowType;

use super::context::FeatureContext;
use super::hook::{CellHook, HookContext};
use super::requests::answer_encoded;
use crate::limits::PEER_REQUEST_TIMEOUT;
use crate::rows::RowError;

/// A capability that is implemented in a separate crate, and accesses a cell through a [`FeatureContext`].
///
/// An instance is a cheap handle to the feature in one cell, created by [`FeatureContext::feature`] or
/// [`crate::CellHandle::feature`].
#[async_trait]
pub trait Feature: Sized + Send + 'static {
    /// The name that identifies [`Self::Request`] on the wire between nodes. Must be unique, and must never change.
    const REQUEST_NAME: &'static str;
    /// Timeout for a request to another node.
    const REQUEST_TIMEOUT: Duration = PEER_REQUEST_TIMEOUT;

    /// The feature's in-memory state. A node has one instance per cell.
    type State: Default + Send + Sync + 'static;
    /// A request to a cell's leader, see [`FeatureContext::ask`]. It may arrive twice, or late.
    type Request: Serialize + DeserializeOwned + Send + Sync + 'static;
    /// The response to a [`Self::Request`].
    type Response: Serialize + DeserializeOwned + Send + 'static;

    /// Creates a handle to the feature in `cell`.
    fn new(cell: FeatureContext, state: Arc<Self::State>) -> Self;

    /// Runs while this node leads the cell; the future is dropped when that leadership ends. Long-running work belongs
    /// under [`FeatureContext::supervise`].
    async fn lead(self, _lead: LeaderHandle) {}

    /// Runs on every node, in the first cell, whether the node leads or not. The future is dropped when the node stops.
    async fn run_on_node(self) {}

    /// Creates the feature's hook each time this node becomes the cell's leader. Hooks run in the order in which their
    /// features were added. An error keeps the cell from serving.
    fn hook(_context: &HookContext, _lead: &LeaderHandle) -> Result<Option<Arc<dyn CellHook>>, Refusal> {
        Ok(None)
    }

    /// Answers a request. Runs on the cell's leader, or on the node passed to
    /// [`Nodes::ask_node`](super::Nodes::ask_node). Runs to completion even if the caller is cancelled.
    async fn answer(self, request: Self::Request) -> Result<Self::Response, Refusal>;

    /// Answers a gateway's request named [`Self::REQUEST_NAME`]. Runs on the node that has the gateway's session. The
    /// gateway is authenticated, but `body` is untrusted.
    async fn answer_gateway(self, _gateway: GatewayId, _body: Bytes) -> Result<Bytes, Refusal> {
        Err(Refusal::Invalid {
            message: "this node cannot handle the gateway's request; check that both run compatible releases"
                .to_owned(),
        })
    }

    /// Called when a site has just been sealed for a move, or marked for deletion. Resolves once the feature has
    /// stopped writing the site's rows, which are then copied or deleted.
    async fn settle_site(self, _site: SiteId) {}

    /// Runs on the first cell's leader before a further cell is recovered. The recovery loses that cell's latest log
    /// entries.
    async fn prepare_cell_recovery(self) -> Result<(), Refusal> {
        Ok(())
    }

    /// Converts a row during a restore or recovery, which raises all version numbers in the cluster. Returns other
    /// features' rows unchanged.
    fn restore_row(_row_type: &RowType, value: Bytes, _raise: CounterRaise) -> Result<Bytes, RowError> {
        Ok(value)
    }

    /// Removes the secrets from a row, for a backup without keys. Returns other features' rows unchanged.
    fn remove_secrets(_row_type: &RowType, value: Bytes) -> Result<Bytes, RowError> {
        Ok(value)
    }
}

/// The features of a node, and their settings.
#[derive(Clone, Debug, Default)]
pub struct Features {
    hooks: Vec<FeatureHooks>,
    settings: Vec<Arc<dyn Any + Send + Sync>>,
}

type CreateHook = fn(&HookContext, &LeaderHandle) -> Result<Option<Arc<dyn CellHook>>, Refusal>;

type AnswerGateway = fn(FeatureContext, GatewayId, Bytes) -> BoxFuture<'static, Result<Bytes, Refusal>>;

/// A [`Feature`] with its type erased.
#[derive(Clone, Debug)]
pub(crate) struct FeatureHooks {
    pub(crate) request_name: &'static str,
    pub(crate) lead: fn(FeatureContext, LeaderHandle) -> BoxFuture<'static, ()>,
    pub(crate) run_on_node: fn(FeatureContext) -> BoxFuture<'static, ()>,
    pub(crate) hook: CreateHook,
    /// The type-erased `Feature::answer`: takes an encoded request, and returns the encoded result.
    pub(crate) answer: fn(FeatureContext, Vec<u8>) -> BoxFuture<'static, Vec<u8>>,
    pub(crate) answer_gateway: AnswerGateway,
    pub(crate) settle_site: fn(FeatureContext, SiteId) -> BoxFuture<'static, ()>,
    pub(crate) prepare_cell_recovery: fn(FeatureContext) -> BoxFuture<'static, Result<(), Refusal>>,
    pub(crate) restore_row: fn(&RowType, Bytes, CounterRaise) -> Result<Bytes, RowError>,
    pub(crate) remove_secrets: fn(&RowType, Bytes) -> Result<Bytes, RowError>,
}

impl Features {
    /// Adds a feature.
    pub fn with<F: Feature>(mut self) -> Self {
        self.hooks.push(FeatureHooks {
            request_name: F::REQUEST_NAME,
            lead: |cell, lead| cell.feature::<F>().lead(lead),
            run_on_node: |cell| cell.feature::<F>().run_on_node(),
            answer: |cell, request| Box::pin(answer_encoded::<F>(cell, request)),
            answer_gateway: |cell, gateway, body| cell.feature::<F>().answer_gateway(gateway, body),
            settle_site: |cell, site| cell.feature::<F>().settle_site(site),
            prepare_cell_recovery: |cell| cell.feature::<F>().prepare_cell_recovery(),
            hook: F::hook,
            restore_row: F::restore_row,
            remove_secrets: F::remove_secrets,
        });
        self
    }

    /// Whether no feature has been added.
    pub fn is_empty(&self) -> bool {
        self.hooks.is_empty()
    }

    /// Adds a feature's settings, which all cells of the node share.
    pub fn with_settings<S: Any + Send + Sync>(mut self, settings: S) -> Self {
        self.settings.push(Arc::new(settings));
        self
    }

    /// Returns the settings of type `S`, or its default value if none were added.
    pub fn settings<S: Any + Default + Send + Sync>(&self) -> Arc<S> {
        self.settings.iter().find_map(|settings| settings.clone().downcast().ok()).unwrap_or_default()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &FeatureHooks> {
        self.hooks.iter()
    }
}

/// The [`Feature::State`]s of one cell, each created at its first use.
#[derive(Default)]
pub(crate) struct FeatureStates(Mutex<HashMap<TypeId, Arc<dyn Any + Send + Sync>>>);

impl FeatureStates {
    pub(super) fn of<F: Feature>(&self) -> Arc<F::State> {
        self.under(TypeId::of::<F>())
    }

    pub(super) fn under<S: Any + Default + Send + Sync>(&self, key: TypeId) -> Arc<S> {
        let state = self.0.lock().entry(key).or_insert_with(|| Arc::<S>::default()).clone();
        state.downcast().unwrap_or_else(|_| unreachable!("a state is stored under the type of its feature"))
    }
}
