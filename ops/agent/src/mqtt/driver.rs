//! Runs the rules over a connection to the broker.
//!
//! **Invariant:** a message is acknowledged only once the outbox has its reports and events. The broker resends it otherwise.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::join_all;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};
use twin_gateway::{ReportOrigin, TwinId, TwinLink};

use super::commands::{CommandStep, Commands};
use super::connection::{Broker, Connection, Message};
use super::rule::{Reading, Rule};
use crate::agent::{Agent, is_permanent};
use crate::limits::TICK;
use crate::subscriptions::{Notice, TwinPatterns};
use crate::twins::{Object, Placeholders, ReportPatch, is_same};

const CHECK: &str = "mqtt broker";

/// Never returns.
pub(crate) fn drive(agent: Arc<Agent>, broker: Broker, rules: Vec<Rule>) -> impl Future<Output = ()> {
    agent.health.expect(CHECK);
    async move {
        for rule in &rules {
            // A device with fixed topics can get commands before it is heard. Serving a known one again would recreate a deleted twin.
            if let Some(twin) = rule.fixed_twin().filter(|twin| {
                let is_known = agent.twins.lock().by_id.contains_key(twin);
                is_known || agent.gateway.link(twin) != TwinLink::NotServed || agent.serve(twin).is_ok()
            }) {
                agent.twins.lock().served(&twin).topics.entry(rule.key.clone()).or_default();
            }
        }
        let client_id = format!("twin-agent-{}", agent.own_id);
        loop {
            let error = match Connection::open(&broker, &client_id, false, &rules).await {
                Ok(connection) => {
                    let Err(error) =
                        Session { agent: &agent, rules: &rules, connection, commands: Commands::default() }.run().await;
                    error
                }
                Err(error) => error,
            };
            agent.health.set(CHECK, Err(format!("{error:#}")));
            sleep_until(Instant::now() + TICK).await;
        }
    }
}

struct Session<'a> {
    agent: &'a Agent,
    rules: &'a [Rule],
    connection: Connection,
    commands: Commands,
}

