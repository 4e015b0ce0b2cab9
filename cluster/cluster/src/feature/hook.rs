//! The part of a feature that runs inside the turns of twins.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use ring::rand::SecureRandom;
use twin_consensus::LeaderHandle;
use twin_core::clock::Clock;
use twin_core::grain::{CommitTicket, HookEffects, TurnHook};
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::twin::Twin;
use twin_core::value::Members;
use twin_storage::families::{Family, feature, gateway, site};
use twin_storage::{GroupReader, RowChange};

use super::definition::Features;
use crate::cell::gateways::{GatewayRow, GatewaySessions};
use crate::cell::session_backend::AdmissionTerms;
use crate::registry::directory::SiteRow;
use crate::rows::decode;

/// A [`TurnHook`] that stores its own rows. A new instance is created each time a node becomes the cell's leader,
/// before any turn runs.
pub trait CellHook: TurnHook + Any {
    /// Converts the effects of a batch of turns to rows, and passes the rows to `commit`, which adds them to the same
    /// log entry as the twins' changes. To keep its rows in order, a hook can hold a lock across that call.
    fn commit(&self, effects: Vec<HookEffects>, commit: &mut dyn FnMut(Vec<RowChange>) -> CommitTicket)
    -> CommitTicket;

    /// Checks whether the hook allows a back-office write that changes a twin from `before` to `after`.
    fn check_write(&self, before: &Twin, after: &Twin) -> Result<(), Refusal>;

    /// The desired values that the hook gives a new twin with these tags.
    fn initial_desired(&self, _twin: &TwinId, _site: &SiteId, _tags: &Members) -> Members {
        Members::new()
    }

    /// The units that the hook knows for properties.
    fn units(&self) -> Vec<(Path, String)> {
        Vec::new()
    }

    /// The terms on which the hook admits a device that has no twin, even though the site's enrolment is `registered`;
    /// `None` if the hook does not admit the device.
    fn admission(&self, _twin: &TwinId, _site: &SiteId) -> Option<AdmissionTerms> {
        None
    }

    /// The sites, other than `site`, to which the hook would assign this twin id. The caller checks whether these sites
    /// exist.
    fn rival_sites(&self, _twin: &TwinId, _site: &SiteId) -> Vec<SiteId> {
        Vec::new()
    }

    /// Whether the hook assigns this twin id to the site because the twin id contains the site's id.
    fn is_named_for(&self, _twin: &TwinId, _site: &SiteId) -> bool {
        false
    }

    /// Reloads the hook's settings from the local registry replica now, instead of at the hook's next poll.
    fn follow_registry(&self) -> Result<(), Refusal> {
        Ok(())
    }

    /// Called before the rows of an incoming site are installed, once the move is recorded in the local registry
    /// replica.
    fn site_arriving(&self, _site: &SiteId) -> Result<(), Refusal> {
        Ok(())
    }

    /// Called after a move or a recovery has installed rows that the hook did not write.
    fn rows_installed(&self) {}

    /// Called after the rows of a deleted site are gone.
    fn site_erased(&self, _site: &SiteId) {}

    /// Blocks until the hook's writes in progress have all reached the committer. Called after a site was sealed for a
    /// move or marked for deletion, and before the site's rows are copied or deleted.
    fn settle(&self) {}
}

/// The inputs for creating a [`CellHook`].
#[derive(Clone)]
pub struct HookContext {
    /// The cell's rows.
    pub reader: GroupReader,
    /// The local registry replica.
    pub registry: GroupReader,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// The node's source of random numbers.
    pub random: Arc<dyn SecureRandom + Send + Sync>,
    /// The node's features, with their settings.
    pub features: Features,
    pub(crate) sessions: Arc<GatewaySessions>,
    /// The gateway name under which the node serves MQTT devices.
    pub(crate) mqtt_gateway: Option<GatewayName>,
}

impl HookContext {
    /// Returns whether a gateway is connected, and the monotonic time at which it last connected or disconnected. The
    /// time is `None` for the node's own MQTT gateway, and for a gateway that this node has not seen. In both cases the
    /// connection state has not changed since this node became the leader.
    pub fn gateway_connection(&self, gateway: &GatewayId) -> (bool, Option<Duration>) {
        if self.mqtt_gateway.as_ref() == Some(&gateway.name) { (true, None) } else { self.sessions.connection(gateway) }
    }

    /// Returns whether a gateway's session serves a device.
    pub fn serves(&self, gateway: &GatewayId, twin: &TwinId) -> bool {
        self.sessions.serves(gateway, twin)
    }

    /// Returns whether health alarms are raised for a site even without a rule. `true` if the site's row cannot be
    /// read.
    pub fn has_system_alarms(&self, site: &SiteId) -> bool {
        let row = self.reader.get(Family::Site, &site::key(site)).ok().flatten();
        row.and_then(|row| decode::<SiteRow>("site", &row).ok()).is_none_or(|row| row.has_system_alarms)
    }

    /// Returns whether the cluster has this release's version, according to the local registry replica.
    pub fn has_newest_version(&self) -> bool {
        // Only this release's version is stored; a node stops in a newer cluster.
        self.registry.get(feature::FAMILY, &feature::VERSION).is_ok_and(|row| row.is_some())
    }

    /// Returns whether a gateway was removed, or has no row. `false` if its row cannot be read.
    pub fn is_gateway_removed(&self, gateway: &GatewayId) -> bool {
        let Ok(row) = self.reader.get(Family::Gateway, &gateway::key(gateway)) else { return false };
        row.is_none_or(|row| decode::<GatewayRow>("gateway", &row).is_ok_and(|row| row.removed))
    }

    /// Creates the features' hooks for a new leader epoch.
    pub(crate) fn hooks(&self, lead: &LeaderHandle) -> Result<CellHooks, Refusal> {
        let created = self.features.iter().filter_map(|feature| (feature.hook)(self, lead).transpose());
        let all: Arc<[_]> = created.collect::<Result<_, _>>()?;
        Ok(CellHooks { of_turns: all.iter().map(|hook| Arc::clone(hook) as _).collect(), all })
    }
}

/// The hooks of one leader epoch, in the order in which their features were added.
#[derive(Clone, Default)]
pub(crate) struct CellHooks {
    all: Arc<[Arc<dyn CellHook>]>,
    /// The same hooks as `all`, upcast to `TurnHook` for use by grains.
    pub(crate) of_turns: Arc<[Arc<dyn TurnHook>]>,
}

impl CellHooks {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<dyn CellHook>> {
        self.all.iter()
    }

    /// Lets each hook convert its effects to rows, and passes the rows of all hooks to `commit`.
    pub(crate) fn commit(
        &self,
        mut effects: Vec<(&'static str, HookEffects)>,
        rows: Vec<RowChange>,
        commit: Box<dyn FnOnce(Vec<RowChange>) -> CommitTicket + '_>,
    ) -> CommitTicket {
        // Hooks hold their locks across the commit, so always call them in the same order, which prevents deadlocks.
        let Some(hook) = self.iter().find(|hook| effects.iter().any(|(name, _)| *name == hook.name())) else {
            return commit(rows);
        };
        let own = effects.extract_if(.., |(name, _)| *name == hook.name()).map(|(_, own)| own).collect();
        let mut remainder = Some((effects, rows, commit));
        hook.commit(own, &mut |mut own_rows| {
            let Some((effects, rows, commit)) = remainder.take() else { unreachable!("a hook commits once") };
            own_rows.extend(rows);
            self.commit(effects, own_rows, commit)
        })
    }
}
