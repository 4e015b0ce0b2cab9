//! `desired` after a restore, when a gateway may have values that the restored twin lacks.
//!
//! The first attach reveals which version the gateway has. If that version is newer than the backup, and the restore
//! enabled holds, the device is **held**: its gateway gets only the properties written since the restore. If the
//! gateway's version is already in the twin's new lineage, it must come from an earlier restore of the same backup, and
//! the twin's version then jumps above the gateway's.
//!
//! Holds are implemented in the cell. The cell does not adopt the
//! gateway's copy, since that would let a store dictate `desired`.
//!
//! **Invariant:** ending a hold creates a new version, and every gateway with a lower version gets a snapshot.

use super::{Desired, Tombstone};
use crate::command::DesiredDelta;
use crate::limits::HELD_WRITES_BYTES_MAX;
use crate::numbers::{Version, WallTime};
use crate::op::Op;
use crate::path::Path;
use crate::recovery::{CounterRaise, LINEAGE_SPAN, RESYNC_SPAN};
use crate::refusal::Refusal;
use crate::value::Value;

crate::record! {
    /// The state that `desired` keeps after a restore, until the first attach or the end of the device's hold.
    #[derive(Clone, Debug, PartialEq)]
    pub(super) struct Restored {
        /// Whether the device is held. Must stay the first field, since [`StoredTwin`](crate::view::StoredTwin) reads
        /// it in place.
        is_held: bool,
        /// The device is held if its gateway attaches with a version of `desired` above this threshold; `None` if the
        /// device is not to be held.
        holds_above: Option<Version>,
        /// The properties written since the restore, each with the version of its last write.
        written: Vec<Tombstone>,
    }
}

const fn lineage(version: Version) -> u64 {
    version.get() / LINEAGE_SPAN
}

impl Desired {
    /// Raises the section's versions for a new lineage. All versions of older lineages end up below the delta floor.
    pub(crate) fn recover(&mut self, raise: CounterRaise) {
        let holds_above = (raise.holds_desired() == Some(true)).then(|| self.section.version());
        // If the backup was taken during an earlier restore's hold, continue that hold, unless this restore turns holds
        // off.
        let earlier = self
            .restored
            .take()
            .filter(|earlier| earlier.holds_above.is_some() && raise.holds_desired() != Some(false));
        let restored =
            earlier.map_or(Restored { is_held: false, holds_above, written: Vec::new() }, |earlier| *earlier);
        self.restored = Some(Box::new(Restored { is_held: false, ..restored }));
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
        self.restored =
            Some(Box::new(Restored { is_held, holds_above: Some(Version::default()), written: Vec::new() }));
    }

    /// Is the device held, so that it keeps values which may differ from this section's?
    pub fn is_held(&self) -> bool {
        self.restored.as_ref().is_some_and(|restored| restored.is_held)
    }

    /// Returns the section's state after an attach by a gateway that has version `knows`; `None` if the state is
    /// unchanged. `is_first` is true if the twin has no deduplication mark for this gateway yet.
    pub(crate) fn after_attach(&self, knows: Version, is_first: bool) -> Option<Self> {
        let version = self.section.version();
        let is_unseen = self.restored.is_some() && !self.is_held();
        let was_never_sent = knows > version || knows >= self.floor && (is_unseen || is_first);
        // Ignore versions in the upper half of the lineage's range (`LINEAGE_SPAN`), so that a gateway cannot exhaust
        // the lineage's version numbers.
        let is_of_lineage = lineage(knows) == lineage(version) && knows.get() % LINEAGE_SPAN < LINEAGE_SPAN / 2;
        let is_forked = lineage(version) > 0 && is_of_lineage && was_never_sent;
        let holds_above = self.restored.as_ref().and_then(|restored| restored.holds_above);
        let holds = holds_above.is_some_and(|backup| backup < knows && (knows <= version || is_forked));

        if !is_forked && !is_unseen && holds == self.is_held() {
            return None;
        }

        let mut next = self.clone();
        if is_forked {
            next.section.skip_to(Version::new(knows.max(version).get() + RESYNC_SPAN));
            next.reset_delta_floor();
        }

        if let Some(restored) = next.restored.as_mut().filter(|_| holds) {
            restored.is_held = true;
            // Raise the threshold to just below this gateway's version. The device's former gateways have older copies,
            // which must not be held if the device returns to one of them.
            if lineage(knows) < lineage(version) {
                restored.holds_above = Some(Version::new(knows.get() - 1));
            }
            for written in
                restored.written.iter_mut().filter(|own| is_forked && lineage(own.version) == lineage(version))
            {
                written.version = next.section.version();
            }
        } else {
            next.release();
            next.restored = None;
        }

        Some(next)
    }

    /// Ends the hold, or prevents a later attach from starting one. If the device was held, returns the snapshot to
    /// send to its gateway.
    pub(crate) fn release(&mut self) -> Option<Vec<Op>> {
        let restored = self.restored.as_mut()?;
        if !restored.is_held {
            **restored = Restored { is_held: false, holds_above: None, written: Vec::new() };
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
        Ok(Some(self.held_delta(before).map(|delta| delta.ops).or(effective).unwrap_or_default()))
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

    fn restored(backup: &Desired, holds: bool) -> Desired {
        let mut desired = backup.clone();
        desired.recover(CounterRaise::past(1).unwrap().holding_desired(holds));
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
        assert_eq!(copy.clone().attach(&mut restored(&backup, false)), r#"{"price":1}"#);
        let mut desired = restored(&backup, true);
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
        let mut desired = restored(&backup, true);
        let newer = copy.attach(&mut desired);
        assert_eq!(copy.clone().attach(&mut restored(&backup, true)), newer, "of the same backup");
        let mut desired = restored(&desired, true);
        desired.recover(CounterRaise::past(1).unwrap());
        assert_eq!((copy.attach(&mut desired), desired.is_held()), (newer, true));
        desired.release();
        assert_eq!((&*copy.attach(&mut desired), desired.is_held()), (r#"{"price":1}"#, false));
    }

    #[test]
    fn a_former_gateways_outdated_copy_is_not_held() {
        let (backup, mut former) = backup_and_newer_copy();
        let mut desired = restored(&backup, true);
        GatewayCopy(former.0.next(), Value::empty_object()).attach(&mut desired);
        assert_eq!(former.attach(&mut desired), r#"{"price":1}"#);
    }

    #[test]
    fn a_gateway_with_the_backups_version_is_not_held() {
        let (mut backup, _) = backup_and_newer_copy();
        let mut copy = GatewayCopy::default();
        copy.attach(&mut backup);
        let mut desired = restored(&backup, true);
        copy.attach(&mut desired);
        assert!(!desired.may_be_held());
    }

    #[test]
    fn a_gateway_of_an_earlier_restore_of_the_same_backup_is_resynchronised() {
        for writes in 0..3 {
            let (backup, mut copy) = backup_and_newer_copy();
            let mut first = restored(&backup, false);
            write(&mut first, r#"{"price": 7}"#);
            copy.attach(&mut first);
            let mut second = restored(&backup, false);
            (0..writes).for_each(|number| write(&mut second, &format!(r#"{{"fan": {number}}}"#)));
            assert_eq!(copy.attach(&mut second), to_compact(&second.section.to_value()));
        }
    }
}
