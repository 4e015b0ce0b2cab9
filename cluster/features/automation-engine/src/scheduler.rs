//! Wakes twins at their deadlines, and stores the clocks of their sites.
//!
//! Only each site's earliest deadline is kept in memory, regardless of the number of reminders. A woken twin consults
//! its own agenda, so a duplicate wake-up does nothing.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use twin_automation::{SiteTime, TwinRequest};
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::RowType;

use crate::batch::Batch;
use crate::behaviours::mailbox;
use crate::jobs::{Leader, pause};
use crate::keys::{self, FAMILY};
use crate::limits::{CLOCK_INTERVAL, PAGE, RETRY_PAUSE, SCHEDULER_GAP, WAKING_SITES_MAX};

/// Runs the scheduler's tasks. Never returns.
pub(crate) async fn run(leader: &Leader) {
    tokio::join!(keep_ledger(leader), keep_time(leader), wake_twins(leader));
}

/// Loads the ledger from the rows: at the start, and whenever a reload is signalled.
async fn keep_ledger(leader: &Leader) {
    loop {
        while leader.blocking(load_ledger).await.is_err() || leader.blocking(mailbox::load).await.is_err() {
            pause(RETRY_PAUSE).await;
        }
        leader.runtime.signals.deadline.notify_one();
        leader.runtime.signals.jobs.notify_one();
        leader.runtime.signals.reload.notified().await;
    }
}

fn load_ledger(Leader { cell, runtime }: &Leader) -> Result<(), Refusal> {
    keys::each(cell.reader(), (FAMILY, RowType::SITE_CLOCK.prefix), |key, _| {
        let site = keys::site_of(key)?;
        if let Some((due, _)) = read_wake_ups(cell.reader(), &site, 1)?.first() {
            runtime.ledger.lock().note_deadline(&site, *due);
        }
        Ok(())
    })?;
    keys::each(cell.reader(), (FAMILY, RowType::QUEUE.prefix), |key, _| {
        Batch::new(runtime).reload_queue(&keys::site_of(key)?, keys::sink_of_queue(key)?);
        Ok(())
    })?;
    keys::each(cell.reader(), (FAMILY, RowType::SITE_ALARMS.prefix), |key, _| {
        Batch::new(runtime).watch_site_alarms(&keys::site_of(key)?);
        Ok(())
    })
}

/// Periodically stores the clocks of sites with deadlines, and reviews site-level alarms.
async fn keep_time(leader: &Leader) {
    loop {
        pause(CLOCK_INTERVAL).await;
        let (timed, alarmed): (Vec<SiteId>, Vec<SiteId>) = {
            let ledger = leader.runtime.ledger.lock();
            (ledger.deadlines.keys().cloned().collect(), ledger.alarmed_sites.iter().cloned().collect())
        };

        // A refused write is retried at the next tick.
        for sites in timed.chunks(PAGE) {
            let open = || sites.iter().filter(|site| leader.is_open(site)).cloned();
            drop(leader.runtime.write(|batch| batch.clocks.extend(open())).await);
        }

        for site in &alarmed {
            let review = |batch: &mut Batch<'_>| {
                if leader.is_open(site) {
                    batch.review_outages(site);
                    batch.review_site_alarms(site);
                } else {
                    batch.watch_site_alarms(site);
                }
            };
            drop(leader.runtime.write(review).await);
        }
    }
}

async fn wake_twins(leader: &Leader) {
    loop {
        let (due, wait) = take_due_sites(leader);
        if due.is_empty() {
            tokio::select! {
                () = pause(wait.unwrap_or(Duration::from_secs(3600))) => {}
                () = leader.runtime.signals.deadline.notified() => pause(SCHEDULER_GAP).await,
            }
            continue;
        }

        // Wait until all wake-up rows that were written before the call to `take_due_sites` are applied.
        let confirmed = leader.runtime.lead.confirmed().await;
        let wake = async |site: SiteId| {
            let next = if confirmed.is_ok() { wake_site(leader, &site).await } else { Err(()) };
            let retry = || leader.runtime.running_time(&site).map(|now| now.plus(RETRY_PAUSE.as_millis() as u64));
            let next = next.unwrap_or_else(|()| retry());
            let mut ledger = leader.runtime.ledger.lock();
            if let Some(next) = next {
                ledger.note_deadline(&site, next);
            } else if ledger.deadlines.get(&site) == Some(&None) {
                ledger.deadlines.remove(&site);
            }
        };
        stream::iter(due).for_each_concurrent(WAKING_SITES_MAX, wake).await;
    }
}

/// Returns the sites whose deadlines are due, and clears those deadlines. Also returns the time until the next site is
/// due.
fn take_due_sites(Leader { runtime, .. }: &Leader) -> (Vec<SiteId>, Option<Duration>) {
    let mut due = Vec::new();
    let mut wait_ms = None::<u64>;
    for (site, deadline) in &mut runtime.ledger.lock().deadlines {
        // A missing deadline counts as due: the scheduler cleared it, and was restarted before it set the next
        // deadline.
        match deadline.zip(runtime.running_time(site)).map_or(0, |(deadline, now)| deadline.since(now)) {
            0 => {
                *deadline = None;
                due.push(site.clone());
            }
            left_ms => wait_ms = Some(wait_ms.map_or(left_ms, |least| least.min(left_ms))),
        }
    }
    (due, wait_ms.map(|wait_ms| Duration::from_millis(wait_ms).max(SCHEDULER_GAP)))
}

/// Wakes a page of a site's twins, and returns the site's next deadline. After an error, the caller must retry.
async fn wake_site(leader: &Leader, site: &SiteId) -> Result<Option<SiteTime>, ()> {
    let own = site.clone();
    let mut page =
        leader.blocking(move |leader| read_wake_ups(leader.cell.reader(), &own, PAGE + 1)).await.map_err(drop)?;
    if page.is_empty() {
        return Ok(None);
    }
    let now = leader.runtime.running_time(site).filter(|_| leader.is_open(site)).ok_or(())?;
    let count = page.partition_point(|(due, _)| *due <= now).min(PAGE);
    let next = page.split_off(count).first().map(|(due, _)| *due);

    let requests = page.iter().map(|(due, twin)| (twin.clone(), TwinRequest::Wake { site: site.clone(), due: *due }));
    let mut orphans = Vec::new();
    let mut is_refused = false;
    for ((due, twin), answer) in page.iter().zip(leader.ask_twins(requests.collect()).await) {
        match answer {
            Ok(_) => {}
            // A recovery may have kept the wake-up row, but lost its twin.
            Err(Refusal::NotFound { .. } | Refusal::OtherSite { .. }) => {
                orphans.push(RowChange::delete(FAMILY, keys::wake_up(site, *due, twin)));
            }
            Err(_) => is_refused = true,
        }
    }
    if !orphans.is_empty() {
        leader
            .runtime
            .write(|batch| batch.rows.extend(orphans.into_iter().filter(|_| leader.is_open(site))))
            .await
            .map_err(drop)?;
    }
    if is_refused { Err(()) } else { Ok(next) }
}

/// Reads a site's earliest wake-ups. Does blocking I/O.
fn read_wake_ups(
    reader: &twin_storage::GroupReader,
    site: &SiteId,
    limit: usize,
) -> Result<Vec<(SiteTime, TwinId)>, Refusal> {
    let page = keys::scan(reader, &keys::of_site(&RowType::WAKE_UP, site), None, limit)?;
    page.rows.iter().map(|(key, _)| keys::parse_wake_up(key)).collect()
}
