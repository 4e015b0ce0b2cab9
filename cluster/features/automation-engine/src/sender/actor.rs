//! A sender's lifecycle: runs the schedule's delivery turns, removes the handled items from their queues, and stops
//! when its sink is removed.

use std::collections::VecDeque;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::RwLock;
use tokio::time::{Instant, sleep_until};
use twin_automation::{Sink, SinkFormat};
use twin_cluster::FIRST_CELL;
use twin_consensus::boxed_future;
use twin_core::ids::SiteId;
use twin_sinks::SinkClient;

use super::alerts::repeat_open_alarms;
use super::outlet::Outlet;
use super::schedule::{FailureKind, Outcome, Schedule, Turn};
use super::turn::{Entries, FinishedTurn, take_turn};
use crate::feature::{Automation, request};
use crate::jobs::{Leader, pause};
use crate::limits::{RETRY_PAUSE, TURN_ITEMS_MAX};
use crate::queues::{Removal, SinkFailures};
use crate::settings::count;

/// Runs until the sink is removed and its queues are deleted.
pub(crate) async fn run(leader: &Leader, sink: u64) {
    let outlet = Outlet::new(leader, sink);
    tokio::select! {
        () = follow_definition(leader, &outlet) => {}
        () = outlet.keep_bounded() => {}
    }
    while outlet.delete_all().await != Ok(true) {
        pause(RETRY_PAUSE).await;
    }
}

/// Delivers items using the sink's current definition, and restarts when the definition is edited. Returns when the
/// sink is removed.
async fn follow_definition(leader: &Leader, outlet: &Outlet<'_>) {
    let mut definitions = leader.runtime.definitions.subscribe();
    loop {
        let Some(sink) = definitions.borrow_and_update().sink(outlet.sink).cloned() else { return };
        let is_same = |other: &Sink| (other.revision, &other.paused) == (sink.revision, &sink.paused);
        let edited = async { drop(definitions.wait_for(|all| !all.sink(sink.number).is_some_and(is_same)).await) };
        outlet.with_queues(|queues| queues.failures = SinkFailures::default());
        tokio::select! {
            () = edited => {}
            () = deliver(leader, outlet, &sink), if sink.paused.is_none() => {}
        }
    }
}

/// Delivers the sink's items. Never returns.
#[boxed_future]
async fn deliver(leader: &Leader, outlet: &Outlet<'_>, sink: &Sink) {
    let runtime = &leader.runtime;
    let client = match SinkClient::new(
        sink,
        &runtime.settings.sink_hosts,
        runtime.nonce(),
        runtime.context.clock.clone(),
    ) {
        Ok(client) => client,
        Err(error) => {
            tracing::error!(sink = %sink.name, %error, "cannot deliver to the sink: its URL or settings are not usable on this node");
            outlet.set_failure(sink, |failures| &mut failures.of_queues, Some(error.to_string()));
            return pending().await;
        }
    };

    let repeating = RwLock::new(());
    let repeat = async {
        if sink.format == SinkFormat::Alertmanager {
            repeat_open_alarms(leader, outlet, sink, &client, &repeating).await;
        }
    };

    let schedule = Schedule::new(client.batch_max());
    let sender = Sender { leader, outlet, sink, schedule, begun: Instant::now(), removals: VecDeque::new() };
    tokio::join!(sender.run(&client, &repeating), repeat);
}

struct Sender<'a> {
    leader: &'a Leader,
    outlet: &'a Outlet<'a>,
    sink: &'a Sink,
    schedule: Schedule,
    begun: Instant,
    /// Removals that are queued until the removal in progress is applied. They are then batched into one log entry.
    removals: VecDeque<Removal>,
}

