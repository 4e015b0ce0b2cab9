//! Runs one simulated store's workload, round by round.

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::ROUNDS;
use super::fridge::{Fridge, define_rules};
use super::label::{Label, change_all, define_filter};
use super::model::LineCut;
use super::round::Round;
use super::sync::ensure_equal_once_released;
use crate::agent::Agent;
use crate::json::items;
use crate::ledger::{Deadline, now, report, retry, set_deadline, settle, tally};
use crate::office::Office;
use crate::testbed::Testbed;

const LABELS_PER_BOX: usize = 2;
const FRIDGES_PER_BOX: usize = 3;

/// A box that runs the agent.
#[derive(Debug)]
pub struct StoreBox {
    /// The agent's API.
    pub agent: Agent,
    /// The periods in the current round during which the box's uplink was cut, as reported by the driver.
    pub cuts: Mutex<Vec<LineCut>>,
}

impl StoreBox {
    /// Creates a box that lasts as long as the process.
    pub fn new(agent: Agent) -> &'static Self {
        Box::leak(Box::new(Self { agent, cuts: Mutex::default() }))
    }
}

/// The boxes of a site, with their labels and fridges.
pub struct Store {
    office: &'static Office,
    site: String,
    boxes: Vec<&'static StoreBox>,
    labels: Vec<Label>,
    fridges: Vec<Fridge>,
    /// The newest entry of the site's list of edits after the last round.
    newest_listed: Option<Value>,
}

impl Store {
    /// Creates the definitions and the twins, and waits until each box has saved the twins, rules and filter that it
    /// needs to work offline.
    pub fn open(testbed: &'static Testbed, site: &str, boxes: Vec<&'static StoreBox>) -> &'static Mutex<Self> {
        let office = &testbed.office;
        office.must("PATCH", &format!("sites/{site}/edit-policy"), json!({"editable": ["/fan", "/price"]}));
        define_rules(office);
        define_filter(office);
        let mut labels = Vec::new();
        let mut fridges = Vec::new();
        for (index, store_box) in boxes.iter().enumerate() {
            labels
                .extend((0..LABELS_PER_BOX).map(|n| Label::add(office, site, store_box, format!("label-{index}-{n}"))));
            let fridge = |n| Fridge::add(office, site, &store_box.agent, format!("fridge-{index}-{n}"));
            fridges.extend((0..FRIDGES_PER_BOX).map(fridge));
        }
        let store = Self { office, site: site.to_owned(), boxes, labels, fridges, newest_listed: None };
        let store: &'static _ = Box::leak(Box::new(Mutex::new(store)));
        testbed.at_end(|| store.lock().check());
        testbed.after_restore(|restored| store.lock().check_restored(restored));
        store
    }

    /// Runs a round's clients for as long as `meanwhile` runs. Then waits until the cell has caught up, and checks the
    /// round.
    ///
    /// An error from `meanwhile` becomes the run's failure, and ends all waits.
    pub fn round(&mut self, meanwhile: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let office = self.office;
        let round = &Round::default();
        let change = std::thread::scope(|scope| {
            for label in &mut self.labels {
                scope.spawn(|| label.work(office, round));
            }
            for fridge in &mut self.fridges {
                scope.spawn(|| fridge.work(round));
            }
            let changer = scope.spawn(|| change_all(office, round));
            let result = meanwhile();
            if let Err(error) = &result {
                report().failure.get_or_insert(format!("{error:#}"));
                set_deadline(Deadline::At(now()));
            }
            round.end();
            result.map(|()| changer.join().expect("the bulk change has failed"))
        })?;
        self.labels.iter_mut().for_each(|label| label.writes.push(change.clone()));
        self.check();
        tally(ROUNDS, 1);
        Ok(())
    }

    fn check(&mut self) {
        for store_box in &self.boxes {
            retry("draining a box", || store_box.agent.ensure_drained());
        }
        let all = self.office.get(&format!("sites/{}/edits", self.site));
        let all = items(&all["items"]);
        let mut listed: Vec<Value> =
            all.iter().take_while(|edit| Some(*edit) != self.newest_listed.as_ref()).cloned().collect();
        listed.reverse();
        self.newest_listed = all.first().cloned();
        self.labels.iter_mut().for_each(|label| label.check(self.office, &listed));
        self.fridges.iter_mut().for_each(|fridge| fridge.check(self.office, &listed));
        for store_box in &self.boxes {
            store_box.cuts.lock().clear();
        }
    }

    fn check_restored(&mut self, restored: &Office) {
        for label in &self.labels {
            settle("box and cell converge after a restore", || {
                ensure_equal_once_released(restored, &label.store_box.agent, &label.id)
            });
        }
        self.fridges.iter_mut().for_each(|fridge| fridge.check_restored(restored));
    }
}
