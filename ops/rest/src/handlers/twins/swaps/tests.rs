//! Tests of swaps on in-memory twins, with an interruption or a concurrent write before each step.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::ready;

use futures_util::FutureExt as _;
use twin_core::command::{Precondition, TwinCommand};
use twin_core::ids::{ChangeId, SiteId, TwinId};
use twin_core::json::parse;
use twin_core::numbers::{Floor, WallTime};
use twin_core::twin::{StepContext, Twin};
use twin_core::value::{Members, Value};

use super::cluster_store::took_effect;
use super::relocation::Relocation;
use super::replacement::Replacement;
use super::store::{Snapshot, TwinStore, put};
use crate::request::problem::HttpProblem;

/// A hook that runs before a step. Returning `false` interrupts the request.
type Incident = fn(&Memory) -> bool;
const INTERRUPT: Incident = |_| false;

#[derive(Default)]
struct Memory {
    twins: RefCell<BTreeMap<TwinId, Twin>>,
    floor: Cell<u64>,
    steps: Cell<usize>,
    incident: Cell<Option<(usize, Incident)>>,
    /// Whether an `Incident` hook has changed the price, and that write was acknowledged.
    was_written: Cell<bool>,
}

fn id(text: &str) -> TwinId {
    TwinId::new(text).unwrap()
}

fn object(text: &str) -> Members {
    parse(text.as_bytes(), "a test").unwrap().as_object().unwrap().clone()
}

