//! Model-based test of a box and its cell, under seeded kills, lost responses, delayed requests and writes from both
//! sides.

use twin_automation::store::{Edit, EditId, Outcome, Verdict};
use twin_core::value::Value;

use crate::fridge::{Fridge, json};
use crate::store_box::StoreBox;
use crate::store_rules::warm;

/// The reference model: the price that the cell must have, and the edits that it has judged.
struct Model {
    price: Value,
    is_rule_active: bool,
    judged: Vec<Edit>,
}

impl Model {
    fn submit(&mut self, store: &mut StoreBox, edit: &Edit) -> Verdict {
        let version = store.cell.twin.desired().unwrap().version();
        let (verdict, is_new) = store.submit(edit.clone());
        assert_eq!(is_new, self.judged.iter().all(|old| old.id != edit.id), "an edit is judged once");
        if !is_new {
            assert_eq!(verdict.version, version, "a duplicate changes nothing");
            return verdict;
        }
        self.judged.push(edit.clone());
        if let Some(firing) = edit.firing() {
            assert_ne!(firing.is_active, self.is_rule_active, "a rule never fires twice");
            assert_eq!(verdict.outcome, Outcome::Accepted);
            self.is_rule_active = firing.is_active;
        } else {
            let is_accepted = edit.changes[0].from == self.price;
            assert_eq!(verdict.outcome == Outcome::Accepted, is_accepted);
            if is_accepted {
                self.price.clone_from(&edit.changes[0].to);
            }
        }
        verdict
    }
}

fn run(seed: u64) -> usize {
    let mut state = seed;
    let mut below = |bound: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % bound
    };
    let mut store = StoreBox::new(Fridge::with_rule(&warm("PT0S")));
    let mut model = Model { price: json("1.99"), is_rule_active: false, judged: Vec::new() };
    // `promised`: the edits whose authors got a response. `unsaved`: the edits that killing the box may lose.
    let (mut promised, mut unsaved): (Vec<EditId>, Vec<EditId>) = (Vec::new(), Vec::new());
    // Each price is written only once, so a price that reappears on the device reveals a flicker.
    for price in 100..250 {
        let patch = format!(r#"{{"price": {price}}}"#);
        match below(12) {
            0 | 1 => unsaved.push(store.queue(&patch, None, None).unwrap()),
            2 => {
                store.cell.patch("{}", &patch).unwrap();
                model.price = json(&price.to_string());
            }
            3 => store.pull(),
            4 => {
                store.kill();
                unsaved.clear();
            }
            5 => {
                store.wait(600);
                store.hear(if below(2) == 0 { 9 } else { 4 });
            }
            6 => {
                if let Some(late) = model.judged.iter().rev().nth(below(2) as usize).cloned() {
                    model.submit(&mut store, &late);
                }
            }
            7 | 8 => {
                store.save();
                promised.append(&mut unsaved);
            }
            _ => {
                if let Some(edit) = store.twin.queue.next().cloned() {
                    let verdict = model.submit(&mut store, &edit);
                    if below(4) > 0 {
                        store.twin.queue.judge(edit.id, verdict);
                    }
                }
            }
        }
        assert_eq!(json(&store.cell.desired()).as_object().unwrap()["price"], model.price, "seed {seed}");
    }
    store.save();
    while let Some(edit) = store.twin.queue.next().cloned() {
        let verdict = model.submit(&mut store, &edit);
        store.twin.queue.judge(edit.id, verdict);
        store.save();
    }
    store.pull();
    assert_eq!((store.shown(), store.twin.queue.pending()), (store.cell.desired(), 0), "seed {seed}");
    assert_eq!(store.shown().contains(r#""fan":true"#), model.is_rule_active, "seed {seed}");
    assert!(promised.iter().all(|id| model.judged.iter().any(|edit| edit.id == *id)), "seed {seed} has lost an edit");
    let mut prices = store.prices.clone();
    prices.sort();
    prices.dedup();
    assert_eq!(prices.len(), store.prices.len(), "seed {seed} flickers: {:?}", store.prices);
    store.cell.edits.iter().filter(|record| record.outcome != Outcome::Accepted).count()
}

#[test]
fn each_edit_takes_effect_once_as_the_model_says_and_no_price_flickers() {
    let overruled: usize = (0..60).map(run).sum();
    assert!(overruled > 60, "the seeds reach conflicts");
}
