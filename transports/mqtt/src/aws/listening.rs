//! Handles a client's subscriptions, and notifies the client of changes to the things that it subscribes to.

use mqtt_proto::{Pid, QoS};
use tokio::io::{AsyncRead, AsyncWrite};
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_core::trace::delivery;
use twin_core::view::TwinView;
use twin_transports::server::SessionBackend;

use super::body::ThingState;
use super::notifications::{self, Notification, OwnUpdate};
use super::session::{AwsClientSession, unreadable};
use super::thing::{LastSentShadow, SubscribedThing};
use super::topic;
use crate::ended::DisconnectReason;
use crate::limits::{CLIENT_FILTERS_MAX, CLIENT_TOPIC_BYTES_MAX, FILTERS_MAX};
use crate::packet::SubscriptionRequest;

/// The initial messages to send after new subscriptions are acknowledged.
pub(super) type FirstMessages = Vec<(TwinId, Notification)>;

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
        let mut first = Vec::new();
        let before = self.stored_filters();
        for SubscriptionRequest { filter, qos, .. } in filters {
            let qos = (*qos).min(QoS::Level1);
            match self.listen(filter, qos).await? {
                Ok(messages) => {
                    granted.push(Some(qos));
                    first.extend(messages);
                }
                Err(why) => {
                    self.refused(&format!("the client may not subscribe to {:?}: {why}", &**filter));
                    granted.push(None);
                }
            }
        }

        if self.stored_filters() != before {
            self.keep().await?;
        }

        self.wire.suback(packet, &granted).await?;
        self.send_first(first).await
    }

    pub(super) async fn send_first(&mut self, messages: FirstMessages) -> Result<(), DisconnectReason> {
        for (thing, (subtopic, body)) in messages {
            self.send(&thing, &subtopic, &body).await?;
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        let of_things: usize = self.things.values().map(|thing| thing.filters().len()).sum();
        of_things + self.own_topics.filters.len() >= CLIENT_FILTERS_MAX
    }

    /// Adds a subscription, and returns its initial messages or the reason why it is refused.
    pub(super) async fn listen(
        &mut self,
        filter: &str,
        qos: QoS,
    ) -> Result<Result<FirstMessages, String>, DisconnectReason> {
        let too_many = || format!("a connection can have at most {CLIENT_FILTERS_MAX} subscriptions");
        if filter.len() > CLIENT_TOPIC_BYTES_MAX {
            return Ok(Err(format!("a filter can have at most {CLIENT_TOPIC_BYTES_MAX} bytes")));
        }

        if !filter.starts_with('$') {
            if self.is_full() && !self.own_topics.filters.contains_key(filter) {
                return Ok(Err(too_many()));
            }

            self.own_topics.filters.insert(filter.into(), qos);
            self.accept_calls();
            self.attach(true).await?;
            if self.attachment.is_none() {
                self.own_topics.filters.remove(filter);
                return Ok(Err(
                    "only the client that is a thing's connected device can subscribe to custom topics".to_owned()
                ));
            }
            return Ok(Ok(Vec::new()));
        }

        let Some((id, subtopic)) = topic::split(filter).filter(|(_, subtopic)| topic::is_filter(subtopic)) else {
            return Ok(Err(topic::unsupported(filter).to_owned()));
        };
        if !self.may_access_thing(&id).await? {
            return Ok(Err(format!("the client's certificate is not authorized for thing {id}")));
        }
        let is_new = self.things.get(&id).is_none_or(|thing| thing.filters().all(|known| known != subtopic));
        if is_new && self.is_full() {
            return Ok(Err(too_many()));
        }

        let mut thing = self.things.remove(&id).unwrap_or_default();
        let outcome = self.listen_to_thing(&id, &mut thing, subtopic).await;
        if thing.has_filters() {
            self.things.insert(id, thing);
        }
        outcome
    }

    async fn listen_to_thing(
        &mut self,
        id: &TwinId,
        thing: &mut SubscribedThing,
        filter: &str,
    ) -> Result<Result<FirstMessages, String>, DisconnectReason> {
        let was_watching = thing.watching.is_some();
        let follows_changes = topic::follows_changes(filter);
        if !was_watching && (follows_changes || thing.subscribes_to_changes()) {
            // Start watching before the read, so that no change is missed in between.
            let watching = self.backend.watch(id, self.changes.clone());
            let view = if watching.is_some() { self.view(id).await?.ok() } else { None };
            let known = view.as_ref().and_then(|view| LastSentShadow::new(view, &self.budget));
            if watching.is_none() || known.is_some() != view.is_some() {
                thing.forget(filter);
                return Ok(Err("this node has reached its limit of things with shadow subscriptions".to_owned()));
            }

            thing.watching = watching;
            thing.known = known;
            thing.sent_job = view
                .as_ref()
                .map(ThingState::of)
                .transpose()
                .map_err(unreadable)?
                .and_then(|state| state.pending_job());
            thing.confirmed_job = thing.sent_job;
        }

        let mut first = Vec::new();
        if let Some(known) = thing.known.as_ref().filter(|_| follows_changes || !was_watching) {
            first = notifications::outstanding(&ThingState::of(&known.view).map_err(unreadable)?, self.clock.wall());
        }

        first.retain(|(subtopic, _)| !(was_watching && thing.is_subscribed_to(subtopic)));
        thing.listen(filter);
        first.retain(|(subtopic, _)| thing.is_subscribed_to(subtopic));

        Ok(Ok(first.into_iter().map(|message| (id.clone(), message)).collect()))
    }

    pub(super) fn unsubscribe(&mut self, filter: &str) {
        self.own_topics.filters.remove(filter);
        self.accept_calls();
        let Some((id, subtopic)) = topic::split(filter) else { return };
        let Some(thing) = self.things.get_mut(&id) else { return };
        thing.forget(subtopic);
        if !thing.subscribes_to_changes() {
            thing.watching = None;
            thing.known = None;
        }
        if !thing.has_filters() {
            self.things.remove(&id);
        }
    }

    /// Handles a change to a thing, whether made by this client or by another writer.
    pub(super) async fn changed(&mut self, id: &TwinId) -> Result<(), DisconnectReason> {
        if !self.has_access(id) {
            // The client has lost access to the thing. Stop watching the thing, but keep its filters in the persistent
            // session. Otherwise the client would resume the session without them, and believe that it is still
            // subscribed.
            if let Some(thing) = self.things.get_mut(id) {
                thing.watching = None;
                thing.known = None;
            }
            if self.has_any_access() {
                return Ok(());
            }
            return Err(DisconnectReason::Closed(
                "the client's certificate is no longer authorized for any thing".to_owned(),
            ));
        }
        match self.view(id).await? {
            Ok(view) => self.notify(id, view, None).await,
            // The twin was deleted. If it is recreated, its versions start above those of the deleted twin.
            Err(_) => Ok(()),
        }
    }

    /// Notifies the client of a thing's changes since the last notification, on the topics that it subscribes to.
    pub(super) async fn notify(
        &mut self,
        id: &TwinId,
        view: TwinView,
        own: Option<&OwnUpdate>,
    ) -> Result<(), DisconnectReason> {
        let Some(thing) = self.things.get_mut(id).filter(|thing| thing.watching.is_some()) else { return Ok(()) };
        let current = ThingState::of(&view).map_err(unreadable)?;
        let previous = thing.known.take().map(|known| ThingState::of(&known.view)).transpose().map_err(unreadable)?;

        thing.known = LastSentShadow::new(&view, &self.budget);
        if thing.known.is_none() {
            // The twin's new state does not fit the memory budget, so disconnect the client. When it reconnects, it
            // learns which subscriptions are refused.
            let what = "shadow subscriptions have reached their memory limit".to_owned();
            return Err(DisconnectReason::NotTaken(Refusal::Busy { what, retry_after_ms: 0 }));
        }

        thing.sent_job = current.pending_job();
        let follows = |name: Option<&str>| thing.filters().any(|filter| topic::follows_shadow(filter, name));
        for (subtopic, body) in
            notifications::of_change(id, previous.as_ref(), &current, own, follows, self.clock.wall())
        {
            self.send(id, &subtopic, &body).await?;
        }

        // Count the delivery as confirmed as soon as it is sent, because AWS clients do not acknowledge a shadow's
        // delta.
        delivery::confirmed(id, view.desired_version().unwrap_or_default());
        Ok(())
    }
}
