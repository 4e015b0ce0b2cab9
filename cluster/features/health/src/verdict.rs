//! Computes the verdict on a site's health that every screen, command and metric shows. No I/O.

use twin_automation::LapseCause;
use twin_cluster::{FaultCount, GatewayView, SiteCounts, SiteView};
use twin_core::alarm::Severity;
use twin_core::ids::{GatewayId, MQTT_GATEWAY, TwinId};
use twin_core::numbers::WallTime;

use crate::facts::{OpenAlarms, SiteFacts};
use crate::lapses::LapseCount;
use crate::limits::{BACKLOG_AGE_MS, LAN_PROBLEMS_LISTED_MAX};

/// The kinds of problems, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// No gateway is connected. In a site with only MQTT devices, no device is connected.
    Offline,
    /// Alarms are open.
    Alarms,
    /// Some devices would open no alarm if they had a fault, or their alarms would reach nobody.
    Unwatched,
    /// Gateways have declared devices offline.
    DevicesOffline,
    /// Devices give no valid value for a property.
    SensorFaults,
    /// Boxes fail their self-test because of the box itself, not a device.
    BoxFaults,
    /// Twins have a missing or unreadable row.
    DamagedTwins,
    /// Devices keep desired values that are newer than a restored backup.
    Held,
    /// Devices have rejected a desired value.
    Rejected,
    /// Devices have not applied a desired value in time.
    Late,
    /// Some of the gateways are offline, or all MQTT devices are.
    PartlyOffline,
    /// Gateways serve devices that are not registered, or new devices cannot be admitted while another cell is down.
    RefusedDevices,
    /// Devices now report under a different id, and their old twins remain.
    RenamedDevices,
    /// Messages have been queued in gateways for too long.
    Backlog,
    /// The site should have one uplink, but several gateways are connected directly.
    UplinkNotShared,
    /// The site has not opened yet.
    Planned,
    /// The site is temporarily closed, according to its calendar.
    Closed,
    /// The site is archived.
    Archived,
}

impl ProblemKind {
    /// All kinds, the worst first.
    pub const ALL: [Self; 18] = [
        Self::Offline,
        Self::Alarms,
        Self::Unwatched,
        Self::DevicesOffline,
        Self::SensorFaults,
        Self::BoxFaults,
        Self::DamagedTwins,
        Self::Held,
        Self::Rejected,
        Self::Late,
        Self::PartlyOffline,
        Self::RefusedDevices,
        Self::RenamedDevices,
        Self::Backlog,
        Self::UplinkNotShared,
        Self::Planned,
        Self::Closed,
        Self::Archived,
    ];

    /// The kind's name in JSON and in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::Alarms => "alarms",
            Self::Unwatched => "unwatched",
            Self::DevicesOffline => "devices-offline",
            Self::SensorFaults => "sensor-faults",
            Self::BoxFaults => "box-faults",
            Self::DamagedTwins => "damaged-twins",
            Self::Held => "held",
            Self::Rejected => "rejected",
            Self::Late => "late",
            Self::PartlyOffline => "partly-offline",
            Self::RefusedDevices => "refused-devices",
            Self::RenamedDevices => "renamed-devices",
            Self::Backlog => "backlog",
            Self::UplinkNotShared => "uplink-not-shared",
            Self::Planned => "planned",
            Self::Closed => "closed",
            Self::Archived => "archived",
        }
    }
}

/// One problem of a site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The kind.
    pub kind: ProblemKind,
    /// Number of gateways, devices, alarms or messages that are affected.
    pub count: u64,
    /// When the problem began, if that is known.
    pub since: Option<WallTime>,
    /// An example of an affected device.
    pub twin: Option<TwinId>,
    /// The highest severity, for [`ProblemKind::Alarms`].
    pub severity: Option<Severity>,
    /// A human-readable description of the problem and its cause.
    pub message: String,
    /// What to do about it.
    pub remedy: String,
}

impl Problem {
    pub(crate) fn new(kind: ProblemKind, count: u64, message: String, remedy: &str) -> Self {
        Self { kind, count, since: None, twin: None, severity: None, message, remedy: remedy.to_owned() }
    }
}