impl Session<'_> {
    async fn run(mut self) -> anyhow::Result<std::convert::Infallible> {
        // The answer to the subscription, or the messages that the broker has queued.
        let first = self.connection.receive().await?;
        self.agent.health.set(CHECK, Ok(()));
        self.take(&first).await?;
        let subscriber = self.agent.reader.subscribe(TwinPatterns::all(), false);
        loop {
            tokio::select! {
                messages = self.connection.receive() => self.take(&messages?).await?,
                notice = subscriber.next() => if let Notice::Desired(twin) = notice {
                    self.send_commands(&twin, &Object::new()).await?;
                },
            }
        }
    }

    async fn take(&mut self, messages: &[Message]) -> anyhow::Result<()> {
        let (mut reports, mut events, mut heard) = (Vec::new(), Vec::new(), HashMap::<TwinId, Object>::new());
        let mut bindings = Vec::new();
        for (message, rule) in messages.iter().flat_map(|message| self.rules.iter().map(move |rule| (message, rule))) {
            let Reading { twin, reported, events: own_events, placeholders } = match rule.read(message) {
                None => continue,
                Some(Ok(reading)) if reading.twin == self.agent.own_id => continue,
                Some(Ok(reading)) => reading,
                Some(Err(error)) => {
                    self.agent.health.unreadable(&format!("mqtt topic {}", message.topic), &error);
                    continue;
                }
            };
            if !rule.commands.is_empty() {
                bindings.push((twin.clone(), &rule.key, placeholders));
            }
            events.extend(own_events.into_iter().map(|(name, payload)| (twin.clone(), name, payload)));
            let news = heard.entry(twin.clone()).or_default();
            if !message.is_retained {
                news.extend(reported.clone());
            }
            // A retained message comes again with every connection, and must not make a dead device look active.
            if !(reported.is_empty() || message.is_retained && self.is_known(&twin, &reported)) {
                let origin = if message.is_retained { ReportOrigin::Retained } else { ReportOrigin::Device };
                reports.push((twin, ReportPatch { origin, ..ReportPatch::live(reported) }));
            }
        }
        self.store(reports, events).await?;
        for (twin, rule, placeholders) in bindings {
            self.bind(&twin, rule, placeholders);
        }
        self.connection.acknowledge(messages).await?;
        for (twin, news) in heard {
            if news.get("online") == Some(&Value::Bool(true)) {
                self.commands.retain(&twin, &Object::new());
            }
            self.send_commands(&twin, &news).await?;
        }
        Ok(())
    }

    /// Puts reports and events into the outbox, and waits for as long as it is full.
    async fn store(
        &mut self,
        mut reports: Vec<(TwinId, ReportPatch)>,
        mut events: Vec<(TwinId, String, Value)>,
    ) -> anyhow::Result<()> {
        let agent = self.agent;
        // The outbox would keep the events of an unregistered device for ever.
        events.retain(|(twin, ..)| agent.gateway.link(twin) != TwinLink::NotRegistered);
        loop {
            if reports.is_empty() || agent.report_from_driver(reports.clone()).await.is_ok() {
                reports.clear();
                let mut results = join_all(events.iter().map(|(twin, name, payload)| agent.event(twin, name, payload)))
                    .await
                    .into_iter();
                events.retain(|(twin, ..)| match results.next() {
                    Some(Err(error)) if is_permanent(&error) => {
                        agent.health.unreadable(twin.as_str(), &error.to_string());
                        false
                    }
                    result => matches!(result, Some(Err(_))),
                });
                if events.is_empty() {
                    return Ok(());
                }
            }
            self.connection.keep_alive().await?;
            sleep_until(Instant::now() + TICK).await;
        }
    }

    fn is_known(&self, twin: &TwinId, reported: &Object) -> bool {
        let twins = self.agent.twins.lock();
        twins.by_id.get(twin).is_some_and(|twin| {
            reported.iter().all(|(key, value)| twin.reported.get(key).is_some_and(|old| is_same(old, value)))
        })
    }

    /// Remembers the topics of a device, so that it gets commands after a restart too.
    fn bind(&self, id: &TwinId, rule: &str, mut placeholders: Placeholders) {
        placeholders.remove("property");
        let mut twins = self.agent.twins.lock();
        if let Some(twin) = twins.by_id.get_mut(id).filter(|twin| twin.topics.get(rule) != Some(&placeholders)) {
            twin.topics.insert(rule.to_owned(), placeholders);
            twins.unsaved.insert(id.clone());
        }
    }

    /// Sends the commands that are due for a twin. `news` is what its device has just reported.
    async fn send_commands(&mut self, id: &TwinId, news: &Object) -> anyhow::Result<()> {
        let (mut due, mut rejected, now) = (Vec::new(), Vec::new(), Instant::now());
        if let Some(twin) = self.agent.twins.lock().by_id.get(id) {
            let empty = Object::new();
            let desired = twin.current_desired().unwrap_or(&empty);
            self.commands.retain(id, desired);
            for (property, value) in desired {
                let command = |rule: &Rule| rule.command(property, value, &twin.reported, twin.topics.get(&rule.key)?);
                let Some(command) = self.rules.iter().find_map(command) else { continue };
                match self.commands.step(
                    id,
                    (property, value),
                    twin.reported.get(property),
                    news.contains_key(property),
                    now,
                ) {
                    Some(CommandStep::Send) => due.push(command),
                    Some(CommandStep::Reject(reason)) => rejected.push((property.clone(), twin.revision(), reason)),
                    None => {}
                }
            }
        }
        for (property, revision, reason) in rejected {
            self.agent.reject(id, &property, revision, &reason);
        }
        for (topic, payload) in due {
            self.connection.publish(&topic, payload).await?;
        }
        Ok(())
    }
}
