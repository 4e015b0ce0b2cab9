//! A twin whose price both the store and the cluster write.

use anyhow::{bail, ensure};
use serde_json::{Value, json};

use super::model::{BoxEdit, ClusterWrite, JudgedEdit, LOWEST_PRICE, LabelRound, Violation, WriteResult, check_laws};
use super::round::{Round, any_price, valid_price};
use super::site::StoreBox;
use super::sync::{await_equal, new_history};
use super::{ACCEPTED, CONFLICTS, EQUAL_TWINS, FILTERED, WRITES};
use crate::changes::{await_rest, begin};
use crate::json::items;
use crate::ledger::{now, retry, tally};
use crate::office::{Office, is_transient};

const SELECTION: &str = "tags.kind = 'label'";
/// Maximum number of edits of a label per round. A label's edits and writes must fit in its history of 32 entries, and
/// the edits of all labels must fit in the site's list of 256 edits.
const EDITS_MAX: usize = 16;
const WRITES_MAX: usize = 6;
const EDIT_PAUSE_MS_MAX: u64 = 800;
/// Maximum pause between two cluster writes. With more frequent writes, nearly every edit would conflict.
const WRITE_PAUSE_MS_MAX: u64 = 8000;
/// Maximum delay from the start of a round to its bulk change.
const CHANGE_DELAY_MS_MAX: u64 = 4000;

pub(super) struct Label {
    pub(super) id: String,
    pub(super) store_box: &'static StoreBox,
    /// The edits of the current round.
    edits: Vec<BoxEdit>,
    /// The cluster writes of the current round, and earlier writes that may still take effect.
    pub(super) writes: Vec<ClusterWrite>,
    /// The price and the twin's version after the last round.
    price: i64,
    version: u64,
}

pub(super) fn define_filter(office: &Office) {
    let filter = json!({
        "where": SELECTION, "desired": {"properties": {"price": {"type": "number", "minimum": 0}}},
        "require": "properties.desired.price >= tags.lowestPrice",
    });
    office.put("filters/price", filter);
}

/// Sets the price of all labels with a bulk change, and waits until the change has completed.
pub(super) fn change_all(office: &Office, round: &Round) -> ClusterWrite {
    round.pause(CHANGE_DELAY_MS_MAX);
    let price = valid_price();
    let id = format!("labels-{price}");
    let sent = now();
    begin(office, json!({"id": id, "where": SELECTION, "desired": {"price": price}, "settle": "PT0S"}));
    let change = await_rest(office, &id);
    assert!(change["state"] == "completed", "a change without a rule has paused: {change}");
    ClusterWrite { price, during: sent..now(), result: WriteResult::Bulk }
}

impl Label {
    /// Creates the twin, and waits until the box has saved the twin and its filter to disk.
    pub(super) fn add(office: &Office, site: &str, store_box: &'static StoreBox, id: String) -> Self {
        let tags = json!({"kind": "label", "lowestPrice": LOWEST_PRICE});
        office.put(&format!("twins/{id}"), json!({"site": site, "tags": tags, "desired": {"price": LOWEST_PRICE}}));
        let agent = &store_box.agent;
        retry("serving a label", || {
            agent.serve(&id)?;
            // Check that the box has the twin before probing the filter. An edit that the box does not filter would
            // reach the cell, and appear in the site's list of edits.
            ensure!(agent.twin(&id)?["desired"]["price"] == LOWEST_PRICE, "the box has no twin yet");
            let response = agent.send(&format!("PATCH /v1/twins/{id}/desired"), Some(&json!({"price": -1})), None)?;
            ensure!(response.status == 422, "{}", response.text());
            agent.serve(&id)
        });
        Self { id, store_box, edits: Vec::new(), writes: Vec::new(), price: LOWEST_PRICE, version: 1 }
    }

