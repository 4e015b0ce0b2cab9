//! A gateway with a content cache, which runs in a separate process.

use std::process::Command;

use anyhow::Context as _;
use tokio::runtime::Handle;
use twin_core::content::CONTENT_BYTES_MAX;
use twin_gateway::{Credentials, Gateway, Options, TwinId};
use twin_gateway_content::{ContentCache, ContentOptions};

use super::args::ContentGatewayArgs;
use crate::node::log_to_stderr;
use crate::peers::process::PeerProcess;

/// Starts a gateway in its own process, and waits until it listens. Dropping the result kills the process with SIGKILL.
pub(super) fn start_process(runtime: &Handle, args: &ContentGatewayArgs) -> anyhow::Result<PeerProcess> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["content-gateway", "--node", args.node.as_str(), "--listen"]).arg(args.listen.to_string());
    command.arg("--credentials").arg(&args.credentials).arg("--state-dir").arg(&args.state_dir);
    command.arg("--twin").arg(&args.twin);
    let log_dir = args.state_dir.with_extension("process");
    std::fs::create_dir_all(&log_dir)?;
    runtime.block_on(PeerProcess::start(&command, &log_dir, args.listen))
}

/// The hidden subcommand `content-gateway`, which fetches the contents that its twin's desired state refers to, until
/// it is killed.
pub(crate) fn run_gateway(args: &ContentGatewayArgs) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let _telemetry = runtime.block_on(async { log_to_stderr() })?;
    let _runtime = runtime.enter();
    let credentials = Credentials::load(&args.credentials).context("the gateway's credentials")?;
    let options = Options::new(args.node.as_str(), credentials, &args.state_dir);
    let mut content = ContentOptions::new(&options);
    content.listen = Some(args.listen);
    // A file of 1 GiB and its index exceed the default cache size.
    content.cache_bytes_max = 2 * CONTENT_BYTES_MAX;

    let gateway = Gateway::open(options)?;
    let cache = ContentCache::open(&gateway, content)?;
    cache.address().with_context(|| format!("the gateway cannot listen on {}", args.listen))?;
    let changes = gateway.desired();
    gateway.attach(&TwinId::new(&args.twin)?)?;

    while let Some(change) = runtime.block_on(changes.recv()) {
        cache.follow(&change.twin, &change.desired);
    }
    Ok(())
}
