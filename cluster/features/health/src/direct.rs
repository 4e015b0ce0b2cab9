//! Declares directly connected devices offline when no session has reported the disconnect, for example after a
//! failover. Also detects when their outages share a cause.

use futures_util::future::join_all;
use twin_cluster::SiteCounts;
use twin_cluster::feature::{Devices, FeatureContext};
use twin_core::availability::{AvailabilityState, CONNECTION_LOST, Declaration, DeviceAvailability};
use twin_core::command::TwinCommand;
use twin_core::ids::{GatewayId, GatewayName, MQTT_GATEWAY, TwinId};
use twin_core::limits::DECLARATIONS_MAX;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;

use crate::feature::Health;
use crate::limits::{DIRECT_GRACE, DIRECT_INTERVAL, DIRECT_PAUSE_TIMES, SITES_PAGE};

/// The outage cause declared for a site's direct devices when none of them is connected.
const SHARED_CAUSE: &str = "Site network";

/// Periodically checks the directly connected devices, until the leadership ends.
pub(crate) async fn run(health: &Health) {
    let cell = &health.cell;
    let begun = cell.clock().monotonic();
    let mut pause = DIRECT_INTERVAL;
    while cell.pause(pause).await {
        let started = cell.clock().monotonic();
        if let Err(refusal) = review(health, started >= begun + DIRECT_GRACE).await {
            tracing::debug!(%refusal, "failed to check the directly connected devices");
        }
        pause = DIRECT_INTERVAL.max(cell.clock().monotonic().saturating_sub(started) * DIRECT_PAUSE_TIMES);
    }
}

async fn review(health: &Health, is_settled: bool) -> Result<(), Refusal> {
    let cell = &health.cell;
    let Some(name) = mqtt_gateway(cell).await? else { return Ok(()) };
    // No gateway declares these devices' faults, so nothing else would activate their alarms.
    health.prepare_alarms().await;

    for (site, counts) in Devices(cell).count_twins().await? {
        let gateway = GatewayId { site, name: name.clone() };
        let mut due = declarations(&counts, is_settled, cell.clock().wall()).peekable();
        while due.peek().is_some() {
            let declare = |(twin, declaration): (TwinId, Declaration)| {
                let command = TwinCommand::Declare { gateway: gateway.clone(), declaration: Box::new(declaration) };
                async move { cell.call(&twin, command, 0, None).await }
            };
            // If the device has reconnected, its twin refuses the declaration. Other failures are retried in the next
            // pass.
            join_all(due.by_ref().take(DECLARATIONS_MAX).map(declare).collect::<Vec<_>>()).await;
        }
    }
    Ok(())
}

/// Returns the name of the node's built-in MQTT gateway, if any site of the cell has that gateway.
async fn mqtt_gateway(cell: &FeatureContext) -> Result<Option<GatewayName>, Refusal> {
    let mut after = None;
    loop {
        let page = cell.sites().sites_stale(after, SITES_PAGE).await?;
        let mut names = page.sites.iter().flat_map(|site| &site.gateways).map(|gateway| &gateway.name);
        let found = names.find(|name| name.as_str() == MQTT_GATEWAY).cloned();
        after = page.next;
        if found.is_some() || after.is_none() {
            return Ok(found);
        }
    }
}

/// Returns the offline declarations that are due for a site's disconnected devices. While `is_settled` is false,
/// devices may still be reconnecting, so a device that was online is not declared offline yet.
fn declarations(counts: &SiteCounts, is_settled: bool, now: WallTime) -> impl Iterator<Item = (TwinId, Declaration)> {
    let is_shared = counts.mqtt_connected == 0 && counts.mqtt_lost.len() > 1;
    let cause = if is_shared { SHARED_CAUSE } else { "" };
    counts.mqtt_lost.iter().filter_map(move |(twin, attachment, stored)| {
        let is_offline = stored.declared.is_offline();
        let is_due = if is_offline { stored.declared.cause != cause && (is_settled || is_shared) } else { is_settled };
        // In a site-wide outage, the time that a device has already been offline counts towards the outage. A device
        // that stays offline after that outage gets a new grace period.
        let waited_ms =
            if is_offline && is_shared { (now.get() - stored.since.get()).max(0).cast_unsigned() } else { 0 };
        let availability = DeviceAvailability::new(Some(AvailabilityState::Offline), cause, CONNECTION_LOST);
        let declaration =
            Declaration { attachment: *attachment, number: 1, age_ms: waited_ms, lasted_ms: waited_ms, availability };
        is_due.then(|| (twin.clone(), declaration))
    })
}

#[cfg(test)]
mod tests {
    use twin_core::numbers::AttachmentNo;

    use super::*;

    const ONLINE: Option<&str> = None;

    /// Returns the cause and the time already spent offline, in milliseconds, of each declaration that is due. In
    /// `stored`, `None` is an online device, and `Some(cause)` a device that has been offline for a minute.
    fn declared(stored: &[Option<&str>], mqtt_connected: u64, is_settled: bool) -> Vec<(String, u64)> {
        let lost = stored.iter().map(|cause| {
            let declared = match cause {
                Some(cause) => DeviceAvailability::new(Some(AvailabilityState::Offline), cause, CONNECTION_LOST),
                None => DeviceAvailability::new(Some(AvailabilityState::Online), "", ""),
            };
            let stored = rmp_serde::from_slice(&rmp_serde::to_vec(&(declared, 0, 1)).unwrap()).unwrap();
            ("fridge".parse().unwrap(), AttachmentNo::new(1), stored)
        });
        let counts = SiteCounts { mqtt_connected, mqtt_lost: lost.collect(), ..SiteCounts::default() };
        let due = declarations(&counts, is_settled, WallTime::new(60_000));
        due.map(|(_, declaration)| (declaration.availability.cause, declaration.lasted_ms)).collect()
    }

    #[test]
    fn a_device_that_does_not_return_after_a_failover_is_offline_after_the_grace() {
        assert_eq!(declared(&[ONLINE], 3, false), []);
        assert_eq!(declared(&[ONLINE, Some("")], 3, true), [(String::new(), 0)]);
    }

    #[test]
    fn devices_share_a_cause_only_while_all_of_several_are_lost() {
        assert_eq!(declared(&[Some("")], 0, true), []);
        assert_eq!(declared(&[Some(""), Some(SHARED_CAUSE)], 0, false), [(SHARED_CAUSE.to_owned(), 60_000)]);
        assert_eq!(declared(&[Some(SHARED_CAUSE)], 1, true), [(String::new(), 0)]);
    }
}
