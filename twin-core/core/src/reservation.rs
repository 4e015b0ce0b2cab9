//! Reserves the id of a deleted MQTT device for its site.
//!
//! A device's key is not tied to a site, and becomes valid again as soon as a twin with the device's id exists. So when
//! the twin is deleted, its credentials are stored with the site's name. No other site's token, gateway or AWS client
//! can then create the twin. The back office can, since it has access to all sites.
//!
//! Deriving keys from the site instead would lock out existing fleets. The reservation is written when the twin is
//! deleted, so that it covers every registered device.

use crate::command::TwinCommand;
use crate::ids::{SiteId, TwinId};
use crate::refusal::Refusal;

impl TwinCommand {
    /// Returns the site in which the command may create its twin. `None` if the command cannot create a twin, or its
    /// sender is not restricted to that site.
    pub fn creates_for_site(&self) -> Option<&SiteId> {
        match self.bare() {
            Self::InSite { site, command } => command.names_site().filter(|named| *named == site),
            Self::Attach { sender, may_create: true, .. } => Some(&sender.gateway.site),
            Self::ChangeBoth { site, may_create: true, .. } => Some(site),
            _ => None,
        }
    }

    /// The refusal for a command that would create a twin whose id another site has reserved. The reserving site is not
    /// disclosed: a site's token gets [`Refusal::OtherSite`] with the token's own site, and a gateway gets the same
    /// refusal as for an unregistered twin.
    pub fn refusal_of_reserved_id(&self, twin: &TwinId) -> Refusal {
        match self {
            Self::InSite { site, .. } => Refusal::OtherSite { site: site.clone() },
            _ => Refusal::NotFound { twin: twin.to_string() },
        }
    }
}
