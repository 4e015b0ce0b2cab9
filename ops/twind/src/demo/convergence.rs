//! Follows the convergence of desired prices on the REST event stream.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use twin_client::{ApiPath, Client, EventConnection, EventFilter, Request};

use super::SITE;

/// Maximum number of pending prices that are tracked. Beyond it, the price with the lowest twin id is dropped.
const FOLLOWED_MAX: usize = 50_000;

/// Delay before a closed stream is reopened.
const LISTEN_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// The number of prices that reached each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PriceTally {
    pub(crate) set: u64,
    pub(crate) delivered: u64,
    pub(crate) applied: u64,
    pub(crate) rejected: u64,
}

#[derive(Debug)]
struct TrackedPrice {
    version: u64,
    price: Value,
    delivered: bool,
}

/// Tracks the convergence state of each price from the event stream.
#[derive(Debug, Default)]
pub(crate) struct PriceTracker {
    tally: PriceTally,
    followed: BTreeMap<String, TrackedPrice>,
}

impl PriceTracker {
    pub(crate) fn tally(&self) -> PriceTally {
        self.tally
    }

    /// Handles an event from the stream.
    pub(crate) fn event(&mut self, kind: &str, data: &Value) {
        let (Some(twin), Some(version)) = (data["deviceId"].as_str(), data["version"].as_u64()) else { return };
        match kind {
            "desired" => self.desired(twin, version, data),
            "delivered" => {
                if let Some(followed) = self.followed.get_mut(twin).filter(|f| f.version <= version && !f.delivered) {
                    followed.delivered = true;
                    self.tally.delivered += 1;
                }
            }
            "applied" if self.followed.get(twin).is_some_and(|f| f.version <= version) => self.applied(twin),
            "rejected" if data["path"] == "/price" && self.followed.get(twin).is_some_and(|f| f.version == version) => {
                let followed = self.followed.remove(twin);
                self.tally.delivered += u64::from(followed.is_some_and(|followed| !followed.delivered));
                self.tally.rejected += 1;
            }
            // A device that reports the desired value has applied it. The twin uses the same rule.
            "reported" if self.followed.get(twin).is_some_and(|f| price_in(data) == Some(&f.price)) => {
                self.applied(twin);
            }
            _ => {}
        }
    }

    fn desired(&mut self, twin: &str, version: u64, data: &Value) {
        let Some(price) = price_in(data) else { return };
        self.tally.set += 1;
        let followed = TrackedPrice { version, price: price.clone(), delivered: false };
        self.followed.insert(twin.to_owned(), followed);
        if self.followed.len() > FOLLOWED_MAX {
            self.followed.pop_first();
        }
    }

    /// The twins whose prices are pending.
    fn waiting(&self) -> Vec<String> {
        self.followed.keys().cloned().collect()
    }

    /// Updates a pending price's state from the twin's current document, since the price may have converged while the
    /// stream was closed.
    fn settle(&mut self, twin: &str, document: &Value) {
        match document["convergence"]["/price"]["state"].as_str() {
            Some("delivered") => {
                if let Some(followed) = self.followed.get_mut(twin).filter(|followed| !followed.delivered) {
                    followed.delivered = true;
                    self.tally.delivered += 1;
                }
            }
            Some(state @ ("applied" | "rejected")) => {
                let Some(followed) = self.followed.remove(twin) else { return };
                self.tally.delivered += u64::from(!followed.delivered);
                *(if state == "applied" { &mut self.tally.applied } else { &mut self.tally.rejected }) += 1;
            }
            _ => {}
        }
    }

    fn applied(&mut self, twin: &str) {
        let Some(followed) = self.followed.remove(twin) else { return };
        self.tally.applied += 1;
        // Delivery receipts are batched, so the device's report may arrive first.
        self.tally.delivered += u64::from(!followed.delivered);
    }
}

/// Returns the price that an event's operations set, if any.
fn price_in(data: &Value) -> Option<&Value> {
    let set = |op: &&Value| op["op"] == "set" && op["path"] == "/price";
    data["ops"].as_array()?.iter().rev().find(set).map(|op| &op["value"])
}

