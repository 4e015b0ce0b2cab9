//! The cluster's own row, in the directory: its identity and the counters from which ids are given out. What is registered about
//! certificates of MQTT devices. And events and alarms of devices that are kept for observers who come back, in the order of their commits, and
//! sessions of AWS's clients.
//!
//! Claims: ids that the sites of further cells may have. Moves of sites between cells: what the registry says of each, what a cell remembers of a
//! site that came or went, and copies that are not in use yet.
//!
//! Changes of many twins: what each is, its share of each site, and how far each of its twins is.
//!
//! Wills of devices and histories of twins, under keys that releases without them leave out of backups.
//!
//! Key: one byte says which kind of row it is, and behind it stands whose. Key format version 1.
//!
//! Certificates and events are here, and not in families of their own, because a node of an earlier release stops at a family that it does not know. Of
//! this one it reads its own key only, and keeps and passes on the others.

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
/// Second byte of other rows that earlier releases leave out of backups, as their keys begin with [`EVENTS_GONE`].
pub(super) const AWS_SESSION: u8 = 0;
/// See [`AWS_SESSION`].
pub(super) const WILL: u8 = 1;
/// Second byte of histories. This release backs them up; 56b42b77 passes over them in a backup, a restore and a recovery, where it would stop
/// at another first byte.
pub(super) const HISTORY: u8 = 24;
pub(super) const ALARM: u8 = 5;
pub(super) const SITE_MOVE: u8 = 6;
pub(super) const SITE_MARK: u8 = 7;
pub(super) const SITE_PART: u8 = 8;
pub(super) const CHANGE: u8 = 16;
pub(super) const CHANGE_SITE: u8 = 17;
pub(super) const CHANGE_TWIN: u8 = 18;

/// Kinds of what is kept for observers. Each has its keys, so that the oldest of one go without a look at the other.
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
    /// The claim of a site of a further cell to this id.
    Claim(TwinId),
    /// The certificate of a device.
    DeviceCertificate(TwinId),
    /// The certificate with this SHA-256 of its public key, of a client of AWS's device shadows.
    AwsCertificate([u8; 32]),
    /// An event or alarm with this number.
    Event(EventKind, EventNo),
    /// The row that tracks the stored events and alarms, and up to which number some were deleted.
    EventsGone,
    /// The session of a client of AWS's device shadows: the SHA-256 of its certificate's public key, and its client id.
    AwsSession([u8; 32], String),
    /// The latest move of this site, in the registry.
    SiteMove(SiteId),
    /// Memory of a cell of the latest move of this site.
    SiteMark(SiteId),
    /// Part of a copy of this site, with its number, which is not in use yet.
    SitePart(SiteId, u64),
    /// A change of many twins.
    Change(ChangeId),
    /// A site's share of the change with this number.
    ChangeSite(u64, SiteId),
    /// A twin, and the site at which the change with this number found it.
    ChangeTwin(u64, SiteId, TwinId),
    /// The will of a device.
    Will(TwinId),
    /// The history of a twin.
    History(TwinId),
}

/// The cluster's own row.
pub fn key() -> Bytes {
    Bytes::from_static(&[OWN])
}

/// The row that lets a site of a further cell have a twin of this id. It lies before all that a backup leaves out.
pub fn claim(twin: &TwinId) -> Bytes {
    [&[OWN], twin.as_str().as_bytes()].concat().into()
}