    /// Edits the price on the box, and writes it in the cluster, until the round is over.
    pub(super) fn work(&mut self, office: &Office, round: &Round) {
        let Self { id, store_box, edits, writes, .. } = self;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while edits.len() < EDITS_MAX && round.pause(EDIT_PAUSE_MS_MAX) {
                    edits.push(edit(store_box, id));
                }
            });
            writes.extend((0..WRITES_MAX).map_while(|_| round.pause(WRITE_PAUSE_MS_MAX).then(|| write(office, id))));
        });
    }

    /// Checks the round against the reference model. `listed` holds this round's entries in the site's list of edits,
    /// oldest first.
    pub(super) fn check(&mut self, office: &Office, listed: &[Value]) {
        let id = self.id.as_str();
        let price = |value: &Value| value.as_i64().expect("a price is a number");
        let (local, _) = await_equal(office, &self.store_box.agent, id);
        let mut prices = vec![self.price];
        let history = new_history(office, id, &mut self.version);
        prices.extend(history.iter().map(|entry| price(&entry["desired"]["patch"]["price"])));
        let mut violations = Vec::new();
        let mut judged = Vec::new();
        for edit in listed.iter().filter(|edit| edit["deviceId"] == id) {
            let change = &edit["changes"][0];
            let to = price(&change["to"]);
            let reason = edit["reason"].as_str().map(str::to_owned);
            judged.push(JudgedEdit { from: price(&change["from"]), to, found: price(&change["cluster"]), reason });
            // The box keeps only the twin's last eight settled edits, so it may no longer have this edit.
            let on_box = items(&local["edits"]).iter().find(|own| own["changes"][0]["to"] == to);
            if let Some(own) = on_box.filter(|own| own["state"] != edit["state"] || own["reason"] != edit["reason"]) {
                violations.push((Violation::WrongOutcome, format!("the box has {own}, and the cell {edit}")));
            }
        }
        // Only a write of unknown outcome may have taken effect since the twin was read.
        let is_unknown =
            |price: &i64| self.writes.iter().any(|write| write.price == *price && write.result == WriteResult::Unknown);
        let shown = price(&local["desired"]["price"]);
        if prices.iter().rev().find(|price| **price == shown || !is_unknown(price)) != Some(&shown) {
            violations.push((Violation::WrongOutcome, format!("the price {shown} is not the history's last")));
        }
        let cuts = self.store_box.cuts.lock();
        let round =
            LabelRound { edits: &self.edits, writes: &self.writes, cuts: &cuts, prices: &prices, judged: &judged };
        violations.extend(round.violations());
        check_laws(id, &violations, || format!("{round:?}"));

        let with_reason = |reason| judged.iter().filter(|edit| edit.reason.as_deref() == reason).count() as u64;
        tally(ACCEPTED, with_reason(None));
        tally(CONFLICTS, with_reason(Some("conflict")));
        tally(
            FILTERED,
            with_reason(Some("refused")) + self.edits.iter().filter(|edit| edit.status == 422).count() as u64,
        );
        tally(WRITES, self.writes.iter().filter(|write| write.result == WriteResult::Committed).count() as u64);
        tally(EQUAL_TWINS, 1);
        self.price = prices[prices.len() - 1];
        self.edits.clear();
        self.writes.retain(|write| write.result == WriteResult::Unknown && !prices.contains(&write.price));
    }
}

/// Edits a price on the box, retrying with the same idempotency key until the box accepts or refuses the edit.
fn edit(store_box: &StoreBox, id: &str) -> BoxEdit {
    let price = any_price();
    let request = format!("PATCH /v1/twins/{id}/desired");
    let sent = now();
    let status = retry("editing a label", || {
        let response =
            store_box.agent.send(&request, Some(&json!({ "price": price })), Some(&format!("price{price}")))?;
        match (response.status, serde_json::from_slice::<Value>(&response.body)?["code"].as_str()) {
            (200 | 202, _) | (409, Some("overruled")) | (422, Some("filter")) => Ok(response.status),
            (status, _) => bail!("{status} {}", response.text()),
        }
    });
    BoxEdit { price, during: sent..now(), status }
}

/// Writes a price through any node. No write is retried, since it might then take effect twice.
fn write(office: &Office, id: &str) -> ClusterWrite {
    let price = any_price();
    let sent = now();
    let result = match office.attempt("PATCH", &format!("twins/{id}"), json!({"desired": {"price": price}})) {
        Ok(_) => WriteResult::Committed,
        Err(error) if error.may_have_taken_effect() => WriteResult::Unknown,
        Err(error) if is_transient(&error) || (error.is("filter") && price < LOWEST_PRICE) => WriteResult::Refused,
        Err(error) => panic!("writing {price} to {id} was refused: {error:?}"),
    };
    ClusterWrite { price, during: sent..now(), result }
}
