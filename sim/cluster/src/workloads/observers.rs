//! An observer of the counting devices, which resumes at any node. **Reports come in commit order, and every gap is announced.**

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use twin_client::{EventFilter, Events, Notice};

use crate::ledger::{check, event};
use crate::office::{number, text};
use crate::world::World;

pub(super) fn start(world: &'static World) {
    let filter = EventFilter { prefix: Some("counter-".to_owned()), ..EventFilter::default() };
    let events = Events::lazy(&world.office.client().retrying_for(Duration::from_secs(60)), filter.route(), None);
    // The thread ends with the simulation.
    std::thread::spawn(move || {
        let mut versions = BTreeMap::new();
        for notice in events {
            match notice.expect("an event stream ends only with a permanent refusal") {
                Notice::Event(event) if event.name == "reported" => {
                    let report: Value = event.json().expect("an event is JSON");
                    let version = number(&report["version"]);
                    if let Some(last) = versions.insert(text(&report["deviceId"]).to_owned(), version) {
                        check("an observer misses nothing unannounced", version == last + 1, || {
                            format!("{report} after {last}")
                        });
                    }
                }
                Notice::Gap(_) => {
                    event("observer told of a gap");
                    versions.clear();
                }
                Notice::Event(_) | Notice::Reconnecting { .. } => {}
            }
        }
    });
}
