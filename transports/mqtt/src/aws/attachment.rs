//! Attaches a thing's twin when the thing's device connects as an AWS client, so that the twin shows whether the device
//! is connected.
//!
//! A client counts as a thing's device if its certificate is registered for only that thing, or if the certificate is
//! registered for several things and the client id is that thing's name.
//!
//! The attachment is independent of the connection: several clients may share a certificate without disconnecting each
//! other. The newest client holds the attachment. Once the attachment is free again, an older client takes it back with
//! its next packet. Method calls go to the client that holds the attachment, so a client that subscribes to custom
//! topics also takes the attachment from a client that does not.

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use twin_core::ids::TwinId;
use twin_transports::server::SessionBackend;

use super::session::AwsClientSession;
use crate::commands::TwinCommandSender;
use crate::disconnect::SiteDeviceGuard;
use crate::ended::{DELETED, DisconnectReason, REPLACED};
use crate::limits::ATTACH_AGAIN_AFTER;
use crate::link::DeviceMailbox;

impl<S: AsyncRead + AsyncWrite + Unpin, B: SessionBackend> AwsClientSession<S, B> {
    /// Tries to attach the client's thing, unless this client already holds the attachment. `is_new` is true if the
    /// client has just connected or subscribed to a custom topic; the client may then take the attachment from any
    /// other AWS client.
    pub(super) async fn attach(&mut self, is_new: bool) -> Result<(), DisconnectReason> {
        let is_free = |why: String| why == REPLACED || why == DELETED;
        self.attachment.take_if(|guard| guard.commands.link.why_ended().is_some_and(is_free));
        if self.attachment.is_some() || Instant::now() < self.attach_at {
            return Ok(());
        }

        let own = self.client.key.id.parse().ok();
        let Some(thing) = self.certificates.thing_of_client(&self.client.key.certificate, own.as_ref()) else {
            self.attach_at = Instant::now() + ATTACH_AGAIN_AFTER;
            return Ok(());
        };

        let wants_calls = !self.own_topics.filters.is_empty();
        let yields = |other: &DeviceMailbox| {
            // A device that is not an AWS client never loses its attachment to an AWS client.
            other.admission().is_none() && (is_new || wants_calls && !other.is_taking_calls())
        };
        if self.site.link(&thing).is_some_and(|other| !yields(&other)) {
            return Ok(());
        }
        if !self.is_unserved(&thing).await? {
            self.attach_at = Instant::now() + ATTACH_AGAIN_AFTER;
            return Ok(());
        }

        let (link, before) = self.site.enter(&thing, self.link.peer).map_err(DisconnectReason::NotTaken)?;
        // Record whether this client accepts method calls before waking the displaced client. Otherwise two clients
        // with custom subscriptions would keep taking the attachment from each other.
        link.takes_calls(wants_calls);
        if let Some(before) = before {
            before.end(REPLACED);
        }

        let sender = self.site.sender(&link);
        let commands = TwinCommandSender { backend: self.backend.clone(), device: thing, link, sender };
        let guard = SiteDeviceGuard { site: self.site.clone(), commands };

        match guard.commands.attach().await {
            Ok(()) => self.attachment = Some(guard),
            Err(DisconnectReason::NotTaken(refusal)) if refusal.retry_after().is_some() => {
                return Err(DisconnectReason::NotTaken(refusal));
            }
            // A newer client has attached the thing, or its twin was deleted.
            Err(_) => {}
        }

        Ok(())
    }

    /// Returns whether the thing has a twin in this site, and no other gateway serves that twin. If another gateway
    /// serves the twin, the client is an application rather than the thing's device.
    async fn is_unserved(&mut self, thing: &TwinId) -> Result<bool, DisconnectReason> {
        let office = match self.command_sender(thing).view().await {
            Ok(view) => view.office().ok().flatten(),
            Err(DisconnectReason::NotTaken(refusal)) if refusal.retry_after().is_none() => None,
            Err(ended) => return Err(ended),
        };
        let own = self.site.gateway();
        Ok(office.is_some_and(|office| office.site == own.site && office.gateway.is_none_or(|gateway| gateway == *own)))
    }
}