/// The row of a device's certificate.
pub fn device_certificate(device: &TwinId) -> Bytes {
    [&[DEVICE_CERTIFICATE], device.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all devices' certificates.
pub fn device_certificates() -> Bytes {
    Bytes::from_static(&[DEVICE_CERTIFICATE])
}

/// The row of the certificate of a client of AWS's device shadows, by the SHA-256 of its public key.
pub fn aws_certificate(sha256: &[u8; 32]) -> Bytes {
    [&[AWS_CERTIFICATE], &sha256[..]].concat().into()
}

/// Prefix of the keys of all of those.
pub fn aws_certificates() -> Bytes {
    Bytes::from_static(&[AWS_CERTIFICATE])
}

/// The row of an event or alarm. The keys of a kind have the order of the numbers, which both kinds share.
pub fn event(kind: EventKind, no: EventNo) -> Bytes {
    [&[kind.mark()], &no.term.to_be_bytes()[..], &no.n.to_be_bytes()].concat().into()
}

/// The key prefix of all events of a kind.
pub fn events(kind: EventKind) -> Bytes {
    vec![kind.mark()].into()
}

/// The row that says what is kept of events and alarms, and up to which number some were deleted.
pub fn events_gone() -> Bytes {
    Bytes::from_static(&[EVENTS_GONE])
}

/// The row of the session of a client of AWS's device shadows, by its certificate and its client id. It shares its first byte with [`events_gone`],
/// since earlier releases leave out of backups what begins so, whatever stands behind it.
pub fn aws_session(sha256: &[u8; 32], client_id: &str) -> Bytes {
    [&aws_sessions_of(sha256), client_id.as_bytes()].concat().into()
}

/// Prefix of the keys of all sessions.
pub fn aws_sessions() -> Bytes {
    Bytes::from_static(&[EVENTS_GONE, AWS_SESSION])
}

/// Prefix of the keys of all sessions of a certificate.
pub fn aws_sessions_of(sha256: &[u8; 32]) -> Bytes {
    [&[EVENTS_GONE, AWS_SESSION], &sha256[..]].concat().into()
}

/// The row of the registry that says where a site moves, or moved last.
pub fn site_move(site: &SiteId) -> Bytes {
    [&[SITE_MOVE], site.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all of those.
pub fn site_moves() -> Bytes {
    Bytes::from_static(&[SITE_MOVE])
}

/// The row by which a cell remembers the latest move of a site that it has or had.
pub fn site_mark(site: &SiteId) -> Bytes {
    [&[SITE_MARK], site.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all of those.
pub fn site_marks() -> Bytes {
    Bytes::from_static(&[SITE_MARK])
}

/// A part of the copy of a site that moves to this cell. They lie in their order.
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

/// The row of a change of many twins.
pub fn change(id: &ChangeId) -> Bytes {
    [&[CHANGE], id.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all changes.
pub fn changes() -> Bytes {
    Bytes::from_static(&[CHANGE])
}

/// The row of a site's share of a change.
pub fn change_site(change: u64, site: &SiteId) -> Bytes {
    [&change_sites(change)[..], site.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all of those of a change.
pub fn change_sites(change: u64) -> Bytes {
    [&[CHANGE_SITE], &change.to_be_bytes()[..]].concat().into()
}

/// The row of a twin of a change.
pub fn change_twin(change: u64, site: &SiteId, twin: &TwinId) -> Bytes {
    [&change_twins_of(change, site)[..], twin.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all of those of a change.
pub fn change_twins(change: u64) -> Bytes {
    [&[CHANGE_TWIN], &change.to_be_bytes()[..]].concat().into()
}

/// Prefix of the keys of those that are of one site.
pub fn change_twins_of(change: u64, site: &SiteId) -> Bytes {
    [&change_twins(change)[..], site.as_str().as_bytes(), &[0]].concat().into()
}

/// The row of a device's will.
pub fn will(device: &TwinId) -> Bytes {
    [&[EVENTS_GONE, WILL], device.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all wills.
pub fn wills() -> Bytes {
    Bytes::from_static(&[EVENTS_GONE, WILL])
}

/// The row of a twin's history.
pub fn history(twin: &TwinId) -> Bytes {
    [&[EVENTS_GONE, HISTORY], twin.as_str().as_bytes()].concat().into()
}

/// Prefix of the keys of all histories.
pub fn histories() -> Bytes {
    Bytes::from_static(&[EVENTS_GONE, HISTORY])
}

/// Decodes a key into the subject of its row.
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

/// A number of eight bytes, and what stands behind it.
fn numbered(bytes: &[u8]) -> (u64, &[u8]) {
    let (number, rest) = bytes.split_at(8);
    (number.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)), rest)
}
