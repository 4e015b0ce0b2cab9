//! Decides when to run a pass over a site's escalations, and publishes the cell's undelivered steps.
//!
//! A site gets a pass when one of its alarms or queues has changed, at its next deadline, and once a minute.
//!
//! Escalations are stored in separate rows, not as deadlines in the twin's agenda. A new policy, a mute or a changed
//! role therefore needs no turn of each twin, and escalations add no cost to device reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use tokio::time::timeout;
use twin_automation_engine::limits::{CLOCK_INTERVAL, PAGE};
use twin_automation_engine::{AlarmRows, AutomationSettings, UndeliveredSteps, sites_with};
use twin_cluster::feature::FeatureContext;
use twin_cluster::{FIRST_CELL, run_blocking};
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_people::People;
use twin_storage::families::RowType;

use crate::feature::Notification;
use crate::limits::{FALLBACK_MS, PASS_FAILING_MAX, REGISTRY_WAIT, REVIEW_INTERVAL, SITES_AT_ONCE, TICK};
use crate::policy::Policy;
use crate::site_pass::{Context, Pending};

/// Runs the passes over the sites' escalations until the leadership ends.
pub(crate) async fn run(notification: &Notification) {
    let mut follower = Follower::default();
    let mut pause = TICK;
    while notification.cell.pause(pause).await {
        let begun = notification.cell.clock().monotonic();
        if let Err(refusal) = follower.tick(notification, begun).await {
            tracing::debug!(%refusal, "failed to follow alarms for notification; retrying");
            follower.review_at = Duration::ZERO;
        }
        // Pause for as long as the tick took, within bounds, to leave half of the time to other work.
        pause = notification.cell.clock().monotonic().saturating_sub(begun).clamp(TICK, 5 * TICK);
    }
}

/// Waits briefly for this node's copy of the registry to catch up.
pub(crate) async fn refresh_registry(cell: &FeatureContext) {
    if cell.id() != FIRST_CELL {
        drop(timeout(REGISTRY_WAIT, Box::pin(cell.unless_cell_is_down(FIRST_CELL, cell.confirm_registry()))).await);
    }
}

#[derive(Default)]
struct Follower {
    /// The revision of the definitions from which `policies` were parsed.
    revision: u64,
    policies: Arc<Vec<Arc<Policy>>>,
    /// The sites with escalations.
    sites: BTreeMap<SiteId, Site>,
    /// The mail server refuses the login or the sender.
    is_mail_refused: bool,
    review_at: Duration,
    store_clocks_at: Duration,
}

/// The result of the latest passes over a site. Times are monotonic.
#[derive(Default)]
struct Site {
    deadline: Option<Duration>,
    checked_at: Duration,
    undelivered: Vec<UndeliveredSteps>,
    failing_since: Option<Duration>,
}

impl Follower {
    async fn tick(&mut self, notification: &Notification, now: Duration) -> Result<(), Refusal> {
        let (definitions, lookup) = notification.automation.definitions_in_use()?;
        if definitions.revision != self.revision {
            let policies = definitions.policies.iter().map(|stored| Policy::of_stored(stored, &lookup).map(Arc::new));
            self.policies = Arc::new(policies.collect::<Result<_, _>>()?);
            self.revision = definitions.revision;
            self.review_at = Duration::ZERO;
        }

        let cell = &notification.cell;
        let settings = cell.settings::<AutomationSettings>();
        let speedup = settings.delivery_speedup.unwrap_or(1);
        let is_mail_refused = settings.mail_pace.is_refused(settings.delivery_time(cell.clock()));
        if !std::mem::replace(&mut self.is_mail_refused, is_mail_refused) && is_mail_refused {
            self.review_at = Duration::ZERO;
        }

        let due = self.due_sites(notification, now).await?;
        if !due.is_empty() {
            // Wait until the alarm changes that made these sites due have been applied.
            cell.lead()?.confirmed().await?;
            // Refresh the local copy of the registry, since a site may have been created just before its alarm opened.
            refresh_registry(cell).await;
            let people = People::of(cell);
            let context = Context {
                notification: notification.clone(),
                definitions,
                book: run_blocking(move || people.address_book()).await?,
                policies: self.policies.clone(),
                is_mail_refused,
                fallback_ms: FALLBACK_MS / u64::from(speedup),
            };

            let pass = |site: SiteId| {
                let context = context.clone();
                async move { (context.run_pass(&site).await, site) }
            };
            for (outcome, site) in stream::iter(due).map(pass).buffer_unordered(SITES_AT_ONCE).collect::<Vec<_>>().await
            {
                match outcome {
                    Ok(None) => drop(self.sites.remove(&site)),
                    Ok(Some(Pending { wait, undelivered })) => {
                        let deadline = wait.map(|wait| now + wait);
                        self.sites.insert(site, Site { deadline, checked_at: now, undelivered, failing_since: None });
                    }
                    Err(_) => {
                        let site = self.sites.entry(site).or_default();
                        site.deadline = Some(now);
                        site.failing_since.get_or_insert(now);
                    }
                }
            }
        }

        if now >= self.store_clocks_at {
            self.store_clocks_at = now + CLOCK_INTERVAL;
            self.store_clocks(notification).await?;
        }

        self.undelivered(now, speedup).map_or(Ok(()), |steps| notification.automation.set_undelivered(steps))
    }

