//! Runs the MQTT maps' rules over a connection to the broker.
//!
//! **Invariant:** a message is acknowledged only once the outbox has its reports and events. The broker resends
//! unacknowledged messages.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::Context as _;
use futures_util::future::join_all;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until};
use twin_gateway::{Availability, TwinId, TwinLink};
use twin_mqtt_client::{Client, Message};

use super::broker::Broker;
use super::intake::{Arrival, DeviceEvent, Intake};
use super::roster::{self, Review};
use super::rule::{Command, Rule};
use super::subscriptions::Subscriptions;
use crate::agent::Agent;
use crate::availability::declare;
use crate::limits::{MQTT_CATCH_UP, MQTT_OUTAGE_AFTER, TICK};
use crate::reporting::is_permanent;
use crate::subscriptions::{Notice, TwinPatterns};
use crate::twins::ReportPatch;

const CHECK: &str = "mqtt broker";
const SUBSCRIPTIONS_CHECK: &str = "mqtt subscriptions";

/// Applies new rules to the devices, while no driver runs. Returns the twins that have left the maps, and withdraws
/// their availability.
pub(crate) fn follow_rules(agent: &Agent, rules: &[Rule]) -> Vec<TwinId> {
    for rule in rules.iter().filter(|rule| rule.restart.is_none()) {
        // Serve a device with fixed topics now, so that it can get commands before it has sent a message. Known devices
        // are not served again, since that would recreate a deleted twin.
        if let Some(twin) = rule.fixed_twin().filter(|twin| *twin != agent.own_id).filter(|twin| {
            let is_known = agent.twins.lock().by_id.contains_key(twin);
            is_known || agent.gateway.link(twin) != TwinLink::NotServed || agent.serve(twin).is_ok()
        }) {
            agent.twins.lock().served(&twin).topics.entry(rule.topic.as_str().to_owned()).or_default();
        }
    }
    agent.twins.lock().awaited.clear();
    let left = roster::follow(rules, &mut agent.twins.lock());
    for id in &left {
        if let Err(error) = declare(agent, id, Availability::default()) {
            tracing::warn!(twin = %id, %error, "failed to withdraw the availability of a device that has left the maps");
        }
    }
    left
}

/// Runs the MQTT driver. The future never completes. `polled` lists the twins of Modbus units.
pub(crate) fn drive(
    agent: Arc<Agent>,
    broker: Broker,
    rules: Vec<Rule>,
    polled: BTreeSet<TwinId>,
) -> impl Future<Output = ()> {
    agent.health.expect(CHECK);
    async move {
        let bridges = roster::resume_bridges(&agent.twins.lock(), Instant::now());
        let intake = Intake::new(&rules, bridges, polled, agent.own_id.clone());
        let mut driver = Driver { agent: &agent, intake, down_since: None, dead_bridges: BTreeSet::new() };
        let client_id = format!("twin-agent-{}", agent.own_id);

        loop {
            let error = match broker.connect(&client_id, false, &rules).await {
                Ok(connection) => {
                    let Err(error) = Session { agent: &agent, driver: &mut driver, connection }.run().await;
                    error
                }
                Err(error) => error,
            };
            driver.fail(format!("{error:#}"));
            sleep_until(Instant::now() + TICK).await;
        }
    }
}

/// The state that outlives connections.
struct Driver<'a> {
    agent: &'a Agent,
    intake: Intake<'a>,
    /// When the broker connection failed. Cleared once a new connection has stayed up for `MQTT_CATCH_UP`.
    down_since: Option<Instant>,
    /// The topics of the bridges whose self-test checks fail.
    dead_bridges: BTreeSet<String>,
}

impl Driver<'_> {
    fn fail(&mut self, error: String) {
        let now = Instant::now();
        roster::lose_broker(&mut self.agent.twins.lock(), now);
        let is_outage = now >= *self.down_since.get_or_insert(now) + MQTT_OUTAGE_AFTER;
        if is_outage && self.review(Some(&error)).devices == 0 {
            self.agent.health.set(CHECK, Err(error));
        } else {
            self.agent.health.set_for_devices(CHECK, Err(error));
        }
    }

    /// Declares the availabilities that have changed, and updates the self-test checks of the bridges.
    fn review(&mut self, broker_error: Option<&str>) -> Review {
        let agent = self.agent;
        let mut review = roster::review(&mut agent.twins.lock(), &self.intake.bridges, broker_error, Instant::now());
        for (id, availability) in review.declarations.drain(..).filter(|(id, _)| !self.intake.polled.contains(id)) {
            // A failure is retried at the next review.
            if declare(agent, &id, availability).is_err()
                && let Some(device) = agent.twins.lock().by_id.get_mut(&id).and_then(|twin| twin.mqtt.as_mut())
            {
                device.declared = None;
            }
        }
        let check = |topic: &str| format!("mqtt bridge {topic}");
        for topic in self.dead_bridges.iter().filter(|topic| !review.dead_bridges.contains_key(*topic)) {
            agent.health.forget(&check(topic));
        }
        for (topic, name) in &review.dead_bridges {
            agent.health.set_for_devices(&check(topic), Err(format!("{name} is offline")));
        }
        self.dead_bridges = review.dead_bridges.keys().cloned().collect();
        review
    }
}

