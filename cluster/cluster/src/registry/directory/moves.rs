//! Rules by which a site moves from one cell to another: plain functions over plain rows.
//!
//! The registry has a row for the latest move of a site ([`MoveRow`]), and each cell that the site touched has one of its own ([`MarkRow`]).
//! Moves are numbered in the whole cluster. What the registry's leader asks of a cell names the move, may come late or twice, and changes
//! nothing then.
//!
//! **Invariant:** a site has one owner. The old cell answers nothing for a site from its seal on, and opens it again only for a move that the
//! registry has cancelled. The new cell opens it only for a move that the registry has committed. The registry does one or the other.

use serde::{Deserialize, Serialize};
use twin_core::numbers::{CellId, WallTime};
use twin_core::record;

/// How far a move is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MoveStep {
    /// The old cell seals the site, and the new one copies its rows. Can be cancelled.
    Copying,
    /// The site belongs to the new cell, which opens it; then the old one forgets its rows.
    Opening,
    /// Cancelled: the old cell opens the site again, and the new one forgets its copy.
    Cancelling,
    /// Over. The row stays, as it says since when the site is where it is, and why.
    Over,
}

/// The authority by which a site is in its cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacedBy {
    /// Not chosen yet: the rule of nearness chooses, once it has measured.
    #[default]
    Default,
    /// The rule of nearness, which goes on watching.
    Nearest,
    /// An operator. The site does not move by itself.
    Pinned,
}

record! {
    /// The latest move of a site, in the registry. Number 0: the site never moved, and the row only says by whom it is placed.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct MoveRow {
        /// Number among all moves of all sites.
        pub number: u64,
        /// The cell that had the site.
        pub from: CellId,
        /// The cell that gets the site.
        pub to: CellId,
        /// The step that the move has reached.
        pub step: MoveStep,
        /// Epoch of the site in its new cell; 0: not committed.
        pub epoch: u64,
        /// When the site came to the cell in which it is, for people.
        pub since: WallTime,
        /// The reason why the site is in its cell, for people.
        pub reason: String,
        /// Authority that placed the site in its cell.
        pub by: PlacedBy = PlacedBy::Pinned,
    }
}

impl MoveRow {
    /// Begins a move of a site that is where it is since then.
    pub(crate) fn begin(number: u64, (from, to): (CellId, CellId), since: WallTime, reason: String) -> Self {
        Self { number, from, to, step: MoveStep::Copying, epoch: 0, since, reason, by: PlacedBy::Pinned }
    }

    /// The row of a site in this cell that never moved.
    pub(crate) fn unmoved(cell: CellId) -> Self {
        Self { by: PlacedBy::Default, ..Self::begin(0, (cell, cell), WallTime::default(), String::new()).over() }
    }

    /// Is the site on its way, so that it can neither be deleted nor move elsewhere?
    pub(crate) fn is_under_way(&self) -> bool {
        self.step != MoveStep::Over
    }

    /// Is the move from or to one of these cells?
    pub(crate) fn involves(&self, cells: [CellId; 2]) -> bool {
        cells.contains(&self.from) || cells.contains(&self.to)
    }

    /// The site belongs to the new cell from the commit of this on. `None`: the move is not copying any more.
    ///
    /// The epoch is above that of the sealed row and that in the registry, so that the new owner is above all that there were.
    pub(crate) fn committed(&self, sealed_epoch: u64, placed_epoch: u64, now: WallTime) -> Option<Self> {
        let epoch = sealed_epoch.max(placed_epoch) + 1;
        (self.step == MoveStep::Copying).then(|| Self { step: MoveStep::Opening, epoch, since: now, ..self.clone() })
    }

    /// Returns the row of the cancelled move, in which the site stays where it is. `None`: it belongs to the new cell
    /// already, or is about to stay anyway.
    pub(crate) fn cancelled(&self, why: &str) -> Option<Self> {
        let reason = format!("stayed: {why}");
        (self.step == MoveStep::Copying).then(|| Self { step: MoveStep::Cancelling, reason, ..self.clone() })
    }

