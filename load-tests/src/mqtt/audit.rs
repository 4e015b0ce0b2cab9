//! The subcommand `mqtt-audit`: kills a node under MQTT load. What was reported with a PUBACK is there afterwards, and never goes back; an event
//! with a PUBACK reaches an observer that comes back.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::task::JoinSet;

use crate::audit::progress_bar;
use crate::mqtt::args::MqttAuditArgs;
use crate::mqtt::device::{BrokerEndpoint, MqttDevice};
use crate::mqtt::node::{SITE, broker, start};
use crate::mqtt::observer::EventSequenceChecker;
use crate::node_process::NodeSpec;
use crate::output::say;
use crate::rest::NodeRestClient;
use crate::scratch::ScratchDirectory;

/// Every device must be acked again within this. Generous: a debug build on a machine that compiles.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between checks of whether every device was acked again.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// Pause before a connection that failed is made again.
const AGAIN_AFTER: Duration = Duration::from_millis(20);
/// Longest pause between acks that flow and the next kill.
const PAUSE_MS_MAX: u64 = 200;

/// The last numbers of a device that had a PUBACK.
#[derive(Default)]
struct LastAckedNumbers {
    report: AtomicU64,
    event: AtomicU64,
}

fn reports(acked: &[LastAckedNumbers]) -> Vec<u64> {
    acked.iter().map(|acked| acked.report.load(Ordering::SeqCst)).collect()
}

fn events(acked: &[LastAckedNumbers]) -> Vec<u64> {
    acked.iter().map(|acked| acked.event.load(Ordering::SeqCst)).collect()
}

/// Runs the audit and prints what it found; `false`: something is violated.
pub(crate) fn run(args: &MqttAuditArgs) -> anyhow::Result<bool> {
    let scratch = ScratchDirectory::new(args.dir.as_deref())?;
    let mut spec = NodeSpec::new(None, scratch.path().join("node"));
    let (mut node, rest, keys) = start(&mut spec, args.devices)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let broker = broker(&spec)?;
    let acked: Arc<Vec<LastAckedNumbers>> = Arc::new(keys.iter().map(|_| LastAckedNumbers::default()).collect());
    let at = Arc::new(keys.iter().zip(0..).map(|((id, _), at)| (id.clone(), at)).collect::<HashMap<_, _>>());
    let mut observer = EventSequenceChecker::new(&at);
    observer.follow(&rest)?;
    let mut devices = JoinSet::new();
    for (at, (id, key)) in keys.iter().cloned().enumerate() {
        devices.spawn_on(publish(broker.clone(), id, key, acked.clone(), at), runtime.handle());
    }
    let (mut seen, mut lost, mut gone_back) = (vec![0; keys.len()], 0, 0);
    let mut look = |rest: &NodeRestClient| {
        // What was acked before the twins are read must be there.
        let before = reports(&acked);
        for twin in rest.reported(SITE)? {
            let Some(at) = at.get(&twin.device).copied() else { continue };
            lost += u64::from(twin.counter < before[at]);
            gone_back += u64::from(twin.counter < seen[at]);
            seen[at] = twin.counter;
        }
        anyhow::Ok(())
    };
    let bar = progress_bar(args.kills);
    acks_flow(&acked)?;
    for kill in 0..u64::from(args.kills) {
        // Spread over the pause, whatever the number of kills.
        std::thread::sleep(Duration::from_millis(kill * 37 % PAUSE_MS_MAX));
        node.kill()?;
        node = spec.start()?;
        let rest = spec.rest()?;
        look(&rest)?;
        acks_flow(&acked)?;
        // It comes back late: what had a PUBACK meanwhile, and in the moment of the kill, is there for it.
        observer.follow(&rest)?;
        bar.inc(1);
    }
    bar.finish_and_clear();
    runtime.block_on(devices.shutdown());
    let unheard = observer.lost(&events(&acked), TIMEOUT);
    node.kill()?;
    observer.leave()?;
    node = spec.start()?;
    look(&spec.rest()?)?;
    node.stop()?;
    let (kills, [reports, events]) =
        (args.kills, [reports(&acked), events(&acked)].map(|acked| acked.iter().sum::<u64>()));
    say(format_args!("{kills} kills, {reports} reports with a PUBACK: {lost} lost, {gone_back} gone back"));
    say(format_args!("{events} events with a PUBACK: {unheard} lost to an observer that came back"));
    Ok(lost + gone_back + unheard == 0)
}

/// Waits until each device was acked something new of both kinds.
fn acks_flow(acked: &[LastAckedNumbers]) -> anyhow::Result<()> {
    let read = || [reports(acked), events(acked)].concat();
    let (before, deadline) = (read(), Instant::now() + TIMEOUT);
    while read().iter().zip(&before).any(|(now, before)| now <= before) {
        ensure!(Instant::now() < deadline, "a device is not acked anything within {TIMEOUT:?}");
        std::thread::sleep(LOOK_INTERVAL);
    }
    Ok(())
}

/// Reports a number that rises, and tells another as an event, each until it has a PUBACK.
async fn publish(broker: BrokerEndpoint, id: String, key: String, acked: Arc<Vec<LastAckedNumbers>>, at: usize) {
    let (reported, event) = (format!("twins/{id}/reported"), format!("twins/{id}/events/tick"));
    let ways = [(&acked[at].report, &reported, "counter"), (&acked[at].event, &event, "number")];
    loop {
        if let Ok(mut device) = MqttDevice::connect(&broker, &id, &key).await {
            'connected: loop {
                for (last, topic, name) in ways {
                    let next = last.load(Ordering::SeqCst) + 1;
                    if device.publish(topic, &format!("{{\"{name}\":{next}}}")).await.is_err() {
                        break 'connected;
                    }
                    last.store(next, Ordering::SeqCst);
                }
            }
        }
        // The node is dead at the moment.
        tokio::time::sleep(AGAIN_AFTER).await;
    }
}