struct Session<'a, 'b> {
    agent: &'a Agent,
    driver: &'b mut Driver<'a>,
    connection: Client,
}

impl Session<'_, '_> {
    async fn run(mut self) -> anyhow::Result<!> {
        // Wait for the subscription's acknowledgement, or for the messages that the broker has queued.
        let first = self.connection.receive().await?;
        self.agent.health.set(CHECK, Ok(()));
        let caught_up_at = Instant::now() + MQTT_CATCH_UP;
        self.take(&first, true).await?;

        let subscriber = self.agent.reader.subscribe(TwinPatterns::all(), false);
        let mut subscriptions = Subscriptions::new(self.driver.intake.rules);
        let mut ticks = interval_at(caught_up_at, TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                messages = self.connection.receive() => self.take(&messages?, Instant::now() < caught_up_at).await?,
                notice = subscriber.next() => if let Notice::Desired(twin) = notice {
                    self.send_commands(&twin, &BTreeSet::new())?;
                },
                _ = ticks.tick() => {
                    self.driver.down_since = None;
                    match subscriptions.review(&mut self.connection)? {
                        Some(Ok(())) => self.agent.health.forget(SUBSCRIPTIONS_CHECK),
                        Some(refused) => self.agent.health.set(SUBSCRIPTIONS_CHECK, refused),
                        None => {}
                    }
                    for refusal in self.connection.take_refusals() {
                        let reason = format!("the broker refused a command: {}", refusal.code);
                        self.agent.health.unreadable(&format!("mqtt topic {}", refusal.topic), &reason);
                    }
                    self.take(&[], false).await?;
                    for twin in self.driver.review(None).retries {
                        self.send_commands(&twin, &BTreeSet::new())?;
                    }
                }
            }
        }
    }

    async fn take(&mut self, messages: &[Message], is_early: bool) -> anyhow::Result<()> {
        let arrival = Arrival { at: Instant::now(), wall: self.agent.gateway.time(), is_early };
        let mut batch = self.driver.intake.read(&mut self.agent.twins.lock(), messages, arrival);
        for (topic, reason) in &batch.unreadable {
            self.agent.health.unreadable(&format!("mqtt topic {topic}"), reason);
        }
        tokio::select! {
            () = Self::store(self.agent, std::mem::take(&mut batch.reports), std::mem::take(&mut batch.events)) => {}
            never = self.connection.keep_alive() => match never {},
        }
        let renamed = std::mem::take(&mut batch.renamed);
        let heard = batch.commit(&mut self.agent.twins.lock());
        for (id, to) in renamed {
            let is_renamed = roster::rename(&mut self.agent.twins.lock(), &id, &to);
            if is_renamed && let Err(error) = declare(self.agent, &id, Availability::renamed(&to)) {
                self.agent.health.unreadable(id.as_str(), &error.to_string());
            }
        }
        self.connection.acknowledge(messages)?;
        for (twin, fresh) in heard {
            self.send_commands(&twin, &fresh)?;
        }
        Ok(())
    }

    /// Puts reports and events into the outbox, and waits for as long as it is full.
    async fn store(agent: &Agent, mut reports: Vec<(TwinId, ReportPatch)>, mut events: Vec<DeviceEvent>) {
        loop {
            if reports.is_empty() || agent.report_from_driver(reports.clone()).await.is_ok() {
                reports.clear();
                let mut results =
                    join_all(events.iter().map(|event| agent.event(&event.twin, &event.name, &event.payload)))
                        .await
                        .into_iter();
                events.retain(|DeviceEvent { twin, .. }| match results.next() {
                    Some(Err(error)) if is_permanent(&error) => {
                        agent.health.unreadable(twin.as_str(), &error.to_string());
                        false
                    }
                    result => matches!(result, Some(Err(_))),
                });
                if events.is_empty() {
                    return;
                }
            }
            sleep_until(Instant::now() + TICK).await;
        }
    }

    /// Sends the commands that are due for a twin. `fresh` are the properties that its device has just reported.
    fn send_commands(&mut self, id: &TwinId, fresh: &BTreeSet<String>) -> anyhow::Result<()> {
        let writes =
            roster::due_writes(self.driver.intake.rules, &mut self.agent.twins.lock(), id, fresh, Instant::now());
        for roster::Rejection { property, revision, reason } in writes.rejections {
            self.agent.reject(id, &property, revision, &reason);
        }
        // A command is never retained, or the device would repeat it whenever it reconnects.
        for Command { topic, payload } in writes.commands {
            self.connection.publish(&topic, payload.into()).with_context(|| format!("cannot publish on {topic}"))?;
        }
        Ok(())
    }
}
