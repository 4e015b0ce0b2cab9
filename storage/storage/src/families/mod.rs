//! The key families of the state. Each has one source file, so this folder shows the database's schema.
//!
//! Each family is one table of `state.redb`, named like its file. The key on disk is the group's number (four bytes,
//! big-endian), then the family's key. Separate tables have three advantages over a single one: keys are a byte
//! shorter, each family has its own pages and statistics (`home` rows of 40 B do not share leaves with documents), and
//! a family can be dropped or rewritten alone when its format changes. A checkpoint writes each table in key order,
//! which is fastest in redb.
//!
//! Values are opaque here: their owners encode them, with their own version prefix. Key formats are versioned by the
//! file's format version, which any change of a key format must raise.
//!
//! [`RowType`] declares the owner of every type of row in these families.
//!
//! To add a family, add a file like `list_line.rs`, append it to `families!` and raise `FAMILY_COUNT`. Append a
//! [`RowType`] with its owner for each type of row. Rows of [`RowOwner::Site`] move and are deleted
//! with their site; start their keys with `site_prefix`.

pub mod automation;
pub mod cell;
pub mod cluster;
pub mod content;
pub mod enrolment;
pub mod feature;
pub mod gateway;
pub mod home;
pub mod home_slot;
pub mod list_line;
pub mod node;
pub mod person;
pub mod site;
pub mod site_device;
pub mod site_twin;
pub mod token;
pub mod twin_alarms;
pub mod twin_desired;
pub mod twin_head;
pub mod twin_hot;
pub mod twin_marks;

mod row_types;

pub use row_types::{RowOwner, RowType, SiteLocator};

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use twin_core::ids::{SiteId, TwinId};

/// How many families there are.
pub(crate) const FAMILY_COUNT: usize = 21;

macro_rules! families {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $table:literal;)*) => {
        /// A key family. The numbers are stored on disk and in frames, so they must never be reused or changed.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        pub enum Family {
            $($(#[$doc])* $name = $number,)*
        }

        impl Family {
            /// All families, in order of their numbers.
            pub const ALL: [Self; FAMILY_COUNT] = [$(Self::$name,)*];

            /// The name of the family's table in `state.redb`.
            pub const fn table_name(self) -> &'static str {
                match self {
                    $(Self::$name => $table,)*
                }
            }
        }
    };
}

families! {
    /// A twin's reported properties, see [`twin_hot`]. A report normally writes only this row.
    TwinHot = 1, "twin_hot";
    /// Tags, versions and bookkeeping of a twin, see [`twin_head`].
    TwinHead = 2, "twin_head";
    /// `desired` with its versions, see [`twin_desired`].
    TwinDesired = 3, "twin_desired";
    /// High-water marks of a twin's former gateways, see [`twin_marks`].
    TwinMarks = 4, "twin_marks";
    /// Whether a twin exists, and in which site, see [`home`].
    Home = 5, "home";
    /// Version floors of recreated twins, see [`home_slot`].
    HomeSlot = 6, "home_slot";
    /// The index for listing a site's twins, see [`site_twin`].
    SiteTwin = 7, "site_twin";
    /// Gateways and their credentials, see [`gateway`].
    Gateway = 8, "gateway";
    /// Directory: sites, see [`site`].
    Site = 9, "site";
    /// Directory: cells, see [`cell`].
    Cell = 10, "cell";
    /// Directory: nodes, see [`node`].
    Node = 11, "node";
    /// The cluster's own row, and many other row types such as device certificates and stored events, see [`cluster`].
    Cluster = 12, "cluster";
    /// Directory: admin tokens, see [`token`].
    Token = 13, "token";
    /// The twin ids on a site's enrolment list, see [`site_device`].
    SiteDevice = 14, "site_device";
    /// A twin's latest alarms, see [`twin_alarms`].
    TwinAlarms = 15, "twin_alarms";
    /// Registry: the cluster's version, see [`feature`].
    Feature = 16, "feature";
    /// Rules, alarms, reminders, series and the queues of sinks, see [`automation`].
    Automation = 17, "automation";
    /// Lines of price lists that select twins by tags, see [`list_line`].
    ListLine = 18, "list_line";
    /// Invitations and serial numbers of boxes, and group credentials, see [`enrolment`].
    Enrolment = 19, "enrolment";
    /// Metadata of contents, see [`content`].
    Content = 20, "content";
    /// People who have signed in, see [`person`].
    Person = 21, "person";
}

impl Family {
    /// The family's stable number.
    pub const fn number(self) -> u8 {
        self as u8
    }

    /// The family with this number, if this release knows it.
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number).checked_sub(1)?).copied()
    }

    /// Whether backups include the row with this key, and recoveries keep it. True for a key of an undeclared row type.
    pub fn is_backed_up(self, key: &[u8]) -> bool {
        RowType::of(self, key).map_or(true, |row_type| row_type.is_backed_up)
    }

    /// The family's index in per-family arrays.
    pub(crate) const fn at(self) -> usize {
        self as usize - 1
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.table_name())
    }
}

