//! A simulated device. It does no I/O: the caller supplies the time and the random number generator.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::{Rng, RngExt as _};
use twin_core::ids::TwinId;
use twin_core::numbers::Version;
use twin_core::path::Path;
use twin_core::value::{Number, Value};

use crate::limits::{APPLY_DELAY_MAX, APPLY_DELAY_MIN};

/// The kinds of simulated devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A shelf label: shows a price.
    Label,
    /// A thermometer in a shelf.
    Sensor,
    /// A screen.
    Screen,
    /// A fridge that warms up unless its desired property `fan` is true.
    Fridge,
}

impl Kind {
    /// The prefix of the names of this kind's devices.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Label => "label",
            Self::Sensor => "sensor",
            Self::Screen => "screen",
            Self::Fridge => "fridge",
        }
    }
}

/// A device's response to a desired change, after its delay.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum DesiredChangeResponse {
    /// The device reports the values that it now shows. Each desired property counts as applied if the reported value
    /// matches it.
    Shows(Value),
    /// The device acknowledges the version.
    Acks(Version),
    /// The device rejects the change.
    Rejects { path: Path, version: Version, reason: &'static str },
}

/// A simulated device.
#[derive(Clone, Debug)]
pub(crate) struct SimulatedDevice {
    id: TwinId,
    kind: Kind,
    temperature_c: f64,
    /// A fixed temperature that overrides a fridge's warming and cooling.
    held_at_c: Option<f64>,
    battery_percent: f64,
    told_battery_low: bool,
    is_fan_on: bool,
    shown: i64,
    /// The pending response to a desired change, with its due time. The delay simulates a slow e-paper refresh. A newer
    /// change replaces the pending response.
    thinking: Option<(Duration, DesiredChangeResponse)>,
}

