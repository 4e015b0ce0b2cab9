//! Protects the twin of a gateway's box, `NAME@SITE`, whose `desired` configures the box's drivers.
//!
//! **Invariant:** only that gateway may attach the twin, and only tokens that are not limited to a site may write, call
//! or delete it. The protection begins when the gateway is added, and lasts as long as the gateway's row exists, even
//! after the gateway is removed.
//!
//! The twin is recognised by its id, not by a stored flag. A box cannot be accepted if a twin with that id already
//! exists, unless `replaces` is set.

use twin_core::command::TwinCommand;
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::refusal::Refusal;

use super::rules::violation;
use crate::cell::CellHandle;

impl CellHandle {
    /// The gateway whose box twin is `twin`, if any. Reads a row only if the id has the form `NAME@SITE`.
    pub(crate) fn box_of(&self, twin: &TwinId) -> Result<Option<GatewayId>, Refusal> {
        let Some(gateway) = GatewayId::of_box_twin(twin) else { return Ok(None) };
        // The gateway of MQTT devices is the node itself, and so has no box.
        let is_node = self.node.options.mqtt_gateway.as_ref().is_some_and(|(name, _)| *name == gateway.name);
        Ok((!is_node && self.gateways.row(&gateway)?.is_some()).then_some(gateway))
    }

    /// Refuses a command for a box's twin from a site's token, an AWS client, or another gateway.
    pub(crate) fn check_box_twin(&self, twin: &TwinId, command: &TwinCommand) -> Result<(), Refusal> {
        let Some((site, sender)) = restricted_caller(command) else { return Ok(()) };
        match self.box_of(twin)? {
            Some(owner) if sender == Some(&owner) => Ok(()),
            // Refuse another gateway with `OtherSite`: it is the only permanent refusal after which gateways of
            // existing releases back off.
            Some(owner) if sender.is_some() => Err(Refusal::OtherSite { site: owner.site }),
            Some(owner) if owner.site == *site => {
                let message = format!(
                    "twin {twin} holds the configuration of gateway {owner}: to change the twin or call its \
                     methods, use a token that is not limited to a site"
                );
                Err(violation("box-twin", "", message))
            }
            // Another site must not create a twin with this id before the box's twin exists. That site's other commands
            // are allowed, and find no twin, as they would for any twin that belongs to a different site.
            Some(owner) if command.names_site().is_some() => Err(Refusal::OtherSite { site: owner.site }),
            _ => Ok(()),
        }
    }
}

/// If `command` is restricted on a box's twin, returns the caller's site, and its gateway if any. Returns `None` for
/// other commands: a site's tokens may read the twin, and use its alarms and reminders.
fn restricted_caller(command: &TwinCommand) -> Option<(&SiteId, Option<&GatewayId>)> {
    match command.bare() {
        TwinCommand::InSite { command, .. } if command.is_read() || matches!(**command, TwinCommand::Hook(_)) => None,
        TwinCommand::InSite { site, .. }
        | TwinCommand::ChangeBoth { site, .. }
        | TwinCommand::UnnumberedEvent { site, .. } => Some((site, None)),
        TwinCommand::Attach { sender, .. } => Some((&sender.gateway.site, Some(&sender.gateway))),
        _ => None,
    }
}
