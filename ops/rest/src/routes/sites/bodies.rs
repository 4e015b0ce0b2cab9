//! The OpenAPI schemas of the site routes' request bodies, and the conversion of sites and their gateways to REST
//! bodies.

use twin_api::sites as api;
use twin_cluster::{
    ConflictPolicy, EnrolmentPolicy, GatewayStatus, GatewayView, PlacedBy, PlacementView, SiteView,
    UnmetUplinkRequirement, UplinkView,
};
use twin_core::refusal::Refusal;
use twin_transports::link::LinkRoute;
use utoipa::ToSchema;

use crate::RestState;
use crate::request::document::time;

/// The request body for creating or changing a site.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of a body that is read by hand, to name what is wrong in it")]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[schema(as = SitePut)]
pub(crate) struct PutBody {
    /// Display name; unchanged if absent. If null or empty, the site's id is shown.
    #[schema(max_length = 100, example = "Kassel Harbour")]
    title: Option<String>,
    /// Replaces all of the site's tags; unchanged if absent. The values may be strings, numbers or booleans.
    #[schema(value_type = Option<Object>, example = json!({"region": "north"}))]
    tags: Option<()>,
    /// An IANA time zone; unchanged if absent. If null, the site has none, and uses UTC.
    #[schema(example = "Europe/Berlin")]
    time_zone: Option<String>,
    /// The site's opening date and closures. Omitted members stay unchanged, and null removes a member. A closure
    /// (`closed`) suppresses notifications only if `off` is set.
    #[schema(nullable = false)]
    calendar: Option<api::SiteCalendar>,
    /// Which devices may have a twin in the site. Unchanged if absent; `registered` for a new site.
    enrolment: Option<api::Enrolment>,
    /// What happens if two gateways connect with the same credentials. Unchanged if absent; `replace` for a new site.
    credential_conflict: Option<api::CredentialConflict>,
    /// Whether the site's system alarms are enabled. Unchanged if absent; `on` for a new site.
    system_alarms: Option<api::SystemAlarms>,
    /// How the site's gateways reach the nodes; unchanged if absent.
    uplink: Option<UplinkPutBody>,
    /// The requested placement of the site. If the site is currently in another cell, it starts moving. By default, a
    /// new site goes to the cell that has the fewest sites; the cell `first` is chosen only if it is the only cell.
    place: Option<PlacePutBody>,
}

/// The requested placement of a site.
#[derive(ToSchema)]
#[allow(dead_code, reason = "as above")]
#[serde(deny_unknown_fields)]
#[schema(as = PlacePut)]
pub(crate) struct PlacePutBody {
    /// The name of the target cell. Naming the site's current cell cancels a move, if that is still possible.
    cell: Option<String>,
    /// A human-readable reason for the placement.
    #[schema(max_length = 256)]
    reason: Option<String>,
    /// Enables automatic placement in the nearest cell, starting from `cell` or the current cell. Otherwise the site is
    /// pinned to `cell`.
    auto: Option<bool>,
}

pub(super) fn place_body(PlacementView { cell, node, since, moving, reason, by }: PlacementView) -> api::Place {
    let why = match by {
        PlacedBy::Default => "default",
        PlacedBy::Nearest => "nearest",
        PlacedBy::Pinned => "pinned",
    };
    api::Place { cell, node, since: since.and_then(time), moving, reason, why: why.to_owned() }
}

/// How the gateways of a site reach the nodes.
#[derive(ToSchema)]
#[allow(dead_code, reason = "as above")]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[schema(as = UplinkPut)]
pub(crate) struct UplinkPutBody {
    /// Whether the gateways connect separately or share one uplink. Unchanged if absent; `each` for a new site.
    mode: Option<api::UplinkMode>,
    /// The preferred gateway for holding the shared uplink; null for no preference.
    #[schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$")]
    proxy: Option<String>,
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