impl Serialize for Family {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u8(self.number())
    }
}

impl<'de> Deserialize<'de> for Family {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let number = u8::deserialize(deserializer)?;
        Self::from_number(number).ok_or_else(|| {
            serde::de::Error::custom(format_args!(
                "stored data has a record type (key family {number}) that is not known to this release: \
                 upgrade the node"
            ))
        })
    }
}

/// A stored key that is invalid for its family.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("stored key {key:02x?} is not valid for record type {family}: {why}")]
pub struct KeyError {
    /// The family.
    pub family: Family,
    /// The key as found, without the group.
    pub key: Vec<u8>,
    /// The reason why the key is invalid.
    pub why: String,
}

impl KeyError {
    fn new(family: Family, key: &[u8], why: impl fmt::Display) -> Self {
        Self { family, key: key.to_vec(), why: why.to_string() }
    }
}

fn text(family: Family, key: &[u8]) -> Result<&str, KeyError> {
    std::str::from_utf8(key).map_err(|why| KeyError::new(family, key, why))
}

fn twin_id(family: Family, key: &[u8]) -> Result<TwinId, KeyError> {
    TwinId::new(text(family, key)?).map_err(|why| KeyError::new(family, key, why))
}

fn site_id(family: Family, key: &[u8]) -> Result<SiteId, KeyError> {
    SiteId::new(text(family, key)?).map_err(|why| KeyError::new(family, key, why))
}

/// Splits a key of two names at the NUL, which no name contains.
fn two_names(family: Family, key: &[u8]) -> Result<(&str, &str), KeyError> {
    text(family, key)?
        .split_once('\0')
        .ok_or_else(|| KeyError::new(family, key, "the NUL separator between the key's two names is missing"))
}

fn joined(first: &str, second: &str) -> bytes::Bytes {
    let mut key = Vec::with_capacity(first.len() + 1 + second.len());
    key.extend_from_slice(first.as_bytes());
    key.push(0);
    key.extend_from_slice(second.as_bytes());
    key.into()
}

#[cfg(test)]
mod tests {
    use twin_core::event::EventNo;
    use twin_core::ids::{ChangeId, GatewayId, GatewayName, TokenName};
    use twin_core::numbers::CellId;

    use super::*;
    use crate::consensus::NodeId;

    #[test]
    fn numbers_of_families_are_gapless_and_stable() {
        for (at, family) in Family::ALL.into_iter().enumerate() {
            assert_eq!(family.at(), at);
            assert_eq!(Family::from_number(family.number()), Some(family));
        }
        assert_eq!(Family::TwinHot.number(), 1);
        assert_eq!(Family::Cluster.number(), 12);
        assert_eq!(Family::from_number(0), None);
        assert_eq!(Family::Automation.number(), 17);
        assert_eq!(Family::ListLine.number(), 18);
        assert_eq!(Family::Enrolment.number(), 19);
        assert_eq!(Family::Content.number(), 20);
        assert_eq!(Family::Person.number(), 21);
        assert_eq!(Family::from_number(FAMILY_COUNT as u8 + 1), None);
    }

