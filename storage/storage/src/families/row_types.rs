//! Every type of row, declared once: its keys, its owner, and whether it is backed up.
//!
//! Site moves, deletion of twins and sites, backups and recoveries all follow these declarations. Backups and
//! recoveries refuse a row of an undeclared type.

use bytes::Bytes;
use twin_core::ids::{SiteId, TwinId};

use super::cluster::{
    ALARM, AWS_CERTIFICATE, AWS_SESSION, CHANGE, CHANGE_SITE, CHANGE_TWIN, DEVICE_CERTIFICATE, EVENT, EVENTS_GONE,
    HISTORY, OWN, SITE_MARK, SITE_MOVE, SITE_PART, WILL,
};
use super::{Family, KeyError};

/// The declaration of a type of row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowType {
    /// The type's unique name. It must never change, because the cursors of site moves carry it between nodes.
    pub name: &'static str,
    /// The table that holds the rows.
    pub family: Family,
    /// The prefix of this type's keys, which distinguishes it from other types in the same table.
    pub prefix: &'static [u8],
    /// Whether the prefix is the whole key, so that a cell has one such row.
    pub is_singleton: bool,
    /// The owner of the rows. A row moves and is deleted together with its owner.
    pub owner: RowOwner,
    /// Whether backups and recoveries keep the rows.
    pub is_backed_up: bool,
}

/// The owner of a type of row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowOwner {
    /// A twin, whose id follows the prefix. The row moves with the twin's site, and is deleted with the twin.
    Twin,
    /// A device, whose id follows the prefix. The row moves with the site of the device's twin, but is not deleted with
    /// the twin.
    Device,
    /// A twin. The row is the twin's entry in the index of its site's twins.
    SiteIndex,
    /// A site. The row moves and is deleted with the site.
    Site(SiteLocator),
    /// A cell. The row never moves, and is left out when cells are merged.
    Cell,
    /// The whole cluster. Only the first cell's row is authoritative.
    Registry,
    /// The cluster's placement of cells, sites and twin ids. Site moves rebuild these rows instead of copying them, and
    /// so do backups and recoveries of a cluster with several cells.
    Placement,
}

/// The part of a row that holds the id of its site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SiteLocator {
    /// The key holds the site: prefix, site, NUL, and any suffix.
    Key,
    /// The key holds the site: prefix, an eight-byte number, site, NUL, and any suffix. The number is the first field
    /// of a registry row of the given type; a recovery drops rows whose number the registry does not know.
    NumberedKey(&'static RowType),
    /// The first field of the value holds the site. Finding a site's rows requires a scan of all rows of the type.
    Value,
}