impl SimulatedDevice {
    pub(crate) fn new(id: TwinId, kind: Kind, rng: &mut impl Rng) -> Self {
        let temperature_c = rng.random_range(2.0..22.0);
        Self {
            id,
            kind,
            temperature_c: if kind == Kind::Fridge { 6.0 } else { temperature_c },
            held_at_c: None,
            battery_percent: rng.random_range(20.0..100.0),
            told_battery_low: false,
            is_fan_on: false,
            shown: rng.random_range(0..10_000),
            thinking: None,
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    pub(crate) fn id(&self) -> &TwinId {
        &self.id
    }

    pub(crate) fn hold_at(&mut self, celsius: f64) {
        self.held_at_c = Some(celsius);
    }

    /// Simulates the device's next measurement, as a merge patch.
    pub(crate) fn measure(&mut self, rng: &mut impl Rng) -> Value {
        self.battery_percent = (self.battery_percent - rng.random_range(0.0..0.02)).max(0.0);
        let signal_dbm = Value::from(-rng.random_range(45_i64..90));
        let battery = tenths(self.battery_percent);

        match self.kind {
            Kind::Label => object([("battery", battery), ("signal", signal_dbm)]),
            Kind::Sensor => {
                // A mean-reverting random walk around the shelf's temperature of 7 °C.
                let step = rng.random_range(-0.3..0.3);
                self.temperature_c += step + (7.0 - self.temperature_c) * 0.01;
                object([("temperature", tenths(self.temperature_c)), ("battery", battery), ("signal", signal_dbm)])
            }
            Kind::Fridge => {
                self.temperature_c = match self.held_at_c {
                    Some(celsius) => celsius + rng.random_range(-0.2..0.2),
                    None => (self.temperature_c + if self.is_fan_on { -0.5 } else { 0.4 }).clamp(2.0, 12.0),
                };
                object([("temperature", tenths(self.temperature_c)), ("fan", Value::from(self.is_fan_on))])
            }
            Kind::Screen => {
                self.shown += 1;
                object([("shown", Value::from(self.shown)), ("signal", signal_dbm)])
            }
        }
    }

    /// Generates an event: its name and payload.
    pub(crate) fn happens(&mut self, rng: &mut impl Rng) -> (&'static str, Value) {
        if self.battery_percent < 21.0 && !self.told_battery_low {
            self.told_battery_low = true;
            return ("battery-low", object([("percent", tenths(self.battery_percent))]));
        }
        match self.kind {
            Kind::Label => ("button-pressed", object([("button", Value::from(rng.random_range(1_i64..=2)))])),
            Kind::Sensor | Kind::Fridge => {
                ("door-opened", object([("seconds", Value::from(rng.random_range(3_i64..40)))]))
            }
            Kind::Screen => ("touched", object([("x", Value::from(rng.random_range(0_i64..1920)))])),
        }
    }

    /// Receives a desired change. The response is due after a random delay.
    pub(crate) fn desired(&mut self, desired: &Value, version: Version, now: Duration, rng: &mut impl Rng) {
        self.is_fan_on = desired.as_object().and_then(|members| members.get("fan")) == Some(&Value::from(true));
        let delay = rng.random_range(APPLY_DELAY_MIN..APPLY_DELAY_MAX);
        let has_firmware = desired.as_object().is_some_and(|members| members.contains_key("firmware"));
        let response = match self.verdict(desired, version) {
            // A firmware change is confirmed only by a report, not by an acknowledgement.
            DesiredChangeResponse::Shows(_) | DesiredChangeResponse::Acks(_) if has_firmware => {
                DesiredChangeResponse::Shows(desired.clone())
            }
            response => response,
        };
        self.thinking = Some((now + delay, response));
    }

    fn verdict(&self, desired: &Value, version: Version) -> DesiredChangeResponse {
        let price = desired.as_object().and_then(|members| members.get("price"));
        match (self.kind, price) {
            (Kind::Label, Some(price)) => match price {
                Value::Number(number) if as_f64(*number) < 0.0 => DesiredChangeResponse::Rejects {
                    path: Path::from_keys(["price"]),
                    version,
                    reason: "a price below zero",
                },
                Value::Number(_) if self.acks() => DesiredChangeResponse::Acks(version),
                Value::Number(_) => DesiredChangeResponse::Shows(object([("price", price.clone())])),
                _ => {
                    DesiredChangeResponse::Rejects { path: Path::from_keys(["price"]), version, reason: "not a number" }
                }
            },
            _ => DesiredChangeResponse::Acks(version),
        }
    }

    /// Whether the device acknowledges versions instead of reporting the values that it shows. One label in five does
    /// so.
    fn acks(&self) -> bool {
        self.id.as_str().ends_with(['0', '5'])
    }

    /// When the pending response to a desired change is due.
    pub(crate) fn due(&self) -> Option<Duration> {
        self.thinking.as_ref().map(|(due, _)| *due)
    }

    /// Takes the device's response, if it is due.
    pub(crate) fn speak(&mut self, now: Duration) -> Option<DesiredChangeResponse> {
        if self.due()? > now {
            return None;
        }
        self.thinking.take().map(|(_, verdict)| verdict)
    }

    /// Handles the method call that asks the device to blink. Returns the response's status code and payload.
    pub(crate) fn blink(&self) -> (u16, Value) {
        match self.kind {
            Kind::Sensor | Kind::Fridge => {
                (501, object([("error", Value::from(format!("a {} has no light", self.kind.name()).as_str()))]))
            }
            Kind::Label | Kind::Screen => (200, object([("blinked", Value::from(3_i64))])),
        }
    }

    /// Handles the method call that asks for the device's id and kind.
    pub(crate) fn identify(&self) -> (u16, Value) {
        (200, object([("device", Value::from(self.id.as_str())), ("kind", Value::from(self.kind.name()))]))
    }
}

fn object<const N: usize>(members: [(&str, Value); N]) -> Value {
    Value::Object(BTreeMap::from(members.map(|(key, value)| (key.into(), value))))
}

fn tenths(float: f64) -> Value {
    Value::from((float * 10.0).round() / 10.0)
}

fn as_f64(number: Number) -> f64 {
    match number {
        Number::Integer(integer) => integer as f64,
        Number::Float(float) => float,
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;

    use super::*;

    const NOW: Duration = Duration::from_secs(10);

    fn label(name: &str) -> (SimulatedDevice, SmallRng) {
        let mut rng = SmallRng::seed_from_u64(1);
        (SimulatedDevice::new(TwinId::new(name).unwrap(), Kind::Label, &mut rng), rng)
    }

    fn verdict_on(name: &str, price: Value) -> DesiredChangeResponse {
        let (mut device, mut rng) = label(name);
        device.desired(&object([("price", price)]), Version::new(2), NOW, &mut rng);
        assert_eq!(device.speak(NOW), None, "the response is delayed");
        device.speak(NOW + APPLY_DELAY_MAX).unwrap()
    }

    #[test]
    fn a_label_shows_its_price_or_acks_it_and_rejects_one_below_zero() {
        assert_eq!(
            verdict_on("label-1", Value::from(1.5)),
            DesiredChangeResponse::Shows(object([("price", Value::from(1.5))]))
        );
        assert_eq!(verdict_on("label-5", Value::from(1.5)), DesiredChangeResponse::Acks(Version::new(2)));
        assert!(matches!(verdict_on("label-1", Value::from(-1)), DesiredChangeResponse::Rejects { .. }));
        assert!(matches!(verdict_on("label-5", Value::from("cheap")), DesiredChangeResponse::Rejects { .. }));
    }

    #[test]
    fn a_newer_price_replaces_a_pending_one() {
        let (mut device, mut rng) = label("label-1");
        device.desired(&object([("price", Value::from(1))]), Version::new(2), NOW, &mut rng);
        device.desired(&object([("price", Value::from(2))]), Version::new(3), NOW, &mut rng);
        let late = NOW + APPLY_DELAY_MAX;
        assert_eq!(device.speak(late), Some(DesiredChangeResponse::Shows(object([("price", Value::from(2))]))));
        assert_eq!(device.speak(late), None);
    }

    #[test]
    fn a_firmware_is_reported_even_by_a_device_that_acks() {
        let (mut device, mut rng) = label("label-5");
        let desired = object([("price", Value::from(1)), ("firmware", Value::from("2.1"))]);
        device.desired(&desired, Version::new(2), NOW, &mut rng);
        assert_eq!(device.speak(NOW + APPLY_DELAY_MAX), Some(DesiredChangeResponse::Shows(desired)));
    }

    #[test]
    fn the_same_seed_gives_the_same_measurements() {
        let life = || {
            let (mut device, mut rng) = label("label-1");
            (0..50).map(|_| device.measure(&mut rng)).collect::<Vec<_>>()
        };
        assert_eq!(life(), life());
    }
}
