//! `desired` after a restore, a recovery or a rolled-back disk, when a device may have values that the twin lacks.
//!
//! The first attach reveals which version the gateway has:
//!
//! - If that version is newer than the backup, the device is **held**: its gateway gets only the properties written
//!   since the restore.
//! - If the gateway has no copy, as with a direct device, the device may still show a newer price. It is held too, but
//!   gets a snapshot without the held prices.
//! - If the version is of the twin's lineage, but the twin never issued it, then the node's disk was rolled back, or
//!   the same backup was restored before. The twin's version jumps above the gateway's, and the device is held.
//!
//! The cell does not adopt the gateway's copy, since that would let a store dictate `desired`.
//!
//! **Invariant:** ending a hold creates a new version, and every gateway with a lower version gets a snapshot.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::{Desired, Tombstone};
use crate::command::DesiredDelta;
use crate::limits::HELD_WRITES_BYTES_MAX;
use crate::numbers::{Version, WallTime};
use crate::op::Op;
use crate::path::Path;
use crate::price::is_price;
use crate::recovery::{CounterRaise, LINEAGE_SPAN, RESYNC_SPAN};
use crate::refusal::Refusal;
use crate::section::{Section, SectionTreeNode, SectionTreeObject, Versioned};
use crate::value::Value;

crate::record! {
    /// The state that `desired` keeps after a restore, until the first attach or the end of the device's hold.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub(super) struct Restored {
        /// Whether the device is held. Must stay the first field, since [`StoredTwin`](crate::view::StoredTwin) reads
        /// it in place.
        is_held: bool,
        /// The device is held if its gateway attaches with a version of `desired` above this threshold; `None` if the
        /// device is not to be held.
        holds_above: Option<Version>,
        /// The properties written since the restore, each with the version of its last write.
        written: Vec<Tombstone>,
        /// Whether the gateway got a snapshot during the hold, so that only prices are held.
        has_snapshot: bool = false,
    }
}

const fn lineage(version: Version) -> u64 {
    version.get() / LINEAGE_SPAN
}

impl Desired {
    /// Raises the section's versions for a new lineage. All versions of older lineages end up below the delta floor.
    pub(crate) fn recover(&mut self, raise: CounterRaise) {
        // If the backup was taken during an earlier restore's hold, continue that hold.
        let restored = match self.restored.take().filter(|earlier| earlier.holds_above.is_some()) {
            Some(earlier) => Restored { is_held: false, has_snapshot: false, ..*earlier },
            None => Restored { holds_above: Some(self.section.version()), ..Restored::default() },
        };
        self.restored = Some(Box::new(restored));

        // Remove the AWS job, since the device may have run this job, and later jobs, after the backup was taken. The
        // result can be ignored, since a removal breaks no document rule.
        let job = Op::Remove { path: Path::from_keys([crate::aws::JOB]) };
        drop(self.section.apply(vec![job], self.section.updated()));
        self.section.raise(raise);
        self.reset_delta_floor();
    }

    /// For a new twin that was not in the backup, lets the device keep all of its desired values. If `is_held` is true,
    /// the hold starts immediately; otherwise the attach decides whether it starts.
    pub(crate) fn hold_all(&mut self, is_held: bool) {
        let holds_above = Some(Version::default());
        self.restored = Some(Box::new(Restored { is_held, holds_above, ..Restored::default() }));
    }

    /// Is the device held, so that it keeps values which may differ from this section's?
    pub fn is_held(&self) -> bool {
        self.restored.as_ref().is_some_and(|restored| restored.is_held)
    }

    /// The properties for which the device may have newer values: those not written since the restore.
    pub fn held_paths(&self) -> BTreeSet<Path> {
        if self.restored.as_ref().is_some_and(|restored| restored.has_snapshot) {
            return self.held_prices().map(|(path, _)| path).collect();
        }
        self.unwritten().into_iter().map(|(path, _)| path).collect()
    }

    /// The held prices, with their values.
    pub(crate) fn held_prices(&self) -> impl Iterator<Item = (Path, Value)> {
        self.unwritten().into_iter().filter(|(path, value)| is_price(path.keys(), value))
    }

    fn unwritten(&self) -> Vec<(Path, Value)> {
        let Some(restored) = self.restored.as_ref().filter(|_| self.may_be_held()) else { return Vec::new() };
        let is_current = |own: &&Tombstone| lineage(own.version) == lineage(self.section.version());

        let mut leaves = Vec::new();
        collect_leaves(self.section.root(), &Path::root(), &mut leaves);
        leaves.retain(|(path, _)| !restored.written.iter().filter(is_current).any(|own| own.path.covers(path)));
        leaves
    }

