//! Home slots, and the floors that they keep.

use parking_lot::{Mutex, RwLock};
use twin_core::ids::TwinId;
use twin_core::numbers::Floor;
use twin_core::record;
use twin_storage::families::home_slot::{HOME_SLOTS, HomeSlot};

use crate::cell::twin_hash::twin_hash;

/// The home slot of a twin id.
pub(super) fn home_slot(twin: &TwinId) -> HomeSlot {
    HomeSlot::of_hash(twin_hash(twin))
}

record! {
    /// A home slot.
    #[derive(Clone, Copy, Debug, Default, PartialEq)]
    pub struct HomeSlotRow {
        /// Everything of an id created now starts above it.
        pub floor: Floor,
        /// Claims with lower numbers make no twin any more: another site may have the id.
        pub claims_from: u64 = 0,
    }
}

impl HomeSlotRow {
    fn raise(&mut self, at_least: Self) -> Self {
        self.floor = self.floor.max(at_least.floor);
        self.claims_from = self.claims_from.max(at_least.claims_from);
        *self
    }
}

/// The version floors of all home slots.
#[derive(Debug)]
pub(crate) struct VersionFloors {
    slots: Mutex<Vec<HomeSlotRow>>,
    /// Written when claims become void, and read while a twin is made by a claim.
    claims: RwLock<()>,
}

impl Default for VersionFloors {
    fn default() -> Self {
        Self { slots: Mutex::new(vec![HomeSlotRow::default(); usize::from(HOME_SLOTS)]), claims: RwLock::default() }
    }
}

impl VersionFloors {
    /// The floor above which twins in this id's slot start their versions.
    pub(crate) fn of(&self, twin: &TwinId) -> Floor {
        self.row(twin).floor
    }

    fn row(&self, twin: &TwinId) -> HomeSlotRow {
        self.slots.lock()[usize::from(home_slot(twin).get())]
    }

    /// Takes over what is committed, at the start of an epoch. What was raised here before stays: a floor may be too high, and never too low.
    pub(crate) fn load(&self, committed: impl IntoIterator<Item = (HomeSlot, HomeSlotRow)>) {
        let mut slots = self.slots.lock();
        for (slot, row) in committed {
            slots[usize::from(slot.get())].raise(row);
        }
    }

    /// Slots that were ever raised.
    pub(crate) fn all(&self) -> Vec<(HomeSlot, HomeSlotRow)> {
        let rows = self.slots.lock();
        let slots = (0..HOME_SLOTS).filter_map(HomeSlot::new);
        slots.zip(rows.iter().copied()).filter(|(_, row)| *row != HomeSlotRow::default()).collect()
    }

    /// Raises many slots at once, like [`Self::raise`].
    pub(crate) fn raise_all<T>(
        &self,
        at_least: &[(HomeSlot, HomeSlotRow)],
        commit: impl FnOnce(Vec<(HomeSlot, HomeSlotRow)>) -> T,
    ) -> T {
        let mut slots = self.slots.lock();
        let raise = |(slot, row): &(HomeSlot, HomeSlotRow)| (*slot, slots[usize::from(slot.get())].raise(*row));
        let raised = at_least.iter().map(raise).collect();
        commit(raised)
    }

    /// Raises the slot's floor and gives the new row to `commit` before another delete can raise it: two deletes in one slot
    /// must reach the log in the order in which they raised it, as the later after-image covers both.
    pub(crate) fn raise<T>(&self, twin: &TwinId, floor: Floor, commit: impl FnOnce(HomeSlot, HomeSlotRow) -> T) -> T {
        let slot = home_slot(twin);
        let mut slots = self.slots.lock();
        let row = slots[usize::from(slot.get())].raise(HomeSlotRow { floor, claims_from: 0 });
        commit(slot, row)
    }

    /// Gives a command that may make a twin to its grain, unless its claim is void. `None`: it is.
    pub(crate) fn by_claim<T>(&self, twin: &TwinId, number: u64, give: impl FnOnce() -> T) -> Option<T> {
        // The grain may answer at once, and that lead to another one.
        let _claims = self.claims.read_recursive();
        (number >= self.row(twin).claims_from).then(give)
    }

    /// Lets no twin of these slots be made by a claim up to these numbers. From the end of this on none is on its way to its grain.
    pub(crate) fn void_claims(&self, void: &[(TwinId, u64)]) -> Vec<(HomeSlot, HomeSlotRow)> {
        let _claims = self.claims.write();
        let rows = void
            .iter()
            .map(|(twin, number)| (home_slot(twin), HomeSlotRow { floor: Floor::default(), claims_from: number + 1 }));
        let rows: Vec<(HomeSlot, HomeSlotRow)> = rows.collect();
        self.raise_all(&rows, |raised| raised)
    }
}
