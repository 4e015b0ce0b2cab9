//! Rules, alarms, reminders, filters, series and sinks, from a gateway to a receiver.

mod actors;
mod behaviours;
mod brokers;
mod calls;
mod cells;
mod dead_bus;
mod definitions;
mod delivery;
mod outages;
pub mod series;
mod servers;
mod sinks;
mod twins;

use std::net::SocketAddr;

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::Gateway;
use twin_node::{NodeOptions, RunnerCommand};
use twin_wires::receiver::Receiver;

use crate::gateway::LiveSite;
use crate::polling::until;
use crate::temp_node::TempNode;

pub fn warm_rule() -> Value {
    json!({
        "when": "properties.reported.temperature > 8", "until": "properties.reported.temperature < 6",
        "desired": {"fan": true}, "otherwise": {"fan": false}, "alarm": {"severity": "critical"},
    })
}

pub fn allowing(addr: SocketAddr, options: NodeOptions) -> NodeOptions {
    NodeOptions { sink_hosts: vec![addr.to_string().parse().unwrap()], runner: RunnerCommand::on_thread(), ..options }
}

/// Opens a store with the rule `warm`, on a node whose sinks may connect to `addr`.
async fn store_sending_to(addr: SocketAddr) -> LiveSite {
    let store = LiveSite::open_in(TempNode::start_with(|options| allowing(addr, options)).await);
    store.client.put("rules/warm", warm_rule()).expect(201);
    store
}

fn webhook(receiver: &Receiver) -> Value {
    json!({"format": "webhook", "url": format!("http://{}/hook/s3cret", receiver.addr), "send": ["alarm", "event", "reminder"]})
}

pub async fn report(gateway: &Gateway, twin: &str, temperature: f64) {
    let receipt = gateway.report(&TwinId::new(twin).unwrap(), &json!({ "temperature": temperature })).await.unwrap();
    receipt.acked().await.unwrap();
}

/// Waits for at least `count` distinct messages, and returns the first delivery of each.
#[track_caller]
fn messages(receiver: &Receiver, count: usize) -> Vec<Value> {
    let distinct = || {
        let mut ids = std::collections::BTreeSet::new();
        let all = receiver.received().into_iter().map(|request| serde_json::from_str::<Value>(&request.body).unwrap());
        all.filter(|message| ids.insert(message["id"].to_string())).collect::<Vec<_>>()
    };
    until(distinct, |messages| messages.len() >= count)
}

/// Summarizes a message as its device, type, name and change.
fn summary(message: &Value) -> String {
    let words = [&message["deviceId"], &message["type"], &message["data"]["name"], &message["data"]["change"]];
    words.into_iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
}
