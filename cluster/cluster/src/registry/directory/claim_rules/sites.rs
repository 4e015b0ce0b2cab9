//! The model's site creation, moves and deletion, which follow the steps in `registry/moves/`,
//! `cell/sites/site_removal.rs` and `cell/sites/site_release.rs`.

use twin_core::numbers::WallTime;
use twin_storage::families::home_slot::HomeSlot;

use super::model::{CELLS, Case, FIRST, IDS, Model, Omission, cell_id, cell_index};
use super::needs_claim_to_leave;
use crate::cell::store::HomeSlotRow;
use crate::registry::directory::moves::{MoveRow, MoveStep};
use crate::registry::directory::{ClaimRow, EnrolmentPolicy, SiteRow};

/// The next stage of a move.
#[derive(Clone, Copy, Default)]
pub(super) enum MoveStage {
    #[default]
    Seal,
    Copy,
    Commit,
    Open,
    Leave,
    End,
}

/// The in-flight message that releases a deleted site to the first cell.
pub(super) struct Release {
    slots: Vec<(HomeSlot, HomeSlotRow)>,
}

impl Model {
    pub(super) fn make_site(&mut self, site: usize, cell: usize) {
        if self.registry().sites[site].is_some() {
            return;
        }
        let claims_from = if cell == FIRST { 0 } else { self.next_number() };
        let row = SiteRow { cell: cell_id(cell), claims_from, ..SiteRow::new(EnrolmentPolicy::Open, self.epoch_floor) };
        if cell == FIRST {
            self.cells[FIRST].sites[site] = Some(row.clone());
        }
        self.commit(|registry| registry.sites[site] = Some(row));
    }

    fn move_under_way(&self, site: usize) -> Option<MoveRow> {
        self.registry().moves[site].clone().filter(MoveRow::is_under_way)
    }

    pub(super) fn begin_move(&mut self, site: usize, to: usize) {
        let Some(placed) = self.registry().sites[site].clone() else { return };
        if placed.deleting || placed.cell == cell_id(to) || self.move_under_way(site).is_some() {
            return;
        }
        let row = MoveRow::begin(self.next_number(), (placed.cell, cell_id(to)), WallTime::default(), String::new());
        self.move_stages[site] = MoveStage::Seal;
        self.commit(|registry| registry.moves[site] = Some(row));
    }

    pub(super) fn cancel_move(&mut self, site: usize) {
        if let Some(row) = self.move_under_way(site).and_then(|row| row.cancelled("by the model")) {
            self.commit(|registry| registry.moves[site] = Some(row));
        }
    }

    pub(super) fn begin_deletion(&mut self, site: usize) {
        let Some(cell) = (0..CELLS).find(|cell| self.is_open(*cell, site)) else { return };
        // A further cell does not check for a move before it deletes a site. If a move is in progress, either the cell
        // refuses to seal the site, or the release of the deleted site waits for the move to end.
        if self.is_gate_in_use(cell, site) || (cell == FIRST && self.move_under_way(site).is_some()) {
            return;
        }
        let row = self.cells[cell].sites[site].take().map(|row| SiteRow { deleting: true, ..row });
        if cell == FIRST {
            self.commit(|registry| registry.sites[site].clone_from(&row));
        }
        self.cells[cell].sites[site] = row;
    }

    pub(super) fn advance(&mut self, site: usize) {
        if let Some(row) = self.move_under_way(site) {
            return self.advance_move(site, &row);
        }
        for cell in 0..CELLS {
            match &self.cells[cell].sites[site] {
                Some(row) if row.deleting => self.advance_deletion(cell, site, row.epoch),
                // Mirrors `CellDirectory::new_site`.
                None if !self.is_elsewhere(cell, site) => {
                    let placed = self.copy(cell).sites[site].clone();
                    self.cells[cell].sites[site] = placed.map(|row| SiteRow { claims_from: 0, ..row });
                }
                _ => {}
            }
        }
    }

    fn twins_of(&self, cell: usize, site: usize) -> Vec<usize> {
        (0..IDS).filter(|id| self.cells[cell].twins[*id].is_some_and(|twin| twin.site == site)).collect()
    }

