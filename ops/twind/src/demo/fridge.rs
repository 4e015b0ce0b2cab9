//! The demo's watch, rule and behaviours: a fridge gets warm, its fan starts, the store's twin counts it, and its alarm clears.

use std::fmt;
use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;
use twin_client::{AlarmFilter, ApiPath, Client, DefinitionKind, Method, Request};

use super::SITE;

const STORE: &str = "store";
const FRIDGE_CODE: &str = "function turn({ reported, state }) {
  const warm = reported.temperature > 8;
  if (warm !== state) return { state: warm, send: [{ to: 'store', name: 'warm', payload: warm }] };
}";
const STORE_CODE: &str = include_str!("../../../../docs/behaviours/store.js");
const FRIDGE: &str = "fridge-0001";
const POLL: Duration = Duration::from_millis(500);

/// The fridge, as its twin has it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FridgeState {
    pub(crate) celsius: f64,
    pub(crate) is_fan_on: bool,
    pub(crate) has_alarm: bool,
    /// The number of warm fridges, as the store's twin counts them.
    pub(crate) warm_in_store: usize,
}

impl fmt::Display for FridgeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fan = if self.is_fan_on { "on" } else { "off" };
        let alarm = if self.has_alarm { "open" } else { "none" };
        write!(f, "fridge={:.1} fan={fan} alarm={alarm} warm-in-store={}", self.celsius, self.warm_in_store)
    }
}

/// Puts the templates with their watches, and the fan's rule, unless an earlier run has. Blocks.
pub(crate) fn define(rest: &Client) -> anyhow::Result<()> {
    if rest.definition(DefinitionKind::Template, "fridge")?.is_some() {
        return Ok(());
    }

    // The folder of an earlier release may have been reused.
    rest.send(&Request::new(Method::POST, ApiPath::new("coverage").segment("enable")?).repeatable())?;

    let templates: serde_json::Value = serde_json::from_str(include_str!("definitions.json"))?;
    let temperature = "properties.reported.temperature";
    let fan = json!({
        "where": format!("deviceId = '{FRIDGE}'"), "when": format!("{temperature} > 8"), "for": "PT2S",
        "until": format!("{temperature} < 5"), "desired": {"fan": true}, "otherwise": {"fan": false},
    });

    // The demo runs for minutes, so its charts need shorter steps than a watch's, and its main fridge a shorter delay.
    let series =
        json!({"where": "tags.kind = 'fridge'", "path": temperature, "step": "PT1M", "keep": "P40D", "decimals": 1});
    let mut quick = templates["fridge"]["properties"].clone();
    quick["temperature"]["watch"]["for"] = "PT2S".into();

    for (kind, name, body) in [
        (DefinitionKind::Series, "temperature", series),
        (DefinitionKind::Rule, "fan", fan),
        (DefinitionKind::Template, "label", templates["label"].clone()),
        (DefinitionKind::Template, "door-fridge", json!({"id": FRIDGE, "properties": quick})),
        (DefinitionKind::Template, "fridge", templates["fridge"].clone()),
    ] {
        rest.put_definition(kind, name, &body)?;
    }
    Ok(())
}

/// Creates the store's twin and the behaviours, unless an earlier run has. The site must exist. Blocks.
pub(crate) fn define_behaviours(rest: &Client) -> Result<(), twin_client::Error> {
    if rest.twin(STORE)?.is_none() {
        let twin = json!({"site": SITE, "tags": {"kind": "store", "title": "Store"}});
        rest.send(&Request::new(Method::PUT, ApiPath::new("twins").segment(STORE)?).json(twin).repeatable())?;
    }
    let store =
        json!({"where": format!("deviceId = '{STORE}'"), "on": ["message"], "script": "store.js", "code": STORE_CODE});
    let fridges = format!("site = '{SITE}' AND tags.kind = 'fridge'");
    let fridge = json!({"where": fridges, "on": ["reported"], "script": "fridge.js", "code": FRIDGE_CODE});
    for (name, body) in [("store", store), ("fridge", fridge)] {
        if rest.definition(DefinitionKind::Behaviour, name)?.is_none() {
            rest.put_definition(DefinitionKind::Behaviour, name, &body)?;
        }
    }
    Ok(())
}

/// Polls the fridge on a thread of its own, until the receiver is dropped. `None`: it has not reported yet.
pub(crate) fn follow(rest: Client) -> watch::Receiver<Option<FridgeState>> {
    let (sender, receiver) = watch::channel(None);
    std::thread::spawn(move || {
        while !sender.is_closed() {
            if let Some(state) = read(&rest) {
                sender.send_replace(Some(state));
            }
            std::thread::sleep(POLL);
        }
    });
    receiver
}

fn read(rest: &Client) -> Option<FridgeState> {
    let reported = rest.twin(FRIDGE).ok()??.properties.reported;
    let alarm = rest
        .alarms(&AlarmFilter { twin: Some(FRIDGE.to_owned()), ..AlarmFilter::default() })
        .next()
        .transpose()
        .ok()?;
    let warm_in_store = rest.twin_behaviour(STORE).ok()?.state["warm"].as_array().map_or(0, Vec::len);
    let is_fan_on = reported.get("fan").is_some_and(|fan| *fan == true);
    Some(FridgeState {
        celsius: reported.get("temperature")?.as_f64()?,
        is_fan_on,
        has_alarm: alarm.is_some(),
        warm_in_store,
    })
}
