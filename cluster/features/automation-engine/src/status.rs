//! Each cell's progress with the definitions, and the health of its sinks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_automation::Sink;
use twin_core::ids::DefinitionName;
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_storage::families::RowType;

use crate::feature::{Automation, request};
use crate::jobs::Leader;
use crate::keys::{self, FAMILY};
use crate::limits::{CELL_TIMEOUT, DROP_SHOWN_MS, FINDING_LIFE};
use crate::queues::QueueRow;
use crate::sweep::unswept_sites;

/// The state of automation in one cell.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CellStatus {
    /// The revision of the definitions that the cell uses.
    pub revision: u64,
    /// Number of sites whose twins have not all been woken since a rule, a series or the site's profile was edited.
    pub sites_to_sweep: u64,
    /// The sinks.
    pub sinks: Vec<SinkStatus>,
    /// See [`Automation::undelivered`].
    pub undelivered: Option<Vec<UndeliveredSteps>>,
    /// The latest coverage audit; `None` if no audit has run yet, or the next audit is overdue.
    pub audit: Option<AuditStatus>,
}

record! {
    /// The result of a cell's audit of coverage, apart from the lapses of its sites.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct AuditStatus {
        /// The revision of the definitions that were audited.
        pub revision: u64,
        /// Whether the cell has any twins other than the boxes' own twins.
        pub has_devices: bool,
        /// The alarm rules that apply to no twin.
        pub idle_rules: BTreeSet<DefinitionName>,
        /// The notification policies that would not match any rule alarm or system alarm.
        pub idle_policies: BTreeSet<DefinitionName>,
        /// Names an unacknowledged lapse alarm that no policy or sink routes to a person; `None` if there is no such
        /// alarm.
        pub unheard: Option<String>,
        /// Warnings about binding limits, each with its template.
        pub limit_warnings: BTreeSet<(DefinitionName, String)> = BTreeSet::new(),
        /// The number of twins that each template's watches cover.
        pub watched_twins: BTreeMap<DefinitionName, u64> = BTreeMap::new(),
    }
}

record! {
    /// The undelivered steps of one notification policy in one cell: steps that have reached nobody, although their
    /// alarms are still open, unmuted and unacknowledged.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct UndeliveredSteps {
        /// The number of the policy's definition.
        pub policy: u64,
        /// The number of undelivered steps.
        pub steps: u64,
        /// The age of the oldest step, in milliseconds.
        pub oldest_ms: u64,
        /// A human-readable description of the oldest step.
        pub oldest: String,
    }
}

/// The state of a sink in one cell.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SinkStatus {
    /// The sink's name.
    pub name: DefinitionName,
    /// Number of queued items.
    pub queued_items: u64,
    /// Size of the queued items in bytes.
    pub queued_bytes: u64,
    /// Dropped items that have not been reported to the receiver yet.
    pub dropped_items: u64,
    /// The latest error, and the time at which deliveries began to fail.
    pub failure: Option<(String, WallTime)>,
    /// Set if an item was dropped within the last day. Only [`Automation::status`] fills in this field.
    pub drops: Option<SinkDrops>,
}

record! {
    /// The dropped items of a sink in one cell.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SinkDrops {
        /// Total number of items ever dropped for the cell's sites.
        pub total: u64,
        /// When the latest item was dropped.
        pub last_at: WallTime,
        /// The reason for the latest drop; `None` if an earlier leader dropped the item.
        pub reason: Option<String>,
    }
}

impl Automation {
    /// Asks all cells for their status. Returns each cell's name, with `None` if it does not answer in time.
    pub async fn status(&self) -> Result<Vec<(String, Option<CellStatus>)>, Refusal> {
        let ask = async |cell| {
            let asked = timeout(CELL_TIMEOUT, self.cell.ask::<Self, _>(cell, request::Status)).await;
            let status = asked.ok().and_then(Result::ok);
            Ok((self.cell.name_of_cell(cell)?, status))
        };
        join_all(self.cell.cell_ids()?.into_iter().map(ask)).await.into_iter().collect()
    }

    /// The status of this cell's sinks; empty unless this node leads the cell.
    pub fn sink_status(&self) -> Vec<SinkStatus> {
        let Ok(leader) = self.leader() else { return Vec::new() };
        let definitions = leader.runtime.definitions();
        let ledger = leader.runtime.ledger.lock();
        let status = |sink: &Sink| {
            let queues = ledger.sinks.get(&sink.number)?;
            Some(SinkStatus {
                name: sink.name.clone(),
                queued_items: queues.sites.values().map(|row| row.items).sum::<u64>() + queues.waiting_outside,
                queued_bytes: queues.bytes,
                dropped_items: queues.sites.values().map(|row| row.dropped - row.reported).sum(),
                failure: queues
                    .failures
                    .of_queues
                    .clone()
                    .or_else(|| queues.failures.of_repeats.clone())
                    .or_else(|| queues.failure_outside.clone()),
                drops: None,
            })
        };
        definitions.sinks.iter().filter_map(status).collect()
    }

