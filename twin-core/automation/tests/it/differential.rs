//! Differential test: runs the same rules in a store and in the cluster, under seeded readings, outages and operator
//! actions.
//!
//! The reference twin runs its rules in the cluster, and gets each reading immediately. After every step with the link
//! up, both twins have the same `desired` and open alarms. The exceptions are the conflicts described in
//! docs/offline.md, after which both twins must still raise alarms and end their rules.

use twin_automation::{AlarmAction, AlarmSelector, DefinitionKind, TwinRequest};
use twin_core::recovery::CounterRaise;

use crate::fridge::{Fridge, json, name};
use crate::store_box::StoreBox;

const SEEDS: u64 = 20;
const STEPS: usize = 80;
const NAMES: [&str; 2] = ["hot", "warm"];
/// A rest period that is longer than any rule's `for` plus the flapping window.
const REST_S: u64 = 200;
const TRIGGERS: [&str; 5] = [
    r#""when": "properties.reported.temperature > 8""#,
    r#""when": "properties.reported.temperature > 8", "for": "PT1M""#,
    r#""when": "properties.reported.temperature > 8", "until": "properties.reported.temperature < 6""#,
    r#""when": "properties.reported.temperature > 6", "for": "PT2M", "until": "properties.reported.temperature < 6""#,
    r#""when": "properties.reported.temperature > 15""#,
];
/// The rules' actions. Values that begin with `held` are written only by rules.
const ACTIONS: [&str; 5] = [
    r#""desired": {"fan": "held-1"}, "otherwise": {"fan": false}, "alarm": {}"#,
    r#""desired": {"fan": "held-2"}, "otherwise": {"fan": "off"}, "alarm": {"severity": "critical"}"#,
    r#""desired": {"fan": "held-1", "promotion": "held-3"}, "otherwise": {"fan": false, "promotion": null}"#,
    r#""desired": {"promotion": "held-4"}, "otherwise": {"promotion": "none"}, "alarm": {}"#,
    r#""alarm": {}"#,
];

