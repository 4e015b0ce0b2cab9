//! Sites and their gateways as documents of the REST.

use serde::Serialize;
use twin_cluster::{
    ConflictPolicy, EnrolmentPolicy, GatewayStatus, GatewayView, PlacedBy, PlacementView, SiteView,
    UnmetUplinkRequirement, UplinkView,
};
use twin_transports::link::LinkRoute;
use utoipa::ToSchema;

use crate::rest::RestState;
use crate::rest::request::document::time;

/// The rule for which devices may have a twin in a site.
#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Enrolment)]
pub(crate) enum EnrolmentBody {
    /// Only devices that were registered by PUT.
    Registered,
    /// Any device: the first attach registers it.
    Open,
    /// Devices that were registered by PUT, and those whose ids are on the site's list: their first attach registers them.
    List,
}

/// The policy for two gateways that connect with the same credentials but different outboxes. A gateway that comes back with its own outbox
/// always takes the place of its older session at once. Both sides are told, and the audit log.
#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = CredentialConflict)]
pub(crate) enum ConflictBody {
    /// The newer one is let in, and the older session ends.
    Replace,
    /// The newer one is refused while the older has a session.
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

/// The request body for creating or changing a site.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of a body that is read by hand, to name what is wrong in it")]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[schema(as = SitePut)]
pub(crate) struct PutBody {
    /// Title for people; as it was unless given, and null or empty: they call the site by its id.
    #[schema(max_length = 100, example = "Kassel Harbour")]
    title: Option<String>,
    /// As it was unless given; of a new site `registered`.
    enrolment: Option<EnrolmentBody>,
    /// As it was unless given; of a new site `replace`.
    credential_conflict: Option<ConflictBody>,
    /// How the site's gateways reach the nodes; as it was unless given.
    uplink: Option<UplinkPutBody>,
    /// The requested placement of the site. A site that is elsewhere begins to move there. By default a new site goes to the further cell
    /// with the fewest sites, or to `first` if there is no other.
    place: Option<PlacePutBody>,
}

/// The requested placement of a site.
#[derive(ToSchema)]
#[allow(dead_code, reason = "as above")]
#[serde(deny_unknown_fields)]
#[schema(as = PlacePut)]
pub(crate) struct PlacePutBody {
    /// The name of a cell. That of the present one cancels a move that can be cancelled.
    cell: Option<String>,
    /// Why the site is to be there, for people.
    #[schema(max_length = 256)]
    reason: Option<String>,
    /// Leaves the site to the rule of nearness, from `cell` or from where it is. Without it a site stays in the cell that was named.
    auto: Option<bool>,
}

/// A site's placement: its cell, the node that serves it, and any move under way.
#[derive(Serialize, ToSchema)]
#[schema(as = Place)]
pub(crate) struct PlaceBody {
    /// The name of its cell.
    cell: String,
    /// The node that leads that cell now; null: none does.
    node: Option<String>,
    /// When the site moved there; null: it was made there.
    #[schema(format = DateTime)]
    since: Option<String>,
    /// The cell to which the site is on its way; null: it stays. Meanwhile its gateways keep what devices report, and requests for it are refused with a `Retry-After`.
    moving: Option<String>,
    /// Why it was moved there; or `stayed: ` and why its latest move was cancelled.
    reason: Option<String>,
    /// `default`: nobody has chosen its cell yet; `nearest`: the rule of nearness has; `pinned`: an operator has, and it stays there.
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
    /// As it was unless given; of a new site `each`.
    mode: Option<UplinkModeBody>,
    /// The gateway that holds the uplink whenever it can; null: any.
    #[schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$")]
    proxy: Option<String>,
}

/// `each`: each gateway has its own link. `one`: one of those that take part in their LAN holds the uplink, and the others go through it.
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
    /// The gateway that holds the uplink whenever it can; null: any.
    proxy: Option<String>,
    /// The one that holds it; null: none does, or each has its own.
    holder: Option<String>,
    /// Rises with each change of the holder.
    epoch: u64,
    /// When it changed last.
    #[schema(format = DateTime)]
    since: Option<String>,
    /// Why: `free`, `pinned`, `holder-silent`, `reached-by-more`, `holder-left`, `holder-removed` or `mode-changed`; more may come.
    why: Option<String>,
    /// Links that the site's gateways have to the node, those that go through others not counted; null: only the active node knows, and this
    /// is a standby's copy (`consistency=stale`).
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
    /// Title for people; null: they call the site by its id.
    title: Option<String>,
    enrolment: EnrolmentBody,
    credential_conflict: ConflictBody,
    /// The Raft group that stores its twins.
    cell: u32,
    /// The site's placement; present only if there are several cells.
    #[serde(skip_serializing_if = "Option::is_none")]
    place: Option<PlaceBody>,
    /// Rises with each move of the site.
    epoch: u64,
    /// The site is being deleted, with all that belongs to it, and accepts nothing new.
    deleting: bool,
    /// How its gateways reach the nodes.
    uplink: UplinkBody,
    /// By name.
    gateways: Vec<GatewayBody>,
}

