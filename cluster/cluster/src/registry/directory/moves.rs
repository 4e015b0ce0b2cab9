//! The rules for moving a site between cells, as pure functions of rows.
//!
//! The registry has a row for each site's latest move ([`MoveRow`]), and each cell that was involved keeps its own
//! record of the move, called a mark ([`MarkRow`]). Moves are numbered across the cluster. Each request from the
//! registry's leader to a cell carries the move's number, so a late or duplicate request changes nothing.
//!
//! **Invariant:** a site has one owner. Once the old cell has sealed a site, it refuses all requests for the site, and
//! reopens it only if the registry has cancelled the move. The new cell opens the site only if the registry has
//! committed the move. The registry never does both.

use serde::{Deserialize, Serialize};
use twin_core::numbers::{CellId, WallTime};
use twin_core::record;

/// The phase of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MoveStep {
    /// The old cell seals the site, and the new one copies its rows. Can be cancelled.
    Copying,
    /// The site belongs to the new cell, which opens it. Then the old cell deletes its rows.
    Opening,
    /// The move is cancelled: the old cell reopens the site, and the new cell deletes its copy.
    Cancelling,
    /// The move has ended. The row remains, to record when and why the site came to its cell.
    Over,
}

/// The party that chose a site's cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacedBy {
    /// No cell has been chosen deliberately yet: automatic placement decides once it has measurements.
    #[default]
    Default,
    /// Automatic placement, which keeps evaluating the site.
    Nearest,
    /// An operator. The site does not move automatically.
    Pinned,
}

record! {
    /// A site's latest move, as stored in the registry. If `number` is 0, the site has never moved, and the row only
    /// records who placed it.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct MoveRow {
        /// The move's number, from a counter that all sites share.
        pub number: u64,
        /// The source cell.
        pub from: CellId,
        /// The target cell.
        pub to: CellId,
        /// The step that the move has reached.
        pub step: MoveStep,
        /// The site's epoch in its new cell; 0 until the move is committed.
        pub epoch: u64,
        /// When the site came to its current cell. Only for display.
        pub since: WallTime,
        /// A human-readable reason why the site is in its cell.
        pub reason: String,
        /// Who placed the site in its cell.
        pub by: PlacedBy = PlacedBy::Pinned,
    }
}

impl MoveRow {
    /// Creates the row of a new move. `since` is when the site came to its current cell.
    pub(crate) fn begin(number: u64, (from, to): (CellId, CellId), since: WallTime, reason: String) -> Self {
        Self { number, from, to, step: MoveStep::Copying, epoch: 0, since, reason, by: PlacedBy::Pinned }
    }

    /// Creates the row of a site in `cell` that has never moved.
    pub(crate) fn unmoved(cell: CellId) -> Self {
        Self { by: PlacedBy::Default, ..Self::begin(0, (cell, cell), WallTime::default(), String::new()).over() }
    }

    /// Whether the move is in progress, so that the site can neither be deleted nor begin another move.
    pub(crate) fn is_under_way(&self) -> bool {
        self.step != MoveStep::Over
    }

    /// Whether the move's source or target is one of `cells`.
    pub(crate) fn involves(&self, cells: [CellId; 2]) -> bool {
        cells.contains(&self.from) || cells.contains(&self.to)
    }

    /// Returns the row that, once committed, gives the site to the new cell. Returns `None` if the move is past the
    /// `Copying` step.
    ///
    /// The new epoch is above both `sealed_epoch` (from the old cell's sealed row) and `placed_epoch` (from the
    /// registry), so that the new cell ranks above all earlier owners of the site.
    pub(crate) fn committed(&self, sealed_epoch: u64, placed_epoch: u64, now: WallTime) -> Option<Self> {
        let epoch = sealed_epoch.max(placed_epoch) + 1;
        (self.step == MoveStep::Copying).then(|| Self { step: MoveStep::Opening, epoch, since: now, ..self.clone() })
    }

    /// Returns the row that cancels the move, so that the site stays in its cell. Returns `None` if the move is already
    /// committed or cancelled.
    pub(crate) fn cancelled(&self, why: &str) -> Option<Self> {
        let reason = format!("stayed: {why}");
        (self.step == MoveStep::Copying).then(|| Self { step: MoveStep::Cancelling, reason, ..self.clone() })
    }

    /// Returns the row that marks the move as finished. The row is committed when the site's rows remain in only one
    /// cell.
    pub(crate) fn over(&self) -> Self {
        Self { step: MoveStep::Over, ..self.clone() }
    }
}

/// A cell's local state of a site that has moved, or is moving, to or from that cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SiteMoveMark {
    /// The cell owns the site.
    Here,
    /// The cell has the site's rows, and refuses all requests for the site.
    Sealed,
    /// The cell is copying the site's rows.
    Coming,
    /// The cell is installing the copied rows under their real keys, where they may change. No more rows are copied.
    Opening,
    /// The cell holds no data of the site.
    Gone,
}

