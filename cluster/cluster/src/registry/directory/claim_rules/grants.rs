//! The part of the test model that creates twins and requests claims on their ids. It mirrors the steps in
//! `cell/claims.rs`.

use twin_core::numbers::Floor;

use super::model::{Case, FIRST, Model, Omission, cell_id, cell_index};
use super::{
    FreeingCell, cell_that_must_free, check_may_ask, first_may_make, first_may_use_grant, floor_of_new_claim, freed,
    further_may_make, is_of_earlier_site, may_pass_on, settled_epoch,
};
use crate::registry::directory::ClaimRow;

/// A cell's request for a claim, and the command that waits for it.
pub(super) struct Request {
    cell: usize,
    /// The cell's leadership number when the command entered the site's gate.
    lead: u64,
    site: usize,
    id: usize,
    pub(super) is_awaited: bool,
    stage: Stage,
}

enum Stage {
    Asked,
    /// The request is in flight to the cell that must free the id.
    Freeing(Grant, FreeingCell),
    /// The cell (second field) has voided the old claim during the given leadership (third field), but has not yet
    /// checked whether the grain has a twin.
    Checking(Grant, usize, u64),
    Freed(Grant),
    Granted(ClaimRow),
}

/// A claim that is being granted.
struct Grant {
    claim: ClaimRow,
    /// The first cell's leadership number when the grant began; `None` if the first cell has stopped waiting for the id
    /// to be freed.
    lead: Option<u64>,
    /// The site that holds the id, if it is in a further cell, and that site's settled epoch when the grant began.
    holder: Option<(usize, Option<u64>)>,
}

impl Model {
    /// Whether a command is waiting inside the site's gate. A gate exists only in one leader's memory.
    pub(super) fn is_gate_in_use(&self, cell: usize, site: usize) -> bool {
        let gate = (cell, self.cells[cell].lead, site);
        self.requests.iter().any(|request| request.is_awaited && (request.cell, request.lead, request.site) == gate)
    }

    fn is_being_granted(&self, id: usize) -> bool {
        self.requests.iter().any(|request| match &request.stage {
            Stage::Freeing(grant, _) | Stage::Checking(grant, ..) | Stage::Freed(grant) => {
                request.id == id && grant.lead == Some(self.cells[FIRST].lead)
            }
            Stage::Asked | Stage::Granted(_) => false,
        })
    }

    /// Mirrors `CellHandle::dispatch`.
    pub(super) fn create(&mut self, cell: usize, site: usize, id: usize) {
        let lead = self.cells[cell].lead;
        let is_ahead = |other: &Request| other.is_awaited && (other.cell, other.lead, other.id) == (cell, lead, id);
        if !self.is_open(cell, site)
            || self.requests.iter().any(is_ahead)
            || (cell == FIRST && self.is_being_granted(id))
        {
            return;
        }
        let may_make = if cell == FIRST { self.may_make_unasked(site, id) } else { self.has_claim(cell, site, id) };
        if may_make {
            self.make_twin(cell, site, id);
        } else {
            self.requests.push(Request { cell, lead, site, id, is_awaited: true, stage: Stage::Asked });
        }
    }

    fn may_make_unasked(&self, site: usize, id: usize) -> bool {
        let registry = self.registry();
        let Some(claim) = &registry.claims[id] else { return true };
        self.raise_floor(FIRST, id, claim.floor);
        first_may_make(claim, Some(&self.site_ids[site]), registry.sites[self.site_of(claim)].as_ref())
    }

    fn has_claim(&mut self, cell: usize, site: usize, id: usize) -> bool {
        let copy = self.copy(cell);
        let Some(claim) = &copy.claims[id] else { return false };
        let own = self.cells[cell].sites[site].as_ref().filter(|_| !self.omits(Omission::AgeOfCopy));
        if !further_may_make(claim, &self.site_ids[site], copy.sites[site].as_ref(), own) {
            return false;
        }
        self.raise_floor(cell, id, claim.floor);
        self.slot_allows(cell, id, claim, Case::VoidClaimInCopy)
    }

    fn slot_allows(&mut self, cell: usize, id: usize, claim: &ClaimRow, otherwise: Case) -> bool {
        let allows = self.cells[cell].floors.by_claim(&self.ids[id], claim.number, || ()).is_some();
        self.reached.extend((!allows).then_some(otherwise));
        allows
    }

    fn raise_floor(&self, cell: usize, id: usize, floor: Floor) {
        if !self.omits(Omission::FloorOfClaim) {
            self.cells[cell].floors.raise(&self.ids[id], floor, |_, _| ());
        }
    }

    pub(super) fn lose(&mut self, at: usize) {
        let request = &mut self.requests[at];
        request.is_awaited = false;
        match &mut request.stage {
            // The first cell stops waiting, but its request to free the id may still arrive.
            Stage::Freeing(grant, _) => grant.lead = None,
            _ => drop(self.requests.remove(at)),
        }
    }