/// Starts a thread that feeds the event stream to the returned tracker, until the tracker is dropped. If a node's
/// failure closes the stream, the thread reopens it on another node and looks up the pending prices. Prices that were
/// set while the stream was closed are not counted.
pub(crate) fn listen(rest: &Client) -> anyhow::Result<Arc<Mutex<PriceTracker>>> {
    let open = |rest: &Client| EventConnection::open(rest, EventFilter::site(SITE).route(), None);
    let mut stream = open(rest)?;
    let shared = Arc::new(Mutex::new(PriceTracker::default()));
    let heard = Arc::downgrade(&shared);
    let rest = rest.clone();

    std::thread::Builder::new().name("demo-events".into()).spawn(move || {
        loop {
            hear(&mut stream, &heard);
            loop {
                if heard.strong_count() == 0 {
                    return;
                }
                std::thread::sleep(LISTEN_AGAIN_AFTER);
                if let Ok(again) = open(&rest)
                    && look_up(&rest, &heard).is_ok()
                {
                    stream = again;
                    break;
                }
            }
        }
    })?;
    Ok(shared)
}

/// Reads the current state of the pending prices.
fn look_up(rest: &Client, heard: &Weak<Mutex<PriceTracker>>) -> anyhow::Result<()> {
    let Some(convergence) = heard.upgrade() else { return Ok(()) };
    let waiting = convergence.lock().waiting();
    for twin in waiting {
        let answer = rest.exchange(&Request::get(ApiPath::new("twins").segment(&twin)?))?;
        if answer.status != 404 {
            let document = answer.success()?.json()?;
            convergence.lock().settle(&twin, &document);
        }
    }
    Ok(())
}

/// Feeds events to the tracker until the stream ends or reports that it lagged.
fn hear(stream: &mut EventConnection, heard: &Weak<Mutex<PriceTracker>>) {
    while let Ok(event) = stream.next_event() {
        let Some(heard) = heard.upgrade() else { return };
        // Skip parsing reports without a price: most events are measurements, which are not tracked.
        if (event.name != "reported" || event.data.contains("/price"))
            && let Ok(data) = event.json()
        {
            heard.lock().event(&event.name, &data);
            if event.name == "lagged" {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn after(events: &[(&str, Value)]) -> PriceTracker {
        let mut convergence = PriceTracker::default();
        for (kind, data) in events {
            let mut data = data.clone();
            data["deviceId"] = json!("label-1");
            convergence.event(kind, &data);
        }
        convergence
    }

    fn set(version: u64, price: f64) -> (&'static str, Value) {
        ("desired", json!({"version": version, "ops": [{"op": "set", "path": "/price", "value": price}]}))
    }

    #[test]
    fn a_report_or_an_ack_marks_a_price_as_applied() {
        let shows = json!({"version": 9, "ops": [{"op": "set", "path": "/price", "value": 1.5}]});
        for last in [("reported", shows), ("applied", json!({"version": 2}))] {
            let tracker = after(&[set(2, 1.5), ("delivered", json!({"version": 2})), last]);
            assert_eq!(tracker.tally(), PriceTally { set: 1, delivered: 1, applied: 1, ..PriceTally::default() });
            assert!(tracker.waiting().is_empty());
        }
    }

    #[test]
    fn confirming_an_older_price_does_not_apply_a_newer_price() {
        let shows_old = json!({"version": 9, "ops": [{"op": "set", "path": "/price", "value": 1.5}]});
        let tracker = after(&[set(2, 1.5), set(3, 2.5), ("applied", json!({"version": 2})), ("reported", shows_old)]);
        assert_eq!((tracker.tally.set, tracker.tally.applied, tracker.waiting().len()), (2, 0, 1));
    }

    #[test]
    fn pending_prices_are_settled_from_the_twin_document() {
        for (state, on_their_way, applied, rejected) in
            [("pending", 1, 0, 0), ("delivered", 1, 0, 0), ("applied", 0, 1, 0), ("rejected", 0, 0, 1)]
        {
            let mut convergence = PriceTracker::default();
            let (kind, mut data) = set(2, 1.5);
            data["deviceId"] = json!("label-1");
            convergence.event(kind, &data);
            assert_eq!(convergence.waiting(), ["label-1"]);
            convergence.settle("label-1", &json!({"convergence": {"/price": {"state": state, "version": 2}}}));
            let tally = convergence.tally();
            assert_eq!((convergence.waiting().len(), tally.applied, tally.rejected), (on_their_way, applied, rejected));
            assert_eq!(tally.delivered, u64::from(state != "pending"), "{state}");
        }
    }

    #[test]
    fn a_rejected_price_is_no_longer_pending() {
        let rejected = ("rejected", json!({"version": 2, "path": "/price", "reason": "a price below zero"}));
        let tracker = after(&[set(2, -1.0), ("delivered", json!({"version": 2})), rejected]);
        assert_eq!((tracker.tally.rejected, tracker.waiting().len(), tracker.tally.delivered), (1, 0, 1));
    }
}
