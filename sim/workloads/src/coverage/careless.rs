//! The careless operator, who makes plausible writes through every entrance, and never consents to a loss.
//!
//! The operator's chillers are selected by a tag, and rely on their own limit of 8 °C. Where the nodes check no write,
//! the operator makes only the mistakes that a twin's mark must catch: those that remove a limit altogether.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;
use rand::random;
use serde_json::{Value, json};
use twin_client::{ApiPath, Method, Request};

use super::Chain;
use super::chiller::{Chiller, Probe};
use crate::ledger::{check, note, tally};
use crate::office::is_transient;
use crate::testbed::pick;

const TEMPLATE: &str = "templates/chiller-own";

/// A method, a path and a body.
type Write = (&'static str, String, Value);

/// What the operator has seen and done.
#[derive(Default)]
pub(super) struct Outcomes {
    /// The start of each chiller's record.
    first_points: Mutex<BTreeMap<String, String>>,
    /// A node accepts the deletion of a policy that already reaches nobody. Only the heartbeat is then left.
    pub(super) may_have_cut_a_route: AtomicBool,
}

fn mistyped_id(chiller: &Chiller) -> String {
    format!("x-{}", chiller.id())
}

impl Chain {
    /// Returns the operator's template, with the members of `mistake` replacing its own.
    fn own_template(&self, mistake: &Value) -> Value {
        let max = if self.options.has_loss_checks { 15 } else { 8 };
        let celsius = json!({"unit": "°C", "max": max, "maxTag": "limit", "watch": {"for": "1s"}});
        let mut body =
            json!({"id": "chiller-o*", "where": "tags.kind = 'chiller'", "properties": {"celsius": celsius}});
        for (name, value) in mistake.as_object().into_iter().flatten() {
            body[name] = value.clone();
        }
        body
    }

    /// The writes that take a chiller's limit away.
    fn removing_writes(&self, chiller: &Chiller) -> Vec<Write> {
        let (id, tags) = (chiller.id(), json!({"kind": "chiler"}));
        let twin = |rest: &str| format!("twins/{id}{rest}");
        let change =
            json!({"id": format!("careless-{}", random::<u32>()), "where": format!("deviceId = '{id}'"), "tags": tags});
        let unwatched = json!({"celsius": {"unit": "°C", "max": 8, "watch": false}});

        vec![
            ("PUT", twin(""), json!({"site": chiller.site, "desired": {"mode": "eco"}})),
            ("PATCH", twin("/tags"), tags.clone()),
            ("DELETE", twin("/tags/kind"), Value::Null),
            ("POST", "twins:transact".into(), json!({"twins": {&id: {"tags": tags}}})),
            ("POST", "twins:batchUpdate".into(), json!({"id": id, "tags": tags})),
            ("POST", "imports".into(), json!({"id": id, "site": chiller.site, "tags": {"limit": 8}})),
            ("POST", "changes".into(), change),
            ("POST", twin("/replace"), json!({"by": mistyped_id(chiller), "force": true})),
            ("PUT", TEMPLATE.into(), self.own_template(&json!({"id": "chiler-o*"}))),
            ("PUT", TEMPLATE.into(), self.own_template(&json!({ "properties": unwatched }))),
            ("DELETE", TEMPLATE.into(), Value::Null),
        ]
    }

    /// The writes that loosen a chiller's limit, cut its route to a person, or delete its record.
    fn other_writes(&self, chiller: &Chiller) -> Vec<Write> {
        let tags = |patch: Value| ("PATCH", format!("twins/{}/tags", chiller.id()), patch);
        let other_tag = json!({"celsius": {"unit": "°C", "max": 15, "maxTag": "limt", "watch": {"for": "1s"}}});
        let series = json!({"where": "STARTSWITH(deviceId, 'chiler-')", "path": "properties.reported.celsius", "step": "10s", "keep": "1h"});

        let mut writes = vec![
            tags(json!({"limit": null, "limt": 8})),
            tags(json!({"limit": 80})),
            ("PUT", TEMPLATE.into(), self.own_template(&json!({ "properties": other_tag }))),
            ("DELETE", "policies/thaw".into(), Value::Null),
        ];
        if self.careless.first_points.lock().contains_key(&chiller.name) {
            writes.push(("PUT", "series/celsius".into(), series));
            writes.push(("DELETE", "series/celsius".into(), Value::Null));
            writes.push(("DELETE", format!("sites/{}?cascade=true", chiller.site), Value::Null));
        }
        writes
    }

    /// Makes one careless write, and checks the fourth law.
    pub(super) fn write_carelessly(&self) {
        let chiller = pick(&self.chillers.iter().filter(|chiller| chiller.has_own_limit()).collect::<Vec<_>>());
        let mut writes = self.removing_writes(chiller);
        if self.options.has_loss_checks {
            writes.extend(self.other_writes(chiller));
        }

        let (method, path, body) = pick(&writes);
        if path.ends_with("/replace") && !self.options.has_loss_checks {
            *chiller.probe.lock() = Probe::Dead;
        }
        let request = Request::new(Method::from_bytes(method.as_bytes()).expect("a method"), ApiPath::new(&path));
        let request = match &*path {
            _ if body.is_null() => request,
            "imports" | "twins:batchUpdate" => request.body("application/x-ndjson", format!("{body}\n")),
            _ => request.json(&body),
        };

        let office = self.office.lock().clone();
        let result = office.send(&request);
        let is_refused = result.as_ref().is_err_and(|error| !is_transient(error));
        note(format_args!("careless {method} {path} {body}: {:?}", result.map(|response| response.status)));
        tally(if is_refused { "careless writes refused at once" } else { "other careless writes" }, 1);
        self.careless.may_have_cut_a_route.fetch_or(path.starts_with("policies") && !is_refused, Relaxed);

        // A clock that jumps ahead expires readings.
        if self.options.has_loss_checks && !self.options.has_clock_jumps {
            self.check_record(chiller);
        }
    }

    fn check_record(&self, chiller: &Chiller) {
        let read = self.office().attempt("GET", &format!("twins/{}/series/celsius", chiller.id()), Value::Null);
        if read.as_ref().is_err_and(is_transient) {
            return;
        }

        let first = read.as_ref().ok().and_then(|series| series["points"][0][0].as_str());
        let mut known = self.careless.first_points.lock();
        let is_whole = known.get(&chiller.name).is_none_or(|known| first.is_some_and(|first| first <= known.as_str()));
        check("no record shrinks", is_whole, || format!("{} has {read:?}", chiller.id()));
        known.extend(first.map(|first| (chiller.name.clone(), first.to_owned())));
    }

    pub(super) fn repair_carelessness(&self) {
        let office = self.office();
        office.put(TEMPLATE, self.own_template(&json!({})));
        for chiller in self.chillers.iter().filter(|chiller| chiller.has_own_limit()) {
            drop(office.call("DELETE", &format!("twins/{}", mistyped_id(chiller)), Value::Null));
        }
    }
}
