//! Converts sites and their gateways to REST bodies.

use twin_api::sites as api;
use twin_cluster::{
    ConflictPolicy, EnrolmentPolicy, GatewayStatus, GatewayView, PlacedBy, PlacementView, SiteView,
    UnmetUplinkRequirement, UplinkView,
};
use twin_core::refusal::Refusal;
use twin_transports::link::LinkRoute;

use crate::RestState;
use crate::request::document::time;

pub(super) fn place_body(PlacementView { cell, node, since, moving, reason, by }: PlacementView) -> api::Place {
    let why = match by {
        PlacedBy::Default => "default",
        PlacedBy::Nearest => "nearest",
        PlacedBy::Pinned => "pinned",
    };
    api::Place { cell, node, since: since.and_then(time), moving, reason, why: why.to_owned() }
}

fn uplink_body(uplink: UplinkView) -> api::Uplink {
    api::Uplink {
        mode: if uplink.one { "one" } else { "each" }.to_owned(),
        proxy: uplink.pinned.map(|name| name.to_string()),
        holder: uplink.holder.map(|name| name.to_string()),
        epoch: uplink.epoch,
        since: uplink.since.and_then(time),
        why: uplink.why,
        connections: Some(uplink.connections),
        proxy_lacks: uplink.pinned_lacks.map(|lack| match lack {
            UnmetUplinkRequirement::Session => "session".to_owned(),
            UnmetUplinkRequirement::LanAddress => "lan-address".to_owned(),
            UnmetUplinkRequirement::Neighbours => "reached-by-fewer".to_owned(),
        }),
    }
}

/// Formats the route of a gateway's session as `direct`, `tcp` or `via NAME`.
pub(crate) fn link(way: &LinkRoute) -> String {
    match way {
        LinkRoute::Direct => "direct".to_owned(),
        LinkRoute::Tcp => "tcp".to_owned(),
        LinkRoute::Via(gateway) => format!("via {gateway}"),
    }
}

fn status_body(status: GatewayStatus) -> api::GatewayStatus {
    api::GatewayStatus {
        uptime_ms: status.uptime_ms,
        backlog_messages: status.backlog_messages,
        backlog_bytes: status.backlog_bytes,
        backlog_bytes_max: status.backlog_bytes_max,
        dead_letters: status.dead_letters,
        devices: status.devices,
        oldest_message_ms: status.health.oldest_message_ms,
        load_average: status.health.load_hundredths.map(|load| f64::from(load) / 100.0),
        cpus: status.health.cpus,
        round_trip_ms: status.health.round_trip_us.map(|us| f64::from(us) / 1000.0),
        packets_sent: status.health.packets_sent,
        packets_lost: status.health.packets_lost,
        rssi_dbm: status.health.rssi_dbm,
        battery_percent: status.health.battery_percent,
        on_battery: status.health.on_battery,
        devices_elsewhere: status.health.devices_elsewhere,
        devices_unregistered: status.health.devices_unregistered,
    }
}

pub(super) fn gateway_body(gateway: GatewayView) -> api::Gateway {
    api::Gateway {
        name: gateway.name.to_string(),
        title: Some(gateway.title).filter(|title| !title.is_empty()),
        created_at: time(gateway.created_at),
        connected: Some(gateway.connected),
        peer: gateway.peer,
        link: gateway.way.as_ref().map(link),
        agent: gateway.agent,
        connected_at: gateway.connected_at.and_then(time),
        old_key_until: gateway.old_key_until.and_then(time),
        last_seen: gateway.last_seen.and_then(time),
        status: gateway.status.map(status_body),
        left_for_later_lineage: gateway.left_as_stale,
        unreachable_address: gateway.unreachable_address,
        certificate_sha256: gateway.certificate_sha256,
        certificate_ends_at: gateway.certificate_ends_at.and_then(time),
    }
}

pub(super) fn site_body(rest: &RestState, site: SiteView) -> Result<api::Site, Refusal> {
    let profile = rest.cluster.site_profile(&site.id)?;
    let tags = profile
        .tags
        .iter()
        .map(|(name, value)| (name.to_string(), serde_json::to_value(value).expect("plain data always encodes")));
    let enrolment = match site.enrolment {
        EnrolmentPolicy::Registered => "registered",
        EnrolmentPolicy::Open => "open",
        EnrolmentPolicy::List => "list",
    };
    let conflict = match site.conflict {
        ConflictPolicy::Replace => "replace",
        ConflictPolicy::DenyNew => "deny-new",
    };

    let settings = &profile.calendar.settings;
    let calendar = (!settings.is_empty()).then(|| api::SiteCalendar {
        opens: settings.get("opens").cloned(),
        closed: settings.get("closed").cloned(),
        off: settings.get("off").cloned(),
        archived: settings.contains_key("archived"),
        from_folder: settings.contains_key("fromFolder"),
    });

    Ok(api::Site {
        calendar,
        id: site.id.to_string(),
        tags: tags.collect(),
        time_zone: profile.time_zone,
        title: Some(site.title).filter(|title| !title.is_empty()),
        enrolment: enrolment.to_owned(),
        credential_conflict: conflict.to_owned(),
        system_alarms: if site.has_system_alarms { "on" } else { "off" }.to_owned(),
        cell: site.cell.get(),
        place: site.place.map(place_body),
        epoch: site.epoch,
        deleting: site.deleting,
        uplink: Some(uplink_body(site.uplink)),
        gateways: site.gateways.into_iter().map(gateway_body).collect(),
    })
}

/// Builds the body of a site for a stale read of this node's replica. On a standby, the fields about gateways' sessions
/// are null, because only the leader knows them.
pub(super) fn site_copy_body(rest: &RestState, site: SiteView) -> Result<api::Site, Refusal> {
    let mut body = site_body(rest, site)?;
    if rest.is_active() {
        return Ok(body);
    }
    if let Some(uplink) = &mut body.uplink {
        uplink.connections = None;
        uplink.proxy_lacks = None;
    }
    for gateway in &mut body.gateways {
        gateway.connected = None;
    }
    Ok(body)
}