record! {
    /// A cell's record of a site's latest move to or from that cell.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub(crate) struct MarkRow {
        /// Number of the move.
        pub number: u64,
        /// The site's state in this cell during that move.
        pub mark: SiteMoveMark,
        /// The highest epoch at which the site left this cell. A registry row that places the site in this cell is
        /// stale if its epoch is no higher than this.
        pub gone_epoch: u64 = 0,
    }
}

/// The error for a request about a move that has already ended in this cell, or that never involved this cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StaleMoveRequest;

/// The result of a mark's state transition: the new `MarkRow`, or `Ok(None)` if the mark is unchanged.
pub(crate) type MoveMarkUpdate = Result<Option<MarkRow>, StaleMoveRequest>;

impl MarkRow {
    #[allow(clippy::unnecessary_wraps, reason = "rules end with it")]
    fn row(before: Option<Self>, number: u64, mark: SiteMoveMark) -> MoveMarkUpdate {
        let gone_epoch = before.map_or(0, |before| before.gone_epoch);
        let row = Self { number, mark, gone_epoch };
        Ok(Some(row).filter(|row| before != Some(*row)))
    }

    /// Old cell: seals the site for this move. The caller has checked that the cell has the site.
    pub(crate) fn seal(before: Option<Self>, number: u64) -> MoveMarkUpdate {
        match before {
            Some(MarkRow { number: last, .. }) if last > number => Err(StaleMoveRequest),
            Some(MarkRow { number: last, mark, .. }) if last == number && mark != SiteMoveMark::Sealed => {
                Err(StaleMoveRequest)
            }
            before => Self::row(before, number, SiteMoveMark::Sealed),
        }
    }

    /// Old cell: reopens the site after a cancelled move. A late seal for that move is then refused as stale.
    pub(crate) fn reopen(before: Option<Self>, number: u64) -> MoveMarkUpdate {
        match before {
            Some(MarkRow { number: last, .. }) if last > number => Err(StaleMoveRequest),
            Some(MarkRow { number: last, mark, .. })
                if last == number && !matches!(mark, SiteMoveMark::Sealed | SiteMoveMark::Here) =>
            {
                Err(StaleMoveRequest)
            }
            before => Self::row(before, number, SiteMoveMark::Here),
        }
    }

    /// Old cell: records that the site has left for another cell, at this epoch.
    pub(crate) fn leave(before: Option<Self>, number: u64, epoch: u64) -> MoveMarkUpdate {
        match before {
            Some(MarkRow { number: last, mark: SiteMoveMark::Sealed, gone_epoch }) if last == number => {
                Ok(Some(Self { number, mark: SiteMoveMark::Gone, gone_epoch: gone_epoch.max(epoch) }))
            }
            Some(MarkRow { number: last, mark: SiteMoveMark::Gone, .. }) if last == number => Ok(None),
            _ => Err(StaleMoveRequest),
        }
    }

    /// New cell: begins to copy the site's rows for this move. `has_site` is whether the cell already has a site with
    /// this id.
    pub(crate) fn begin_copying(before: Option<Self>, number: u64, has_site: bool) -> MoveMarkUpdate {
        match before {
            _ if has_site => Err(StaleMoveRequest),
            Some(MarkRow { number: last, .. }) if last > number => Err(StaleMoveRequest),
            Some(MarkRow { number: last, mark, .. }) if last == number && mark != SiteMoveMark::Coming => {
                Err(StaleMoveRequest)
            }
            before => Self::row(before, number, SiteMoveMark::Coming),
        }
    }

    /// New cell: begins to install the site's rows, after the move is committed.
    pub(crate) fn begin_opening(before: Option<Self>, number: u64) -> MoveMarkUpdate {
        match before {
            Some(MarkRow { number: last, mark: SiteMoveMark::Coming, .. }) if last == number => {
                Self::row(before, number, SiteMoveMark::Opening)
            }
            Some(MarkRow { number: last, mark: SiteMoveMark::Opening | SiteMoveMark::Here, .. }) if last == number => {
                Ok(None)
            }
            _ => Err(StaleMoveRequest),
        }
    }

    /// New cell: opens the site, once all its rows are installed.
    pub(crate) fn open(before: Option<Self>, number: u64) -> MoveMarkUpdate {
        match before {
            Some(MarkRow { number: last, mark: SiteMoveMark::Opening, .. }) if last == number => {
                Self::row(before, number, SiteMoveMark::Here)
            }
            Some(MarkRow { number: last, mark: SiteMoveMark::Here, .. }) if last == number => Ok(None),
            _ => Err(StaleMoveRequest),
        }
    }

    /// New cell: records that the move is cancelled. A late request to copy is then refused as stale.
    pub(crate) fn abort_incoming(before: Option<Self>, number: u64) -> MoveMarkUpdate {
        match before {
            Some(MarkRow { number: last, .. }) if last > number => Err(StaleMoveRequest),
            Some(MarkRow { number: last, mark, .. })
                if last == number && !matches!(mark, SiteMoveMark::Coming | SiteMoveMark::Gone) =>
            {
                Err(StaleMoveRequest)
            }
            before => Self::row(before, number, SiteMoveMark::Gone),
        }
    }
}

#[cfg(test)]
mod tests;
