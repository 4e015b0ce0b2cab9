//! The reference model of one label in one round.
//!
//! Every price is unique, so the label's history orders all writes. An edit's position in that order follows from the
//! price that the cell held when the edit arrived. The position must lie between the writes that certainly preceded and
//! followed the edit, so only real races allow more than one position. At that position the conflict rule and the
//! filter determine the outcome. All times count from the run's start.

use std::ops::Range;
use std::time::Duration;

use twin_wires::PartitionKind;

use crate::ledger::check;

/// The lowest price that the cell's filter allows. The bound is stored in a tag, which a box cannot read, so a box
/// refuses only negative prices.
pub(super) const LOWEST_PRICE: i64 = 1_000_000_000;

/// A way in which a round can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A confirmed edit, write or firing is missing from the cell's records.
    Lost,
    /// An edit or a write was judged (accepted or overruled) or applied more than once.
    Doubled,
    /// An outcome differs from the model's.
    WrongOutcome,
    /// The rule fired more often than its condition changed.
    FiredTwice,
}

impl Violation {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Lost, Self::Doubled, Self::WrongOutcome, Self::FiredTwice];

    /// Returns the law that is violated.
    pub const fn law(self) -> &'static str {
        match self {
            Self::Lost => "no edit or firing is lost",
            Self::Doubled => "an edit is judged once",
            Self::WrongOutcome => "an edit ends as the conflict rule says",
            Self::FiredTwice => "a store rule fires once",
        }
    }
}

/// Records one check of each law for one twin's round, and records each of `violations`. `round` describes the round
/// for failure messages.
pub(super) fn check_laws(twin: &str, violations: &[(Violation, String)], round: impl Fn() -> String) {
    for (violation, detail) in violations {
        check(violation.law(), false, || format!("{twin}: {detail}; {}", round()));
    }
    for kind in Violation::ALL {
        check(kind.law(), true, String::new);
    }
}

/// A period during which a box's uplink was certainly cut. The model is stricter about edits made in that period.
#[derive(Debug)]
pub struct LineCut {
    /// The directions that were cut, as seen from the box.
    pub kind: PartitionKind,
    /// The period of the cut, on the run's clock.
    pub during: Range<Duration>,
}

/// An edit made on a box. The request was retried with the same idempotency key until the box responded.
#[derive(Debug)]
pub(super) struct BoxEdit {
    pub(super) price: i64,
    /// The period from the first request to the response.
    pub(super) during: Range<Duration>,
    /// The HTTP status of the box's response: 200 accepted, 202 pending, 409 overruled, or 422 refused by the box's
    /// filter.
    pub(super) status: u16,
}

/// The outcome of a cluster write, as known to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteResult {
    Committed,
    Refused,
    /// The write may have been committed, or may still be committed later.
    Unknown,
    /// The write is part of a bulk change that has completed. A newer write may have superseded it.
    Bulk,
}

/// A write in the cluster.
#[derive(Clone, Debug)]
pub(super) struct ClusterWrite {
    pub(super) price: i64,
    pub(super) during: Range<Duration>,
    pub(super) result: WriteResult,
}

/// An entry of the site's list of edits.
#[derive(Debug)]
pub(super) struct JudgedEdit {
    pub(super) from: i64,
    pub(super) to: i64,
    /// The price that the cell held when the edit arrived.
    pub(super) found: i64,
    /// Why the edit was overruled; `None` if it was accepted.
    pub(super) reason: Option<String>,
}

/// The clients' operations on a label during one round, and the cell's records of them.
#[derive(Debug)]
pub(super) struct LabelRound<'a> {
    /// The edits, in the order in which the box received them.
    pub(super) edits: &'a [BoxEdit],
    pub(super) writes: &'a [ClusterWrite],
    pub(super) cuts: &'a [LineCut],
    /// The price before the round, and then each price of the history.
    pub(super) prices: &'a [i64],
    pub(super) judged: &'a [JudgedEdit],
}

