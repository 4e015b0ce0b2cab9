//! A mark among a cell's events where a site comes from another cell. It lets a node that merges the events of all cells keep the site's in order.

use bytes::Bytes;
use twin_core::event::EventNo;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::record;

use super::event_ring::EventId;
use crate::rows::{decode, encode};

/// A site has moved to this cell. All events of the site in this cell come after the mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteArrival {
    /// Number of the mark among the kept events.
    pub no: EventNo,
    /// The site.
    pub site: SiteId,
    /// The cell that had the site.
    pub from: CellId,
    /// Id in the events of that cell, up to which it told of the site.
    pub after: EventId,
}

record! {
    /// A [`SiteArrival`] among the rows of kept events.
    struct ArrivalRow {
        /// Always `None`, which tells it from the row of an event.
        twin: Option<TwinId>,
        site: SiteId,
        from: CellId,
        after: String,
    }
}

impl SiteArrival {
    /// Encodes the arrival as a row. Its number is in the key.
    pub(crate) fn row(&self) -> Bytes {
        encode(&ArrivalRow { twin: None, site: self.site.clone(), from: self.from, after: self.after.to_string() })
    }

    /// Reads the row of a kept event; `None`: it is no arrival.
    pub(super) fn read(no: EventNo, row: &[u8]) -> Option<Self> {
        let ArrivalRow { twin: None, site, from, after } = decode("arrival", row).ok()? else { return None };
        Some(Self { no, site, from, after: after.parse().ok()? })
    }
}
