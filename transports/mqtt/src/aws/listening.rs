//! A client's subscriptions, and the messages sent for them.

use mqtt_proto::{Pid, QoS};
use tokio::io::{AsyncRead, AsyncWrite};
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_core::view::TwinView;
use twin_transports::server::SessionBackend;

use super::body::{self, Shadow};
use super::request::ClientToken;
use super::session::{AwsClientSession, unreadable};
use super::thing::LastSentShadow;
use super::topic;
use crate::ended::DisconnectReason;
use crate::limits::{CLIENT_FILTERS_MAX, FILTERS_MAX};
use crate::packet::SubscriptionRequest;

impl<S: AsyncRead + AsyncWrite + Unpin, B: SessionBackend> AwsClientSession<S, B> {
    pub(super) async fn subscribe(
        &mut self,
        packet: Pid,
        filters: &[SubscriptionRequest],
    ) -> Result<(), DisconnectReason> {
        if filters.len() > FILTERS_MAX {
            let many = filters.len();
            return Err(DisconnectReason::Forbidden(format!(
                "{many} topic filters in one packet, the limit is {FILTERS_MAX}"
            )));
        }
        let mut granted = Vec::with_capacity(filters.len());
        let mut differing = Vec::new();
        let before = self.filters;
        for SubscriptionRequest { filter, qos, .. } in filters {
            match self.listen(filter).await? {
                Ok(thing) => {
                    granted.push(Some((*qos).min(QoS::Level1)));
                    differing.extend(thing);
                }
                Err(why) => {
                    self.refused(&format!("the client may not subscribe to {:?}: {why}", &**filter));
                    granted.push(None);
                }
            }
        }
        if self.filters != before {
            self.keep().await?;
        }
        self.wire.suback(packet, &granted).await?;
        for thing in differing {
            self.tell_difference(&thing, None).await?;
        }
        Ok(())
    }

    /// Gives the thing whose differences it listens to from now on, if it does. What is refused is said for people.
    pub(super) async fn listen(&mut self, filter: &str) -> Result<Result<Option<TwinId>, String>, DisconnectReason> {
        let known = topic::split(filter).filter(|(_, rest)| topic::is_filter(rest));
        let Some((id, rest)) = known else {
            return Ok(Err("not a topic of a classic (unnamed) device shadow".to_owned()));
        };
        if !self.may_access_thing(&id).await? {
            return Ok(Err(format!("the client's certificate is not authorized for thing {id}")));
        }
        let mut thing = self.things.remove(&id).unwrap_or_default();
        let heard_difference = thing.hears("update/delta") && thing.watching.is_some();
        if thing.listen(rest) {
            self.filters += 1;
        }
        let mut refused = None;
        if self.filters > CLIENT_FILTERS_MAX {
            refused = Some(format!("a connection can have at most {CLIENT_FILTERS_MAX} subscriptions"));
        } else if thing.hears_changes() && thing.watching.is_none() {
            // First watched, then read: no change falls between the two.
            thing.watching = self.backend.watch(&id, self.changes.clone());
            let view = if thing.watching.is_some() { self.view(&id).await?.ok() } else { None };
            thing.known = view.as_ref().and_then(|view| LastSentShadow::new(view, &self.room));
            if thing.watching.is_none() || thing.known.is_some() != view.is_some() {
                thing.watching = None;
                refused = Some("this node has reached its limit of things with shadow subscriptions".to_owned());
            }
        }
        if refused.is_some() && thing.forget(rest) {
            self.filters -= 1;
        }
        let begins = refused.is_none() && !heard_difference && thing.hears("update/delta");
        if thing.is_heard() {
            self.things.insert(id.clone(), thing);
        }
        Ok(refused.map_or(Ok(begins.then_some(id)), Err))
    }