    async fn due_sites(&mut self, notification: &Notification, now: Duration) -> Result<BTreeSet<SiteId>, Refusal> {
        let has_policies = !self.policies.is_empty();
        let timed = self.sites.iter().filter(|(_, site)| site.deadline.is_some_and(|at| at <= now));
        let mut due: BTreeSet<SiteId> = timed.map(|(site, _)| site.clone()).collect();
        match notification.automation.take_changed_alarms()?.filter(|_| now < self.review_at) {
            Some(changed) => {
                due.extend(changed.into_iter().filter(|site| has_policies || self.sites.contains_key(site)));
            }
            None if self.revision == 0 => {}
            None => {
                self.review_at = now + REVIEW_INTERVAL;
                notification.cell.lead()?.confirmed().await?;
                let cell = notification.cell.clone();
                let types = [RowType::ESCALATION, RowType::ENDED_ALARM, RowType::MUTE]
                    .into_iter()
                    .chain(has_policies.then_some(RowType::OPEN_ALARM));
                let find =
                    move || types.map(|row_type| sites_with(cell.reader(), &row_type)).collect::<Result<Vec<_>, _>>();
                due.extend(run_blocking(find).await?.into_iter().flatten().chain(self.sites.keys().cloned()));
            }
        }
        Ok(due)
    }

    /// Returns the undelivered steps of all sites, by policy, or `None` if passes over a site have been failing for too
    /// long.
    fn undelivered(&self, now: Duration, speedup: u32) -> Option<Vec<UndeliveredSteps>> {
        let mut by_policy: BTreeMap<u64, UndeliveredSteps> = BTreeMap::new();
        for site in self.sites.values() {
            if site.failing_since.is_some_and(|since| now.saturating_sub(since) * speedup >= PASS_FAILING_MAX) {
                return None;
            }
            for own in &site.undelivered {
                let oldest_ms =
                    (own.oldest_ms + now.saturating_sub(site.checked_at).as_millis() as u64) * u64::from(speedup);
                let total = by_policy.entry(own.policy).or_insert_with(|| UndeliveredSteps {
                    steps: 0,
                    oldest_ms,
                    ..own.clone()
                });
                total.steps += own.steps;
                if oldest_ms > total.oldest_ms {
                    total.oldest_ms = oldest_ms;
                    total.oldest.clone_from(&own.oldest);
                }
            }
        }
        Some(by_policy.into_values().collect())
    }

    /// Stores the clocks of the sites with a deadline or an undelivered step, so that a new leader continues from
    /// nearly the same time.
    async fn store_clocks(&self, notification: &Notification) -> Result<(), Refusal> {
        let timed: Vec<&SiteId> = self
            .sites
            .iter()
            .filter(|(_, site)| site.deadline.is_some() || !site.undelivered.is_empty())
            .map(|(site, _)| site)
            .collect();
        for sites in timed.chunks(PAGE) {
            let store = |rows: &mut AlarmRows<'_, '_>| {
                for site in sites {
                    if rows.is_open(site) {
                        rows.store_clock(site);
                    }
                }
            };
            notification.automation.write_alarm_rows(store).await?;
        }
        Ok(())
    }
}
