//! The demo's watch, rule and behaviours: when a fridge gets warm, its fan starts, the store's twin counts the fridge
//! as warm, and the store's manager is notified.

use std::fmt;
use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;
use twin_client::{Alarm, AlarmFilter, ApiPath, Client, DefinitionKind, Method, Request};
use twin_sim::store::{Kind, Store};
use twin_wires::mailbox::Mail;

use super::catalog::FRIDGES;
use super::retry::{observe, pause};
use super::snapshot::StoreSnapshot;
use super::story::Stage;
use super::{SITE, mail};

const STORE: &str = "store";
const FRIDGE_CODE: &str = "function turn({ reported, state }) {
  const warm = reported.temperature > 8;
  if (warm !== state) return { state: warm, send: [{ to: 'store', name: 'warm', payload: warm }] };
}";
const STORE_CODE: &str = include_str!("../../../../docs/behaviours/store.js");
/// The twin id of the fridge that gets warm.
const FRIDGE: &str = "fridge-0001";
const OPEN_DOOR_CELSIUS: f64 = 9.4;
/// Degrees Celsius per second by which the fridge cools once its door is closed.
const COOLING_PER_S: f64 = 0.5;
const MAIL_POLL: Duration = Duration::from_millis(50);

/// The fridge's state, read from its twin.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FridgeState {
    pub(crate) celsius: f64,
    pub(crate) is_fan_on: bool,
    pub(crate) has_alarm: bool,
    pub(crate) is_acknowledged: bool,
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

/// Creates the templates with their watches, and the fan's rule, unless an earlier run did. Does blocking I/O.
pub(crate) fn define(rest: &Client) -> anyhow::Result<()> {
    if rest.definition(DefinitionKind::Template, "fridge")?.is_some() {
        return Ok(());
    }

    let templates: serde_json::Value = serde_json::from_str(include_str!("definitions.json"))?;
    let temperature = "properties.reported.temperature";
    let fan = json!({
        "where": format!("deviceId = '{FRIDGE}'"), "when": format!("{temperature} > 8"), "for": "PT2S",
        "until": format!("{temperature} < 5"), "desired": {"fan": true}, "otherwise": {"fan": false},
    });

    // The demo runs for only minutes. So its charts need a series with a shorter step than a watch's own series, and
    // its main fridge needs a shorter alarm delay.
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

/// Creates the store's twin and the behaviours, unless an earlier run did. The site must exist. Does blocking I/O.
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

/// Reads the warm fridge's state. Returns `None` if it has not reported yet, or a request failed. Does blocking I/O.
pub(crate) fn read(rest: &Client) -> Option<FridgeState> {
    let reported = rest.twin(FRIDGE).ok()??.properties.reported;
    let alarm = open_alarm(rest).ok()?;
    let warm_in_store = rest.twin_behaviour(STORE).ok()?.state["warm"].as_array().map_or(0, Vec::len);

    Some(FridgeState {
        celsius: reported.get("temperature")?.as_f64()?,
        is_fan_on: reported.get("fan").is_some_and(|fan| *fan == true),
        has_alarm: alarm.is_some(),
        is_acknowledged: alarm.is_some_and(|alarm| alarm.acknowledged.is_some()),
        warm_in_store,
    })
}

/// Returns the open alarm of the warm fridge's watch. Does blocking I/O.
pub(crate) fn open_alarm(rest: &Client) -> Result<Option<Alarm>, twin_client::Error> {
    let mut filter = AlarmFilter::default();
    filter.twin = Some(FRIDGE.to_owned());
    let alarms: Vec<Alarm> = rest.alarms(&filter).collect::<Result<_, _>>()?;
    Ok(alarms.into_iter().find(|alarm| alarm.source == "rule"))
}

/// Sets the fridges' temperatures. The first fridge's door is open until its alarm is acknowledged; then the fridge
/// cools down.
pub(crate) async fn run(store: &Store, mut snapshots: watch::Receiver<StoreSnapshot>) {
    for (fridge, (_, celsius)) in store.devices(Kind::Fridge).zip(FRIDGES) {
        store.hold_fridge_at(fridge, celsius);
    }

    let Some(fridge) = store.devices(Kind::Fridge).next() else { return };
    let mut celsius = OPEN_DOOR_CELSIUS;
    store.hold_fridge_at(fridge, celsius);
    if snapshots.wait_for(|seen| seen.fridge.is_some_and(|fridge| fridge.is_acknowledged)).await.is_err() {
        return;
    }

    let (_, usual) = FRIDGES[0];
    while celsius > usual {
        celsius = usual.max(celsius - COOLING_PER_S);
        store.hold_fridge_at(fridge, celsius);
        pause(Duration::from_secs(1)).await;
    }
}

/// Plays the warm fridge scene: waits for the fridge's alarm and, unless an earlier run opened that alarm, for the
/// e-mail to the manager.
pub(crate) async fn scene(stage: &Stage<'_>) -> String {
    if stage.store.devices(Kind::Fridge).next().is_none() {
        return "Skipped the warm fridge: the store has too few devices.".to_owned();
    }

    let (title, _) = FRIDGES[0];
    let mailbox = stage.mailbox.lock().await;
    let celsius = observe(&stage.rest, |rest| Ok(read(rest).filter(|fridge| fridge.has_alarm))).await.celsius;
    if stage.had_alarm {
        return format!("{title} is at {celsius:.1} °C. Its alarm is still open from the last run.");
    }

    while !mailbox.received().iter().any(|mail| mail::alerts_manager(mail, title)) {
        pause(MAIL_POLL).await;
    }
    let (alerts, others): (Vec<_>, Vec<_>) =
        mailbox.take().into_iter().partition(|mail| mail::alerts_manager(mail, title));
    for other in &others {
        stage.screen.tell(&mail::describe(other));
    }

    let count = if alerts.len() == 1 { "One e-mail".to_owned() } else { format!("{} e-mails", alerts.len()) };
    let link = alerts.last().and_then(Mail::link).unwrap_or_default();
    format!("{title} is at {celsius:.1} °C. {count} went to its manager: {link}")
}