const CHECK_LINE: &str = "Call the store: its router, internet connection or power is probably down.";

/// Finds a site's problems, the worst first. A site without problems is healthy only if its twins have been counted.
pub(crate) fn problems(facts: SiteFacts<'_>, now: WallTime) -> Vec<Problem> {
    let gateways = &facts.site.gateways[..];
    let mut found: Vec<Problem> = connections(gateways, facts.counts);
    found.extend(facts.alarms.map(alarms));
    if let Some(counts) = facts.counts {
        found.extend(counts.offline.iter().map(|(cause, offline)| offline_devices(cause, offline)));
        found.extend(counts.sensor_faults.as_ref().map(sensor_faults));
        found.extend(counts.renamed.as_ref().map(renamed_devices));
        found.extend(damaged_twins(counts));
        found.extend(counts.held.as_ref().map(held_devices));
        found.extend(unapplied(gateways, counts));
    }

    if let [(name, failure), others @ ..] = facts.box_faults {
        let count = 1 + others.len() as u64;
        let message = match count {
            1 => format!("Box {name} fails its self-test: {failure}"),
            _ => format!("{} boxes fail their self-test, including {name}: {failure}", number(count)),
        };
        let twin = GatewayId { site: facts.site.id.clone(), name: name.clone() }.box_twin().ok();
        found.push(Problem {
            twin,
            ..Problem::new(ProblemKind::BoxFaults, count, message, "The box’s twin lists all failed checks.")
        });
    }

    found.extend(waiting_devices(facts.waiting));
    found.extend(outboxes(gateways, now));
    found.extend(unshared_uplink(facts.site));

    for (cause, count) in facts.lapses.into_iter().flatten() {
        if !found.iter().any(|problem| explains(problem.kind, *cause)) {
            found.push(unwatched(*cause, count));
        }
    }

    found.sort_by_key(|problem| problem.kind);
    found
}

fn connections(gateways: &[GatewayView], counts: Option<&SiteCounts>) -> Vec<Problem> {
    // The node's built-in MQTT gateway has no session until a device connects. A device that disconnected deliberately
    // does not indicate an outage.
    let is_idle = |gateway: &GatewayView| {
        gateway.name.as_str() == MQTT_GATEWAY && counts.is_some_and(|counts| counts.mqtt_left > 0)
    };
    let gateways: Vec<_> = gateways.iter().filter(|gateway| !is_idle(gateway)).collect();

    let all = gateways.len() as u64;
    let offline = || gateways.iter().filter(|gateway| !gateway.connected);
    let count = offline().count() as u64;
    let last_seen = offline().filter_map(|gateway| gateway.last_seen);

    // The gateway of MQTT devices is the node itself, which stays connected even when all these devices are offline.
    let mqtt_outage =
        counts.filter(|counts| counts.mqtt > 0 && counts.mqtt_connected + counts.mqtt_left == 0).map(|counts| {
            let message = match counts.mqtt {
                1 => "The only MQTT device is offline.".to_owned(),
                devices => format!("All {} MQTT devices are offline.", number(devices)),
            };
            match all {
                0 | 1 => Problem::new(ProblemKind::Offline, counts.mqtt, message, CHECK_LINE),
                _ => Problem::new(
                    ProblemKind::PartlyOffline,
                    counts.mqtt,
                    message,
                    "Check their power and network connection.",
                ),
            }
        });

    if count == 0 || all == 1 && mqtt_outage.is_some() {
        return mqtt_outage.into_iter().collect();
    }

    if count < all {
        let message = format!("{count} of {all} gateways {} offline.", if count == 1 { "is" } else { "are" });
        let remedy = "Check power and cables. Devices in range of another gateway keep working.";
        let partly =
            Problem { since: last_seen.min(), ..Problem::new(ProblemKind::PartlyOffline, count, message, remedy) };
        return mqtt_outage.into_iter().chain([partly]).collect();
    }

    let message = match count {
        1 => "The only gateway is offline.".to_owned(),
        2 => "Both gateways are offline.".to_owned(),
        _ => format!("All {count} gateways are offline."),
    };
    let since = last_seen.max();
    let remedy = match since {
        Some(_) => {
            format!("{CHECK_LINE} No data is lost: reports are queued in the gateways, and changes in the cluster.")
        }
        None => format!(
            "No gateway has connected since the last failover or restart. {CHECK_LINE} If the store is new, start its gateways."
        ),
    };
    vec![Problem { since, ..Problem::new(ProblemKind::Offline, count, message, &remedy) }]
}

