//! Reserves the id of a deleted MQTT device for its site.
//!
//! A device's key does not name a site, and works again as soon as its id has a twin. So when the twin is deleted, its
//! credentials are stored with the site's name. No other site's token, gateway or AWS client can then create the twin.
//! The back office can, since it has access to all sites.
//!
//! Deriving keys from the site instead would lock out existing fleets. The row is written at the deletion, so that it
//! also covers devices that earlier releases registered.

use crate::command::TwinCommand;
use crate::ids::{SiteId, TwinId};
use crate::refusal::Refusal;

impl TwinCommand {
    /// The site in which the command may create its twin, if its sender is limited to that site.
    pub fn creates_for_site(&self) -> Option<&SiteId> {
        match self.bare() {
            Self::InSite { site, command } => command.names_site().filter(|named| *named == site),
            Self::Attach { sender, may_create: true, .. } => Some(&sender.gateway.site),
            Self::ChangeBoth { site, may_create: true, .. } => Some(site),
            _ => None,
        }
    }

    /// The refusal for a command that would create a twin whose id another site has reserved. That site is not
    /// disclosed: a site's token gets [`Refusal::OtherSite`] with its own site, and a gateway gets the same refusal as
    /// for an unregistered twin.
    pub fn refusal_of_reserved_id(&self, twin: &TwinId) -> Refusal {
        match self {
            Self::InSite { site, .. } => Refusal::OtherSite { site: site.clone() },
            _ => Refusal::NotFound { twin: twin.to_string() },
        }
    }
}
