//! A site's tags and time zone, and sets of sites.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use crate::ids::SiteId;
use crate::numbers::WallTime;
use crate::value::Members;

crate::record! {
    /// A site's tags and time zone. Profiles are stored in the registry, so every node has the profiles of all sites.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub struct SiteProfile {
        /// The site's tags, by name. Values are strings, numbers or booleans.
        pub tags: Members,
        /// The time zone's IANA name. If `None`, the site uses UTC.
        pub time_zone: Option<String>,
        /// The revision of the cluster's definitions at which this profile was last edited.
        pub revision: u64,
        /// The idempotency keys of the latest edits of this profile.
        pub keys: Vec<String>,
        /// The site's opening date and closures.
        pub calendar: SiteCalendar = SiteCalendar::default(),
    }
}

crate::record! {
    /// A site's opening date, closures and archival status.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct SiteCalendar {
        /// The calendar's settings as text, by name: `opens`, `closed`, `off`, `archived` and `fromFolder`. A setting
        /// that is not set has no entry.
        pub settings: BTreeMap<String, String>,
        /// The closures derived from `settings`, and past closures derived from earlier settings.
        pub closures: Vec<Closure>,
    }
}

crate::record! {
    /// A period in which a site is closed, or has not opened yet.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct Closure {
        /// The start and end time of the closure.
        pub time: Range<WallTime>,
        /// The site has not opened yet.
        pub is_planned: bool,
        /// The devices whose alarms send no notifications during the closure: a query condition, or [`Self::ALL`].
        pub off: Option<String>,
        /// The name of the person or token that set the closure.
        pub by: String,
    }
}

impl Closure {
    /// The value of `off` that silences the alarms of all devices and of the site itself.
    pub const ALL: &str = "all";

    /// Is the whole site silenced?
    pub fn silences_all(&self) -> bool {
        self.off.as_deref() == Some(Self::ALL)
    }
}

/// The sites that a condition selects. An empty group grants access to no site. Cheap to clone.
pub type SiteGroup = Arc<BTreeSet<SiteId>>;

/// The sites that a caller may access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SiteReach {
    /// Access to all sites, and to the cluster-wide routes.
    All,
    /// One site.
    Site(SiteId),
    /// A set of sites, which may be empty. Access to a single site is normally represented as [`Self::Site`].
    Group(SiteGroup),
}

impl SiteReach {
    /// Access to no site.
    pub fn none() -> Self {
        Self::Group(SiteGroup::default())
    }

    /// May the caller access this site?
    pub fn contains(&self, site: &SiteId) -> bool {
        match self {
            Self::All => true,
            Self::Site(own) => own == site,
            Self::Group(group) => group.contains(site),
        }
    }

    /// Is the set of accessible sites empty?
    pub fn is_empty(&self) -> bool {
        self.group().is_some_and(|group| group.is_empty())
    }

    /// Returns the set of sites, if this is the `Group` variant.
    pub const fn group(&self) -> Option<&SiteGroup> {
        if let Self::Group(group) = self { Some(group) } else { None }
    }

    /// The sites in order; `None` for [`Self::All`].
    pub fn sites(&self) -> Option<Vec<SiteId>> {
        match self {
            Self::All => None,
            Self::Site(site) => Some(vec![site.clone()]),
            Self::Group(group) => Some(group.iter().cloned().collect()),
        }
    }

    /// Returns the sites that are accessible through any of `parts`.
    pub fn union(parts: &[&Self]) -> Self {
        if let [only] = parts {
            return (*only).clone();
        }
        let sites: Option<Vec<_>> = parts.iter().map(|part| part.sites()).collect();
        sites.map_or(Self::All, |sites| sites.into_iter().flatten().collect())
    }
}

impl FromIterator<SiteId> for SiteReach {
    fn from_iter<I: IntoIterator<Item = SiteId>>(sites: I) -> Self {
        let sites: BTreeSet<SiteId> = sites.into_iter().collect();
        match sites.first() {
            Some(only) if sites.len() == 1 => Self::Site(only.clone()),
            _ => Self::Group(Arc::new(sites)),
        }
    }
}
