//! Sites and their gateways as documents of the REST.

use serde::Serialize;
use twin_cluster::{
    ConflictPolicy, EnrolmentPolicy, GatewayStatus, GatewayView, PlacedBy, PlacementView, SiteView,
    UnmetUplinkRequirement, UplinkView,
};
use twin_transports::link::LinkRoute;
use utoipa::ToSchema;

use crate::RestState;
use crate::request::document::time;

/// The rule for which devices may have a twin in a site.
#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Enrolment)]
pub(crate) enum EnrolmentBody {
    /// Only devices that were registered by PUT.
    Registered,
    /// Any device, which is registered when it first attaches.
    Open,
    /// Devices that were registered by PUT, and devices on the site's list, which are registered when they first attach.
    List,
}

/// The policy for two gateways that connect with the same credentials but different outboxes. Conflicts are reported to both gateways and
/// in the audit log. A gateway that reconnects with its own outbox always replaces its older session immediately.
#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = CredentialConflict)]
pub(crate) enum ConflictBody {
    /// The newer connection is accepted, and the older session is closed.
    Replace,
    /// The newer connection is refused while the older session is open.
    DenyNew,
}

impl From<ConflictPolicy> for ConflictBody {
    fn from(policy: ConflictPolicy) -> Self {
        match policy {
            ConflictPolicy::Replace => Self::Replace,
            ConflictPolicy::DenyNew => Self::DenyNew,
        }
    }
}

/// Whether offline gateways and devices, and faults of boxes, open alarms without any rule.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = SystemAlarms)]
pub(crate) enum SystemAlarmsBody {
    On,
    Off,
}

/// The request body for creating or changing a site.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of a body that is read by hand, to name what is wrong in it")]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[schema(as = SitePut)]
pub(crate) struct PutBody {
    /// Display name; unchanged if absent. If null or empty, the site's id is shown.
    #[schema(max_length = 100, example = "Kassel Harbour")]
    title: Option<String>,
    /// Unchanged if absent; `registered` for a new site.
    enrolment: Option<EnrolmentBody>,
    /// Unchanged if absent; `replace` for a new site.
    credential_conflict: Option<ConflictBody>,
    /// Unchanged if absent; `on` for a new site.
    system_alarms: Option<SystemAlarmsBody>,
    /// How the site's gateways reach the nodes; unchanged if absent.
    uplink: Option<UplinkPutBody>,
    /// The requested placement of the site. A site in another cell starts moving. By default a new site goes to the cell with the fewest
    /// sites other than `first`, or to `first` if that is the only cell.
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
    /// Enables automatic placement in the nearest cell, starting from `cell` or the current cell. Otherwise the site is pinned to `cell`.
    auto: Option<bool>,
}

/// A site's placement: its cell, the node that serves it, and any move in progress.
#[derive(Serialize, ToSchema)]
#[schema(as = Place)]
pub(crate) struct PlaceBody {
    /// The name of the site's cell.
    cell: String,
    /// The cell's current leader; null if there is none.
    node: Option<String>,
    /// When the site moved to the cell; null if it was created there.
    #[schema(format = DateTime)]
    since: Option<String>,
    /// The cell that the site is moving to; null if it is not moving. During a move, its gateways buffer reports, and requests for the site
    /// are refused with a `Retry-After`.
    moving: Option<String>,
    /// Why the site was moved; or `stayed: ` followed by why its latest move was cancelled.
    reason: Option<String>,
    /// How the cell was chosen. `default`: not chosen yet; `nearest`: by automatic placement; `pinned`: by an operator, and the site stays
    /// there.
    #[schema(example = "nearest")]
    why: &'static str,
}

impl From<PlacementView> for PlaceBody {
    fn from(PlacementView { cell, node, since, moving, reason, by }: PlacementView) -> Self {
        let why = match by {
            PlacedBy::Default => "default",
            PlacedBy::Nearest => "nearest",
            PlacedBy::Pinned => "pinned",
        };
        Self { cell, node, since: since.and_then(time), moving, reason, why }
    }
}

/// How the gateways of a site reach the nodes.
#[derive(ToSchema)]
#[allow(dead_code, reason = "as above")]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[schema(as = UplinkPut)]
pub(crate) struct UplinkPutBody {
    /// Unchanged if absent; `each` for a new site.
    mode: Option<UplinkModeBody>,
    /// The preferred gateway for holding the shared uplink; null for no preference.
    #[schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$")]
    proxy: Option<String>,
}

/// `each`: every gateway has its own connection. `one`: one of the gateways with LAN settings holds a shared uplink, and the others connect
/// through it.
#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = UplinkMode)]
pub(crate) enum UplinkModeBody {
    Each,
    One,
}