impl LabelRound<'_> {
    /// Returns every violation of the model in this round, each with a description.
    pub(super) fn violations(&self) -> Vec<(Violation, String)> {
        let mut all = Vec::new();
        for (place, &price) in self.prices.iter().enumerate().skip(1) {
            let is_known = self.is_edit(price) || self.writes.iter().any(|write| write.price == price);
            if self.place(price) != Some(place) || !is_known {
                all.push((Violation::Doubled, format!("{price} was written again")));
            } else if price < LOWEST_PRICE {
                all.push((Violation::WrongOutcome, format!("{price} has passed the filter")));
            }
        }

        for judged in self.judged.iter().filter(|judged| !self.is_edit(judged.to)) {
            all.push((Violation::Doubled, format!("{judged:?} is not of this round")));
        }

        for write in self.writes {
            match (write.result, self.place(write.price)) {
                (WriteResult::Committed, None) => all.push((Violation::Lost, format!("{write:?}"))),
                (WriteResult::Bulk, None) if !self.may_be_superseded(write) => {
                    all.push((Violation::Lost, format!("{write:?}, although no write was newer")));
                }
                (WriteResult::Refused, Some(_)) => {
                    all.push((Violation::WrongOutcome, format!("{write:?} took effect")));
                }
                _ => {}
            }
        }

        let mut first_place = 0;
        for edit in self.edits {
            let own: Vec<&JudgedEdit> = self.judged.iter().filter(|judged| judged.to == edit.price).collect();
            let is_refused = edit.status == 422;
            match own.as_slice() {
                _ if is_refused != (edit.price < 0) => {
                    all.push((Violation::WrongOutcome, format!("the box's filter has misjudged {edit:?}")));
                }
                [] if is_refused => {}
                [] => all.push((Violation::Lost, format!("{edit:?}"))),
                [judged] => match self.check_edit(edit, judged, first_place) {
                    Ok(place) => first_place = place,
                    Err(why) => all.push((Violation::WrongOutcome, format!("{edit:?}, {judged:?}: {why}"))),
                },
                _ => all.push((Violation::Doubled, format!("{edit:?} was judged {} times", own.len()))),
            }
        }

        all
    }

    /// Checks an edit that cannot have arrived before `prices[first_place]` was written. Returns the index of the price
    /// after the edit.
    fn check_edit(&self, edit: &BoxEdit, judged: &JudgedEdit, first_place: usize) -> Result<usize, String> {
        let place = self.place(judged.found).ok_or("it found a price that the cell never had")?;
        if place < first_place {
            return Err("it overtook an earlier edit of its box".to_owned());
        }
        if self.place(judged.from).is_none() && !self.is_edit(judged.from) {
            return Err("it replaces a price that the box cannot have had".to_owned());
        }

        let arrival = self.arrival(edit);
        for write in self.writes {
            let Some(written) = self.place(write.price) else { continue };
            let is_earlier = write.result != WriteResult::Unknown && write.during.end < arrival.start;
            if (is_earlier && written > place) || (write.during.start > arrival.end && written <= place) {
                return Err(format!("it was judged on the wrong side of {write:?}"));
            }
        }

        let reason = if judged.found == judged.from {
            (edit.price < LOWEST_PRICE).then_some("refused")
        } else {
            Some("conflict")
        };
        if judged.reason.as_deref() != reason {
            return Err(format!("the model's reason is {reason:?}"));
        }

        if self.place(edit.price) != reason.is_none().then_some(place + 1) {
            return Err("the history contradicts the outcome".to_owned());
        }
        if matches!((edit.status, reason), (200, Some(_)) | (409, None)) {
            return Err("the box's response contradicts the outcome".to_owned());
        }

        Ok(place + usize::from(reason.is_none()))
    }

    /// The time range in which the cell must have accepted or overruled an edit.
    fn arrival(&self, edit: &BoxEdit) -> Range<Duration> {
        // If only the direction toward the box is cut (`Deaf`), the box's packets still reach the cell.
        let cut = self.cut_at(edit.during.start).filter(|cut| cut.kind != PartitionKind::Deaf);
        let end = if edit.status == 202 { Duration::MAX } else { edit.during.end };
        cut.map_or(edit.during.start, |cut| cut.during.end)..end
    }

    /// Returns true if any applied write or edit may be newer than the start of the bulk change `change`. An edit made
    /// offline counts as older, no matter when it reaches the cell.
    fn may_be_superseded(&self, change: &ClusterWrite) -> bool {
        let start = change.during.start;
        let by_write = |write: &ClusterWrite| {
            self.place(write.price).is_some() && (write.result == WriteResult::Unknown || write.during.end >= start)
        };
        let by_edit = |edit: &BoxEdit| {
            let is_offline = self.cut_at(edit.during.start).is_some_and(|cut| edit.during.end < cut.during.end);
            self.place(edit.price).is_some() && !is_offline && self.arrival(edit).end >= start
        };
        self.writes.iter().any(by_write) || self.edits.iter().any(by_edit)
    }

    fn cut_at(&self, time: Duration) -> Option<&LineCut> {
        self.cuts.iter().find(|cut| cut.during.contains(&time))
    }

    fn place(&self, price: i64) -> Option<usize> {
        self.prices.iter().position(|other| *other == price)
    }

    fn is_edit(&self, price: i64) -> bool {
        self.edits.iter().any(|edit| edit.price == price)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offline_edit_must_lose_to_a_write_during_the_cut_and_be_judged_once() {
        let [old, store, cluster] = [0, 1, 2].map(|n| LOWEST_PRICE + n);
        let during = |from, to| Duration::from_secs(from)..Duration::from_secs(to);
        let edits = [BoxEdit { price: store, during: during(2, 3), status: 202 }];
        let writes = [ClusterWrite { price: cluster, during: during(4, 5), result: WriteResult::Committed }];
        let cuts = [LineCut { kind: PartitionKind::BothWays, during: during(1, 6) }];
        let check = |prices: &[i64], judged: &[JudgedEdit]| -> Vec<Violation> {
            let round = LabelRound { edits: &edits, writes: &writes, cuts: &cuts, prices, judged };
            round.violations().into_iter().map(|(violation, _)| violation).collect()
        };
        let overruled = || JudgedEdit { from: old, to: store, found: cluster, reason: Some("conflict".to_owned()) };
        let accepted = |found| JudgedEdit { from: old, to: store, found, reason: None };
        assert!(check(&[old, cluster], &[overruled()]).is_empty());
        assert_eq!(check(&[old, cluster, store], &[accepted(cluster)]), [Violation::WrongOutcome]);
        assert_eq!(check(&[old, store, cluster], &[accepted(old)]), [Violation::WrongOutcome]);
        assert_eq!(check(&[old, cluster], &[]), [Violation::Lost]);
        assert_eq!(check(&[old, cluster], &[overruled(), overruled()]), [Violation::Doubled]);
    }
}