/// A gateway of a site.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Gateway)]
pub(crate) struct GatewayBody {
    name: String,
    /// Title for people; null: they call the gateway by its name.
    title: Option<String>,
    /// When its credentials were made.
    #[schema(format = DateTime)]
    created_at: Option<String>,
    /// Has it a session now? Null: only the active node knows, and this is a standby's copy (`consistency=stale`).
    #[schema(required)]
    connected: Option<bool>,
    /// Address that it connects from. Of one that goes through another gateway: the address that this other one connects from.
    peer: Option<String>,
    /// The way that its session takes. `direct`: QUIC. `tcp`: QUIC does not get through where the gateway is. `via NAME`: on the link of
    /// that gateway of the site. Null: it has none now.
    #[schema(example = "direct")]
    link: Option<String>,
    /// The software that the gateway runs.
    agent: Option<String>,
    /// When its session was opened.
    #[schema(format = DateTime)]
    connected_at: Option<String>,
    /// Until when its old credentials work, too; null: they do not.
    #[schema(format = DateTime)]
    old_key_until: Option<String>,
    /// When it was last heard, in this run of the node.
    #[schema(format = DateTime)]
    last_seen: Option<String>,
    /// The gateway's last heartbeat.
    status: Option<StatusBody>,
    /// Does it stay away because it has reported to a later lineage of this cluster, such as a backup that was tried out?
    left_for_later_lineage: bool,
    /// The address of its cell's leader, if it reaches other nodes and keeps failing to reach that one; otherwise missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    unreachable_address: Option<String>,
    /// SHA-256 of its certificate's public key (SubjectPublicKeyInfo) in hexadecimal; null: it proves itself by a secret.
    certificate_sha256: Option<String>,
    /// When the certificate ends that it showed for its session; null: it has none now, or no end.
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

/// The status that a gateway reports of itself.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = GatewayStatus)]
pub(crate) struct StatusBody {
    /// Since its boot.
    uptime_ms: u64,
    /// Messages in its outbox.
    backlog_messages: u64,
    /// Bytes in its outbox.
    backlog_bytes: u64,
    /// Cap of its outbox.
    backlog_bytes_max: u64,
    /// Messages that were refused for good.
    dead_letters: u64,
    /// Devices attached.
    devices: u64,
    /// For how long the oldest message has been in its outbox, in this run of it; null: there is none.
    oldest_message_ms: Option<u64>,
    /// Load average of the last minute; null: its system does not tell.
    load_average: Option<f64>,
    /// CPUs that it may use.
    cpus: Option<u16>,
    /// Round trip to the node.
    round_trip_ms: Option<f64>,
    /// Packets that it sent on this session's connection; null: it goes by TCP...
    packets_sent: Option<u64>,
    /// ...and those of them that were lost.
    packets_lost: Option<u64>,
    /// Signal of its own uplink in dBm, as its software says.
    #[schema(minimum = -200, maximum = 50)]
    rssi_dbm: Option<i16>,
    /// Charge of its battery or UPS, likewise.
    #[schema(maximum = 100)]
    battery_percent: Option<u8>,
    /// Does it run on it?
    on_battery: Option<bool>,
    /// Devices that wait there though another gateway serves them; null: its release does not tell.
    devices_elsewhere: Option<u16>,
    /// Devices that wait there to be registered, likewise.
    devices_unregistered: Option<u16>,
}

/// All sites, or a page of them.
#[derive(Serialize, ToSchema)]
#[schema(as = Sites)]
pub(crate) struct SitesBody {
    pub(crate) sites: Vec<SiteBody>,
    /// Cursor of the next page; null: no more sites come.
    pub(crate) next: Option<String>,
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
