//! Checks for gateways that are offline, flapping, or reporting a problem.

use std::collections::BTreeMap;

use jiff::Timestamp;
use twin_api::MissingCell;
use twin_api::sites::{Gateway, GatewayStatus, Site, Sites};
use twin_client::http::StatusCode;

use super::finding::{DoctorFindings, FindingSeverity};
use super::load::MetricSums;
use crate::client::Client;
use crate::commands::site_list::page_path;
use crate::failure::CommandError;
use crate::limits::{
    BACKLOG_AGE_MS_MAX, BATTERY_PERCENT_MIN, BUDGET_SHARE_MAX, CERTIFICATE_DAYS_MIN, FLAP_CONNECTED_S_MAX,
    FLAP_SESSIONS_PER_HOUR_MAX, FLAP_UPTIME_MS_MIN, LOSS_SHARE_MAX, NAMES_LISTED_MAX, PACKETS_SENT_MIN,
};

/// Returns true if the gateway's link loses more packets than a healthy link would.
fn loses_packets(status: &GatewayStatus) -> bool {
    let (Some(sent), Some(lost)) = (status.packets_sent, status.packets_lost) else { return false };
    sent >= PACKETS_SENT_MIN && lost as f64 > LOSS_SHARE_MAX * sent as f64
}

fn is_connected(gateway: &Gateway) -> bool {
    gateway.connected == Some(true)
}

/// Returns true if a gateway has reconnected recently without a restart: its session is new, but its process has a long
/// uptime.
fn came_back(gateway: &Gateway, now: Option<Timestamp>) -> bool {
    let connected_at = gateway.connected_at.as_deref().and_then(|at| at.parse().ok());
    let (Some(now), Some(at), Some(status)) = (now, connected_at, &gateway.status) else { return false };
    is_connected(gateway)
        && now.duration_since(at).as_secs() <= FLAP_CONNECTED_S_MAX
        && status.uptime_ms >= FLAP_UPTIME_MS_MIN
}

fn says(gateway: &Gateway, what: impl Fn(&GatewayStatus) -> bool) -> bool {
    is_connected(gateway) && gateway.status.as_ref().is_some_and(what)
}

fn certificate_ends_soon(gateway: &Gateway, now: Option<Timestamp>) -> bool {
    let ends_at = gateway.certificate_ends_at.as_deref().and_then(|at| at.parse().ok());
    let (Some(now), Some(ends_at)) = (now, ends_at) else { return false };
    now.duration_until(ends_at).as_secs() < CERTIFICATE_DAYS_MIN * 24 * 3600
}

fn is_full(gateway: &Gateway) -> bool {
    let of = |status: &GatewayStatus| status.backlog_bytes as f64 > BUDGET_SHARE_MAX * status.backlog_bytes_max as f64;
    gateway.status.as_ref().is_some_and(of)
}

