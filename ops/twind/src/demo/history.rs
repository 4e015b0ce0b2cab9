//! Gives the demo's fridges a day of readings, so that the first charts and records are not empty.

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use twin_core::clock::{Clock as _, SystemClock};
use twin_core::ids::TwinId;
use twin_core::value::{Number, Value};
use twin_gateway::{Observation, Report};

/// The longest interval that the record does not show as a gap.
const EVERY_MS: u64 = 30 * 60_000;
const READINGS: u32 = 48;

/// The temperature so many readings ago. A fridge defrosts every eight hours, and a warm one has been rising for two.
fn celsius(age: u32, defrost: u32, is_warm: bool) -> f64 {
    match age {
        1..=4 if is_warm => 12.5 - 1.8 * f64::from(age),
        _ if age % 16 == defrost => 6.2,
        _ => 3.8,
    }
}

/// The readings with their times, oldest first.
pub(crate) fn day(fridge: &TwinId, is_warm: bool, seed: u64) -> impl Iterator<Item = Observation> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let now = SystemClock::new().wall();
    let defrost = rng.random_range(0..16);
    (1..=READINGS).rev().map(move |age| {
        let tenths = (10.0 * celsius(age, defrost, is_warm) + rng.random_range(-4.0..4.0)).round();
        let patch = Value::Object([("temperature".into(), Value::Number(Number::Float(tenths / 10.0)))].into());
        Observation::new(Report::new(fridge.clone(), patch))
            .with_time(now.minus_ms(u64::from(age) * EVERY_MS - EVERY_MS / 2))
    })
}
