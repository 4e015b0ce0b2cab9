//! Shelf labels whose prices only rise: one behind an agent, and one that connects by MQTT. Two laws hold, even after
//! the cluster has lost its latest writes: **no label returns to an older price unasked, and none is called `applied`
//! while it shows another price.**

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::agent::Agent;
use crate::json::text;
use crate::ledger::{check, event, retry, settle};
use crate::mqtt::Brokers;
use crate::office::Office;
use crate::testbed::{Testbed, pick};

const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
/// The MQTT label reconnects after this long without a message, since it sends no pings.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Label {
    id: &'static str,
    /// The price on the display; 0 before the first.
    shown: AtomicU64,
    /// Whether the operator has asked for an older price.
    may_fall: AtomicBool,
    /// Whether the laws are suspended, because the node cannot know what the label shows.
    is_exempt: AtomicBool,
}

impl Label {
    fn show(&self, desired: &Value) {
        let Some(price) = desired["price"].as_u64() else { return };
        let before = self.shown.swap(price, Relaxed);
        let is_allowed = price >= before || self.may_fall.load(Relaxed) || self.is_exempt.load(Relaxed);
        check("no label returns to an older price", is_allowed, || format!("{}: {before}, then {price}", self.id));
    }

    /// Reads the twin, and checks that an applied price was on the display during the read.
    fn read(&self, office: &Office) -> anyhow::Result<Value> {
        let is_exempt = self.is_exempt.load(Relaxed);
        let before = self.shown.load(Relaxed);
        let twin = office.attempt("GET", &format!("twins/{}", self.id), Value::Null)?;
        let after = self.shown.load(Relaxed);

        let price = twin["properties"]["desired"]["price"].as_u64().unwrap_or_default();
        let is_shown = (before.min(after)..=before.max(after)).contains(&price);
        let is_true = !is_applied(&twin) || is_shown || is_exempt || self.is_exempt.load(Relaxed);
        check("an applied price is shown", is_true, || format!("{} shows {after}: {twin}", self.id));
        Ok(twin)
    }

    /// Writes desired properties, conditionally, so that a delayed request cannot undo a later one.
    fn write(&self, office: &Office, method: &str, desired: &Value) -> anyhow::Result<()> {
        let twin = self.read(office)?;
        let body =
            json!({"incarnation": twin["incarnation"], "etag": twin["etag"], "properties": {"desired": desired}});
        let written = office.attempt(method, &format!("twins/{}", self.id), body)?;
        check("a price leaves the tags alone", written["tags"]["sku"] == "4711", || written.to_string());
        Ok(())
    }

    fn await_twins_price(&self, office: &Office) {
        settle("a label shows its twin's price", || {
            let twin = self.read(office)?;
            ensure!(is_applied(&twin) && twin["properties"]["desired"]["price"] == self.shown.load(Relaxed), "{twin}");
            Ok(())
        });
    }
}

fn is_applied(twin: &Value) -> bool {
    twin["convergence"]["/price"]["state"] == "applied"
}

/// The two labels, and their back office.
pub struct Shelf {
    boxed: Label,
    direct: Label,
    price: AtomicU64,
    /// The office of the cluster whose twins are being read.
    office: Mutex<Option<Office>>,
}