fn alarms(OpenAlarms { count, worst }: &OpenAlarms) -> Problem {
    let total = if *count > 1 { format!("{} open alarms. ", number(*count)) } else { String::new() };
    let (first, rest) = worst.alarm.severity.name().split_at(1);
    let place = worst.twin.as_ref().map_or_default(|twin| format!(" on {twin}"));
    let message = format!("{total}{}{rest} alarm{place}: {}", first.to_uppercase(), worst.alarm.name);
    let remedy = "An alarm stays open until its device or rule clears it, or you do.";
    Problem {
        since: Some(worst.alarm.opened_at),
        twin: worst.twin.clone(),
        severity: Some(worst.alarm.severity),
        ..Problem::new(ProblemKind::Alarms, *count, message, remedy)
    }
}

fn offline_devices(cause: &str, FaultCount { devices, twin, availability }: &FaultCount) -> Problem {
    let subject = devices_with(*devices, "is", "are");
    let reason = Some(&availability.declared.reason).filter(|reason| !reason.is_empty());
    let reason = reason.map_or(".".to_owned(), |reason| format!(": {reason}"));
    let (message, remedy) = match (cause, devices) {
        ("", 1) => (format!("{subject} offline, {twin}{reason}"), "Check the device’s power, battery and cable."),
        ("", _) => {
            (format!("{subject} offline, including {twin}{reason}"), "Check the devices’ power, batteries and cables.")
        }
        _ => (
            format!("{subject} offline because {cause} is down{reason}"),
            "Check that part first: the devices themselves may be fine.",
        ),
    };
    let problem = Problem::new(ProblemKind::DevicesOffline, *devices, message, remedy);
    Problem { since: Some(availability.since), twin: Some(twin.clone()), ..problem }
}

fn sensor_faults(FaultCount { devices, twin, availability }: &FaultCount) -> Problem {
    let first = availability.declared.unknown.first();
    let fault = first.map_or_default(|value| format!("{} is unknown ({})", value.path.keys().join("."), value.reason));
    let including = if *devices > 1 { "including " } else { "" };
    let message = format!("{} a sensor fault, {including}{twin}: {fault}", devices_with(*devices, "has", "have"));
    let remedy = "Check the probe and its cable. Rules keep their state until the value returns.";
    Problem { twin: Some(twin.clone()), ..Problem::new(ProblemKind::SensorFaults, *devices, message, remedy) }
}

/// Returns true if a problem of `kind` already reports the lapses of `cause`.
const fn explains(kind: ProblemKind, cause: LapseCause) -> bool {
    matches!(
        (kind, cause),
        (ProblemKind::Offline | ProblemKind::DevicesOffline, LapseCause::Offline)
            | (ProblemKind::SensorFaults, LapseCause::Unknown)
    )
}