    /// The section as a device may read it: without its held prices.
    pub(crate) fn for_device(&self) -> Cow<'_, Section<Versioned>> {
        if !self.is_held() {
            return Cow::Borrowed(&self.section);
        }
        let mut section = self.section.clone();
        // A removal breaks no document rule.
        drop(section.apply(self.held_prices().map(|(path, _)| Op::Remove { path }).collect(), section.updated()));
        section.skip_to(self.section.version());
        Cow::Owned(section)
    }

    /// Returns the section's state after an attach by a gateway that has version `knows`; `None` if the state is
    /// unchanged. `is_first` is true if the twin has no deduplication mark for this gateway yet.
    pub(crate) fn after_attach(&self, knows: Version, is_first: bool) -> Option<Self> {
        let version = self.section.version();
        let is_unseen = self.restored.is_some() && !self.is_held();
        // Ignore versions in the upper half of the lineage's range (`LINEAGE_SPAN`), so that a gateway cannot exhaust
        // the lineage's version numbers.
        let is_of_lineage = lineage(knows) == lineage(version) && knows.get() % LINEAGE_SPAN < LINEAGE_SPAN / 2;
        let was_never_sent = lineage(version) > 0 && knows >= self.floor && (is_unseen || is_first);
        let is_forked = is_of_lineage && (knows > version || was_never_sent);
        if !is_forked && self.restored.is_none() {
            return None;
        }

        let mut next = self.clone();
        if is_forked {
            next.section.skip_to(Version::new(knows.max(version).get() + RESYNC_SPAN));
            next.reset_delta_floor();
        }
        if is_forked && knows > version && !is_unseen {
            // The disk was rolled back. Which properties were written since is unknown, so all are held.
            let holds_above = Some(Version::new(knows.get() - 1));
            next.restored = Some(Box::new(Restored { is_held: true, holds_above, ..Restored::default() }));
            return Some(next);
        }

        let holds_above = self.restored.as_ref().and_then(|restored| restored.holds_above);
        let has_newer_copy = holds_above.is_some_and(|backup| backup < knows && (knows <= version || is_forked));
        let withholds = (knows == Version::default() || self.is_held()) && self.held_prices().next().is_some();
        let Some(restored) = next.restored.as_mut().filter(|_| has_newer_copy || withholds) else {
            next.release();
            next.restored = None;
            return Some(next);
        };

        restored.is_held = true;
        restored.has_snapshot = !has_newer_copy || restored.has_snapshot && knows >= self.floor;
        // Raise the threshold to just below this gateway's version. The device's former gateways have older copies,
        // which must be replaced if the device returns to one of them.
        if has_newer_copy && lineage(knows) < lineage(version) {
            restored.holds_above = Some(Version::new(knows.get() - 1));
        }
        for written in restored.written.iter_mut().filter(|own| is_forked && lineage(own.version) == lineage(version)) {
            written.version = next.section.version();
        }
        (next != *self).then_some(next)
    }

    /// Ends the hold, or prevents a later attach from starting one. If the device was held, returns the snapshot to
    /// send to its gateway.
    pub(crate) fn release(&mut self) -> Option<Vec<Op>> {
        let restored = self.restored.as_mut()?;
        if !restored.is_held {
            **restored = Restored::default();
            return None;
        }
        self.restored = None;
        self.section.skip_to(self.section.version().next());
        self.reset_delta_floor();
        Some(self.snapshot(Version::default()).ops)
    }

    /// Is the device held, or could an attach still make it held?
    pub(crate) fn may_be_held(&self) -> bool {
        self.restored.as_ref().is_some_and(|restored| restored.holds_above.is_some())
    }

    /// Applies a write while the device may be held. The first write of a property counts as a change even if it
    /// repeats the backup's value. A write at the root ends the hold.
    pub(crate) fn apply_held(
        &mut self,
        ops: Vec<Op>,
        is_again: bool,
        now: WallTime,
    ) -> Result<Option<Vec<Op>>, Refusal> {
        let before = self.section.version();
        let named = ops.iter().filter(|op| !matches!(op, Op::Set { value: Value::Object(_), .. }));
        let named: Vec<Path> = named.map(|op| op.path().clone()).collect();
        if named.iter().any(Path::is_root) {
            let effective = self.apply_again(ops, now)?;
            return Ok(self.release().or(effective));
        }

        let mut written = self.restored.as_ref().map_or_default(|restored| restored.written.clone());
        let mut is_first = false;
        for path in named {
            let covers = |own: &&mut Tombstone| lineage(own.version) == lineage(before) && own.path.covers(&path);
            if let Some(covering) = written.iter_mut().find(covers) {
                covering.version = before.next();
            } else {
                is_first = true;
                written.retain(|own| !path.covers(&own.path));
                written.push(Tombstone { path, version: before.next() });
            }
        }

        if written.iter().flat_map(|own| own.path.keys()).map(|key| key.len() + 12).sum::<usize>()
            > HELD_WRITES_BYTES_MAX
        {
            let message =
                "too many properties were written since the restore: release the device with `twinctl device release`";
            return Err(Refusal::Invalid { message: message.to_owned() });
        }

        let effective = if is_first || is_again { self.apply_again(ops, now) } else { self.apply(ops, now) }?;
        if effective.is_none() && !is_first {
            return Ok(None);
        }

        self.section.skip_to(before.next());
        if let Some(restored) = &mut self.restored {
            restored.written = written;
        }
        let ops = self.held_delta(before).map(|delta| delta.ops).or(effective).unwrap_or_default();

        // A device that has a snapshot needs no release once all its prices are written again.
        if self.restored.as_ref().is_some_and(|restored| restored.has_snapshot) && self.held_prices().next().is_none() {
            self.restored = None;
        }
        Ok(Some(ops))
    }

    /// The delta for a held device's gateway: the properties written after version `since`. `None` if the hold does not
    /// apply to a gateway at that version.
    pub(super) fn held_delta(&self, since: Version) -> Option<DesiredDelta> {
        let restored =
            self.restored.as_ref().filter(|restored| restored.is_held && restored.holds_above < Some(since))?;
        let paths = restored.written.iter().filter(|own| own.version > since).map(|own| own.path.clone());
        let ops = paths.map(|path| match self.section.get(&path) {
            Some(value @ Value::Object(_)) => Op::Replace { path, value },
            Some(value) => Op::Set { path, value },
            None => Op::Remove { path },
        });
        let to = self.section.version();
        Some(DesiredDelta { from: since, to, snapshot: false, ops: ops.collect(), renewed: Vec::new() })
    }
}

