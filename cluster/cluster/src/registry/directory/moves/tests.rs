//! Simulates moves of one site between three cells, with lost, delayed and duplicated messages, and leader failures.

use super::*;

/// One cell's state for the site.
#[derive(Clone, Copy, Debug, Default)]
struct MoveModelCell {
    mark: Option<MarkRow>,
    /// The epoch of the cell's site row, if it has one.
    site: Option<u64>,
    has_copy: bool,
}

impl MoveModelCell {
    fn serves(&self) -> bool {
        self.site.is_some() && self.mark.is_none_or(|row| row.mark == SiteMoveMark::Here)
    }
}

/// A request from the registry's leader to a cell.
#[derive(Clone, Copy, Debug)]
enum Ask {
    Seal,
    Copy,
    Open { epoch: u64 },
    Leave { epoch: u64 },
    Reopen,
    StayAway,
}

struct World {
    cells: [MoveModelCell; 3],
    row: Option<MoveRow>,
    last: u64,
    placed: (usize, u64),
    /// Requests that may be delivered late or again: the cell, the move's number, and the request.
    asked: Vec<(usize, u64, Ask)>,
    random: u64,
    moved: usize,
    cancelled: usize,
}

impl World {
    fn below(&mut self, bound: usize) -> usize {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random >> 11) as usize % bound
    }

    /// Makes a cell execute a request, possibly long after it was sent. Returns `true` if the request has taken effect,
    /// now or earlier.
    fn answer(&mut self, at: usize, number: u64, ask: Ask) -> bool {
        let cell = &mut self.cells[at];
        let marked = match ask {
            Ask::Seal if cell.site.is_none() => Err(StaleMoveRequest),
            Ask::Seal => MarkRow::seal(cell.mark, number),
            Ask::Copy => MarkRow::begin_copying(cell.mark, number, cell.site.is_some()),
            Ask::Open { .. } if !cell.has_copy && cell.site.is_none() => Err(StaleMoveRequest),
            Ask::Open { .. } => match MarkRow::begin_opening(cell.mark, number) {
                Ok(Some(row)) => {
                    cell.mark = Some(row);
                    // Opening a site takes two commits. Stop after the first, since the cell's leader may fail between
                    // them.
                    return false;
                }
                Ok(None) => MarkRow::open(cell.mark, number),
                Err(outdated) => Err(outdated),
            },
            Ask::Leave { epoch } => MarkRow::leave(cell.mark, number, epoch),
            Ask::Reopen => MarkRow::reopen(cell.mark, number),
            Ask::StayAway => MarkRow::abort_incoming(cell.mark, number),
        };
        let Ok(marked) = marked else { return false };
        if let Some(row) = marked {
            cell.mark = Some(row);
            match ask {
                Ask::Copy => cell.has_copy = true,
                Ask::Open { epoch } => (cell.site, cell.has_copy) = (Some(epoch), false),
                Ask::Leave { .. } => cell.site = None,
                Ask::StayAway => cell.has_copy = false,
                Ask::Seal | Ask::Reopen => {}
            }
        }
        true
    }

    /// Sends a request, which may get lost, or arrive again at any time.
    fn ask(&mut self, at: usize, number: u64, ask: Ask) -> bool {
        if self.below(3) == 0 {
            self.asked.push((at, number, ask));
        }
        self.below(4) != 0 && self.answer(at, number, ask) && self.below(4) != 0
    }

    fn step(&mut self) {
        if self.below(3) == 0 && !self.asked.is_empty() {
            let late = self.below(self.asked.len());
            let (at, number, ask) = self.asked[late];
            self.answer(at, number, ask);
            return;
        }
        let Some(row) = self.row.clone().filter(MoveRow::is_under_way) else {
            let to = self.below(3);
            if to != self.placed.0 {
                self.last += 1;
                let cells = (CellId::new(self.placed.0 as u32), CellId::new(to as u32));
                self.row = Some(MoveRow::begin(self.last, cells, WallTime::default(), String::new()));
            }
            return;
        };
        let (from, to, number) = (row.from.get() as usize, row.to.get() as usize, row.number);
        let next = match row.step {
            MoveStep::Copying if self.below(8) == 0 => row.cancelled("no progress"),
            MoveStep::Copying => {
                let epoch = self.cells[from].site.unwrap_or_default();
                let copied = self.ask(from, number, Ask::Seal) && self.ask(to, number, Ask::Copy);
                let committed = row.committed(epoch, self.placed.1, WallTime::default()).filter(|_| copied);
                if let Some(row) = &committed {
                    assert!(row.epoch > self.placed.1, "owners rise");
                    self.placed = (to, row.epoch);
                    self.moved += 1;
                }
                committed
            }
            MoveStep::Opening => {
                let epoch = row.epoch;
                let is_over = self.ask(to, number, Ask::Open { epoch }) && self.ask(from, number, Ask::Leave { epoch });
                is_over.then(|| row.over())
            }
            MoveStep::Cancelling => {
                let is_over = self.ask(from, number, Ask::Reopen) && self.ask(to, number, Ask::StayAway);
                self.cancelled += usize::from(is_over);
                is_over.then(|| row.over())
            }
            MoveStep::Over => None,
        };
        self.row = next.or(Some(row));
    }

    fn check(&self) {
        let serving: Vec<usize> = (0..3).filter(|at| self.cells[*at].serves()).collect();
        assert!(serving.len() <= 1, "{:?} {:?}", self.cells, self.row);
        assert!(serving.iter().all(|at| *at == self.placed.0), "{:?} {:?}", self.cells, self.row);
        if !self.row.as_ref().is_some_and(MoveRow::is_under_way) {
            assert_eq!(serving, [self.placed.0], "{:?} {:?}", self.cells, self.row);
            assert_eq!(self.cells.iter().filter(|cell| cell.site.is_some() || cell.has_copy).count(), 1);
        }
    }
}

#[test]
fn site_has_one_owner_despite_lost_late_and_duplicate_messages() {
    let (mut moved, mut cancelled) = (0, 0);
    for seed in 1..=300_u64 {
        let mut cells = [MoveModelCell::default(); 3];
        cells[0].site = Some(1);
        let random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut world =
            World { cells, row: None, last: 0, placed: (0, 1), asked: Vec::new(), random, moved: 0, cancelled: 0 };
        for _ in 0..400 {
            world.step();
            world.check();
        }
        moved += world.moved;
        cancelled += world.cancelled;
    }
    assert!(moved > 1000 && cancelled > 1000, "{moved} moved, {cancelled} cancelled");
}

#[test]
fn only_a_move_that_is_not_committed_can_be_cancelled() {
    let copying = MoveRow::begin(7, (CellId::new(1), CellId::new(3)), WallTime::default(), "nearer".into());
    let committed = copying.committed(4, 9, WallTime::default()).unwrap();
    assert_eq!((committed.epoch, committed.step), (10, MoveStep::Opening));
    assert_eq!((committed.cancelled("late"), committed.over().cancelled("late")), (None, None));
    let cancelled = copying.cancelled("cell berlin does not answer").unwrap();
    assert_eq!(cancelled.reason, "stayed: cell berlin does not answer");
    assert_eq!(cancelled.committed(4, 9, WallTime::default()), None);
}
