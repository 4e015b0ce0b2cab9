//! The key family that several row types share:
//!
//! - the cluster's own row, in the directory: its identity and the counters for new ids;
//! - the registered certificates of MQTT devices, and the sessions of AWS clients;
//! - device events and alarms, stored in commit order for observers that reconnect;
//! - claims: the twin ids that sites of further cells may use;
//! - site moves: the registry's record of each move, a cell's record of a site that arrived or left, and copied parts
//!   that are not installed yet;
//! - bulk changes: each change, each site's share of it, and the progress of each twin;
//! - wills of devices and histories of twins.
//!
//! Key: one byte for the type of row, then the id of its subject. Key format version 1.

use bytes::Bytes;
use twin_core::event::EventNo;
use twin_core::ids::{ChangeId, SiteId, TwinId};

use super::{Family, KeyError};

/// The key family that this module describes.
pub const FAMILY: Family = Family::Cluster;

pub(super) const OWN: u8 = 0;
pub(super) const DEVICE_CERTIFICATE: u8 = 1;
pub(super) const AWS_CERTIFICATE: u8 = 2;
pub(super) const EVENT: u8 = 3;
pub(super) const EVENTS_GONE: u8 = 4;
/// Second key byte of AWS sessions. Their first byte is [`EVENTS_GONE`].
pub(super) const AWS_SESSION: u8 = 0;
/// Second key byte of wills, which also follows `EVENTS_GONE`.
pub(super) const WILL: u8 = 1;
/// Second key byte of histories, after `EVENTS_GONE`. This release includes histories in backups. Because their first
/// key byte is `EVENTS_GONE`, the release at commit 56b42b77 skips them in a backup, restore or recovery; an unknown
/// first byte would make that release fail.
pub(super) const HISTORY: u8 = 24;
pub(super) const ALARM: u8 = 5;
pub(super) const SITE_MOVE: u8 = 6;
pub(super) const SITE_MARK: u8 = 7;
pub(super) const SITE_PART: u8 = 8;
pub(super) const CHANGE: u8 = 16;
pub(super) const CHANGE_SITE: u8 = 17;
pub(super) const CHANGE_TWIN: u8 = 18;

/// The kinds of event that are stored for observers. Each kind has its own key range, so that its oldest rows can be
/// deleted without scanning the other's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// Events of devices.
    Event,
    /// Alarms of devices.
    Alarm,
}

impl EventKind {
    /// Both kinds.
    pub const ALL: [Self; 2] = [Self::Event, Self::Alarm];

    const fn mark(self) -> u8 {
        match self {
            Self::Event => EVENT,
            Self::Alarm => ALARM,
        }
    }
}

/// The subject of a row of this family, as its key encodes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterRowKind {
    /// The cluster.
    Cluster,
    /// A claim, which reserves this twin id for a site of a further cell.
    Claim(TwinId),
    /// The certificate of a device.
    DeviceCertificate(TwinId),
    /// The certificate of an AWS shadow client, by the SHA-256 of its public key.
    AwsCertificate([u8; 32]),
    /// An event or alarm with this number.
    Event(EventKind, EventNo),
    /// The bookkeeping row of the stored events and alarms, which includes the event number up to which they may have
    /// been deleted.
    EventsGone,
    /// The session of an AWS shadow client: the SHA-256 of its certificate's public key, and its client id.
    AwsSession([u8; 32], String),
    /// The latest move of this site, in the registry.
    SiteMove(SiteId),
    /// A cell's record of the latest move of this site.
    SiteMark(SiteId),
    /// A numbered part of the copy of this incoming site, not installed yet.
    SitePart(SiteId, u64),
    /// A change of many twins.
    Change(ChangeId),
    /// A site's share of the change with this number.
    ChangeSite(u64, SiteId),
    /// A twin's progress in the change with this number, keyed by the site at which the change found the twin.
    ChangeTwin(u64, SiteId, TwinId),
    /// The will of a device.
    Will(TwinId),
    /// The history of a twin.
    History(TwinId),
}

/// The key of the cluster's own row.
pub fn key() -> Bytes {
    Bytes::from_static(&[OWN])
}

/// The key of a claim, which reserves this twin id for a site of a further cell. It sorts before all rows that a backup
/// leaves out.
pub fn claim(twin: &TwinId) -> Bytes {
    [&[OWN], twin.as_str().as_bytes()].concat().into()
}