macro_rules! row_types {
    ($($(#[$doc:meta])* $constant:ident = $declaration:expr;)*) => {
        impl RowType {
            $($(#[$doc])* pub const $constant: Self = $declaration;)*

            /// All row types. A site move copies the site's rows in this order and installs them in reverse, so never
            /// reorder them.
            pub const ALL: &[Self] = &[$(Self::$constant,)*];
        }
    };
}

row_types! {
    /// A gateway's credentials.
    GATEWAY = Self::new("Gateways", Family::Gateway, RowOwner::Site(SiteLocator::Key));
    /// An id on a site's enrolment list.
    LISTED_DEVICE = Self::new("Devices", Family::SiteDevice, RowOwner::Site(SiteLocator::Key));
    /// The session of an AWS client. Keep it before `AWS_CERTIFICATE`: a site's move installs types in reverse order,
    /// and a cell deletes sessions whose certificate it lacks.
    AWS_SESSION = Self::shared("AwsSessions", &[EVENTS_GONE, AWS_SESSION], RowOwner::Site(SiteLocator::Value)).transient();
    /// The certificate of an AWS client.
    AWS_CERTIFICATE = Self::shared("AwsCertificates", &[AWS_CERTIFICATE], RowOwner::Site(SiteLocator::Value));
    /// The credentials of an MQTT device.
    DEVICE_CREDENTIALS = Self::shared("Credentials", &[DEVICE_CERTIFICATE], RowOwner::Device);
    /// A twin in its site's index.
    SITE_TWIN = Self::new("Twins", Family::SiteTwin, RowOwner::SiteIndex);
    /// A twin's progress in a change.
    CHANGE_TWIN = Self::shared("Changes", &[CHANGE_TWIN], RowOwner::Site(SiteLocator::NumberedKey(&Self::CHANGE)));

    /// A twin's tags and versions.
    TWIN_HEAD = Self::new("TwinHead", Family::TwinHead, RowOwner::Twin);
    /// A twin's reported properties.
    TWIN_HOT = Self::new("TwinHot", Family::TwinHot, RowOwner::Twin);
    /// A twin's desired properties.
    TWIN_DESIRED = Self::new("TwinDesired", Family::TwinDesired, RowOwner::Twin);
    /// The high-water marks of a twin's former gateways.
    TWIN_MARKS = Self::new("TwinMarks", Family::TwinMarks, RowOwner::Twin);
    /// A twin's latest alarms.
    TWIN_ALARMS = Self::new("TwinAlarms", Family::TwinAlarms, RowOwner::Twin);
    /// A twin's site and incarnation.
    HOME = Self::new("Home", Family::Home, RowOwner::Twin);
    /// A twin's history.
    HISTORY = Self::shared("History", &[EVENTS_GONE, HISTORY], RowOwner::Twin);
    /// A device's MQTT will.
    WILL = Self::shared("Will", &[EVENTS_GONE, WILL], RowOwner::Twin).transient();

    /// An event that is retained for observers. Not backed up, because Raft terms, and therefore event numbers, may
    /// start lower after a restore.
    EVENT = Self::shared("Event", &[EVENT], RowOwner::Cell).transient();
    /// An alarm that is kept for observers.
    ALARM_EVENT = Self::shared("AlarmEvent", &[ALARM], RowOwner::Cell).transient();
    /// The bookkeeping row of the events and alarms that are retained for observers.
    EVENT_BOOKKEEPING = Self::shared("EventBookkeeping", &[EVENTS_GONE], RowOwner::Cell).singleton().transient();

    /// The cluster's identity and counters.
    CLUSTER = Self::shared("Cluster", &[OWN], RowOwner::Registry).singleton();
    /// A node.
    NODE = Self::new("Node", Family::Node, RowOwner::Registry);
    /// An admin token.
    TOKEN = Self::new("Token", Family::Token, RowOwner::Registry);
    /// The cluster's version, or a named feature of version 6.
    FEATURE = Self::new("Feature", Family::Feature, RowOwner::Registry);
    /// A change of many twins.
    CHANGE = Self::shared("Change", &[CHANGE], RowOwner::Registry);
    /// A site's share of a change.
    CHANGE_SITE = Self::shared("ChangeSite", &[CHANGE_SITE], RowOwner::Registry);
    /// A line of a price list that selects twins by tags.
    LIST_LINE = Self::new("ListLine", Family::ListLine, RowOwner::Registry);
    /// An invitation for boxes.
    INVITATION = Self::enrolment("Invitation", &[1]);
    /// The accepted serial number of a box.
    BOX_SERIAL = Self::enrolment("BoxSerial", &[2]);
    /// The serial number of a gateway's box.
    BOX_GATEWAY = Self::enrolment("BoxGateway", &[3]);
    /// A content's size, name and signature.
    CONTENT = Self::content("Content", &[1]);
    /// The number and size of all contents.
    CONTENT_TOTALS = Self::content("ContentTotals", &[2]).singleton();

    /// A site's settings, or the registry's pointer to the site's cell.
    SITE = Self::new("Site", Family::Site, RowOwner::Placement);
    /// A cell.
    CELL = Self::new("Cell", Family::Cell, RowOwner::Placement);
    /// The version floor of a slot of twin ids.
    HOME_SLOT = Self::new("HomeSlot", Family::HomeSlot, RowOwner::Placement);
    /// A site's claim to a twin id.
    CLAIM = Self::shared("Claim", &[OWN], RowOwner::Placement);
    /// A site's latest move, in the registry.
    SITE_MOVE = Self::shared("SiteMove", &[SITE_MOVE], RowOwner::Placement).transient();
    /// A cell's record of a site's latest move.
    SITE_MARK = Self::shared("SiteMark", &[SITE_MARK], RowOwner::Placement).transient();
    /// A copied part of an incoming site.
    SITE_PART = Self::shared("SitePart", &[SITE_PART], RowOwner::Placement).transient();
    /// The definitions of all rules, filters, series and sinks.
    DEFINITIONS = Self::automation("Definitions", &[1], RowOwner::Registry).singleton();
    /// The revision of the definitions, which is cheaper to poll than the definitions themselves.
    DEFINITIONS_REVISION = Self::automation("DefinitionsRevision", &[2], RowOwner::Registry).singleton();
    /// A further cell's copy of the definitions.
    DEFINITIONS_COPY = Self::automation("DefinitionsCopy", &[3], RowOwner::Cell).singleton().transient();
    /// A twin's reminders, rule states and alarms. The row is loaded with the twin.
    AGENDA = Self::automation("Agenda", &[4], RowOwner::Twin);
    /// The points of a twin's series.
    SERIES = Self::automation("Series", &[5], RowOwner::Twin);
    /// A site's clock. A site move installs this row type and the types declared below it before the site's twins,
    /// whose grains may run as soon as they are installed.
    SITE_CLOCK = Self::automation("SiteClock", &[6], RowOwner::Site(SiteLocator::Key));
    /// The revision of the definitions that all twins of a site have seen.
    SITE_SWEEP = Self::automation("SiteSweep", &[7], RowOwner::Site(SiteLocator::Key));
    /// A twin's next deadline, ordered by time.
    WAKE_UP = Self::automation("WakeUp", &[8], RowOwner::Site(SiteLocator::Key));
    /// An open alarm.
    OPEN_ALARM = Self::automation("OpenAlarm", &[9], RowOwner::Site(SiteLocator::Key));
    /// A recently cleared alarm.
    CLEARED_ALARM = Self::automation("ClearedAlarm", &[10], RowOwner::Site(SiteLocator::Key));
    /// The alarms of a site itself.
    SITE_ALARMS = Self::automation("SiteAlarms", &[11], RowOwner::Site(SiteLocator::Key));
    /// The counters of a site's queue for one sink.
    QUEUE = Self::automation("Queue", &[12], RowOwner::Site(SiteLocator::Key));
    /// An item in a site's queue for one sink.
    QUEUE_ITEM = Self::automation("QueueItem", &[13], RowOwner::Site(SiteLocator::Key));
    /// The properties that a site's boxes may edit.
    EDIT_POLICY = Self::automation("EditPolicy", &[32], RowOwner::Site(SiteLocator::Key));
    /// A recent edit made on one of a site's boxes, or the counters of the site's edits.
    SITE_EDIT = Self::automation("SiteEdit", &[33], RowOwner::Site(SiteLocator::Key));
    /// The rate limit on the delivery of contents to a site.
    CONTENT_RATE = Self::automation("ContentRate", &[48], RowOwner::Site(SiteLocator::Key));
    /// A part of a behaviour's code.
    CODE = Self::automation("Code", &[14], RowOwner::Registry);
    /// The counters of a site's mailbox and remote messages.
    MAILBOX = Self::automation("Mailbox", &[15], RowOwner::Site(SiteLocator::Key));
    /// An item in a site's mailbox, which triggers a turn of a twin's behaviour.
    MAIL_ITEM = Self::automation("MailItem", &[16], RowOwner::Site(SiteLocator::Key));
    /// A message on its way to another site.
    REMOTE_MESSAGE = Self::automation("RemoteMessage", &[17], RowOwner::Site(SiteLocator::Key));
    /// A block of a series' points. A move copies blocks before it seals the site, so a cell may hold blocks of a site
    /// that belongs to another cell.
    SERIES_BLOCK = Self::automation("SeriesBlock", &[64], RowOwner::Site(SiteLocator::Key));
    /// A site's tags and time zone. The row is deleted with the site's row in the registry.
    SITE_PROFILE = Self::automation("SiteProfile", &[65], RowOwner::Registry);
    /// A past alarm, the notes of an alarm, or a twin's departure (its snapshot before a deletion, move, replacement or
    /// retag).
    RECORD = Self::automation("Record", &[66], RowOwner::Site(SiteLocator::Key));
    /// A cleared alarm that has not been processed for notifications yet.
    ENDED_ALARM = Self::automation("EndedAlarm", &[80], RowOwner::Site(SiteLocator::Key));
    /// The escalation of an alarm, with its recipients and their pending e-mails.
    ESCALATION = Self::automation("Escalation", &[81], RowOwner::Site(SiteLocator::Key));
    /// A period in which a twin or a site is muted.
    MUTE = Self::automation("Mute", &[82], RowOwner::Site(SiteLocator::Key));
    /// The response to a call with an idempotency key.
    KEPT_CALL = Self::automation("KeptCall", &[18], RowOwner::Site(SiteLocator::Key));
    /// The unwatched twins of a site, with the times of their lapses.
    SITE_LAPSES = Self::automation("SiteLapses", &[96], RowOwner::Site(SiteLocator::Key));
    /// A group key or CA that admits MQTT devices.
    GROUP_CREDENTIAL = Self::enrolment("GroupCredential", &[4]);
    /// A group key that was deleted or replaced. Imported keys derived from it stay revoked.
    RETIRED_GROUP_KEY = Self::enrolment("RetiredGroupKey", &[5]);
    /// The thumbprint of an imported certificate that a group's CA has issued. The value is empty.
    GROUP_THUMBPRINT = Self::enrolment("GroupThumbprint", &[6]);
    /// A person, with sessions and sign-in codes.
    PERSON = Self::new("Person", Family::Person, RowOwner::Registry);
}

impl RowType {
    const fn new(name: &'static str, family: Family, owner: RowOwner) -> Self {
        Self { name, family, prefix: &[], is_singleton: false, owner, is_backed_up: true }
    }

    /// Declares a type in [`Family::Cluster`], which many types share. Put new types into a family
    /// of their own.
    const fn shared(name: &'static str, prefix: &'static [u8], owner: RowOwner) -> Self {
        Self { prefix, ..Self::new(name, Family::Cluster, owner) }
    }

    const fn automation(name: &'static str, prefix: &'static [u8], owner: RowOwner) -> Self {
        Self { prefix, ..Self::new(name, Family::Automation, owner) }
    }

    const fn enrolment(name: &'static str, prefix: &'static [u8]) -> Self {
        Self { prefix, ..Self::new(name, Family::Enrolment, RowOwner::Registry) }
    }

    const fn content(name: &'static str, prefix: &'static [u8]) -> Self {
        Self { prefix, ..Self::new(name, Family::Content, RowOwner::Registry) }
    }

    const fn singleton(self) -> Self {
        Self { is_singleton: true, ..self }
    }

    const fn transient(self) -> Self {
        Self { is_backed_up: false, ..self }
    }

    /// Finds the type of a row.
    ///
    /// # Errors
    /// No type is declared for the key.
    pub fn of(family: Family, key: &[u8]) -> Result<&'static Self, KeyError> {
        let has_key = |row_type: &&Self| {
            row_type.family == family
                && key.strip_prefix(row_type.prefix).is_some_and(|rest| rest.is_empty() == row_type.is_singleton)
        };
        Self::ALL
            .iter()
            .find(has_key)
            .ok_or_else(|| KeyError::new(family, key, "the key belongs to no record type that this release knows"))
    }

    /// The key of the row that a twin or a device owns.
    pub fn twin_key(&self, twin: &TwinId) -> Bytes {
        [self.prefix, twin.as_str().as_bytes()].concat().into()
    }

    /// Decodes the twin or device that owns a row.
    pub fn twin_of(&self, key: &[u8]) -> Result<TwinId, KeyError> {
        super::twin_id(self.family, key.get(self.prefix.len()..).unwrap_or_default())
    }

    /// The key prefix of all rows whose key contains `number`, for [`SiteLocator::NumberedKey`].
    pub fn number_prefix(&self, number: u64) -> Bytes {
        [self.prefix, &number.to_be_bytes()].concat().into()
    }

    /// Decodes the number in a key, for [`SiteLocator::NumberedKey`].
    pub fn number_of(&self, key: &[u8]) -> Result<u64, KeyError> {
        let number = key.get(self.prefix.len()..).and_then(<[u8]>::first_chunk);
        number
            .map(|number| u64::from_be_bytes(*number))
            .ok_or_else(|| KeyError::new(self.family, key, "the key contains no number"))
    }

    /// The key prefix of a site's rows. `number` is `None` for [`SiteLocator::Key`], and is required for
    /// [`SiteLocator::NumberedKey`].
    pub fn site_prefix(&self, number: Option<u64>, site: &SiteId) -> Bytes {
        let number = number.map(u64::to_be_bytes);
        [self.prefix, number.as_ref().map_or(&[], |number| &number[..]), site.as_str().as_bytes(), &[0]].concat().into()
    }

    /// Decodes the site in a key, for [`SiteLocator::Key`] and [`SiteLocator::NumberedKey`].
    pub fn site_of(&self, key: &[u8]) -> Result<SiteId, KeyError> {
        let is_numbered = matches!(self.owner, RowOwner::Site(SiteLocator::NumberedKey(_)));
        let rest = key.get(self.prefix.len() + if is_numbered { size_of::<u64>() } else { 0 }..).unwrap_or_default();
        super::site_id(self.family, rest.split(|byte| *byte == 0).next().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use twin_core::ids::{GatewayId, GatewayName};

    use super::*;
    use crate::families::{cluster, gateway};

    #[test]
    fn every_family_has_a_declared_row_type() {
        for family in Family::ALL {
            assert!(RowType::ALL.iter().any(|row_type| row_type.family == family), "declare the rows of {family}");
        }
    }

    #[test]
    fn names_and_keys_of_row_types_do_not_overlap() {
        assert_eq!(
            RowType::ALL.iter().map(|row_type| row_type.name).collect::<BTreeSet<_>>().len(),
            RowType::ALL.len()
        );
        for row_type in RowType::ALL {
            let key = [row_type.prefix, if row_type.is_singleton { &[] } else { b"id" }].concat();
            assert_eq!(RowType::of(row_type.family, &key), Ok(row_type));
        }
        assert!(RowType::of(Family::Cluster, &[99, 1]).is_err());
    }

    #[test]
    fn row_type_key_helpers_match_the_keys_that_families_build() {
        let (site, twin) = (SiteId::new("store-1").expect("valid"), TwinId::new("label-1").expect("valid"));
        let progress = cluster::change_twin(7, &site, &twin);
        let row_type = RowType::CHANGE_TWIN;
        assert!(progress.starts_with(&row_type.site_prefix(Some(7), &site)));
        assert_eq!((row_type.number_of(&progress), row_type.site_of(&progress)), (Ok(7), Ok(site.clone())));
        let gateway = gateway::key(&GatewayId { site: site.clone(), name: GatewayName::new("g").expect("valid") });
        assert!(gateway.starts_with(&RowType::GATEWAY.site_prefix(None, &site)));
        assert_eq!(RowType::GATEWAY.site_of(&gateway), Ok(site));
        assert_eq!(RowType::HISTORY.twin_key(&twin), cluster::history(&twin));
        assert_eq!(RowType::WILL.twin_of(&cluster::will(&twin)), Ok(twin));
    }
}
