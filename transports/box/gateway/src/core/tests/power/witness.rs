//! Records the durability promises made to the application, and checks that they hold under any disk failure.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use twin_core::ids::TwinId;
use twin_core::numbers::{Boot, Stay};

use super::script::TWINS;
use crate::core::append::{AppendedMessages, DurabilityPromises, MessageStamp};
use crate::core::tests::harness::{Bench, NaiveNode};
use crate::core::{GatewayCore, lane_of};
use crate::outbox::dead_letters::DeadLetter;
use crate::outbox::format::Class;

/// A message's identity: its twin, class, `Stay` and sequence number.
type Stamp = (TwinId, Class, Stay, u64);

/// A record of the script's actions.
#[derive(Default)]
pub(super) struct Witness {
    /// Every stamp ever issued, with its durability promise.
    stamped: HashMap<Stamp, Rc<DurabilityPromises>>,
    /// The highest boot number seen.
    boot: Boot,
    /// The last source position that was reported.
    pub(super) said: u64,
    position: Option<(u64, Stamp)>,
    /// The new stamp of each replayed message, by its old stamp.
    moved: HashMap<Stamp, Stamp>,
    /// The stamps of discarded dead letters.
    discarded: HashSet<Stamp>,
}

fn stamp_of(core: &GatewayCore, stamped: MessageStamp) -> Stamp {
    (core.twins[stamped.twin as usize].id.clone(), stamped.class, stamped.stay, stamped.number.get())
}

impl Witness {
    /// Records that the outbox was opened, and checks that **its boot number is above all earlier ones**.
    pub(super) fn opened(&mut self, core: &GatewayCore) {
        assert!(core.boot > self.boot, "boot {} comes after boot {}", core.boot, self.boot);
        self.boot = core.boot;
    }

    /// Records accepted messages, and checks that no stamp is reused.
    pub(super) fn took(&mut self, core: &GatewayCore, stamped: Vec<MessageStamp>, promises: DurabilityPromises) {
        let promises = Rc::new(promises);
        for one in stamped {
            let stamp = stamp_of(core, one);
            let before = self.stamped.insert(stamp.clone(), Rc::clone(&promises));
            assert!(before.is_none(), "{stamp:?} is stamped a second time");
        }
    }

    /// Records that the outbox accepted the source's row at `position`.
    pub(super) fn took_row(
        &mut self,
        core: &GatewayCore,
        position: u64,
        stamped: Vec<MessageStamp>,
        promises: DurabilityPromises,
    ) {
        self.said = position;
        self.position = stamped.first().map(|one| (position, stamp_of(core, *one)));
        self.took(core, stamped, promises);
    }

    /// Records that a dead letter was replayed as the message in `appended`.
    pub(super) fn replayed(&mut self, core: &GatewayCore, letter: &DeadLetter, appended: AppendedMessages) {
        let new = stamp_of(core, appended.stamped[0]);
        for number in letter.first.get()..=letter.last.get() {
            self.moved.insert((letter.twin.clone(), letter.class, letter.stay, number), new.clone());
        }
        self.took(core, appended.stamped, appended.promises);
    }

    /// Records that a dead letter is about to be discarded.
    pub(super) fn discarded(&mut self, letter: &DeadLetter) {
        for number in letter.first.get()..=letter.last.get() {
            self.discarded.insert((letter.twin.clone(), letter.class, letter.stay, number));
        }
    }

    /// Returns true if the message took effect or became a dead letter (possibly discarded since), under its original
    /// stamp or the stamp of its replay. If `pending` is set, a message still in the outbox also counts.
    fn is_there(&self, bench: &Bench, node: &NaiveNode, stamp: &Stamp, pending: bool) -> bool {
        let core = &bench.core;
        let there = |stamp: &Stamp| {
            is_with(node, stamp)
                || (pending && is_pending(core, stamp))
                || is_dead(core, stamp)
                || self.discarded.contains(stamp)
        };
        there(stamp) || self.moved.get(stamp).is_some_and(|new| self.is_there(bench, node, new, pending))
    }

    fn promised(&self) -> impl Iterator<Item = &Stamp> {
        self.stamped.iter().filter(|(_, promises)| promises.are_fulfilled()).map(|(stamp, _)| stamp)
    }

    /// Checks that **every message that was confirmed as durable** is in the outbox, on the node, or a dead letter, and
    /// that the stored source position has not decreased.
    pub(super) fn verify(&self, bench: &Bench, node: &NaiveNode, when: &str) {
        for stamp in self.promised() {
            assert!(self.is_there(bench, node, stamp, true), "{when}: promised and lost: {stamp:?}");
        }
        if let Some((position, stamp)) = &self.position
            && self.stamped.get(stamp).is_some_and(|promises| promises.are_fulfilled())
        {
            let found = bench.core.positions.get("source").copied();
            assert!(found >= Some(*position), "{when}: the source went back from {position} to {found:?}");
        }
    }

    /// Checks a drained outbox: **no message took effect twice**, every promised message took effect or is a dead
    /// letter, and every source row took effect exactly once.
    pub(super) fn verify_drained(&self, bench: &Bench, node: &NaiveNode, rows: u64, when: &str) {
        for stamp in self.promised() {
            assert!(self.is_there(bench, node, stamp, false), "{when}: without effect: {stamp:?}");
        }
        for (stamp, effects) in node.effects.iter().chain(&node.alarm_effects) {
            assert_eq!(*effects, 1, "{when}: {stamp:?}");
        }
        for (value, effects) in &node.values {
            assert_eq!(*effects, 1, "{when}: {value:?}");
        }
        // The script never raises two alarms with the same name.
        let raised: HashSet<_> = node.alarms.iter().collect();
        assert_eq!(raised.len(), node.alarms.len(), "{when}: {:?}", node.alarms);
        let twin = TwinId::new(TWINS[0]).unwrap();
        for row in 1..=rows {
            let key = (twin.clone(), format!("\"row {row}\""));
            assert_eq!(node.values.get(&key), Some(&1), "{when}: row {row}");
        }
    }
}

fn is_with(node: &NaiveNode, (twin, class, stay, number): &Stamp) -> bool {
    let effects = if *class == Class::Alarm { &node.alarm_effects } else { &node.effects };
    effects.contains_key(&(twin.clone(), *stay, *number))
}

fn is_pending(core: &GatewayCore, (twin, class, stay, number): &Stamp) -> bool {
    core.twin(twin).is_some_and(|twin| {
        twin.lanes[lane_of(*class)]
            .iter()
            .any(|held| held.stay == *stay && held.first.get() <= *number && *number <= held.last.get())
    })
}

fn is_dead(core: &GatewayCore, (twin, class, stay, number): &Stamp) -> bool {
    core.dead.list().iter().any(|letter| {
        letter.twin == *twin
            && letter.class == *class
            && letter.stay == *stay
            && letter.first.get() <= *number
            && *number <= letter.last.get()
    })
}
