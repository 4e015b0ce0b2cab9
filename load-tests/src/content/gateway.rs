//! A gateway with a content cache, which runs in this process or in a separate one.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use tokio::runtime::Handle;
use tokio::sync::watch;
use twin_core::content::CONTENT_BYTES_MAX;
use twin_gateway::{Credentials, Gateway, Options, TwinId};
use twin_gateway_content::{ContentCache, ContentOptions};

use super::args::ContentGatewayArgs;
use crate::node::log_to_stderr;
use crate::peers::process::PeerProcess;

/// Longest wait for a gateway to shut down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// A gateway in this process, which is shut down when it is dropped.
pub(super) struct CachingGateway {
    pub(super) gateway: Gateway,
    pub(super) twins: Vec<TwinId>,
    /// The address of the content server.
    pub(super) address: SocketAddr,
    /// The latest `desired.price` received for any of the gateway's twins.
    pub(super) price: watch::Receiver<u64>,
    runtime: Handle,
}

impl CachingGateway {
    /// Opens the gateway and attaches its twins. A background task fetches the contents that their desired state refers
    /// to.
    pub(super) fn open(runtime: &Handle, args: &ContentGatewayArgs) -> anyhow::Result<Self> {
        let _runtime = runtime.enter();
        let credentials = Credentials::load(&args.credentials).context("the gateway's credentials")?;
        let options = Options::new(args.node.as_str(), credentials, &args.state_dir);
        let mut content = ContentOptions::new(&options);
        content.listen = Some(args.listen);
        // A file of 1 GiB and its index exceed the default cache size.
        content.cache_bytes_max = 2 * CONTENT_BYTES_MAX;

        let gateway = Gateway::open(options)?;
        let cache = ContentCache::open(&gateway, content)?;
        let address = cache.address().with_context(|| format!("the gateway cannot listen on {}", args.listen))?;

        let changes = gateway.desired();
        let (price_sender, price) = watch::channel(0_u64);
        runtime.spawn(async move {
            while let Some(change) = changes.recv().await {
                cache.follow(&change.twin, &change.desired);
                if let Some(price) = serde_json::to_value(&change.desired).unwrap_or_default()["price"].as_u64() {
                    price_sender.send_replace(price);
                }
            }
        });

        let twins = args.twin.iter().map(|twin| TwinId::new(twin)).collect::<Result<Vec<_>, _>>()?;
        twins.iter().try_for_each(|twin| gateway.attach(twin))?;
        Ok(Self { gateway, twins, address, price, runtime: runtime.clone() })
    }
}

impl Drop for CachingGateway {
    fn drop(&mut self) {
        // Shut down in the background. Otherwise each of a store's gateways would wait in turn for the slow link.
        let gateway = self.gateway.clone();
        self.runtime.spawn(async move { tokio::time::timeout(SHUTDOWN_TIMEOUT, gateway.shutdown()).await });
    }
}

/// Starts a gateway in its own process, and waits until it listens. Dropping the result kills the process with SIGKILL.
pub(super) fn start_process(runtime: &Handle, args: &ContentGatewayArgs) -> anyhow::Result<PeerProcess> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["content-gateway", "--node", args.node.as_str(), "--listen"]).arg(args.listen.to_string());
    command.arg("--credentials").arg(&args.credentials).arg("--state-dir").arg(&args.state_dir);
    for twin in &args.twin {
        command.arg("--twin").arg(twin);
    }
    let log_dir = args.state_dir.with_extension("process");
    std::fs::create_dir_all(&log_dir)?;
    runtime.block_on(PeerProcess::start(&command, &log_dir, args.listen))
}

/// The hidden subcommand `content-gateway`, which runs until it is killed.
pub(crate) fn run_gateway(args: &ContentGatewayArgs) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let _telemetry = runtime.block_on(async { log_to_stderr() })?;
    let _gateway = CachingGateway::open(runtime.handle(), args)?;
    runtime.block_on(std::future::pending())
}