pub(super) fn check(findings: &mut DoctorFindings, client: &Client, metrics: &MetricSums) -> Result<(), CommandError> {
    let mut sites: Vec<Site> = Vec::new();
    let mut cursor: Option<String> = None;
    let now = loop {
        let seen = match client.inspect(page_path(cursor.as_deref()).query("partial", "true")) {
            Ok(seen) if seen.status == StatusCode::OK => seen,
            Ok(seen) if seen.status == StatusCode::CONFLICT => {
                let remedy = "check each site's gateways with `twinctl site get SITE`";
                return findings.add(
                    FindingSeverity::Warning,
                    "gateways",
                    "not checked, because the cluster has several cells (Raft groups)",
                    remedy,
                );
            }
            // A node that is not ready has already been reported.
            _ => return Ok(()),
        };

        let Ok(page) = serde_json::from_str::<Sites>(&seen.body) else {
            let remedy = "use the twinctl version that matches the node";
            return findings.add(FindingSeverity::Warning, "gateways", "cannot parse the list of sites", remedy);
        };
        for MissingCell { name, sites, .. } in page.missing.into_iter().filter(|_| cursor.is_none()) {
            let found = format!("status unknown in {sites} site(s): cell {name} is unavailable");
            findings.add(
                FindingSeverity::Warning,
                "gateways",
                &found,
                "`twinctl cell list` shows the nodes of the cell (Raft group)",
            )?;
        }

        sites.extend(page.sites);
        // A repeated cursor would loop forever.
        if page.next.is_none() || page.next == cursor {
            break seen.date;
        }
        cursor = page.next;
    };

    let all: Vec<(&Site, &Gateway)> =
        sites.iter().flat_map(|site| site.gateways.iter().map(move |gateway| (site, gateway))).collect();
    let connected = all.iter().filter(|(_, gateway)| is_connected(gateway)).count();
    check_firewalls(findings, &all)?;

    let mut quiet = true;
    for (what, holds, remedy) in [
        (
            "not connected",
            // The gateway `mqtt` is the node itself, and has a session only once a device of the site connects over
            // MQTT.
            &(|gateway: &Gateway| !is_connected(gateway) && !gateway.left_for_later_lineage && gateway.name != "mqtt")
                as &dyn Fn(&Gateway) -> bool,
            "check the gateway and its WAN link; remove a decommissioned gateway with `twinctl gateway delete`",
        ),
        (
            "not reporting, after connecting to a restored copy (a later lineage) of this cluster, such as a test \
             restore of a backup",
            &|gateway: &Gateway| gateway.left_for_later_lineage,
            "if this backup was restored before, restore it again with a higher --lineage. Otherwise see \
             `Trying out a backup` in the manual: give the gateway an empty data directory, or recover this \
             cluster with a higher --lineage",
        ),
        (
            "reconnected within the last minute without having restarted",
            &|gateway: &Gateway| came_back(gateway, now) && !gateway.left_for_later_lineage,
            "if this repeats, look for an unstable link or two gateways that share credentials",
        ),
        (
            "with a nearly full outbox",
            &is_full,
            "reports are waiting for the node or the link; when the outbox is full, the oldest state reports are merged and callers block",
        ),
        (
            "with a backlog whose oldest message is older than a minute",
            &|gateway: &Gateway| {
                says(gateway, |status| status.oldest_message_ms.is_some_and(|ms| ms >= BACKLOG_AGE_MS_MAX))
            },
            "if the backlog grows (`twinctl site get`), look for a slow or lossy link, an overloaded node, or an unregistered device",
        ),
        (
            "on battery",
            &|gateway: &Gateway| says(gateway, |status| status.on_battery == Some(true)),
            "mains power is lost: restore it before the battery runs out",
        ),
        (
            "with a nearly empty battery",
            &|gateway: &Gateway| {
                says(gateway, |status| status.battery_percent.is_some_and(|percent| percent < BATTERY_PERCENT_MIN))
            },
            "the gateway will shut down soon if it is on battery; queued messages stay in its outbox",
        ),
        (
            "with packet loss",
            &|gateway: &Gateway| says(gateway, loses_packets),
            "check the uplink's signal strength (`twinctl site get`) and the WAN link",
        ),
        (
            "with certificates that expire within 30 days",
            &|gateway: &Gateway| certificate_ends_soon(gateway, now),
            "renew the certificates; if the key changes, also register the new certificate with `twinctl gateway rotate`",
        ),
        (
            "with devices that another gateway serves",
            &|gateway: &Gateway| says(gateway, |status| status.devices_elsewhere.is_some_and(|devices| devices > 0)),
            "the gateway's log lists the devices; this gateway takes them over when it receives data from them, or when the other gateway \
             has been offline for a minute or two",
        ),
        (
            "with unregistered devices",
            &|gateway: &Gateway| says(gateway, |status| status.devices_unregistered.is_some_and(|devices| devices > 0)),
            "the gateway's log lists the devices; register them, or set the site's enrolment to open (`twinctl site put`)",
        ),
        (
            "with dead letters (permanently refused messages)",
            &|gateway: &Gateway| gateway.status.as_ref().is_some_and(|status| status.dead_letters > 0),
            "list the dead letters on the gateway to see which messages were permanently refused, and why",
        ),
    ] {
        let names: Vec<String> = all
            .iter()
            .filter(|(_, gateway)| holds(gateway))
            .map(|(site, gateway)| format!("{}/{}", site.id, gateway.name))
            .collect();
        if !names.is_empty() {
            quiet = false;
            findings.add(
                FindingSeverity::Warning,
                "gateways",
                &format!("{} {what}: {}", names.len(), listed(&names)),
                remedy,
            )?;
        }
    }

    if let Some(an_hour) = sessions_an_hour(metrics, all.len())
        && an_hour > FLAP_SESSIONS_PER_HOUR_MAX
    {
        quiet = false;
        let found = format!("gateways reconnect {an_hour:.0} times per hour on average");
        findings.add(
            FindingSeverity::Warning,
            "gateways",
            &found,
            "look for an unstable link or two gateways that share credentials",
        )?;
    }

    if let Some(addresses) = metrics.get("twinmesh_gateways_distrusting").filter(|addresses| *addresses > 0.0) {
        quiet = false;
        let found = format!(
            "gateways at {addresses:.0} {} refuse this node's certificate: they trust another CA",
            if addresses < 2.0 { "address" } else { "addresses" }
        );
        findings.add(
            FindingSeverity::Warning,
            "gateways",
            &found,
            "give these gateways the current ca.pem, which new credentials include (`twinctl gateway rotate`); `twinctl audit --kind \
             security` shows their addresses",
        )?;
    }

    if quiet { findings.fine("gateways", &format!("{connected} connected")) } else { Ok(()) }
}