fn unwatched(cause: LapseCause, LapseCount { twins, example: (twin, pair), .. }: &LapseCount) -> Problem {
    let state = match cause {
        LapseCause::Unrecorded => "not recorded",
        LapseCause::Outside => "outside a limit",
        _ => "not watched",
    };
    let including = if *twins > 1 { "including " } else { "" };
    let by = if pair.limit.is_some() { String::new() } else { format!(" by {} {}", pair.kind(), pair.name) };
    let reason = pair.lapse.as_ref().map_or("", |lapse| &lapse.reason);
    let message = format!("{} {state}, {including}{twin}{by}: {reason}", devices_with(*twins, "is", "are"));

    let remedy = match cause {
        LapseCause::Pending => {
            "Check that the device is installed, and that its map and the rule name the same property."
        }
        LapseCause::Offline | LapseCause::Silent => "Check the power and the connection of the device and its gateway.",
        LapseCause::Unserved => "Add the device to a box’s maps, or delete its twin if it is gone for good.",
        LapseCause::Unknown => "Check the device’s sensor.",
        LapseCause::Unreadable => {
            "Correct the rule or the twin’s limit, or give the twin the missing value in the right type. A map’s `valid` turns text into numbers."
        }
        LapseCause::Untagged => {
            "Correct the twin’s tags, or roll the template out with `twinctl change start ID --template NAME`."
        }
        LapseCause::Unrouted => "Check the policies and their roles, and resume paused sinks.",
        LapseCause::Unguarded => {
            "Give the property a `watch` in the device’s template, or `watch = false` if its limit needs no alarm."
        }
        LapseCause::Outside => {
            "Check the device now. Then give the property a `watch`, or correct the rule that should have told of it."
        }
        LapseCause::Unrecorded => {
            "Narrow the `where` of the twin’s other series, or have the map turn the value into a number."
        }
    };
    Problem { twin: Some(twin.clone()), ..Problem::new(ProblemKind::Unwatched, *twins, message, remedy) }
}

fn renamed_devices(FaultCount { devices, twin, availability }: &FaultCount) -> Problem {
    let including = if *devices > 1 { "including " } else { "" };
    let subject = devices_with(*devices, "was", "were");
    let message = format!("{subject} renamed, {including}{twin}: {}.", availability.declared.reason);
    let remedy =
        "Carry the old twin’s tags and readings over with `twinctl device replace OLD NEW`, or delete the old twin.";
    let problem = Problem::new(ProblemKind::RenamedDevices, *devices, message, remedy);
    Problem { since: Some(availability.since), twin: Some(twin.clone()), ..problem }
}

fn held_devices((devices, twin): &(u64, TwinId)) -> Problem {
    let including = if *devices > 1 { "including " } else { "" };
    let subject = devices_with(*devices, "keeps", "keep");
    let message = format!(
        "{subject} desired values that may be newer than the cluster's, which has lost recent writes, {including}{twin}."
    );
    let remedy = "Send the current prices and settings again, then run `twinctl device release --all`.";
    Problem { twin: Some(twin.clone()), ..Problem::new(ProblemKind::Held, *devices, message, remedy) }
}

fn damaged_twins(counts: &SiteCounts) -> Option<Problem> {
    let twin = counts.damaged.first()?;
    let count = counts.damaged.len() as u64;
    let message = format!("{} a damaged twin, which queries skip, such as {twin}.", devices_with(count, "has", "have"));
    let remedy = "Register the device again with a PUT. If that is refused, take a backup and restore it: that removes incomplete twins.";
    Some(Problem { twin: Some(twin.clone()), ..Problem::new(ProblemKind::DamagedTwins, count, message, remedy) })
}

fn unapplied(gateways: &[GatewayView], counts: &SiteCounts) -> impl Iterator<Item = Problem> {
    let rejected = counts.rejected_by.clone().map(|twin| {
        let including = if counts.rejected > 1 { format!(", including {twin}") } else { String::new() };
        let message = format!("{} a value{including}.", devices_with(counts.rejected, "rejected", "rejected"));
        let remedy = "The device’s page shows the reason. Set a value that the device accepts.";
        Problem { twin: Some(twin), ..Problem::new(ProblemKind::Rejected, counts.rejected, message, remedy) }
    });

    let late = counts.latest.clone().map(|(since, twin)| {
        let message =
            format!("{} been out of sync for more than 15 minutes.", devices_with(counts.late, "has", "have"));
        let remedy = if gateways.is_empty() {
            "The store has no gateway to deliver the values."
        } else if gateways.iter().all(|gateway| gateway.connected) {
            "All gateways are online. Check the devices’ batteries and radio range."
        } else {
            "Reconnect the offline gateways. Pending values are then delivered automatically."
        };
        Problem {
            since: Some(since),
            twin: Some(twin),
            ..Problem::new(ProblemKind::Late, counts.late, message, remedy)
        }
    });

    rejected.into_iter().chain(late)
}