impl Memory {
    /// Creates a store with the twin `old` in site `a`. The incident runs before the step with the given number.
    fn with_label(incident: Option<(usize, Incident)>) -> Self {
        let memory = Self::default();
        memory.set("old", "a", r#"{"shelf": 7}"#, r#"{"price": 1}"#);
        memory.incident.set(incident);
        memory
    }

    fn get(&self, twin: &str) -> Option<Snapshot> {
        Some(self.twins.borrow().get(twin)?.document().ok()?.into())
    }

    fn set(&self, twin: &str, site: &str, tags: &str, desired: &str) {
        let command = put(&SiteId::new(site).unwrap(), object(tags), object(desired), self.get(twin).as_ref());
        assert!(self.apply(&id(twin), command).unwrap());
    }

    /// Creates a blank twin `old` in `site` if there is none, as a gateway does under open enrolment.
    fn attach(&self, site: &str) -> bool {
        if self.get("old").is_none() {
            self.set("old", site, "{}", "{}");
        }
        true
    }

    /// Changes the price of `old`, if it is still in its original site.
    fn reprice(&self) -> bool {
        if self.get("old").is_some_and(|old| old.site.as_str() == "a") {
            self.set("old", "a", r#"{"shelf": 7}"#, r#"{"price": 2}"#);
            self.was_written.set(true);
        }
        true
    }

    fn last_price(&self) -> Members {
        object(if self.was_written.get() { r#"{"price": 2}"# } else { r#"{"price": 1}"# })
    }

    fn count(&self) -> usize {
        self.twins.borrow().values().filter(|twin| twin.exists()).count()
    }

    fn apply(&self, twin: &TwinId, command: TwinCommand) -> Result<bool, HttpProblem> {
        let context = StepContext::new(WallTime::new(1), Floor::new(self.floor.replace(self.floor.get() + 100)));
        let mut twins = self.twins.borrow_mut();
        let twin = twins.entry(twin.clone()).or_insert_with(|| Twin::absent(twin.clone()));
        took_effect(twin.step(command, context).answer.err())
    }

    async fn step<T>(&self, act: impl FnOnce() -> Result<T, HttpProblem>) -> Result<T, HttpProblem> {
        let number = self.steps.replace(self.steps.get() + 1);
        let goes_on = self.incident.get().is_none_or(|(at, incident)| at != number || incident(self));
        ready(if goes_on { act() } else { Err(HttpProblem::internal("interrupted")) }).await
    }
}

impl TwinStore for Memory {
    async fn read(&self, twin: &TwinId) -> Result<Option<Snapshot>, HttpProblem> {
        self.step(|| Ok(self.get(twin.as_str()))).await
    }

    async fn read_if_here(&self, twin: &TwinId) -> Result<Option<Snapshot>, HttpProblem> {
        self.read(twin).await
    }

    async fn read_if_elsewhere(&self, _: &TwinId) -> Result<Option<Snapshot>, HttpProblem> {
        self.step(|| Ok(None)).await
    }

    async fn write(&self, twin: &TwinId, command: TwinCommand) -> Result<bool, HttpProblem> {
        self.step(|| self.apply(twin, command)).await
    }

    async fn write_guarded(&self, guard: &Snapshot, twin: &TwinId, command: TwinCommand) -> Result<bool, HttpProblem> {
        let holds = || self.get(guard.id.as_str()).is_some_and(|now| now.etag == guard.etag);
        self.step(|| Ok(holds() && self.apply(twin, command)?)).await
    }

    async fn pending_change(&self, _: &Snapshot) -> Result<Option<ChangeId>, HttpProblem> {
        self.step(|| Ok(None)).await
    }

    async fn hand_over_changes(&self, _: &Snapshot, _: &TwinId) -> Result<(), HttpProblem> {
        self.step(|| Ok(())).await
    }

    fn check_successor(&self, _: &Snapshot, _: twin_automation::SwappedTwin<'_>) -> Result<(), HttpProblem> {
        Ok(())
    }

    fn limit_only_of(&self, _: &Snapshot, _: &Snapshot) -> Result<Option<String>, HttpProblem> {
        Ok(None)
    }

    fn succeed(&self, _: twin_core::history::FormerTwin) {}

    fn check_creation(&self, _: &TwinId, _: TwinCommand) -> Result<(), HttpProblem> {
        Ok(())
    }

    async fn read_movable(&self, twin: &TwinId, _: &SiteId) -> Result<Option<Snapshot>, HttpProblem> {
        self.read(twin).await
    }

    async fn delete_unchanged(&self, twin: &Snapshot) -> Result<bool, HttpProblem> {
        self.write(&twin.id, TwinCommand::Delete { precondition: twin.unchanged() }).await
    }
}

fn replace(memory: &Memory, is_same_model: bool) -> Result<Vec<String>, &'static str> {
    let replacement = Replacement { old: id("old"), new: id("new"), is_same_model, is_forced: false, final_site: None };
    replacement.run(memory).now_or_never().unwrap().map_err(|problem| problem.code())
}

fn relocate(memory: &Memory, site: &str, desired: Option<&str>) -> Result<bool, &'static str> {
    let relocation = Relocation { twin: id("old"), site: SiteId::new(site).unwrap(), desired: desired.map(object) };
    relocation.run(memory).now_or_never().unwrap().map_err(|problem| problem.code())
}

/// The number of step positions at which an incident is injected. It exceeds the number of steps in an undisturbed
/// swap, so the last iterations only repeat a finished swap.
const STEPS: usize = 9;

#[test]
fn replacement_keeps_the_last_acknowledged_write_despite_an_incident_at_any_step() {
    let incidents: [Incident; 4] = [
        INTERRUPT,
        Memory::reprice,
        |memory| !memory.reprice(),
        |memory| memory.reprice() && replace(memory, false).is_ok(),
    ];
    for (kind, incident) in incidents.into_iter().enumerate() {
        for at in 0..STEPS {
            let memory = Memory::with_label(None);
            if at % 2 == kind % 2 {
                memory.set("new", "a", "{}", "{}");
            }
            memory.incident.set(Some((at, incident)));
            if replace(&memory, false).is_err() {
                replace(&memory, false).unwrap();
            }
            memory.incident.set(None);
            assert!(memory.get("old").is_none(), "{kind} at {at}");
            // Simulate a lost response: the old device's gateway creates its twin again, and the client repeats the
            // request.
            memory.attach("a");
            replace(&memory, false).unwrap();
            let new = memory.get("new").unwrap();
            assert_eq!(new.desired, memory.last_price(), "{kind} at {at}");
            assert_eq!((&new.tags["shelf"], &new.tags["replaces"]), (&Value::from(7_i64), &Value::from("old")));
        }
    }
}

#[test]
fn content_references_are_copied_only_to_the_same_model() {
    let content = format!("https://store.lan/content/{}/a.bin", "9f".repeat(32));
    let desired =
        format!(r#"{{"price": 1, "fw": {{"url": "{content}"}}, "list": ["{content}"], "page": "content/9f"}}"#);
    let (model, other) = (r#"{"model": "x"}"#, r#"{"model": "y"}"#);
    for (tags, is_same_model, expected) in [
        ("{}", false, Ok(vec!["/fw/url".to_owned(), "/list".to_owned()])),
        ("{}", true, Ok(Vec::new())),
        (model, false, Ok(Vec::new())),
        (other, true, Err("other-model")),
    ] {
        // Interrupt after the copy. The retry must not conclude from the copied tags that the models match.
        let memory = Memory::with_label(Some((4, INTERRUPT)));
        memory.set("old", "a", model, &desired);
        memory.set("new", "a", tags, "{}");
        assert!(replace(&memory, is_same_model).is_err());
        assert_eq!(replace(&memory, is_same_model), expected, "{tags}");
        assert_eq!(memory.get("new").unwrap().desired.contains_key("list"), expected == Ok(Vec::new()));
    }
}

#[test]
fn a_replacement_overwrites_no_device_that_is_in_use() {
    let memory = Memory::with_label(None);
    memory.set("new", "a", "{}", r#"{"price": 5}"#);
    assert_eq!(replace(&memory, false), Err("device-in-use"));
    memory.set("new", "a", "{}", "{}");
    replace(&memory, false).unwrap();
    memory.set("old", "a", "{}", r#"{"price": 5}"#);
    assert_eq!(replace(&memory, false), Err("already-replaced"));
    assert_eq!(memory.get("new").unwrap().desired, memory.last_price());
}

#[test]
fn move_ends_with_the_right_tags_and_desired_despite_an_incident_at_any_step() {
    let incidents: [Incident; 7] = [
        INTERRUPT,
        Memory::reprice,
        |memory| !memory.reprice(),
        |memory| memory.attach("a"),
        |memory| !memory.attach("a"),
        |memory| memory.attach("b"),
        |memory| !memory.attach("b"),
    ];
    for (kind, incident) in incidents.into_iter().enumerate() {
        for at in 0..STEPS {
            for desired in [None, Some(r#"{"price": 9}"#)] {
                let memory = Memory::with_label(Some((at, incident)));
                if relocate(&memory, "b", desired).is_err() {
                    assert_eq!(relocate(&memory, "b", desired), Ok(true), "{kind} at {at}");
                }
                memory.incident.set(None);
                assert_eq!(relocate(&memory, "b", Some("{}")), Ok(false), "{kind} at {at}");
                let moved = memory.get("old").unwrap();
                assert_eq!((moved.site.as_str(), memory.count()), ("b", 1), "{kind} at {at}");
                assert_eq!(moved.tags, object(r#"{"shelf": 7}"#), "{kind} at {at}");
                assert_eq!(moved.desired, desired.map_or_else(|| memory.last_price(), object), "{kind} at {at}");
            }
        }
    }
}

#[test]
fn unfinished_move_conflicts_with_another_move_or_a_new_registration() {
    // Interrupt right after the twin is deleted.
    let memory = Memory::with_label(Some((5, INTERRUPT)));
    assert_eq!(relocate(&memory, "b", None), Err("internal"));
    assert!(memory.get("old").is_none());
    assert_eq!(relocate(&memory, "c", None), Err("move-unfinished"));
    memory.set("old", "a", "{}", r#"{"price": 5}"#);
    assert_eq!(relocate(&memory, "b", None), Err("move-unfinished"));
    assert!(memory.apply(&id("old"), TwinCommand::Delete { precondition: Precondition::None }).unwrap());
    assert_eq!(relocate(&memory, "b", None), Ok(true));
    assert_eq!(memory.get("old").unwrap().desired, memory.last_price());
}

#[test]
fn neither_a_replacement_nor_a_move_copies_an_aws_job() {
    let desired = r#"{"price": 1, "aws:job": {"id": "wipe", "document": "{}"}}"#;
    let memory = Memory::with_label(None);
    memory.set("old", "a", "{}", desired);
    relocate(&memory, "b", None).unwrap();
    assert_eq!(memory.get("old").unwrap().desired, object(r#"{"price": 1}"#));
    memory.set("old", "b", "{}", desired);
    replace(&memory, true).unwrap();
    assert_eq!(memory.get("new").unwrap().desired, object(r#"{"price": 1}"#));
}