impl Shelf {
    /// Creates the labels in the agent's site, and starts them and a reader of their twins.
    pub fn start(office: &Office, site: &str, agent: Agent, brokers: Brokers) -> &'static Self {
        let shelf: &'static Self = Box::leak(Box::new(Self {
            boxed: Label { id: "priced-boxed", ..Label::default() },
            direct: Label { id: "priced-direct", ..Label::default() },
            price: 100.into(),
            office: Some(office.clone()).into(),
        }));
        for label in shelf.labels() {
            let twin = json!({"site": site, "tags": {"sku": "4711"}, "desired": {"price": 100}});
            office.put(&format!("twins/{}", label.id), twin);
        }

        let registered = office.must("POST", &format!("sites/{site}/mqtt-devices"), json!({"id": shelf.direct.id}));
        std::thread::spawn(move || repeat(|| shelf.refresh_boxed(&agent)));
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.expect("cannot start a runtime");
            repeat(|| runtime.block_on(shelf.serve_direct(&brokers, text(&registered["key"]))));
        });
        std::thread::spawn(move || {
            repeat(|| pick(&shelf.labels()).read(&shelf.office().context("no office")?).map(drop));
        });
        shelf
    }

    /// Raises the prices until the load ends, and checks the labels then and after a restore.
    pub fn run_office(&'static self, testbed: &'static Testbed) {
        let office = &testbed.office;
        testbed.repeat(500, || {
            let desired = json!({"price": self.price.fetch_add(1, Relaxed) + 1});
            drop(pick(&self.labels()).write(office, pick(&["PATCH", "PUT"]), &desired));
        });
        testbed.at_end(|| self.labels().iter().for_each(|label| label.await_twins_price(office)));
        testbed.after_restore(|restored| self.check_holds(restored));
    }

    /// Gives both labels a new price, and waits until they show it.
    pub fn raise_prices(&self) {
        let office = self.office().expect("the cluster has not been set back");
        let desired = json!({"price": self.price.fetch_add(1, Relaxed) + 1});
        for label in self.labels() {
            retry("writing a price", || label.write(&office, "PATCH", &desired));
            label.await_twins_price(&office);
        }
    }

    /// Suspends the laws before a disk is rolled back. The node notices that only once a gateway attaches, and never
    /// for a direct device.
    pub fn expect_rollback(&self) {
        self.direct.is_exempt.store(true, Relaxed);
        *self.office.lock() = None;
    }

    /// Checks a cluster that has lost the latest prices. The labels keep their prices until the operator sends a price
    /// or releases them.
    pub fn check_holds(&self, office: &Office) {
        let labels = || self.labels().into_iter().filter(|label| !label.is_exempt.load(Relaxed));
        for label in labels() {
            settle("a label reconnects", || {
                let twin = office.attempt("GET", &format!("twins/{}", label.id), Value::Null)?;
                ensure!(twin["connectionState"] == "Connected", "{twin}");
                Ok(())
            });
        }
        *self.office.lock() = Some(office.clone());

        for label in labels() {
            retry("writing another property", || label.write(office, "PATCH", &json!({"font": 2})));
            sleep(Duration::from_secs(2));
            let price = retry("reading a label", || label.read(office))["properties"]["desired"]["price"].clone();
            if price != label.shown.load(Relaxed) {
                event("label held");
            }

            label.may_fall.store(true, Relaxed);
            match pick(&[None, Some(price), Some(json!(self.price.load(Relaxed) + 1))]) {
                Some(price) => retry("sending a price", || label.write(office, "PATCH", &json!({ "price": price }))),
                None => drop(office.must("POST", &format!("twins/{}/release", label.id), Value::Null)),
            }
            label.await_twins_price(office);
        }
    }

    fn labels(&self) -> [&Label; 2] {
        [&self.boxed, &self.direct]
    }

    fn office(&self) -> Option<Office> {
        self.office.lock().clone()
    }

    /// Shows the agent's price, and acknowledges its revision.
    fn refresh_boxed(&self, agent: &Agent) -> anyhow::Result<()> {
        let id = self.boxed.id;
        agent.serve(id)?;
        let mut confirmed = Value::Null;
        loop {
            let twin = agent.twin(id)?;
            self.boxed.show(&twin["desired"]);
            if twin["revision"] != confirmed && twin["revision"] != 0 {
                confirmed = twin["revision"].clone();
                agent.call(&format!("POST /v1/twins/{id}/applied"), Some(&json!({ "revision": confirmed })))?;
            }
            sleep(REFRESH_INTERVAL);
        }
    }

    /// Shows and reports each price that arrives, until the connection fails.
    async fn serve_direct(&self, brokers: &Brokers, key: &str) -> anyhow::Result<()> {
        let id = self.direct.id;
        let mut client = brokers.connect(id, key).await?;
        client.subscribe(&[format!("twins/{id}/desired")], &[])?;
        loop {
            let messages = timeout(IDLE_TIMEOUT, client.receive()).await??;
            for message in &messages {
                let desired: Value = serde_json::from_slice(message.payload.as_ref().context("no payload")?)?;
                self.direct.show(&desired);
                if desired["price"].is_u64() {
                    let report = json!({"price": desired["price"]}).to_string();
                    client.publish(&format!("twins/{id}/reported"), report.into())?;
                }
            }
            client.acknowledge(&messages)?;
        }
    }
}

/// Repeats `step` until the process ends, whether or not it fails.
fn repeat(mut step: impl FnMut() -> anyhow::Result<()>) {
    loop {
        drop(step());
        sleep(REFRESH_INTERVAL);
    }
}