/// The key of a device's certificate row.
pub fn device_certificate(device: &TwinId) -> Bytes {
    [&[DEVICE_CERTIFICATE], device.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all devices' certificates.
pub fn device_certificates() -> Bytes {
    Bytes::from_static(&[DEVICE_CERTIFICATE])
}

/// The key of an AWS shadow client's certificate row. `sha256` is the SHA-256 of the certificate's public key.
pub fn aws_certificate(sha256: &[u8; 32]) -> Bytes {
    [&[AWS_CERTIFICATE], &sha256[..]].concat().into()
}

/// Prefix of the keys of all AWS clients' certificates.
pub fn aws_certificates() -> Bytes {
    Bytes::from_static(&[AWS_CERTIFICATE])
}

/// The key of an event or alarm. Both kinds share one number sequence, and the keys of each kind sort by number.
pub fn event(kind: EventKind, no: EventNo) -> Bytes {
    [&[kind.mark()], &no.term.to_be_bytes()[..], &no.n.to_be_bytes()].concat().into()
}

/// The key prefix of all events of a kind.
pub fn events(kind: EventKind) -> Bytes {
    vec![kind.mark()].into()
}

/// The key of the bookkeeping row of the stored events and alarms, which includes the event number up to which they may
/// have been deleted.
pub fn events_gone() -> Bytes {
    Bytes::from_static(&[EVENTS_GONE])
}

/// The key of an AWS shadow client's session, from its certificate's hash and its client id. The key shares its first
/// byte with [`events_gone`].
pub fn aws_session(sha256: &[u8; 32], client_id: &str) -> Bytes {
    [&aws_sessions_of(sha256), client_id.as_bytes()].concat().into()
}

/// Prefix of the keys of all AWS clients' sessions.
pub fn aws_sessions() -> Bytes {
    Bytes::from_static(&[EVENTS_GONE, AWS_SESSION])
}

/// Prefix of the keys of all sessions of a certificate.
pub fn aws_sessions_of(sha256: &[u8; 32]) -> Bytes {
    [&[EVENTS_GONE, AWS_SESSION], &sha256[..]].concat().into()
}

/// The key of the registry's row for a site's current or latest move.
pub fn site_move(site: &SiteId) -> Bytes {
    [&[SITE_MOVE], site.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all site moves.
pub fn site_moves() -> Bytes {
    Bytes::from_static(&[SITE_MOVE])
}

/// The key of the row in which a cell records the latest move of a site into or out of the cell.
pub fn site_mark(site: &SiteId) -> Bytes {
    [&[SITE_MARK], site.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of a cell's records of site moves.
pub fn site_marks() -> Bytes {
    Bytes::from_static(&[SITE_MARK])
}

/// The key of one part of the copy of a site that is moving to this cell. Parts sort by number.
pub fn site_part(site: &SiteId, number: u64) -> Bytes {
    [&site_parts(site)[..], &number.to_be_bytes()].concat().into()
}

/// Prefix of the keys of the parts of all arriving sites.
pub fn all_site_parts() -> Bytes {
    Bytes::from_static(&[SITE_PART])
}

/// Prefix of the keys of all parts of a site.
pub fn site_parts(site: &SiteId) -> Bytes {
    [&[SITE_PART], site.as_str().as_bytes(), &[0]].concat().into()
}

/// The key of a bulk change's row.
pub fn change(id: &ChangeId) -> Bytes {
    [&[CHANGE], id.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all changes.
pub fn changes() -> Bytes {
    Bytes::from_static(&[CHANGE])
}

/// The key of the row for a site's share of a change.
pub fn change_site(change: u64, site: &SiteId) -> Bytes {
    [&change_sites(change)[..], site.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all sites' shares of a change.
pub fn change_sites(change: u64) -> Bytes {
    [&[CHANGE_SITE], &change.to_be_bytes()[..]].concat().into()
}

/// The key of the row for a twin's progress in a change.
pub fn change_twin(change: u64, site: &SiteId, twin: &TwinId) -> Bytes {
    [&change_twins_of(change, site)[..], twin.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all twins of a change.
pub fn change_twins(change: u64) -> Bytes {
    [&[CHANGE_TWIN], &change.to_be_bytes()[..]].concat().into()
}

/// Prefix of the keys of a change's twins at one site.
pub fn change_twins_of(change: u64, site: &SiteId) -> Bytes {
    [&change_twins(change)[..], site.as_str().as_bytes(), &[0]].concat().into()
}

/// The key of a device's MQTT will.
pub fn will(device: &TwinId) -> Bytes {
    [&[EVENTS_GONE, WILL], device.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all wills.
pub fn wills() -> Bytes {
    Bytes::from_static(&[EVENTS_GONE, WILL])
}

/// The key of a twin's history.
pub fn history(twin: &TwinId) -> Bytes {
    [&[EVENTS_GONE, HISTORY], twin.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all histories.
pub fn histories() -> Bytes {
    Bytes::from_static(&[EVENTS_GONE, HISTORY])
}

/// Decodes a key into the kind of row and the ids that the key contains.
pub fn decode(key: &[u8]) -> Result<ClusterRowKind, KeyError> {
    match key.split_first() {
        Some((&OWN, [])) => Ok(ClusterRowKind::Cluster),
        Some((&OWN, twin)) => Ok(ClusterRowKind::Claim(super::twin_id(FAMILY, twin)?)),
        Some((&DEVICE_CERTIFICATE, device)) => Ok(ClusterRowKind::DeviceCertificate(super::twin_id(FAMILY, device)?)),
        Some((&AWS_CERTIFICATE, sha256)) if sha256.len() == 32 => {
            let mut copy = [0; 32];
            copy.copy_from_slice(sha256);
            Ok(ClusterRowKind::AwsCertificate(copy))
        }
        Some((mark @ &(EVENT | ALARM), numbers)) if numbers.len() == 16 => {
            let number = |at: usize| numbers[at..at + 8].iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
            let kind = if *mark == ALARM { EventKind::Alarm } else { EventKind::Event };
            Ok(ClusterRowKind::Event(kind, EventNo { term: number(0), n: number(8) }))
        }
        Some((&EVENTS_GONE, [])) => Ok(ClusterRowKind::EventsGone),
        Some((&EVENTS_GONE, [AWS_SESSION, session @ ..])) if session.len() >= 32 => {
            let (sha256, client_id) = session.split_at(32);
            let mut copy = [0; 32];
            copy.copy_from_slice(sha256);
            Ok(ClusterRowKind::AwsSession(copy, super::text(FAMILY, client_id)?.to_owned()))
        }
        Some((&SITE_MOVE, site)) => Ok(ClusterRowKind::SiteMove(super::site_id(FAMILY, site)?)),
        Some((&SITE_MARK, site)) => Ok(ClusterRowKind::SiteMark(super::site_id(FAMILY, site)?)),
        Some((&SITE_PART, part)) if part.len() > 9 && part[part.len() - 9] == 0 => {
            let (site, number) = part.split_at(part.len() - 9);
            let number = number.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
            Ok(ClusterRowKind::SitePart(super::site_id(FAMILY, site)?, number))
        }
        Some((&CHANGE, id)) => {
            let id = ChangeId::new(super::text(FAMILY, id)?);
            id.map(ClusterRowKind::Change).map_err(|why| KeyError::new(FAMILY, key, why))
        }
        Some((&CHANGE_SITE, rest)) if rest.len() > 8 => {
            let (number, site) = numbered(rest);
            let site = SiteId::new(super::text(FAMILY, site)?).map_err(|why| KeyError::new(FAMILY, key, why))?;
            Ok(ClusterRowKind::ChangeSite(number, site))
        }
        Some((&CHANGE_TWIN, rest)) if rest.len() > 8 => {
            let (number, names) = numbered(rest);
            let (site, twin) = super::two_names(FAMILY, names)?;
            let site = SiteId::new(site).map_err(|why| KeyError::new(FAMILY, key, why))?;
            Ok(ClusterRowKind::ChangeTwin(number, site, super::twin_id(FAMILY, twin.as_bytes())?))
        }
        Some((&EVENTS_GONE, [HISTORY, twin @ ..])) => Ok(ClusterRowKind::History(super::twin_id(FAMILY, twin)?)),
        Some((&EVENTS_GONE, [WILL, device @ ..])) => Ok(ClusterRowKind::Will(super::twin_id(FAMILY, device)?)),
        _ => {
            let why = "the key matches no known layout of cluster metadata";
            Err(KeyError::new(FAMILY, key, why))
        }
    }
}

/// Splits off a leading big-endian number of eight bytes.
fn numbered(bytes: &[u8]) -> (u64, &[u8]) {
    let (number, rest) = bytes.split_at(8);
    (number.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)), rest)
}
