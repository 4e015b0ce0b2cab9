//! The subcommand `mqtt`: a node's resource use and report rate with thousands of MQTT devices, compared with
//! mosquitto. Both use TLS.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::bench::BenchmarkContext;
use crate::measure::CpuTimeMeter;
use crate::measure::procfs::resident_bytes;
use crate::mqtt::args::MqttArgs;
use crate::mqtt::device::{BrokerEndpoint, MqttDevice};
use crate::mqtt::node::{DeviceKeys, broker, start, trusted};
use crate::output::{MeasuredFigure, check_writable, print_table, say};
use crate::peers::start_mosquitto;
use crate::plan::BenchmarkPlan;
use crate::siege::raise_open_files;

/// Name of the subcommand, and the scenario name of its figures.
const COMMAND: &str = "mqtt";
/// Maximum number of concurrent handshakes.
const HANDSHAKES: usize = 16;
/// Settling time before memory is sampled, and before reports are counted.
const SETTLE: Duration = Duration::from_secs(2);

/// The measurements of a broker.
struct BrokerMeasurement {
    bytes_a_device: f64,
    reports_per_s: f64,
    cpu_us: f64,
}

/// Measures the node and, if installed, mosquitto. Prints the figures, and writes them as JSON if requested.
pub(crate) fn run(args: &MqttArgs) -> anyhow::Result<bool> {
    check_writable(args.json.as_deref())?;
    raise_open_files();
    let mut bench = BenchmarkContext::new(BenchmarkPlan::quick(), true, args.dir.as_deref())?;
    say(&bench.machine);
    bench.enter(COMMAND);

    bench.doing(format!("registering {} devices", args.devices));
    let mut spec = bench.node()?;
    let (node, _, keys) = start(&mut spec, args.devices)?;
    let counted = Duration::from_secs(args.seconds.into());
    let ours = measure_broker(&bench, &broker(&spec)?, node.pid(), &keys, counted)?;
    node.stop()?;

    let dir = bench.directory("mosquitto")?;
    let mut theirs = None;
    if let Some((process, addr, certificate)) = bench.runtime.block_on(start_mosquitto(&dir))? {
        theirs = Some(measure_broker(&bench, &trusted(addr, &certificate)?, process.pid(), &keys, counted)?);
    } else {
        bench.notes.push("mosquitto is not installed: nothing stands beside the node".to_owned());
    }

    for (name, seen) in [("node", Some(ours)), ("mosquitto", theirs)] {
        let Some(seen) = seen else { continue };
        let mut put = |what: &str, unit, value| {
            bench.figures.push(MeasuredFigure::once(COMMAND, format!("{name}: {what}"), unit, value));
        };
        put("memory of a connected device", "KB", seen.bytes_a_device / 1e3);
        put("reports with a PUBACK", "/s", seen.reports_per_s);
        put("CPU for a report", "us", seen.cpu_us);
    }

    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.json.as_deref())
}

/// Connects the devices to a broker, and counts their reports for the duration `counted`.
fn measure_broker(
    bench: &BenchmarkContext,
    broker: &BrokerEndpoint,
    pid: u32,
    keys: &DeviceKeys,
    counted: Duration,
) -> anyhow::Result<BrokerMeasurement> {
    bench.doing(format!("{} devices connect", keys.len()));
    let before = resident_bytes(pid)?;
    let connected = bench.runtime.block_on(connect(broker, keys))?;
    std::thread::sleep(SETTLE);
    let bytes_a_device = (resident_bytes(pid)?.saturating_sub(before)) as f64 / keys.len() as f64;

    bench.doing("they report");
    let acked = Arc::<AtomicU64>::default();
    let mut reporting = JoinSet::new();
    for (mut device, id) in connected {
        let acked = acked.clone();
        let reports = async move {
            let topic = format!("twins/{id}/reported");
            for number in 0_u64.. {
                device.publish(&topic, &format!("{{\"temperature\":{}}}", number % 1000)).await?;
                acked.fetch_add(1, Ordering::Relaxed);
            }
            anyhow::Ok(())
        };
        reporting.spawn_on(reports, bench.runtime.handle());
    }

    std::thread::sleep(SETTLE);
    let begun = Instant::now();
    let first = acked.load(Ordering::Relaxed);
    let watch = CpuTimeMeter::begin(&[pid])?;
    std::thread::sleep(counted);
    let seconds = begun.elapsed().as_secs_f64();
    let reports = (acked.load(Ordering::Relaxed) - first) as f64;
    let cpu_s = watch.end()?.pids_s.first().copied().unwrap_or_default();

    // A reporting task ends only on an error.
    if let Some(ended) = reporting.try_join_next() {
        ended??;
    }
    bench.runtime.block_on(reporting.shutdown());
    Ok(BrokerMeasurement { bytes_a_device, reports_per_s: reports / seconds, cpu_us: cpu_s * 1e6 / reports })
}

async fn connect(broker: &BrokerEndpoint, keys: &DeviceKeys) -> anyhow::Result<Vec<(MqttDevice, String)>> {
    let mut connecting = JoinSet::new();
    let places = Arc::new(Semaphore::new(HANDSHAKES));
    for (id, key) in keys.iter().cloned() {
        let broker = broker.clone();
        let places = places.clone();
        connecting.spawn(async move {
            let _place = places.acquire_owned().await?;
            anyhow::Ok((MqttDevice::connect(&broker, &id, &key).await?, id))
        });
    }
    let mut connected = Vec::with_capacity(keys.len());
    while let Some(device) = connecting.join_next().await {
        connected.push(device??);
    }
    Ok(connected)
}
