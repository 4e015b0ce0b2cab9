//! `twind serve`: runs a node until SIGTERM or Ctrl-C.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use twin_node::{CertificateFiles, JoinOptions, Node, NodeOptions, PeerOptions, Phase, ServeError, telemetry};
use twin_small_file::read_small_text;

use crate::cli::ServeArgs;
use crate::open_files;
use crate::supervisor::SystemdNotifier;
use twin_node::member::MEMBER_FILE;

/// Signals within this time after the first count as the same stop request.
const ECHO: Duration = Duration::from_secs(2);

/// Maximum size of a join token file.
const JOIN_TOKEN_BYTES_MAX: u64 = 16 * 1024;

/// The placeholder that the systemd unit supplies if no join token exists.
const MISSING_JOIN_TOKEN: &str = "missing";

/// The signals and input that stop a node.
struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    /// Resolves when standard input ends. `None` without `--until-stdin-ends`.
    stdin: Option<oneshot::Receiver<()>>,
}

impl StopSignals {
    fn listen(until_stdin_ends: bool) -> std::io::Result<Self> {
        let stdin = until_stdin_ends.then(|| {
            let (sender, ended) = oneshot::channel();
            std::thread::spawn(move || {
                // Discard the input.
                let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
                sender.send(())
            });
            ended
        });
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())?, stdin })
    }

    async fn wanted(&mut self) -> &'static str {
        let stdin = async {
            match self.stdin.as_mut() {
                Some(ended) => drop(ended.await),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = stdin => {
                self.stdin = None;
                "stdin closed"
            }
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }

    /// Waits for a second stop request. Tools such as `timeout` signal a process group and its leader at once, which
    /// counts as one request.
    async fn wanted_again(&mut self) -> &'static str {
        let echoes = async {
            loop {
                self.wanted().await;
            }
        };
        // Only the timeout ends this loop.
        let _: Result<(), _> = tokio::time::timeout(ECHO, echoes).await;
        self.wanted().await
    }
}

/// Runs the node. `files` is the limit on open files.
pub(crate) async fn run(args: ServeArgs, files: u64) -> anyhow::Result<()> {
    let mut stop = StopSignals::listen(args.until_stdin_ends).context("failed to install signal handlers")?;
    let telemetry = telemetry::start(&args.telemetry.clone().into())?;
    let options = options(args)?;
    open_files::tell_of_low_limit(files);
    let supervisor = SystemdNotifier::from_environment();
    let outcome = serve(options, &mut stop, &supervisor).await;
    telemetry.shutdown().await;
    outcome
}

pub(crate) fn options(args: ServeArgs) -> anyhow::Result<NodeOptions> {
    let peer = peer(&args)?;

    let mut options = NodeOptions::local(args.data_dir);
    options.set_memory(crate::memory::budget(args.memory));
    options.peer = peer;
    options.bootstrap = args.bootstrap.options()?;
    options.advertise = args.advertise;
    options.begin_empty = args.begin_empty;
    options.new_ca = args.new_ca;
    options.state_key = args.state_key.key()?;
    options.encrypt_state = args.state_key.encrypt_state;
    options.audit_bytes_max = args.audit_log_mib * 1024 * 1024;
    options.content_bytes_max = args.content_max;
    options.http = args.http;
    options.quic = args.quic;
    options.mqtt = args.mqtt;
    options.mqtt_https = args.mqtt_https;
    options.tls_names = args.tls_name;
    options.content_rate = args.content_rate;
    options.sink_hosts = args.sink_hosts;
    options.rest_certificate = args.tls_cert.zip(args.tls_key).map(|(chain, key)| CertificateFiles { chain, key });
    options.cluster.node_name = args.node_name;
    options.cluster.zone = args.zone;

    Ok(options)
}

