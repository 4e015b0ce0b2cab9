//! Tests of the history entries that steps produce, and of the history row's limits.

use std::sync::Arc;

use proptest::prelude::*;
use twin_core::command::{ChangeKind, Precondition, SectionChange, TwinCommand};
use twin_core::history::{Author, History, HistoryEntry, NewHistoryEntry};
use twin_core::ids::TwinId;
use twin_core::json::{parse, to_compact};
use twin_core::limits::HISTORY_BYTES_MAX;
use twin_core::merge::merge_patch;
use twin_core::numbers::{Floor, Incarnation, WallTime};
use twin_core::path::Path;
use twin_core::twin::{StepContext, Twin};
use twin_core::value::Value;

use crate::arbitrary;

const CONTEXT: StepContext = StepContext::new(WallTime::new(7), Floor::new(0));
const LIFE: Incarnation = Incarnation::new(1);

fn json(text: &str) -> Value {
    parse(text.as_bytes(), "test").unwrap()
}

/// A twin with its history row, which is maintained as the owning cell would maintain it.
struct Recorded {
    twin: Twin,
    row: Option<bytes::Bytes>,
}

impl Recorded {
    fn new() -> Self {
        let mut twin = Twin::absent(TwinId::new("label").unwrap());
        let empty = Value::empty_object;
        let put = TwinCommand::put(None, empty(), empty());
        assert_eq!(twin.step(put, CONTEXT).history, None, "an empty twin is no change of a section");
        Self { twin, row: None }
    }

    fn change(&mut self, at: Path, kind: ChangeKind) -> Option<NewHistoryEntry> {
        let desired = Some(SectionChange { at, kind });
        let author = Arc::new(Author { token: Some("ci".into()), ..Author::default() });
        let command = TwinCommand::SteerBriefly { tags: None, desired, precondition: Precondition::None };
        let new = *self.twin.step(command.by(author), CONTEXT).history?;
        let row = History::of_incarnation(LIFE, self.row.as_deref()).unwrap().append(new.clone());
        assert!(row.len() <= HISTORY_BYTES_MAX, "{} bytes", row.len());
        self.row = Some(row);
        Some(new)
    }

    fn merge(&mut self, patch: &str) {
        self.change(Path::root(), ChangeKind::Merge(json(patch))).unwrap();
    }

    fn entries(&self) -> Vec<HistoryEntry> {
        History::of_incarnation(LIFE, self.row.as_deref()).unwrap().entries().unwrap()
    }

    fn desired(&self) -> Value {
        let mut desired = self.twin.document().unwrap().desired;
        if let Value::Object(members) = &mut desired {
            members.retain(|key, _| !key.starts_with('$'));
        }
        desired
    }
}

fn change() -> impl Strategy<Value = (Path, ChangeKind)> {
    let kind = prop_oneof![
        arbitrary::object(2, true).prop_map(ChangeKind::Merge),
        arbitrary::object(2, true).prop_map(ChangeKind::Replace),
        arbitrary::leaf().prop_map(ChangeKind::Replace),
        Just(ChangeKind::Remove),
    ];
    (prop_oneof![Just(Path::root()), arbitrary::path()], kind)
}

proptest! {
    #[test]
    fn a_history_entrys_patch_applies_the_change_and_its_inverse_reverts_it(changes in prop::collection::vec(change(), 1..12)) {
        let mut twin = Recorded::new();
        for (at, kind) in changes {
            let old = twin.desired();
            let Some(new) = twin.change(at, kind) else {
                prop_assert_eq!(twin.desired(), old);
                continue;
            };
            prop_assert_eq!(twin.entries().pop(), Some(new.entry.clone()));
            let (diff, mut section) = (new.entry.desired.unwrap(), old.clone());
            merge_patch(&mut section, diff.patch);
            prop_assert_eq!(&section, &twin.desired());
            merge_patch(&mut section, diff.before);
            prop_assert_eq!(section, old);
        }
    }
}

#[test]
fn the_history_keeps_32_changes_or_fewer_if_they_are_large() {
    let mut twin = Recorded::new();
    let versions = |twin: &Recorded| twin.entries().iter().map(|entry| entry.version).collect::<Vec<_>>();
    for n in 2..=41 {
        twin.merge(&format!(r#"{{"price":{n}}}"#));
    }
    assert_eq!(versions(&twin), (10..=41).collect::<Vec<_>>());
    for n in 42..=47 {
        twin.merge(&format!(r#"{{"text":"{n}{}"}}"#, "x".repeat(600)));
    }
    assert_eq!(versions(&twin), [45, 46, 47]);
    assert!(twin.entries().iter().all(|entry| entry.by.token.as_deref() == Some("ci") && entry.at == CONTEXT.now));
}

#[test]
fn an_oversized_change_is_shortened_and_evicts_no_other_entry() {
    let mut twin = Recorded::new();
    twin.merge(r#"{"price":1}"#);
    twin.merge(&format!(r#"{{"price":2,"image":"{}"}}"#, "x".repeat(5000)));
    let many: Vec<String> = (0..900).map(|n| format!(r#""property-{n}":{n}"#)).collect();
    twin.merge(&format!("{{{}}}", many.join(",")));
    let diffs: Vec<_> = twin.entries().into_iter().map(|entry| entry.desired.unwrap()).collect();
    let [whole, image, many] = &diffs[..] else { panic!("{diffs:?}") };
    assert_eq!((&whole.omitted, &image.omitted), (&None, &Some(vec!["image".into()])));
    assert_eq!([&image.patch, &image.before].map(to_compact), [r#"{"price":2}"#, r#"{"price":1}"#]);
    assert!(many.omitted.as_ref().is_some_and(|names| (10..30).contains(&names.len())), "{many:?}");
}

#[test]
fn a_change_near_the_history_size_limit_still_gets_an_entry() {
    for bytes in 4000..4100 {
        let mut twin = Recorded::new();
        twin.merge(&format!(r#"{{"text":"{}"}}"#, "x".repeat(bytes)));
        assert_eq!(twin.entries().len(), 1, "{bytes}");
    }
}

#[test]
fn a_history_row_of_an_earlier_incarnation_is_ignored() {
    let mut twin = Recorded::new();
    twin.merge(r#"{"price":1}"#);
    assert_eq!(History::of_incarnation(LIFE.next(), twin.row.as_deref()).unwrap(), History::default());
    assert!(History::of_incarnation(LIFE, Some(&[9, 9])).is_err());
}
