//! The programs of a store's boxes.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use tokio::task::JoinSet;
use twin_gateway::{Credentials, Gateway, Lan, Options};
use twin_node::RunnerCommand;
use twin_workloads::calls::CalledCounter;
use twin_workloads::reporter::{self, Pace};
use twin_workloads::{Agent, Device, Testbed};

use crate::limits::RETRY_PAUSE;
use crate::world::World;

const LAN_PORT: u16 = 7443;
const PACE: Pace = Pace { interval: Duration::ZERO..=Duration::from_millis(500), has_events: true };

/// Adds a box that runs the agent.
pub fn start_agent(world: &World, store: &str, name: &str) -> Agent {
    let machine = world.add_box(store, name, async |machine, nodes, credentials, stop| {
        // Rewrites the credentials file at each start, because nothing syncs it to disk.
        let file = machine.folder().with_extension("json");
        std::fs::write(&file, credentials)?;
        std::fs::set_permissions(&file, Permissions::from_mode(0o600))?;
        let flags = [
            format!("--nodes={nodes}"),
            format!("--credentials={}", file.display()),
            format!("--state-dir={}", machine.folder().display()),
            "--content-listen=".to_owned(),
            // Disables the LAN listener, because the simulated machine has no network interfaces to list.
            "--lan=".to_owned(),
        ];
        twin_agent::run(flags.into(), RunnerCommand::on_thread(), stop.cancelled_owned()).await
    });
    Agent { socket: machine.folder().join("agent.sock") }
}

/// Adds a box whose devices report increasing counters through the SDK.
pub fn start_gateway(world: &'static World, store: &str, name: &str, devices: &'static [Device]) {
    world.add_box(store, name, async move |machine, nodes, credentials, stop| {
        let mut options = Options::new(nodes, Credentials::from_json(credentials)?, machine.folder());
        reporter::configure(&mut options);
        options.lan = world.plan.shared_uplink.then(|| Lan::new(format!("{}:{LAN_PORT}", machine.host.ip())));
        let gateway = Gateway::open(options)?;
        let mut reporters: JoinSet<_> =
            devices.iter().map(|device| report(world.testbed, gateway.clone(), device)).collect();
        let result = tokio::select! {
            () = stop.cancelled() => Ok(()),
            error = await_disk_failure(&gateway) => Err(error),
            Some(failed) = reporters.join_next() => failed?,
        };
        reporters.shutdown().await;
        gateway.shutdown().await;
        result
    });
}

/// Adds a box that calls a counter behaviour through the SDK, until the first load phase ends.
pub(super) fn start_till(world: &'static World, store: &str, counter: &'static CalledCounter) {
    static HAS_ENDED: AtomicBool = AtomicBool::new(false);

    counter.expect_gateway(world.testbed);
    // Stops calling at the end, because the recorded call history is not valid for a restored cluster.
    world.testbed.at_end(|| HAS_ENDED.store(true, Relaxed));

    world.add_box(store, "till", async move |machine, nodes, credentials, stop| {
        let mut options = Options::new(nodes, Credentials::from_json(credentials)?, machine.folder());
        reporter::configure(&mut options);
        let gateway = Gateway::open(options)?;

        let call = async {
            loop {
                tokio::time::sleep(Duration::from_millis(rand::random_range(0..1200))).await;
                if world.testbed.has_load() && !HAS_ENDED.load(Relaxed) {
                    counter.call_through(&gateway).await;
                }
            }
        };

        let result = tokio::select! {
            () = stop.cancelled() => Ok(()),
            () = call => Ok(()),
            error = await_disk_failure(&gateway) => Err(error),
        };

        gateway.shutdown().await;
        result
    });
}

/// Sends the device's reports while the testbed's load is on. Returns only if the outbox fails.
async fn report(testbed: &Testbed, gateway: Gateway, device: &Device) -> anyhow::Result<()> {
    loop {
        let record = |step| {
            device.record(step);
            Ok(())
        };
        reporter::report(gateway.clone(), device, PACE, || testbed.has_load(), record).await?;
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn await_disk_failure(gateway: &Gateway) -> anyhow::Error {
    loop {
        if let Some(failure) = gateway.status().disk_failure {
            return anyhow::anyhow!("the outbox cannot be written: {failure}");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