/// Builds the peer options from the command line. Does not read the join token file of an existing member, since the
/// file may have been deleted.
fn peer(args: &ServeArgs) -> anyhow::Result<Option<PeerOptions>> {
    let Some(addr) = args.peer else { return Ok(None) };
    let is_member = args.data_dir.join(MEMBER_FILE).exists();
    let join = match (&args.join, &args.join_token_file) {
        (Some(at), Some(file)) if !is_member => {
            let token = read_small_text(file, JOIN_TOKEN_BYTES_MAX)
                .with_context(|| format!("cannot read the join token {}", file.display()))?;
            ensure!(
                token != MISSING_JOIN_TOKEN,
                "/etc/credstore/join.token is missing: create it with `twinctl node invite`"
            );
            Some(JoinOptions { at: at.clone(), token })
        }
        // A member needs no token. If all nodes have new addresses, it finds its peers through the `--join` address.
        (Some(at), _) if is_member => Some(JoinOptions { at: at.clone(), token: String::new() }),
        _ => None,
    };
    Ok(Some(PeerOptions { addr, advertise: args.advertise_peer.clone(), join }))
}

/// Serves until a signal or systemd's watchdog stops the node.
async fn serve(options: NodeOptions, stop: &mut StopSignals, supervisor: &SystemdNotifier) -> anyhow::Result<()> {
    // Install the SIGHUP handler before the node starts, since SIGHUP would otherwise end the process.
    let mut hangup = signal(SignalKind::hangup()).context("failed to install signal handlers")?;
    let has_certificate = options.rest_certificate.is_some();
    let mut is_announced = false;
    let mut second_signal = "";

    let served = twin_node::serve(options, async |phase| match phase {
        Phase::Starting => tokio::select! {
            never = supervisor.starting() => match never {},
            _ = stop.wanted() => {}
        },
        Phase::Serving(node) => {
            if !std::mem::replace(&mut is_announced, true) {
                announce(node);
                if has_certificate && node.http_url().starts_with("http:") {
                    tracing::warn!(
                        http = node.http_url(),
                        "serving the REST API without TLS because it listens on loopback; --tls-cert applies to it only with a non-loopback --http address"
                    );
                }
            }
            supervisor.ready(node);
            tokio::select! {
                signal = stop.wanted() => tracing::info!(signal, "stopping"),
                () = supervisor.watch(node) => {}
                never = reload_on_hangup(&mut hangup, node) => match never {},
            }
        }
        Phase::Stopping { will_rejoin } => {
            if !will_rejoin {
                supervisor.stopping();
            }
            second_signal = stop.wanted_again().await;
        }
        Phase::Rejoining => tokio::select! {
            never = supervisor.waiting("rejoining the cluster") => match never {},
            _ = stop.wanted() => {}
        },
    });

    match served.await {
        Err(ServeError::Interrupted) => {
            bail!(
                "received a second stop signal ({second_signal}), exiting immediately; acknowledged writes are preserved"
            )
        }
        outcome => Ok(outcome?),
    }
}

/// Reloads the certificate files on each SIGHUP. If they are invalid, logs an error and keeps the current certificates.
async fn reload_on_hangup(hangup: &mut Signal, node: &Node) -> ! {
    loop {
        if hangup.recv().await.is_none() {
            std::future::pending::<!>().await;
        }
        match node.reload_certificates("signal").await {
            Ok(now) => tracing::info!(
                quic = now.quic_sha256,
                rest = now.rest_sha256,
                ca_changed = now.ca_changed,
                "certificates reloaded"
            ),
            Err(error) => tracing::error!(%error, "failed to reload certificates"),
        }
    }
}

/// Returns the `ready` event, the only line that a node prints to standard output.
pub fn ready_event(node: &Node) -> serde_json::Value {
    let http = node.http_url();
    let quic = node.quic_addr().to_string();
    let role = node.role();
    let mut line = serde_json::json!({ "event": "ready", "http": http, "quic": quic, "role": role });
    if let Some(mqtt) = node.mqtt_addr() {
        line["mqtt"] = mqtt.to_string().into();
    }
    if let Some(https) = node.mqtt_https_addr() {
        line["mqttHttps"] = https.to_string().into();
    }
    line
}

fn announce(node: &Node) {
    let line = ready_event(node);
    let mut stdout = std::io::stdout().lock();
    if let Err(error) = writeln!(stdout, "{line}").and_then(|()| stdout.flush()) {
        // The parent process is not reading, but the node can still serve.
        tracing::warn!(%error, "failed to write the `ready` event to standard output; the node keeps running");
    }
}
