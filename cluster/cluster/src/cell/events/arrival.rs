//! The marker in a cell's event stream for a site that has moved in. It lets a node that merges the streams of all
//! cells keep the site's events in order.

use bytes::Bytes;
use twin_core::event::EventNo;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::record;

use super::event_ring::EventId;
use crate::rows::{decode, encode};

/// Marks that a site has moved to this cell. All events of the site in this cell follow the marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteArrival {
    /// The marker's number among the stored events.
    pub no: EventNo,
    /// The site.
    pub site: SiteId,
    /// The cell that the site came from.
    pub from: CellId,
    /// The position in the old cell's event stream at which the site's events end.
    pub after: EventId,
}

record! {
    /// The row of a [`SiteArrival`], stored among the rows of events.
    struct ArrivalRow {
        /// Always `None`, which distinguishes this row from an event's row.
        twin: Option<TwinId>,
        site: SiteId,
        from: CellId,
        after: String,
    }
}

impl SiteArrival {
    /// Encodes the arrival as a row. The event number is omitted, since it is part of the row's key.
    pub(crate) fn row(&self) -> Bytes {
        encode(&ArrivalRow { twin: None, site: self.site.clone(), from: self.from, after: self.after.to_string() })
    }

    /// Decodes a row from the stored events; `None` if the row is not an arrival marker.
    pub(super) fn read(no: EventNo, row: &[u8]) -> Option<Self> {
        let ArrivalRow { twin: None, site, from, after } = decode("arrival", row).ok()? else { return None };
        Some(Self { no, site, from, after: after.parse().ok()? })
    }
}