fn collect_leaves(object: &SectionTreeObject<Versioned>, at: &Path, leaves: &mut Vec<(Path, Value)>) {
    for (key, node) in object.members() {
        match node {
            SectionTreeNode::Object(child) if child.members().next().is_some() => {
                collect_leaves(child, &at.child(key), leaves);
            }
            leaf => leaves.push((at.child(key), leaf.to_value())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{parse, to_compact};
    use crate::merge::{apply_ops, ops_of_patch};

    const NOW: WallTime = WallTime::new(1);

    fn write(desired: &mut Desired, patch: &str) {
        let ops = ops_of_patch(parse(patch.as_bytes(), "test").unwrap());
        if desired.may_be_held() { desired.apply_held(ops, false, NOW) } else { desired.apply(ops, NOW) }.unwrap();
    }

    fn restored(backup: &Desired) -> Desired {
        let mut desired = backup.clone();
        desired.recover(CounterRaise::past(1).unwrap());
        desired
    }

    #[derive(Clone, Default)]
    struct GatewayCopy(Version, Value);

    impl GatewayCopy {
        fn attach(&mut self, desired: &mut Desired) -> String {
            *desired = desired.after_attach(self.0, false).unwrap_or_else(|| desired.clone());
            let delta = desired.delta(self.0);
            if delta.to > self.0 {
                self.0 = delta.to;
                apply_ops(&mut self.1, delta.ops);
            }
            to_compact(&self.1)
        }
    }

    /// Returns a backup with price 1, and the copy of a gateway that has received later changes.
    fn backup_and_newer_copy() -> (Desired, GatewayCopy) {
        let mut desired = Desired::new(Version::new(1), NOW);
        write(&mut desired, r#"{"price": 1}"#);
        let backup = desired.clone();
        write(&mut desired, r#"{"price": 2, "sale": {"off": 5}}"#);
        let mut copy = GatewayCopy::default();
        copy.attach(&mut desired);
        (backup, copy)
    }

    #[test]
    fn a_held_device_gets_only_the_properties_written_since_the_restore() {
        let (backup, mut copy) = backup_and_newer_copy();
        let mut desired = restored(&backup);
        for (patch, expected) in [
            (r#"{"sale": {"red": true}}"#, r#"{"price":2,"sale":{"off":5,"red":true}}"#),
            (r#"{"sale": {"off": null}}"#, r#"{"price":2,"sale":{"red":true}}"#),
            (r#"{"price": 1}"#, r#"{"price":1,"sale":{"red":true}}"#),
        ] {
            write(&mut desired, patch);
            assert_eq!(copy.attach(&mut desired), expected);
        }
    }

    #[test]
    fn a_hold_outlasts_a_further_restore_and_a_recovery_and_ends_with_its_release() {
        let (backup, mut copy) = backup_and_newer_copy();
        let mut desired = restored(&backup);
        let newer = copy.attach(&mut desired);
        assert_eq!(copy.clone().attach(&mut restored(&backup)), newer, "of the same backup");
        let mut desired = restored(&desired);
        desired.recover(CounterRaise::past(1).unwrap());
        assert_eq!((copy.attach(&mut desired), desired.is_held()), (newer, true));
        desired.release();
        assert_eq!((&*copy.attach(&mut desired), desired.is_held()), (r#"{"price":1}"#, false));
    }

    #[test]
    fn a_former_gateways_outdated_copy_is_replaced_but_not_by_the_backups_price() {
        let (backup, mut former) = backup_and_newer_copy();
        let mut desired = restored(&backup);
        GatewayCopy(former.0.next(), Value::empty_object()).attach(&mut desired);
        assert_eq!(former.attach(&mut desired), "{}");
    }

    #[test]
    fn a_device_without_a_copy_gets_all_but_its_prices_until_they_are_written_again() {
        let mut backup = Desired::new(Version::new(1), NOW);
        write(&mut backup, r#"{"price": 1, "unit": {"per": "kg", "price": "2,50"}}"#);
        let mut desired = restored(&backup);
        let reboot = |desired: &mut Desired| GatewayCopy::default().attach(desired);
        assert_eq!(reboot(&mut desired), r#"{"unit":{"per":"kg"}}"#);
        assert_eq!(desired.held_paths().len(), 2);

        write(&mut desired, r#"{"price": 1}"#);
        assert_eq!((&*reboot(&mut desired), desired.is_held()), (r#"{"price":1,"unit":{"per":"kg"}}"#, true));
        write(&mut desired, r#"{"unit": {"price": "2,60"}}"#);
        assert!(!desired.may_be_held());
    }

    #[test]
    fn a_device_without_a_copy_or_a_price_is_not_held() {
        let mut backup = Desired::new(Version::new(1), NOW);
        write(&mut backup, r#"{"fan": 1}"#);
        let mut desired = restored(&backup);
        assert_eq!((&*GatewayCopy::default().attach(&mut desired), desired.may_be_held()), (r#"{"fan":1}"#, false));
    }

    #[test]
    fn a_gateway_that_is_ahead_of_its_twin_proves_a_rollback_and_is_held() {
        let (mut rolled_back, mut copy) = backup_and_newer_copy();
        assert_eq!(copy.attach(&mut rolled_back), r#"{"price":2,"sale":{"off":5}}"#);
        assert!(rolled_back.is_held() && rolled_back.after_attach(copy.0, false).is_none());

        write(&mut rolled_back, r#"{"price": 9}"#);
        assert_eq!(copy.attach(&mut rolled_back), r#"{"price":9,"sale":{"off":5}}"#);
    }

    #[test]
    fn a_gateway_with_the_backups_version_is_not_held() {
        let (mut backup, _) = backup_and_newer_copy();
        let mut copy = GatewayCopy::default();
        copy.attach(&mut backup);
        let mut desired = restored(&backup);
        copy.attach(&mut desired);
        assert!(!desired.may_be_held());
    }

    #[test]
    fn a_gateway_of_an_earlier_restore_of_the_same_backup_gets_later_writes_and_the_release() {
        for writes in 1..4 {
            let (backup, mut copy) = backup_and_newer_copy();
            let mut first = restored(&backup);
            write(&mut first, r#"{"price": 7, "sale": null}"#);
            copy.attach(&mut first);

            let mut second = restored(&backup);
            (1..=writes).for_each(|number| write(&mut second, &format!(r#"{{"fan": {number}}}"#)));
            assert_eq!(copy.attach(&mut second), format!(r#"{{"fan":{writes},"price":7}}"#));
            second.release();
            assert_eq!(copy.attach(&mut second), to_compact(&second.section.to_value()));
        }
    }
}