#[derive(Clone, Copy, Debug)]
enum Step {
    Reading(Option<i64>),
    Flapping,
    Wait(u64),
    CutLine,
    MendLine,
    RestartAgent,
    SetFan(&'static str),
    ClearAlarm(&'static str),
    PutRule(&'static str, usize, usize),
    DeleteRule(&'static str),
    Retag(&'static str),
    SwapBoxes,
    Backup,
    Restore,
    RecreateTwin,
}

impl Step {
    fn random(below: &mut impl FnMut(usize) -> usize) -> Self {
        match below(32) {
            0..=9 => Self::Reading([None, Some(4), Some(4), Some(7), Some(12), Some(12), Some(20)][below(7)]),
            10..=14 => Self::Wait([1, 30, 59, 60, 130][below(5)]),
            15 => Self::Flapping,
            16 | 17 => Self::CutLine,
            18..=20 => Self::MendLine,
            21 => Self::RestartAgent,
            22 => Self::SetFan([r#""eco""#, "false", "null"][below(3)]),
            23 | 24 => Self::ClearAlarm(NAMES[below(2)]),
            25..=27 => Self::PutRule(NAMES[below(2)], below(TRIGGERS.len()), below(ACTIONS.len())),
            28 => [Self::DeleteRule(NAMES[below(2)]), Self::Retag("oven"), Self::Retag("fridge")][below(3)],
            29 => Self::SwapBoxes,
            30 => [Self::Backup, Self::Retag("fridge")][below(2)],
            _ => [Self::Restore, Self::Restore, Self::RecreateTwin][below(3)],
        }
    }
}

/// Records the relevant events since the box lost its connection to the cell.
#[derive(Default)]
struct Outage {
    has_set_value: bool,
    has_conflict: bool,
}

struct Pair {
    store: StoreBox,
    reference: Fridge,
    other_disk: Vec<u8>,
    backup: (Fridge, Fridge),
    temperature: Option<i64>,
    outage: Option<Outage>,
    /// The rules whose alarm was cleared by hand, and has not opened again.
    cleared: Vec<&'static str>,
    /// A box has adopted a value of an earlier revision of its rule, and so cannot revert the value while offline.
    has_foreign_value: bool,
    steps: Vec<Step>,
    comparisons: usize,
    conflicts: usize,
}

impl Pair {
    fn new() -> Self {
        let store = StoreBox::new(Fridge::new());
        Self {
            reference: store.cell.clone(),
            other_disk: store.disk.clone(),
            backup: (store.cell.clone(), store.cell.clone()),
            store,
            temperature: None,
            outage: None,
            cleared: Vec::new(),
            has_foreign_value: false,
            steps: Vec::new(),
            comparisons: 0,
            conflicts: 0,
        }
    }

    fn take(&mut self, step: Step) {
        self.steps.push(step);
        match step {
            Step::Reading(temperature) => self.read(temperature),
            Step::Flapping => (0..12).for_each(|at| self.read(Some(if at % 2 == 0 { 20 } else { 4 }))),
            Step::Wait(seconds) => self.wait(seconds),
            Step::CutLine => self.outage = self.outage.take().or(Some(Outage::default())),
            Step::MendLine => self.mend_line(),
            Step::RestartAgent => {
                self.store.kill();
                self.read(self.temperature);
            }
            Step::SetFan(value) => {
                self.in_both(|cell, _| cell.patch("{}", &format!(r#"{{"fan": {value}}}"#)).unwrap());
                self.outage.iter_mut().for_each(|outage| outage.has_set_value = true);
            }
            Step::ClearAlarm(rule) => {
                if self.reference.open_alarms().contains(&rule) {
                    self.cleared.push(rule);
                }
                self.operate(|cell, _| clear(cell, rule));
            }
            Step::PutRule(rule, trigger, action) => self.operate(|cell, run| {
                let members = [r#""where": "tags.kind = 'fridge'""#, TRIGGERS[trigger], ACTIONS[action]].join(", ");
                cell.define(DefinitionKind::Rule, rule, &format!(r#"{{"run": "{run}", {members}}}"#));
            }),
            Step::DeleteRule(rule) => self.operate(|cell, _| {
                if cell.set.get(DefinitionKind::Rule, &name(rule)).is_some() {
                    cell.undefine(DefinitionKind::Rule, rule);
                }
            }),
            Step::Retag(kind) => self.operate(|cell, _| cell.patch(&format!(r#"{{"kind": "{kind}"}}"#), "{}").unwrap()),
            Step::SwapBoxes => self.between_rests(|pair| {
                std::mem::swap(&mut pair.store.disk, &mut pair.other_disk);
                pair.store.kill();
                // Sync first, since a conflict would result if the replacement box started a rule under its outdated
                // definitions.
                pair.sync();
            }),
            Step::Backup => self.between_rests(|pair| pair.backup = (pair.store.cell.clone(), pair.reference.clone())),
            Step::Restore => self.between_rests(|pair| {
                let lineages = CounterRaise::past(pair.steps.len() as u64).unwrap();
                (pair.store.cell, pair.reference) = pair.backup.clone();
                pair.in_both(|cell, _| cell.set = cell.set.clone().restored(lineages));
            }),
            Step::RecreateTwin => self.between_rests(|pair| {
                pair.in_both(|cell, _| *cell = Fridge::with_definitions(cell.set.clone()));
                pair.in_both(|cell, _| cell.patch("{}", r#"{"price": 1}"#).unwrap());
            }),
        }
        self.sync();
        self.compare();
    }

    fn in_both(&mut self, action: impl Fn(&mut Fridge, &str)) {
        action(&mut self.store.cell, "store");
        action(&mut self.reference, "cluster");
    }

    /// Performs an operator's action, which an offline box learns of only later.
    fn operate(&mut self, action: impl Fn(&mut Fridge, &str)) {
        self.in_both(action);
        self.outage.iter_mut().for_each(|outage| outage.has_conflict = true);
    }

    /// Performs an action that resets timers, between two rest periods so that no timer is running.
    fn between_rests(&mut self, action: impl FnOnce(&mut Self)) {
        self.mend_line();
        self.rest(self.temperature.unwrap_or(7));
        action(self);
        self.has_foreign_value = self.reference.desired().contains("held");
        self.cleared = NAMES.to_vec();
        self.rest(self.temperature.unwrap_or(7));
    }

    fn rest(&mut self, temperature: i64) {
        self.read(Some(temperature));
        self.wait(REST_S);
    }

    fn report(&self) -> String {
        format!(r#"{{"temperature": {}}}"#, self.temperature.map_or("null".to_owned(), |value| value.to_string()))
    }

    fn read(&mut self, temperature: Option<i64>) {
        self.temperature = temperature;
        self.reference.report_aged(&self.report(), 0);
        let report = self.report();
        self.store.twin.hear(&self.store.site, &json(&report));
        self.store.wait(0);
        self.store.save();
        match &mut self.outage {
            // The cell reopens a cleared alarm based on its own readings, which are stale during an outage.
            Some(outage) => outage.has_conflict |= !self.cleared.is_empty(),
            None => self.store.cell.report_aged(&report, 0),
        }
        self.sync();
    }

    fn wait(&mut self, seconds: u64) {
        self.in_both(|cell, _| cell.wait(seconds));
        (0..seconds).for_each(|_| self.store.wait(1));
        self.store.save();
        self.sync();
    }

    fn mend_line(&mut self) {
        let Some(outage) = self.outage.take() else { return };
        let has_fired = self.store.twin.queue.pending() > 0;
        self.store.cell.report_aged(&self.report(), 0);
        self.sync();
        if outage.has_conflict || outage.has_set_value && has_fired {
            self.recover_from_conflict();
        }
    }

    /// Checks the invariants that hold even after a conflict, and makes the twins equal again.
    fn recover_from_conflict(&mut self) {
        self.conflicts += 1;
        self.rest(20);
        clear(&mut self.store.cell, "edit-overruled");
        assert_eq!(alarms(&self.store.cell), alarms(&self.reference), "while warm, after {:?}", self.steps);
        self.rest(4);
        assert!(!self.store.cell.desired().contains("held"), "a value has stayed, after {:?}", self.steps);
        self.in_both(|cell, _| cell.patch("{}", r#"{"fan": false, "promotion": null}"#).unwrap());
        self.sync();
    }

    /// Exchanges firings and assignments until the box has nothing more to send, if the link is up.
    fn sync(&mut self) {
        if self.outage.is_some() {
            return;
        }
        for _ in 0..4 {
            self.store.reconnect();
            self.store.sync();
            self.store.twin.hear_earlier(&self.store.site, &json(&self.report()));
            self.store.wait(0);
            self.store.save();
            if self.store.twin.queue.pending() == 0 {
                let open = self.reference.open_alarms();
                let is_active =
                    |rule: &str| self.store.twin.rules().any(|run| run.name.as_str() == rule && run.is_active);
                self.cleared.retain(|rule| is_active(rule) && !open.contains(rule));
                self.has_foreign_value &= self.reference.desired().contains("held");
                return;
            }
        }
        panic!("box and cell do not settle, after {:?}", self.steps);
    }

    fn compare(&mut self) {
        match &self.outage {
            None => {
                let state = |cell: &Fridge| (cell.desired(), alarms(cell));
                assert_eq!(state(&self.store.cell), state(&self.reference), "after {:?}", self.steps);
                self.comparisons += 1;
            }
            Some(outage) if outage.has_conflict || outage.has_set_value || self.has_foreign_value => {}
            Some(_) => assert_eq!(self.store.shown(), self.reference.desired(), "offline, after {:?}", self.steps),
        }
    }
}

fn alarms(cell: &Fridge) -> Vec<String> {
    let mut open: Vec<String> = cell.open_alarms().into_iter().map(str::to_owned).collect();
    open.sort();
    open
}

pub(crate) fn clear(cell: &mut Fridge, alarm: &str) {
    let selector = AlarmSelector { name: alarm.to_owned(), source: None, number: None };
    cell.ask(TwinRequest::Alarm { action: AlarmAction::Clear, selector, by: "admin".to_owned(), text: String::new() })
        .unwrap();
}

fn run(seed: u64) -> Pair {
    let mut state = seed;
    let mut below = |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % bound
    };
    let mut pair = Pair::new();
    pair.take(Step::PutRule("warm", below(TRIGGERS.len()), 0));
    for _ in 0..STEPS {
        pair.take(Step::random(&mut below));
    }
    pair.take(Step::MendLine);
    pair
}

#[test]
fn two_rules_end_alike_after_the_first_has_gained_a_property_of_the_second() {
    let mut pair = Pair::new();
    let start = [Step::PutRule("hot", 0, 1), Step::PutRule("warm", 0, 3), Step::Reading(Some(20))];
    for step in start.into_iter().chain([Step::PutRule("hot", 0, 2), Step::Reading(Some(4))]) {
        pair.take(step);
    }
}

/// `TWINMESH_SEEDS=N` runs more seeds.
#[test]
fn a_store_rule_and_a_cluster_rule_give_the_same_desired_and_alarms() {
    let seeds = std::env::var("TWINMESH_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let runs = (0..seeds).map(|seed| std::panic::catch_unwind(|| run(seed)).ok());
    let counts: Vec<_> = runs.flatten().map(|pair| (pair.comparisons, pair.conflicts)).collect();
    assert_eq!(counts.len() as u64, seeds, "each failed seed has printed its steps");
    assert!(counts.iter().map(|(comparisons, _)| comparisons).sum::<usize>() > counts.len() * STEPS / 2);
    assert!(counts.iter().any(|(_, conflicts)| *conflicts > 0), "the seeds reach conflicts");
}
