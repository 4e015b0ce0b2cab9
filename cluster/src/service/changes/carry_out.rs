//! Changes the twins of a wave, site by site.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use twin_consensus::Lead;
use twin_consensus::refusals::owner_changed;
use twin_core::command::{Answer, Command};
use twin_core::fleet_change::{FleetStep, FleetWork};
use twin_core::grain::{Answers, Reply};
use twin_core::history::Author;
use twin_core::ids::{ChangeId, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family};
use twin_transports::server::Submission;

use super::super::cluster::Cluster;
use super::driver::Onward;
use super::stored::{about, commit_in_parts};
use crate::changes::{ChangeRow, ChangeTwinRow, Moment, Stage, Verdict, judge};
use crate::limits::{CHANGE_COUNT_PAUSE_TIMES, CHANGE_LOOK_INTERVAL, CHANGE_TWINS_AT_ONCE_MAX, RETRY_BUSY_MS};
use crate::refusals::unreadable;
use crate::rows::{decode, encode};

/// Twins that wait, each with its work.
type Waiting = Vec<(TwinId, FleetWork)>;

impl Cluster {
    /// Changes all twins of the present wave that are not changed yet.
    pub(super) async fn change_wave(&self, lead: &Lead, id: &ChangeId, row: &ChangeRow) -> Result<Onward, Refusal> {
        let clock = &self.inner.node.clock;
        let (cluster, number) = (self.clone(), row.number);
        let shares = tokio::task::spawn_blocking(move || cluster.change_shares(number)).await;
        let shares = shares.unwrap_or_else(|_| Err(owner_changed()))?;
        let is_same = |now: &ChangeRow| now.hold.is_none() && now.stage == Stage::Changing && now.wave == row.wave;
        let author = Arc::new(Author { change: Some(id.as_str().into()), ..self.author(&row.by) });
        let mut looks_at = clock.monotonic() + CHANGE_LOOK_INTERVAL;
        for (site, _) in shares.into_iter().filter(|(_, share)| share.wave == row.wave) {
            let mut after = None;
            loop {
                let (cluster, plan, of, from) = (self.clone(), row.clone(), site.clone(), after);
                let read = move || cluster.waiting_twins(&plan, &of, from);
                let (waiting, next) =
                    tokio::task::spawn_blocking(read).await.unwrap_or_else(|_| Err(owner_changed()))?;
                if !waiting.is_empty() {
                    if !self.change_row(id)?.is_some_and(|now| is_same(&now)) {
                        return Ok(Onward::Next);
                    }
                    self.change_twins(lead, (number, &author), &site, waiting).await?;
                }
                if row.plan.rule.halt_rejected.is_some() && !row.is_overruled && clock.monotonic() >= looks_at {
                    let counting = clock.monotonic();
                    let counts = self.count_change(id, row, Some(row.wave)).await?;
                    if let Verdict::Pause(why) = judge(&row.plan.rule, &counts.total, Moment::BeingChanged) {
                        return self.stop_by_rule(lead, id, why, is_same).await;
                    }
                    let took = clock.monotonic().saturating_sub(counting);
                    looks_at = clock.monotonic() + (took * CHANGE_COUNT_PAUSE_TIMES).max(CHANGE_LOOK_INTERVAL);
                }
                after = next;
                if after.is_none() {
                    break;
                }
            }
        }
        let settles = |row: &mut ChangeRow| {
            let goes = is_same(row);
            (row.stage, row.settled_ms) = (Stage::Settling, 0);
            goes
        };
        self.update_change(lead, id, Vec::new(), settles).await?;
        Ok(Onward::Next)
    }

    /// Some twins of a site that wait, and the key behind which the others come. Blocks.
    fn waiting_twins(
        &self,
        row: &ChangeRow,
        site: &SiteId,
        after: Option<Bytes>,
    ) -> Result<(Waiting, Option<Bytes>), Refusal> {
        let prefix = cluster_family::change_twins_of(row.number, site);
        let scan = self.scan_change_rows(&prefix, after.as_deref(), CHANGE_TWINS_AT_ONCE_MAX)?;
        let mut waiting = Vec::new();
        for (key, value) in &scan.rows {
            let cluster_family::About::ChangeTwin(_, _, twin) = about(key)? else { continue };
            let of_twin = decode("change's twin", value).map_err(|error| unreadable(&twin, error))?;
            if let ChangeTwinRow::Waiting(own) = of_twin {
                let of_plan = || FleetWork::Merge { tags: row.plan.tags.clone(), desired: row.plan.desired.clone() };
                waiting.push((twin, own.unwrap_or_else(of_plan)));
            }
        }
        Ok((waiting, scan.rows.into_iter().last().map(|(key, _)| key).filter(|_| scan.more)))
    }

    /// Changes twins, all at once, and waits: no more than these are under way, so that other traffic keeps its latency.
    async fn change_twins(
        &self,
        lead: &Lead,
        (change, author): (u64, &Arc<Author>),
        site: &SiteId,
        mut waiting: Waiting,
    ) -> Result<(), Refusal> {
        loop {
            let (sender, mut answers) = mpsc::unbounded_channel();
            let sender: Arc<dyn Answers> = Arc::new(Numbered(sender));
            let batch = waiting.iter().zip(0..).map(|((twin, work), index)| {
                let step = FleetStep { change, site: site.clone(), work: work.clone() };
                Submission {
                    twin: twin.clone(),
                    bytes: work.size_bytes(),
                    command: Command::FleetStep(Box::new(step)).by(Arc::clone(author)),
                    reply: Reply::shared(Arc::clone(&sender), index),
                }
            });
            self.inner.cell.submit_all_under(lead, batch.collect());
            drop(sender);
            let (mut busy, mut marked, mut refused) = (Vec::new(), Vec::new(), None);
            while let Some((index, answer)) = answers.recv().await {
                let Some((twin, work)) = waiting.get(index as usize) else { continue };
                let row = match answer {
                    Ok(_) => continue,
                    Err(Refusal::Busy { .. }) => {
                        busy.push((twin.clone(), work.clone()));
                        continue;
                    }
                    Err(Refusal::NotFound { .. } | Refusal::OtherSite { .. }) => ChangeTwinRow::Gone,
                    Err(refusal) if refusal.retry_after().is_some() => {
                        refused = Some(refusal);
                        continue;
                    }
                    Err(refusal) => ChangeTwinRow::Refused(refusal.to_string()),
                };
                let key = cluster_family::change_twin(change, site, twin);
                marked.push(RowChange::put(Family::Cluster, key, encode(&row)));
            }
            commit_in_parts(lead, marked).await?;
            if let Some(refusal) = refused {
                return Err(refusal);
            }
            if busy.is_empty() {
                return Ok(());
            }
            // Nothing was done of these.
            waiting = busy;
            self.pause(Duration::from_millis(RETRY_BUSY_MS)).await;
        }
    }
}

struct Numbered(mpsc::UnboundedSender<(u32, Result<Answer, Refusal>)>);

impl Answers for Numbered {
    fn answer(&self, index: u32, answer: Result<Answer, Refusal>) {
        // The asker waits for all of them, unless its lead is over.
        let _ = self.0.send((index, answer));
    }
}