/// Returns the problem that reports new devices which cannot be admitted while another cell is down.
fn waiting_devices(twins: &[TwinId]) -> Option<Problem> {
    let count = twins.len() as u64;
    let subject = devices_with(count, "is", "are");
    let message =
        format!("{subject} not admitted yet, such as {}: a cell is down, which may own the id.", twins.first()?);
    let remedy = "Restore that cell, as `twinctl doctor` advises. Until then these devices open no alarms.";
    Some(Problem::new(ProblemKind::RefusedDevices, count, message, remedy))
}

/// Returns the problems that gateways report in their heartbeats. Skips offline gateways, whose heartbeats are stale.
fn outboxes(gateways: &[GatewayView], now: WallTime) -> impl Iterator<Item = Problem> {
    let statuses = || gateways.iter().filter(|gateway| gateway.connected).filter_map(|gateway| gateway.status);
    let count: u64 = statuses().filter_map(|status| status.health.devices_unregistered).map(u64::from).sum();
    let refused = (count > 0).then(|| {
        let message = format!("{} not registered, so their messages are refused.", devices_with(count, "is", "are"));
        let message = if count == 1 { message.replace("their", "its") } else { message };
        let remedy =
            "Register the devices, or remove them from the gateway’s configuration. The gateway’s status names them.";
        Problem::new(ProblemKind::RefusedDevices, count, message, remedy)
    });
    let oldest_ms = statuses().filter_map(|status| status.health.oldest_message_ms).max();
    let backlog = oldest_ms.filter(|oldest_ms| *oldest_ms > BACKLOG_AGE_MS).map(|oldest_ms| {
        let count = statuses().fold(0, |sum, status| status.backlog_messages.saturating_add(sum));
        let message = format!(
            "{} {} queued in the gateways.",
            number(count),
            if count == 1 { "report is" } else { "reports are" }
        );
        let remedy = "The store’s connection is slow or congested. Alarms are sent before reports.";
        Problem { since: Some(now.minus_ms(oldest_ms)), ..Problem::new(ProblemKind::Backlog, count, message, remedy) }
    });
    refused.into_iter().chain(backlog)
}

/// Detects an unshared uplink from the sessions' actual routes, not from the elected proxy. Gateways that report a
/// reason are listed first.
fn unshared_uplink(site: &SiteView) -> Option<Problem> {
    let uplink = Some(&site.uplink).filter(|uplink| uplink.one && uplink.connections > 1)?;
    let is_proxy = |gateway: &GatewayView| uplink.holder.as_ref() == Some(&gateway.name) && gateway.is_on_lan;
    let mut direct: Vec<_> =
        site.gateways.iter().filter(|gateway| gateway.has_own_link && !is_proxy(gateway)).collect();
    direct.sort_by_key(|gateway| gateway.lan_problem.is_none());

    let reason = |gateway: &&GatewayView| match &gateway.lan_problem {
        Some(problem) => format!("{}: {problem}", gateway.name),
        None if gateway.can_share_uplink => format!("{}: is not connected through a proxy yet", gateway.name),
        None => format!("{}: sharing is turned off, or needs a newer agent", gateway.name),
    };
    let reasons: Vec<String> = direct.iter().take(LAN_PROBLEMS_LISTED_MAX).map(reason).collect();
    let message = format!(
        "The uplink is not shared: {} gateways are connected directly. {}.",
        uplink.connections,
        reasons.join("; ")
    );
    let remedy = "No data is lost. Check that the boxes are on one subnet and reach each other’s LAN port. A box with several \
                  networks may need `--lan interface:NAME`.";
    Some(Problem::new(ProblemKind::UplinkNotShared, direct.len() as u64, message, remedy))
}

/// Formats a device count with its verb, such as `1 device is` or `1,200 devices are`.
fn devices_with(count: u64, singular: &str, plural: &str) -> String {
    if count == 1 { format!("1 device {singular}") } else { format!("{} devices {plural}", number(count)) }
}

/// Writes a number with thousands separators.
fn number(count: u64) -> String {
    if count < 1000 { count.to_string() } else { format!("{},{:03}", number(count / 1000), count % 1000) }
}