    /// The row of the finished move, when only one cell has the site's rows.
    pub(crate) fn over(&self) -> Self {
        Self { step: MoveStep::Over, ..self.clone() }
    }
}

/// Relation of a cell to a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SiteMoveMark {
    /// The cell has the site.
    Here,
    /// The cell has the site's rows, and answers nothing for it.
    Sealed,
    /// The cell copies the site's rows.
    Coming,
    /// The cell puts the copied rows in their places, where they may change. None is copied any more.
    Opening,
    /// The cell has nothing of the site.
    Gone,
}

record! {
    /// Memory of a cell of the latest move of a site.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub(crate) struct MarkRow {
        /// Number of the move.
        pub number: u64,
        /// Relation of the cell to the site since then.
        pub mark: SiteMoveMark,
        /// Highest epoch at which the site went to another cell: a row of the registry up to this one is an old copy.
        pub gone_epoch: u64 = 0,
    }
}

/// A request of a move that is over for this cell, or was never for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StaleMoveRequest;

/// The new value of a move's mark; `None`: it is unchanged.
pub(crate) type MoveMarkUpdate = Result<Option<MarkRow>, StaleMoveRequest>;

impl MarkRow {
    #[allow(clippy::unnecessary_wraps, reason = "rules end with it")]
    fn row(before: Option<Self>, number: u64, mark: SiteMoveMark) -> MoveMarkUpdate {
        let gone_epoch = before.map_or(0, |before| before.gone_epoch);
        let row = Self { number, mark, gone_epoch };
        Ok(Some(row).filter(|row| before != Some(*row)))
    }

    /// Old cell, which has a site of this id: it is sealed for this move.
    pub(crate) fn seal(before: Option<Self>, number: u64) -> MoveMarkUpdate {
        match before {
            Some(MarkRow { number: last, .. }) if last > number => Err(StaleMoveRequest),
            Some(MarkRow { number: last, mark, .. }) if last == number && mark != SiteMoveMark::Sealed => {
                Err(StaleMoveRequest)
            }
            before => Self::row(before, number, SiteMoveMark::Sealed),
        }
    }

    /// Old cell: the move is cancelled. A seal of it that comes later finds that.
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

    /// Old cell: the site went to another cell, at this epoch.
    pub(crate) fn leave(before: Option<Self>, number: u64, epoch: u64) -> MoveMarkUpdate {
        match before {
            Some(MarkRow { number: last, mark: SiteMoveMark::Sealed, gone_epoch }) if last == number => {
                Ok(Some(Self { number, mark: SiteMoveMark::Gone, gone_epoch: gone_epoch.max(epoch) }))
            }
            Some(MarkRow { number: last, mark: SiteMoveMark::Gone, .. }) if last == number => Ok(None),
            _ => Err(StaleMoveRequest),
        }
    }

    /// New cell: it copies the site's rows for this move. `has_site`: it has a site of this id.
    pub(crate) fn come(before: Option<Self>, number: u64, has_site: bool) -> MoveMarkUpdate {
        match before {
            _ if has_site => Err(StaleMoveRequest),
            Some(MarkRow { number: last, .. }) if last > number => Err(StaleMoveRequest),
            Some(MarkRow { number: last, mark, .. }) if last == number && mark != SiteMoveMark::Coming => {
                Err(StaleMoveRequest)
            }
            before => Self::row(before, number, SiteMoveMark::Coming),
        }
    }

    /// New cell: the site is this cell's, which puts its rows in their places.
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

    /// New cell: the site is here, with all its rows.
    pub(crate) fn open(before: Option<Self>, number: u64) -> MoveMarkUpdate {
        match before {
            Some(MarkRow { number: last, mark: SiteMoveMark::Opening, .. }) if last == number => {
                Self::row(before, number, SiteMoveMark::Here)
            }
            Some(MarkRow { number: last, mark: SiteMoveMark::Here, .. }) if last == number => Ok(None),
            _ => Err(StaleMoveRequest),
        }
    }

    /// New cell: the move is cancelled. A request to copy that comes later finds that.
    pub(crate) fn stay_away(before: Option<Self>, number: u64) -> MoveMarkUpdate {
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