/// How the gateways of a site reach the nodes.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Uplink)]
pub(crate) struct UplinkBody {
    mode: UplinkModeBody,
    /// The preferred gateway for holding the shared uplink; null for no preference.
    proxy: Option<String>,
    /// The gateway that holds the shared uplink; null if none does, or if the mode is `each`.
    holder: Option<String>,
    /// Increases each time the shared uplink moves to another gateway.
    epoch: u64,
    /// When the shared uplink last moved to another gateway.
    #[schema(format = DateTime)]
    since: Option<String>,
    /// The reason for that change: `free`, `pinned`, `holder-silent`, `reached-by-more`, `holder-left`, `holder-removed` or `mode-changed`.
    /// More values may be added.
    why: Option<String>,
    /// Number of direct connections from the site's gateways to the node; null in a response from a standby (`consistency=stale`).
    #[schema(required)]
    connections: Option<usize>,
    /// The reason why the gateway in `proxy` does not hold the uplink: it has no `session`, no `lan-address` (LAN settings, and an address
    /// that it can listen on), or is `reached-by-fewer` of its neighbours than the holder; null if no reason is known.
    #[schema(example = "lan-address")]
    proxy_lacks: Option<&'static str>,
}

impl From<UplinkView> for UplinkBody {
    fn from(uplink: UplinkView) -> Self {
        Self {
            mode: if uplink.one { UplinkModeBody::One } else { UplinkModeBody::Each },
            proxy: uplink.pinned.map(|name| name.to_string()),
            holder: uplink.holder.map(|name| name.to_string()),
            epoch: uplink.epoch,
            since: uplink.since.and_then(time),
            why: uplink.why,
            connections: Some(uplink.connections),
            proxy_lacks: uplink.pinned_lacks.map(|lack| match lack {
                UnmetUplinkRequirement::Session => "session",
                UnmetUplinkRequirement::LanAddress => "lan-address",
                UnmetUplinkRequirement::Neighbours => "reached-by-fewer",
            }),
        }
    }
}

/// A site.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Site)]
pub(crate) struct SiteBody {
    id: String,
    /// Display name; if null, the site's id is shown.
    title: Option<String>,
    enrolment: EnrolmentBody,
    credential_conflict: ConflictBody,
    system_alarms: SystemAlarmsBody,
    /// The Raft group that stores the site's twins.
    cell: u32,
    /// The site's placement; present only if there are several cells.
    #[serde(skip_serializing_if = "Option::is_none")]
    place: Option<PlaceBody>,
    /// Increases with each move of the site.
    epoch: u64,
    /// Whether the site is being deleted with its twins and gateways, and so accepts no new ones.
    deleting: bool,
    /// How the site's gateways reach the nodes.
    uplink: UplinkBody,
    /// The site's gateways, ordered by name.
    gateways: Vec<GatewayBody>,
}

/// A gateway of a site.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Gateway)]
pub(crate) struct GatewayBody {
    name: String,
    /// Display name; if null, the gateway's name is shown.
    title: Option<String>,
    /// When the gateway's credentials were created.
    #[schema(format = DateTime)]
    created_at: Option<String>,
    /// Whether the gateway is connected; null in a response from a standby (`consistency=stale`).
    #[schema(required)]
    connected: Option<bool>,
    /// The gateway's source address, or that of its proxy if it connects through another gateway.
    peer: Option<String>,
    /// How the gateway is connected. `direct`: over QUIC. `tcp`: over TCP, because QUIC is blocked. `via NAME`: through that gateway of the
    /// site. Null if it is offline.
    #[schema(example = "direct")]
    link: Option<String>,
    /// The software that the gateway runs.
    agent: Option<String>,
    /// When the current session was opened.
    #[schema(format = DateTime)]
    connected_at: Option<String>,
    /// When the gateway's old credentials expire; null if no old credentials are valid.
    #[schema(format = DateTime)]
    old_key_until: Option<String>,
    /// When the gateway was last seen since this node started.
    #[schema(format = DateTime)]
    last_seen: Option<String>,
    /// The gateway's last heartbeat.
    status: Option<StatusBody>,
    /// Whether the gateway refuses to connect because it has reported to a later lineage of this cluster, such as a test restore of a
    /// backup.
    left_for_later_lineage: bool,
    /// The address of the cell's leader, if the gateway repeatedly fails to reach it although it reaches other nodes; otherwise absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    unreachable_address: Option<String>,
    /// SHA-256 of the certificate's public key (`SubjectPublicKeyInfo`) in hexadecimal; null if the gateway authenticates with a secret.
    certificate_sha256: Option<String>,
    /// When the certificate of the current session expires; null if there is no such certificate, or it never expires.
    #[schema(format = DateTime)]
    certificate_ends_at: Option<String>,
}