    pub(super) fn deliver(&mut self, at: usize) {
        let Request { cell, lead, site, id, is_awaited, stage } = self.requests.remove(at);
        let next = match stage {
            Stage::Asked => self.begin_grant(cell, site, id),
            Stage::Freeing(grant, freeing) => Some(self.void(grant, freeing, id)),
            Stage::Checking(grant, holder, holder_lead) => self.check_holder(grant, holder, holder_lead, id),
            Stage::Freed(grant) => self.commit_grant(grant, id),
            Stage::Granted(claim) => {
                let has_outlived = lead != self.cells[cell].lead;
                self.reached.extend((is_awaited && has_outlived).then_some(Case::GrantOutlivedLead));
                // The requesting node may have lost and regained leadership in the meantime.
                if is_awaited && (!has_outlived || self.omits(Omission::SameLead)) {
                    self.use_grant(&claim, cell, site, id);
                }
                None
            }
        };
        if let Some(stage) = next {
            self.requests.insert(at, Request { cell, lead, site, id, is_awaited, stage });
        }
    }

    /// Mirrors `CellHandle::grant_claims` up to its first message.
    fn begin_grant(&mut self, cell: usize, site: usize, id: usize) -> Option<Stage> {
        let registry = self.registry();
        let may_ask = check_may_ask(cell_id(cell), &self.site_ids[site], registry.sites[site].as_ref()).is_ok();
        if !may_ask || self.is_being_granted(id) {
            return None;
        }

        let before = registry.claims[id].as_ref();
        let floor = floor_of_new_claim(before, self.cells[FIRST].floors.of(&self.ids[id]));
        let claim = ClaimRow { site: self.site_ids[site].clone(), floor, number: self.next_number() };

        let holder = before.map(|claim| self.site_of(claim));
        let row = holder.and_then(|holder| registry.sites[holder].as_ref());
        if before.zip(row).is_some_and(|(claim, row)| is_of_earlier_site(claim, row)) {
            self.reached.insert(Case::ClaimOfEarlierSite);
        }

        let grant = Grant { claim, lead: Some(self.cells[FIRST].lead), holder: None };
        Some(match cell_that_must_free(&self.site_ids[site], before, row) {
            None => Stage::Freed(grant),
            // The first cell both grants and frees the id, so no message is needed.
            Some(freeing) if freeing.cell == cell_id(FIRST) => self.void(grant, freeing, id),
            Some(freeing) => {
                let holder = holder.map(|holder| (holder, settled_epoch(row, registry.moves[holder].as_ref())));
                Stage::Freeing(Grant { holder, ..grant }, freeing)
            }
        })
    }

    /// Mirrors the first half of `CellHandle::free_ids`.
    fn void(&mut self, grant: Grant, freeing: FreeingCell, id: usize) -> Stage {
        let cell = cell_index(freeing.cell);
        if let Some(number) = freeing.void_up_to.filter(|_| !self.omits(Omission::Voiding)) {
            let raised = self.cells[cell].floors.void_claims(&[(self.ids[id].clone(), number)]);
            self.cells[cell].raise_slots(&raised);
        }
        Stage::Checking(grant, cell, self.cells[cell].lead)
    }

    /// Mirrors the second half of `CellHandle::free_ids`.
    fn check_holder(&mut self, grant: Grant, cell: usize, lead: u64, id: usize) -> Option<Stage> {
        if lead != self.cells[cell].lead || self.is_closed_to(cell, id) {
            return None;
        }
        if self.cells[cell].twins[id].is_some() {
            self.reached.insert(Case::HolderHasTwin);
            return None;
        }
        let claim = freed(grant.claim, self.cells[cell].floors.of(&self.ids[id]));
        Some(Stage::Freed(Grant { claim, ..grant }))
    }

    /// Mirrors the end of `CellHandle::grant_claims`.
    fn commit_grant(&mut self, grant: Grant, id: usize) -> Option<Stage> {
        if grant.lead? != self.cells[FIRST].lead {
            self.reached.insert(Case::GrantorLostLead);
            return None;
        }
        if let Some((holder, asked_at)) = grant.holder {
            let registry = self.registry();
            let now = settled_epoch(registry.sites[holder].as_ref(), registry.moves[holder].as_ref());
            if !may_pass_on(asked_at, now) && !self.omits(Omission::HolderStays) {
                self.reached.insert(Case::HolderMoved);
                return None;
            }
            self.reached.insert(Case::PassedOn);
        }
        self.commit(|registry| registry.claims[id] = Some(grant.claim.clone()));
        Some(Stage::Granted(grant.claim))
    }

    /// Mirrors `CellHandle::submit_granted`.
    fn use_grant(&mut self, claim: &ClaimRow, cell: usize, site: usize, id: usize) {
        self.raise_floor(cell, id, claim.floor);
        let may_make = if cell == FIRST {
            first_may_use_grant(claim, self.registry().claims[id].as_ref(), self.is_being_granted(id))
        } else {
            self.slot_allows(cell, id, claim, Case::VoidGrant)
        };
        if may_make {
            self.make_twin(cell, site, id);
        }
    }
}