    fn advance_deletion(&mut self, cell: usize, site: usize, epoch: u64) {
        for id in self.twins_of(cell, site) {
            self.delete(id);
        }
        let is_placed = self.registry().sites[site].as_ref().is_some_and(|row| row.epoch <= epoch);
        if is_placed && cell != FIRST {
            let Some(release) = self.releases[site].take() else {
                self.releases[site] = Some(Release { slots: self.cells[cell].floors.all() });
                return;
            };
            if !self.omits(Omission::SlotsOfRelease) {
                self.cells[FIRST].raise_slots(&release.slots);
            }
        }
        if is_placed {
            self.epoch_floor = self.epoch_floor.max(epoch);
            self.commit(|registry| (registry.sites[site], registry.moves[site]) = (None, None));
        }
        if !is_placed || cell == FIRST {
            self.cells[cell].sites[site] = None;
            self.cells[cell].gone_epochs[site] = epoch;
        }
    }

    fn advance_move(&mut self, site: usize, row: &MoveRow) {
        let from = cell_index(row.from);
        let to = cell_index(row.to);
        if row.step == MoveStep::Cancelling {
            self.cells[from].sealed[site] = false;
            return self.commit(|registry| registry.moves[site] = Some(row.over()));
        }

        self.move_stages[site] = match self.move_stages[site] {
            MoveStage::Seal if !self.is_open(from, site) => return self.cancel_move(site),
            MoveStage::Seal if self.is_gate_in_use(from, site) => return,
            MoveStage::Seal => {
                self.cells[from].sealed[site] = true;
                MoveStage::Copy
            }
            // The target cell still has the row of an earlier site with this id.
            MoveStage::Copy if self.cells[to].sites[site].is_some() => return self.cancel_move(site),
            MoveStage::Copy => {
                if from == FIRST {
                    self.claim_twins(site);
                }
                if !self.omits(Omission::SlotsOfMove) {
                    let slots = self.cells[from].floors.all();
                    self.cells[to].raise_slots(&slots);
                }
                MoveStage::Commit
            }
            MoveStage::Commit => {
                let placed = self.registry().sites[site].clone().unwrap();
                let sealed_epoch = self.cells[from].sites[site].as_ref().unwrap().epoch;
                let row = row.committed(sealed_epoch, placed.epoch, WallTime::default()).unwrap();
                let stub = SiteRow { cell: row.to, epoch: row.epoch, ..placed };
                self.commit(|registry| (registry.sites[site], registry.moves[site]) = (Some(stub), Some(row)));
                MoveStage::Open
            }
            MoveStage::Open => {
                self.open(site, row);
                MoveStage::Leave
            }
            MoveStage::Leave => {
                self.catch_up(from, 0);
                for id in self.twins_of(from, site) {
                    self.cells[from].twins[id] = None;
                }
                let old = &mut self.cells[from];
                (old.sites[site], old.sealed[site], old.gone_epochs[site]) = (None, false, row.epoch);
                MoveStage::End
            }
            MoveStage::End => return self.commit(|registry| registry.moves[site] = Some(row.over())),
        };
    }

    fn claim_twins(&mut self, site: usize) {
        for id in self.twins_of(FIRST, site) {
            if needs_claim_to_leave(&self.site_ids[site], self.registry().claims[id].as_ref()) {
                let floor = self.cells[FIRST].floors.of(&self.ids[id]);
                let claim = ClaimRow { site: self.site_ids[site].clone(), floor, number: self.next_number() };
                self.commit(|registry| registry.claims[id] = Some(claim));
            }
        }
    }

    fn open(&mut self, site: usize, row: &MoveRow) {
        let from = cell_index(row.from);
        let to = cell_index(row.to);
        self.catch_up(to, 0);
        for id in self.twins_of(from, site) {
            self.cells[to].twins[id] = self.cells[from].twins[id];
            self.reached.insert(Case::MovedWithTwin);
        }
        let own = self.cells[from].sites[site].clone().map(|own| SiteRow { cell: row.to, epoch: row.epoch, ..own });
        if to == FIRST {
            // In the first cell, the site's own row is also the registry's row.
            self.commit(|registry| registry.sites[site].clone_from(&own));
        }
        self.cells[to].sites[site] = own;
    }
}