/// The way of a session in a word.
pub(crate) fn link(way: &LinkRoute) -> String {
    match way {
        LinkRoute::Direct => "direct".to_owned(),
        LinkRoute::Tcp => "tcp".to_owned(),
        LinkRoute::Via(gateway) => format!("via {gateway}"),
    }
}

/// The status that a gateway reports about itself.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = GatewayStatus)]
pub(crate) struct StatusBody {
    /// Time since the gateway started.
    uptime_ms: u64,
    /// Messages in the outbox.
    backlog_messages: u64,
    /// Bytes in the outbox.
    backlog_bytes: u64,
    /// Capacity of the outbox in bytes.
    backlog_bytes_max: u64,
    /// Messages that the node refused permanently.
    dead_letters: u64,
    /// Number of attached devices.
    devices: u64,
    /// Age of the oldest message in the outbox, counted from the gateway's start at the earliest; null if the outbox is empty.
    oldest_message_ms: Option<u64>,
    /// Load average over one minute; null if the operating system does not report it.
    load_average: Option<f64>,
    /// Number of CPUs available to the gateway.
    cpus: Option<u16>,
    /// Round-trip time to the node.
    round_trip_ms: Option<f64>,
    /// Packets sent on this session's connection; null over TCP.
    packets_sent: Option<u64>,
    /// Packets lost on this session's connection; null over TCP.
    packets_lost: Option<u64>,
    /// Signal strength of the gateway's uplink in dBm, as reported by its software.
    #[schema(minimum = -200, maximum = 50)]
    rssi_dbm: Option<i16>,
    /// Charge of the gateway's battery or UPS, as reported by its software.
    #[schema(maximum = 100)]
    battery_percent: Option<u8>,
    /// Whether the gateway is running on battery.
    on_battery: Option<bool>,
    /// Number of devices with messages queued here while another gateway serves them; null if the gateway's release does not report this.
    devices_elsewhere: Option<u16>,
    /// Number of devices whose messages are queued until they are registered; null if the gateway's release does not report this.
    devices_unregistered: Option<u16>,
}

/// All sites, or a page of them.
#[derive(Serialize, ToSchema)]
#[schema(as = Sites)]
pub(crate) struct SitesBody {
    pub(crate) sites: Vec<SiteBody>,
    /// Cursor for the next page; null on the last page.
    pub(crate) next: Option<String>,
    /// With `partial`: the unavailable cells whose data is missing from the result. Absent if there are none.
    #[serde(rename = "missingCells", skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub(crate) missing: Vec<crate::all_cells::MissingCell>,
}

impl From<GatewayStatus> for StatusBody {
    fn from(status: GatewayStatus) -> Self {
        Self {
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
}

impl From<GatewayView> for GatewayBody {
    fn from(gateway: GatewayView) -> Self {
        Self {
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
            status: gateway.status.map(Into::into),
            left_for_later_lineage: gateway.left_as_stale,
            unreachable_address: gateway.unreachable_address,
            certificate_sha256: gateway.certificate_sha256,
            certificate_ends_at: gateway.certificate_ends_at.and_then(time),
        }
    }
}

impl From<SiteView> for SiteBody {
    fn from(site: SiteView) -> Self {
        Self {
            id: site.id.to_string(),
            title: Some(site.title).filter(|title| !title.is_empty()),
            enrolment: match site.enrolment {
                EnrolmentPolicy::Registered => EnrolmentBody::Registered,
                EnrolmentPolicy::Open => EnrolmentBody::Open,
                EnrolmentPolicy::List => EnrolmentBody::List,
            },
            credential_conflict: site.conflict.into(),
            system_alarms: if site.has_system_alarms { SystemAlarmsBody::On } else { SystemAlarmsBody::Off },
            cell: site.cell.get(),
            place: site.place.map(Into::into),
            epoch: site.epoch,
            deleting: site.deleting,
            uplink: site.uplink.into(),
            gateways: site.gateways.into_iter().map(Into::into).collect(),
        }
    }
}

impl SiteBody {
    /// Builds the body of a site from this node's own copy.
    pub(crate) fn of_copy(rest: &RestState, site: SiteView) -> Self {
        if rest.is_active() { Self::from(site) } else { Self::of_standby(site) }
    }

    /// Builds the body as a standby shows it, which has no gateways' sessions.
    pub(crate) fn of_standby(site: SiteView) -> Self {
        let mut body = Self::from(site);
        (body.uplink.connections, body.uplink.proxy_lacks) = (None, None);
        for gateway in &mut body.gateways {
            gateway.connected = None;
        }
        body
    }
}
