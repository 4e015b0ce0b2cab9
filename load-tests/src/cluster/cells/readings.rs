//! Gives a store's fridges a history of readings, and measures how long it takes to read that history.

use std::time::Instant;

use anyhow::ensure;
use futures_util::future::try_join_all;
use http::Method;
use serde_json::json;
use twin_core::clock::{Clock as _, SystemClock};
use twin_core::ids::TwinId;
use twin_core::value::Value;
use twin_gateway::{Gateway, Observation, Report};

use crate::bench::BenchmarkContext;
use crate::fleet::GatewayFleet;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::rest::NodeRestClient;

const STEPS_PER_DAY: u64 = 288;
const STEP_MS: u64 = 300_000;
const READS: usize = 9;
/// Goal for reading a fridge's history, in milliseconds.
const READ_MS_MAX: f64 = 15.0;

/// Reports one reading per `STEP_MS` over the past `days` days, for each fridge.
pub(super) fn report(
    bench: &BenchmarkContext,
    rest: &NodeRestClient,
    fleet: &GatewayFleet,
    fridges: u32,
    days: u64,
) -> anyhow::Result<()> {
    let series = json!({"path": "properties.reported.celsius", "keep": "P1100D", "decimals": 1});
    rest.put("series/celsius", &series)?;
    let gateways = fleet.members.iter().map(|member| &member.gateway).cycle();
    let reporting = (0..fridges).zip(gateways).map(|(number, gateway)| report_fridge(gateway, number, days));
    bench.runtime.block_on(try_join_all(reporting))?;
    Ok(())
}

async fn report_fridge(gateway: &Gateway, number: u32, days: u64) -> anyhow::Result<()> {
    let fridge = TwinId::new(&format!("fridge-{number}"))?;
    let now = SystemClock::default().wall();
    for day in 0..days {
        let reading = |step: u64| {
            // Simulate a compressor cycle between 2 and 6 degrees.
            let celsius = 2.0 + ((step * 3 + day) % 80).abs_diff(40) as f64 / 10.0;
            let patch = Value::Object([("celsius".into(), celsius.into())].into_iter().collect());
            let age_ms = ((days - day) * STEPS_PER_DAY - step) * STEP_MS;
            Observation::new(Report::new(fridge.clone(), patch)).with_time(now.minus_ms(age_ms))
        };
        gateway.report_observations((0..STEPS_PER_DAY).map(reading).collect()).await?.acked().await?;
    }
    Ok(())
}

/// Reads one fridge's history in two ways: every point, and one point per day, as the console does.
pub(super) fn read(
    bench: &mut BenchmarkContext,
    command: &'static str,
    rest: &NodeRestClient,
    days: u64,
) -> anyhow::Result<()> {
    for (name, step, points_min) in [("every point", "", days * STEPS_PER_DAY), ("a point a day", "&step=P1D", days)] {
        let path = format!("/api/v1/twins/fridge-0/series/celsius?from=2020-01-01{step}");
        let (status, series) = rest.ask(Method::GET, &path, None, None)?;
        let points = series["points"].as_array().map_or(0, Vec::len) as u64;
        ensure!(points >= points_min, "GET {path}: {status} with {points} points, not {points_min}");
        let read_ms = |_| {
            let begun = Instant::now();
            ensure!(rest.send(Method::GET, &path, None, None)? == 200, "GET {path} failed");
            Ok(begun.elapsed().as_secs_f64() * 1e3)
        };
        let each = (0..READS).map(read_ms).collect::<anyhow::Result<Vec<f64>>>()?;
        let figure = MeasuredFigure::new(command, format!("reading {days} days, {name}"), "ms", each);
        bench.figures.push(figure.target(FigureTarget::AtMost(READ_MS_MAX)));
    }
    Ok(())
}