    pub(super) fn unsubscribe(&mut self, filter: &str) {
        let Some((id, rest)) = topic::split(filter) else { return };
        let Some(thing) = self.things.get_mut(&id) else { return };
        if thing.forget(rest) {
            self.filters -= 1;
        }
        if !thing.hears_changes() {
            (thing.watching, thing.known) = (None, None);
        }
        if !thing.is_heard() {
            self.things.remove(&id);
        }
    }

    /// The thing has changed, by this client or another.
    pub(super) async fn changed(&mut self, id: &TwinId) -> Result<(), DisconnectReason> {
        if !self.touches(id) {
            // The filters stay in the session. Without them, the client would resume it, and believe that it is still subscribed.
            if let Some(thing) = self.things.get_mut(id) {
                thing.watching = None;
                thing.known = None;
            }
            if self.may_touch_anything() {
                return Ok(());
            }
            return Err(DisconnectReason::Closed(
                "the client's certificate is no longer authorized for any thing".to_owned(),
            ));
        }
        match self.view(id).await? {
            Ok(view) => self.tell(id, view, None).await,
            // Deleted: versions go on above when it is made again.
            Err(_) => Ok(()),
        }
    }

    /// Sends the client what became of a thing, as far as it listens. `own`: its own request led there, with this token, from this version.
    pub(super) async fn tell(
        &mut self,
        id: &TwinId,
        view: TwinView,
        own: Option<(&ClientToken, u64)>,
    ) -> Result<(), DisconnectReason> {
        let Some(thing) = self.things.get_mut(id).filter(|thing| thing.watching.is_some()) else { return Ok(()) };
        let current = Shadow::of(&view).map_err(unreadable)?;
        let previous = thing.known.take().map(|known| Shadow::of(&known.view)).transpose().map_err(unreadable)?;
        thing.known = LastSentShadow::new(&view, &self.room);
        if thing.known.is_none() {
            // It grew. On its next connection the client learns what it may listen to.
            let what = "shadow subscriptions have reached their memory limit".to_owned();
            return Err(DisconnectReason::NotTaken(Refusal::Busy { what, retry_after_ms: 0 }));
        }
        let is_new = previous.is_none();
        let documents = thing.hears("update/documents");
        let accepted = thing.hears("update/accepted");
        let deleted = thing.hears("delete/accepted");
        let previous = previous.or_else(|| (own.is_some() || current.exists()).then(Shadow::none));
        // The client hears of what it asked for itself also where that changed nothing.
        let news = previous.filter(|previous| own.is_some() || previous.version != current.version);
        let token = own.and_then(|(token, _)| token.as_deref());
        let now = self.clock.wall();
        if is_new || news.is_some() {
            // Before `accepted`: old clients drop a delta whose version they know already.
            self.tell_difference(id, token).await?;
        }
        let Some(previous) = news else { return Ok(()) };
        if documents {
            self.send(id, "update/documents", &body::documents(&previous, &current, token, now)).await?;
        }
        let by_others = own.is_none_or(|(_, before)| !is_new && before != previous.version);
        if let Some(changed) = body::changed(&previous, &current, now).filter(|_| accepted && by_others) {
            self.send(id, "update/accepted", &changed).await?;
        }
        if deleted && by_others && previous.exists() && !current.exists() {
            self.send(id, "delete/accepted", &body::deleted(current.version, None, now)).await?;
        }
        Ok(())
    }

    /// Sends the delta of what is known, if there is one.
    pub(super) async fn tell_difference(&mut self, id: &TwinId, token: Option<&str>) -> Result<(), DisconnectReason> {
        let thing = self.things.get(id).filter(|thing| thing.hears("update/delta"));
        let Some(known) = thing.and_then(|thing| thing.known.as_ref()) else { return Ok(()) };
        let shadow = Shadow::of(&known.view).map_err(unreadable)?;
        match shadow.difference(token, self.clock.wall()) {
            Some(difference) => self.send(id, "update/delta", &difference).await,
            None => Ok(()),
        }
    }
}
