//! Wakes the twins that are affected by an edit of a rule, a series or their site's profile. Progress is stored for
//! each site.

use bytes::Bytes;
use tokio::time::Instant;
use twin_automation::{Agenda, Definitions, TwinFields, TwinRequest};
use twin_cluster::feature::FeatureContext;
use twin_cluster::rows::encode;
use twin_consensus::refusals::owner_changed;
use twin_core::availability::AvailabilityState;
use twin_core::ids::{MQTT_GATEWAY, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::view::StoredTwin;
use twin_storage::RowChange;
use twin_storage::families::{Family, RowType, site as site_family, site_twin};

use crate::jobs::{Leader, pause};
use crate::keys::{self, FAMILY, broken};
use crate::limits::{PAGE, RETRY_PAUSE};

/// Sweeps sites whenever they need it. Never returns.
pub(crate) async fn run(leader: &Leader) {
    loop {
        if sweep_all(leader).await == Ok(true) {
            leader.runtime.signals.sweep.notified().await;
        } else {
            pause(RETRY_PAUSE).await;
        }
    }
}

/// The cell's sites that have not been swept since the latest edit of the rules, the series or the site's profile, each
/// with the revision of its last sweep. Does blocking I/O.
pub(crate) fn unswept_sites(Leader { cell, runtime }: &Leader) -> Result<Vec<(SiteId, u64)>, Refusal> {
    let definitions = runtime.definitions();
    let mut sites = Vec::new();
    keys::each(cell.reader(), (Family::Site, &[]), |key, _| {
        let site = site_family::decode(key).map_err(broken)?;
        let swept = keys::read(cell.reader(), &keys::of_site(&RowType::SITE_SWEEP, &site))?.unwrap_or(0);
        if swept < definitions.sweep_revision.max(profile_revision(cell, &definitions, &site)?)
            && cell.is_site_placed_here(&site)?
        {
            sites.push((site, swept));
        }
        Ok(())
    })?;
    Ok(sites)
}

/// The revision of the latest edit of a site's profile, capped at the revision of `definitions`. Does blocking I/O.
fn profile_revision(cell: &FeatureContext, definitions: &Definitions, site: &SiteId) -> Result<u64, Refusal> {
    Ok(cell.site_profiles().of(site)?.revision.min(definitions.revision))
}

/// Sweeps all unswept sites, and returns whether all are done. A moving site is left for the next round.
async fn sweep_all(leader: &Leader) -> Result<bool, Refusal> {
    let mut is_done = true;
    for (site, swept) in leader.blocking(unswept_sites).await? {
        is_done &= sweep_site(leader, &site, swept).await.is_ok();
    }
    Ok(is_done)
}

async fn sweep_site(leader: &Leader, site: &SiteId, swept: u64) -> Result<(), Refusal> {
    let definitions = leader.runtime.definitions();
    let epoch = leader.cell.site_epoch(site)?;
    let profile_revision = profile_revision(&leader.cell, &definitions, site)?;
    // Wait until all twins that were created or changed under the previous definitions are visible to reads.
    leader.runtime.lead.confirmed().await?;

    let mut after = None;
    loop {
        let begun = Instant::now();
        let own = site.clone();
        let used = definitions.clone();
        let (twins, next) = leader
            .blocking(move |leader| affected_twins(leader, &used, &own, after, (swept, swept < profile_revision)))
            .await?;
        if !twins.is_empty() {
            for answer in leader.ask_twins(twins.into_iter().map(|twin| (twin, TwinRequest::Sweep)).collect()).await {
                if let Err(refusal) = answer
                    && !matches!(refusal, Refusal::NotFound { .. })
                {
                    return Err(refusal);
                }
            }
        }
        after = next;
        if after.is_none() {
            break;
        }
        // Pause for as long as the work took, to leave half of the time to other work.
        pause(begun.elapsed()).await;
    }

    let row = RowChange::put(
        FAMILY,
        keys::of_site(&RowType::SITE_SWEEP, site),
        encode(&definitions.sweep_revision.max(profile_revision)),
    );
    let is_stored = leader.runtime.write(|batch| {
        let has_stayed = leader.is_open(site) && leader.cell.site_epoch(site) == Ok(epoch);
        batch.rows.extend(has_stayed.then_some(row));
        has_stayed
    });
    if is_stored.await? { Ok(()) } else { Err(owner_changed()) }
}

/// Reads a page of a site's twins. Returns the twins to wake, and the key after which the next page begins. Does
/// blocking I/O.
fn affected_twins(
    Leader { cell, .. }: &Leader,
    definitions: &Definitions,
    site: &SiteId,
    after: Option<Bytes>,
    (swept, has_new_profile): (u64, bool),
) -> Result<(Vec<TwinId>, Option<Bytes>), Refusal> {
    let page =
        cell.reader().scan(Family::SiteTwin, &site_twin::prefix(site), after.as_deref(), PAGE).map_err(broken)?;
    let gateways = cell.sites().site_stale(site)?.gateways;
    let has_direct = gateways.iter().any(|gateway| gateway.name.as_str() == MQTT_GATEWAY);

    let mut twins = Vec::new();
    for (key, _) in &page.rows {
        let (_, twin) = site_twin::decode(key).map_err(broken)?;
        let id = twin.as_str().as_bytes();
        let read = |family, key: &[u8]| cell.reader().get(family, key).map_err(broken);
        let head = read(Family::TwinHead, id)?;
        let stored = StoredTwin { head: head.as_deref(), ..StoredTwin::default() };

        // Wake twins with a fault, since the fault may have been declared before automation was activated, or before
        // any series read the faulty value.
        let has_fault =
            || stored.availability().is_ok_and(|stored| stored.is_some_and(|stored| stored.declared.has_fault()));
        // Wake a twin whose agenda is unreadable, since its turn resets the agenda.
        let agenda =
            read(FAMILY, &RowType::AGENDA.twin_key(&twin))?.map_or(Ok(Agenda::default()), |row| keys::parse(&row));
        let fields = TwinFields::Stored(twin.as_str(), stored);
        let is_affected = |agenda: Agenda| {
            definitions.affect(fields, &agenda, swept) || has_new_profile && definitions.may_affect(fields, &agenda)
        };
        // Wake the twins of polled devices that a kept series selects, since such devices may report nothing for days.
        let is_polled = || {
            stored.availability().is_ok_and(|stored| {
                stored.is_some_and(|stored| stored.declared.state == Some(AvailabilityState::Polled))
            })
        };
        // A silent device that connects directly over MQTT causes no turn, so its twin must be woken to start timing
        // the silence.
        let is_direct = || {
            let hot = read(Family::TwinHot, id)?;
            let gateway = StoredTwin { hot: hot.as_deref(), ..stored }.last_gateway();
            Ok::<_, Refusal>(gateway.is_ok_and(|gateway| gateway.is_some_and(|(_, name)| name == MQTT_GATEWAY)))
        };

        if agenda.ok().is_none_or(is_affected)
            || has_direct && is_direct()?
            || has_fault()
            || is_polled() && definitions.has_kept_series(fields)
            || swept == 0 && read(Family::TwinAlarms, id)?.is_some()
        {
            twins.push(twin);
        }
    }

    Ok((twins, page.rows.into_iter().last().map(|(key, _)| key).filter(|_| page.more)))
}