impl Sender<'_> {
    /// Runs the schedule's turns. Never returns.
    async fn run(mut self, client: &SinkClient, repeating: &RwLock<()>) {
        let Self { leader, outlet, sink, begun, .. } = self;
        let mut turns = FuturesUnordered::new();
        let mut removing = FuturesUnordered::new();
        let mut pausing = FuturesUnordered::new();
        outlet.with_queues(|queues| queues.changed.extend(queues.sites.keys().cloned()));
        let mut retry = pin!(outlet.retry.notified());

        loop {
            self.read_queues();
            outlet.set_failure(sink, |failures| &mut failures.of_queues, self.schedule.failure());
            let wake_at = loop {
                match self.schedule.next(begun.elapsed(), |site| outlet.is_available(site)) {
                    Ok(turn) => turns.push(take_turn(leader, sink, client, repeating, turn)),
                    Err(wake_at) => break wake_at,
                }
            };

            if removing.is_empty() && !self.removals.is_empty() {
                removing.push(remove(leader, outlet, self.next_removals()));
            }
            let filled = async {
                outlet.filled.notified().await;
                while !self.read_queues() {
                    outlet.filled.notified().await;
                }
            };

            tokio::select! {
                () = filled => {}
                () = sleep_until(begun + wake_at.unwrap_or_default()), if wake_at.is_some() => {}
                () = &mut retry => {
                    retry.set(outlet.retry.notified());
                    self.schedule.retry_now();
                }
                Some(FinishedTurn { turn, outcome, entries }) = turns.next() => {
                    let gone = outcome.failed.as_ref().filter(|request| request.failure.kind == FailureKind::Gone);
                    if let Some(request) = gone.filter(|_| pausing.is_empty()) {
                        let reason = request.failure.message.clone();
                        let request = request::PauseSink { name: sink.name.clone(), revision: sink.revision, reason };
                        pausing.push(leader.cell.ask::<Automation, _>(FIRST_CELL, request));
                    }
                    self.finish(&turn, outcome, entries);
                }
                Some((sites, pause)) = removing.next() => {
                    self.read_queues();
                    for site in &sites {
                        self.schedule.release(site, begun.elapsed() + pause);
                    }
                }
                // Ignore the result: if the registry is unavailable, the next probe asks again to pause the sink.
                Some(_) = pausing.next() => {}
            }
        }
    }

    /// Passes the changed queues to the schedule. Returns whether the schedule must be polled again.
    fn read_queues(&mut self) -> bool {
        let changed: Vec<_> = self.outlet.with_queues(|queues| {
            let changed = std::mem::take(&mut queues.changed).into_iter();
            changed.map(|site| (queues.sites.get(&site).copied(), site)).collect()
        });
        let mut has_changed = false;
        for (queue, site) in changed {
            has_changed |= self.schedule.set_queue(site, queue);
        }
        has_changed
    }

    fn finish(&mut self, turn: &Turn, outcome: Outcome, entries: Entries) {
        let error = outcome.failed.as_ref().map(|request| request.failure.message.clone());
        let is_dropped = self.schedule.finish(turn, outcome, self.begun.elapsed());
        if let Some((site, reason)) = entries.refusal(turn) {
            self.outlet.set_drop_reason(site, reason);
        }
        let removals = entries.into_removals(turn, is_dropped);
        // A dropped gap message does not count as a lost item.
        let has_lost_item = removals.iter().flat_map(|removal| &removal.items).any(|(_, is_dropped)| *is_dropped);
        match error {
            Some(error) if is_dropped && has_lost_item => self.outlet.set_drop_reason(&turn.queues[0].0, &error),
            Some(_) => count(&self.leader.runtime.settings.counters.delivery_failures, 1),
            None => {}
        }
        for (site, _) in turn.queues.iter().filter(|(site, _)| removals.iter().all(|removal| removal.site != *site)) {
            self.schedule.release(site, Duration::ZERO);
        }
        self.removals.extend(removals);
    }

    /// Takes the oldest removals that fit in one log entry.
    fn next_removals(&mut self) -> Vec<Removal> {
        let mut items = 0;
        let fitting = self.removals.iter().take_while(|removal| {
            items += removal.items.len().max(1);
            items <= TURN_ITEMS_MAX
        });
        let fitting = fitting.count();
        self.removals.drain(..fitting).collect()
    }
}

/// Commits the removals. Returns their sites, and the pause before the next turns of those sites.
async fn remove(leader: &Leader, outlet: &Outlet<'_>, removals: Vec<Removal>) -> (Vec<SiteId>, Duration) {
    let counters = &leader.runtime.settings.counters;
    let sites = removals.iter().map(|removal| removal.site.clone()).collect();
    let delivered = removals.iter().flat_map(|removal| &removal.items).filter(|(_, is_dropped)| !is_dropped).count();
    count(&counters.items_delivered, delivered as u64);
    let Ok(dropped) = outlet.remove(removals).await else { return (sites, RETRY_PAUSE) };
    count(&counters.items_dropped, dropped);
    (sites, Duration::ZERO)
}