/// Reports each leader address that gateways are redirected to but cannot reach.
fn check_firewalls(findings: &mut DoctorFindings, all: &[(&Site, &Gateway)]) -> Result<(), CommandError> {
    let mut blocked = BTreeMap::<&str, Vec<String>>::new();
    for (site, gateway) in all {
        if let Some(address) = gateway.unreachable_address.as_deref() {
            blocked.entry(address).or_default().push(format!("{}/{}", site.id, gateway.name));
        }
    }
    for (address, names) in blocked {
        let found = format!("{} cannot reach their cell's leader at {address}: {}", names.len(), listed(&names));
        let remedy = "allow that address in the site's firewall, or move the site to another cell (Raft group) with \
                      `twinctl site move SITE --cell NAME`";
        findings.add(FindingSeverity::Wrong, "gateways", &found, remedy)?;
    }
    Ok(())
}

/// The average number of reconnections per gateway and hour.
fn sessions_an_hour(metrics: &MetricSums, gateways: usize) -> Option<f64> {
    let opened = metrics.get("twinmesh_quic_sessions_total")?;
    // Subtract each gateway's first connection after the node started. `gateways` includes those that are currently
    // offline.
    let again = opened - gateways as f64;
    // Do not extrapolate from less than an hour: one reconnect in ten minutes would count as six per hour.
    let hours = (metrics.get("twinmesh_uptime_seconds")? / 3600.0).max(1.0);
    Some(again / hours / gateways.max(1) as f64)
}

fn listed(names: &[String]) -> String {
    let mut text = names.iter().take(NAMES_LISTED_MAX).cloned().collect::<Vec<_>>().join(", ");
    if names.len() > NAMES_LISTED_MAX {
        text.push_str(", ...");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconnect_rate_is_averaged_over_an_hour_or_more_and_all_gateways() {
        let rate = |uptime_s: u64, opened: u64, gateways| {
            let text = format!("twinmesh_uptime_seconds {uptime_s}\ntwinmesh_quic_sessions_total {opened}\n");
            sessions_an_hour(&MetricSums::read(&text), gateways).unwrap()
        };
        // Shortly after the node starts, one or two restarts per gateway do not count as flapping. Nor do gateways that
        // connected once and went offline.
        assert!(rate(60, 30, 10) <= FLAP_SESSIONS_PER_HOUR_MAX);
        assert!(rate(300, 10, 10) <= 0.0);
        // Heavy flapping is detected within the first hour.
        assert!(rate(600, 100, 10) > FLAP_SESSIONS_PER_HOUR_MAX);
        assert!(rate(36_000, 1_000, 10) > FLAP_SESSIONS_PER_HOUR_MAX);
        assert!(rate(36_000, 100, 10) <= 1.0);
    }
}
