//! A minimal gateway: `minimal HOST:PORT CREDENTIALS STATE_DIR TWIN [--once]`.
//!
//! Attaches one device, reports a price, and prints `reported` once the node has committed the report. If that takes
//! long, it prints the reason. It then prints `desired {json}` for each desired change, acknowledges the change, and
//! handles the method `blink`. Runs until Ctrl-C or SIGTERM, or with `--once` until the first change is acknowledged.

use std::time::Duration;

use anyhow::Context as _;
use twin_gateway::{Credentials, Gateway, MethodAnswer, Options, TwinId};

/// The interval for printing why a report is still waiting. The status lists a device after it has waited five seconds.
const PATIENCE: Duration = Duration::from_secs(6);

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [node, credentials, state_dir, twin, once @ ..] = args.as_slice() else {
        anyhow::bail!("usage: minimal HOST:PORT CREDENTIALS STATE_DIR TWIN [--once]");
    };
    let once = once.iter().any(|arg| arg == "--once");
    let label = TwinId::new(twin)?;
    let credentials = Credentials::load(credentials).context("cannot load the credentials")?;
    let gateway = Gateway::open(Options::new(node, credentials, state_dir))?;

    gateway.on_method("blink", |call| async move {
        eprintln!("{} blinks", call.twin);
        MethodAnswer::new(200, "blinked")
    });
    gateway.attach(&label)?;
    let desired = gateway.desired();

    // The report is durable when `report` returns, and committed on the node when `acked` returns.
    let receipt = gateway.report(&label, &serde_json::json!({"price": 1.99, "currency": "EUR"})).await?;
    let mut acked = std::pin::pin!(receipt.acked());
    let acked = loop {
        match tokio::time::timeout(PATIENCE, &mut acked).await {
            Ok(acked) => break acked,
            Err(_) => eprintln!("not acknowledged yet: {}", gateway.status().why_waiting().unwrap_or_default()),
        }
    };
    acked?;
    println!("reported");

    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    loop {
        let change = tokio::select! {
            change = desired.recv() => change,
            _ = tokio::signal::ctrl_c() => None,
            _ = terminate.recv() => None,
        };
        let Some(change) = change else { break };
        println!("desired {}", serde_json::to_string(&change.desired)?);
        gateway.ack_desired(&change.twin, change.version).await?.acked().await?;
        if once {
            break;
        }
    }
    gateway.shutdown().await;
    Ok(())
}