    #[test]
    fn twin_directory_and_cluster_keys_round_trip() {
        let twin = TwinId::new("shelf-1*'(a)").expect("a valid id");
        let site = SiteId::new("store.17").expect("a valid id");
        let gateway = GatewayId { site: site.clone(), name: GatewayName::new("bs-3").expect("a valid name") };
        assert_eq!(twin_hot::decode(&twin_hot::key(&twin)).as_ref(), Ok(&twin));
        assert_eq!(twin_head::decode(&twin_head::key(&twin)).as_ref(), Ok(&twin));
        assert_eq!(twin_desired::decode(&twin_desired::key(&twin)).as_ref(), Ok(&twin));
        assert_eq!(twin_marks::decode(&twin_marks::key(&twin)).as_ref(), Ok(&twin));
        assert_eq!(twin_alarms::decode(&twin_alarms::key(&twin)).as_ref(), Ok(&twin));
        assert_eq!(home::decode(&home::key(&twin)).as_ref(), Ok(&twin));
        assert_eq!(site_device::decode(&site_device::key(&site, &twin)), Ok((site.clone(), twin.clone())));
        assert_eq!(site_twin::decode(&site_twin::key(&site, &twin)), Ok((site.clone(), twin)));
        let token = TokenName::new("ci").expect("a valid name");
        assert_eq!(token::decode(&token::key(&token)), Ok(token));
        assert_eq!(gateway::decode(&gateway::key(&gateway)), Ok(gateway));
        assert_eq!(site::decode(&site::key(&site)), Ok(site.clone()));
        assert_eq!(cell::decode(&cell::key(CellId::new(7))), Ok(CellId::new(7)));
        assert_eq!(node::decode(&node::key(NodeId::new(9))), Ok(NodeId::new(9)));
        let slot = home_slot::HomeSlot::new(1023).expect("the last slot");
        assert_eq!(home_slot::decode(&home_slot::key(slot)), Ok(slot));
        assert_eq!(cluster::decode(&cluster::key()), Ok(cluster::ClusterRowKind::Cluster));
        let lamp = TwinId::new("lamp-7").expect("a valid id");
        assert_eq!(cluster::decode(&cluster::claim(&lamp)), Ok(cluster::ClusterRowKind::Claim(lamp.clone())));
        let certificate = cluster::device_certificate(&lamp);
        assert_eq!(cluster::decode(&certificate), Ok(cluster::ClusterRowKind::DeviceCertificate(lamp)));
        let client = cluster::decode(&cluster::aws_certificate(&[7; 32]));
        assert_eq!(client, Ok(cluster::ClusterRowKind::AwsCertificate([7; 32])));
        assert_eq!(cluster::decode(&cluster::events_gone()), Ok(cluster::ClusterRowKind::EventsGone));
        let session = cluster::decode(&cluster::aws_session(&[7; 32], "é"));
        assert_eq!(session, Ok(cluster::ClusterRowKind::AwsSession([7; 32], "é".to_owned())));
        assert_eq!(cluster::decode(&cluster::site_move(&site)), Ok(cluster::ClusterRowKind::SiteMove(site.clone())));
        assert_eq!(cluster::decode(&cluster::site_mark(&site)), Ok(cluster::ClusterRowKind::SiteMark(site.clone())));
        assert_eq!(
            cluster::decode(&cluster::site_part(&site, 256)),
            Ok(cluster::ClusterRowKind::SitePart(site.clone(), 256))
        );
        let change = ChangeId::new("prices-1").expect("a valid id");
        assert_eq!(cluster::decode(&cluster::change(&change)), Ok(cluster::ClusterRowKind::Change(change)));
        let share = cluster::decode(&cluster::change_site(7, &site));
        assert_eq!(share, Ok(cluster::ClusterRowKind::ChangeSite(7, site.clone())));
        let twin = TwinId::new("shelf-1*'(a)").expect("a valid id");
        let part = cluster::decode(&cluster::change_twin(7, &site, &twin));
        assert_eq!(part, Ok(cluster::ClusterRowKind::ChangeTwin(7, site, twin)));
        let lamp = TwinId::new("lamp-7").expect("a valid id");
        assert_eq!(cluster::decode(&cluster::will(&lamp)), Ok(cluster::ClusterRowKind::Will(lamp.clone())));
        assert!(
            cluster::will(&lamp).starts_with(&cluster::wills()) && !Family::Cluster.is_backed_up(&cluster::will(&lamp))
        );
    }

    #[test]
    fn event_keys_sort_by_number_and_are_not_backed_up() {
        let numbers = [(0, u64::MAX), (1, 0), (1, 255), (1, 256), (2, 1), (256, 0)];
        let events = numbers.map(|(term, n)| EventNo { term, n });
        for kind in cluster::EventKind::ALL {
            let keys = events.map(|no| cluster::event(kind, no));
            assert!(keys.is_sorted() && keys.iter().all(|key| key.starts_with(&cluster::events(kind))));
            let read = keys.each_ref().map(|key| cluster::decode(key));
            assert_eq!(read, events.map(|no| Ok(cluster::ClusterRowKind::Event(kind, no))));
            let certificates = [
                cluster::claim(&TwinId::new("z").expect("a valid id")),
                cluster::device_certificate(&TwinId::new("z").expect("a valid id")),
                cluster::aws_certificate(&[255; 32]),
            ];
            for key in certificates.iter().chain([&cluster::key()]) {
                assert!(Family::Cluster.is_backed_up(key) && *key < keys[0]);
            }
            assert!(keys.iter().chain([&cluster::events_gone()]).all(|key| !Family::Cluster.is_backed_up(key)));
        }
    }

    #[test]
    fn twin_history_is_backed_up() {
        let lamp = TwinId::new("lamp-7").expect("a valid id");
        let key = cluster::history(&lamp);
        assert_eq!(cluster::decode(&key), Ok(cluster::ClusterRowKind::History(lamp)));
        assert!(Family::Cluster.is_backed_up(&key) && key.starts_with(&cluster::histories()));
    }

    #[test]
    fn invalid_key_error_names_its_family() {
        assert_eq!(home::decode(b"a b").map_err(|e| e.family), Err(Family::Home));
        assert_eq!(site_twin::decode(b"site").map_err(|e| e.family), Err(Family::SiteTwin));
        assert_eq!(cell::decode(b"123").map_err(|e| e.family), Err(Family::Cell));
        assert_eq!(home_slot::decode(&[4, 0]).map_err(|e| e.family), Err(Family::HomeSlot));
        assert!(home::decode(&[0xff]).is_err());
        assert!(cluster::decode(&[]).is_err() && cluster::decode(&[0, 0]).is_err() && cluster::decode(&[1]).is_err());
    }
}