    /// Sets the number of waiting messages and the latest error for a sink whose messages are sent by another feature.
    pub fn set_sink_status(&self, sink: u64, waiting: u64, error: Option<String>) -> Result<(), Refusal> {
        let runtime = self.leader()?.runtime;
        let mut ledger = runtime.ledger.lock();
        let queues = ledger.sinks.entry(sink).or_default();
        let since = queues.failure_outside.take().map_or_else(|| self.cell.clock().wall(), |(_, since)| since);
        queues.failure_outside = error.map(|error| (error, since));
        queues.waiting_outside = waiting;
        Ok(())
    }

    /// Sets the undelivered steps of this cell. Called once the notification feature has processed all of the cell's
    /// alarms.
    pub fn set_undelivered(&self, steps: Vec<UndeliveredSteps>) -> Result<(), Refusal> {
        let runtime = self.leader()?.runtime;
        runtime.ledger.lock().undelivered = Some((steps, runtime.settings.delivery_time(self.cell.clock())));
        Ok(())
    }

    /// The undelivered steps of this cell, by policy; `None` if this node has no recent result.
    pub fn undelivered(&self) -> Option<Vec<UndeliveredSteps>> {
        let runtime = self.leader().ok()?.runtime;
        let (steps, at) = runtime.ledger.lock().undelivered.clone()?;
        (runtime.settings.delivery_time(self.cell.clock()) < at + FINDING_LIFE).then_some(steps)
    }

    /// Sets the result of this cell's audit, which stays valid for `life`.
    pub fn set_audit(&self, status: AuditStatus, life: Duration) -> Result<(), Refusal> {
        self.leader()?.runtime.ledger.lock().audit = Some((status, self.cell.clock().monotonic() + life));
        Ok(())
    }

    pub(crate) async fn own_status(&self) -> Result<CellStatus, Refusal> {
        let leader = self.leader()?;
        // A leader that has lost its majority must not report a status.
        leader.runtime.lead.confirmed().await?;
        let sites_to_sweep = leader.blocking(unswept_sites).await?.len() as u64;
        if sites_to_sweep > 0 {
            // Wake the sweep task: a new site counts as unswept until that task has visited it, even though its twins
            // were evaluated when they were created.
            leader.runtime.signals.sweep.notify_one();
        }
        let mut sinks = self.sink_status();
        let mut drops = leader.blocking(recent_drops).await?;
        for sink in &mut sinks {
            sink.drops = drops.remove(&sink.name);
        }
        let audit = leader.runtime.ledger.lock().audit.clone();
        let audit = audit.filter(|(_, until)| self.cell.clock().monotonic() < *until).map(|(status, _)| status);
        Ok(CellStatus {
            revision: leader.runtime.revision(),
            sites_to_sweep,
            sinks,
            undelivered: self.undelivered(),
            audit,
        })
    }
}

/// Reads the drop statistics of the sinks that have recently dropped an item. Does blocking I/O.
fn recent_drops(Leader { cell, runtime }: &Leader) -> Result<BTreeMap<DefinitionName, SinkDrops>, Refusal> {
    let definitions = runtime.definitions();
    let mut drops = BTreeMap::new();
    keys::each(cell.reader(), (FAMILY, RowType::QUEUE.prefix), |key, value| {
        let row: QueueRow = keys::parse(value).unwrap_or_default();
        if row.dropped > 0
            && let Some(sink) = definitions.sink(keys::sink_of_queue(key)?)
            && cell.is_site_placed_here(&keys::site_of(key)?)?
        {
            let own = drops.entry(sink.name.clone()).or_insert_with(|| {
                let reason =
                    runtime.ledger.lock().sinks.get(&sink.number).and_then(|queues| queues.drop_reason.clone());
                SinkDrops { total: 0, last_at: WallTime::default(), reason }
            });
            own.total += row.dropped;
            own.last_at = own.last_at.max(row.dropped_at.unwrap_or_default());
        }
        Ok(())
    })?;
    let since = cell.clock().wall().minus_ms(DROP_SHOWN_MS);
    drops.retain(|_, drops| drops.last_at > since);
    Ok(drops)
}
