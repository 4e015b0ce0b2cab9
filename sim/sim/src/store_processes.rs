//! Runs a simulated store with each gateway in its own process.
#![allow(clippy::disallowed_methods, reason = "runs real processes")]

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use parking_lot::Mutex;
use twin_client::{Client, Enrolment, SiteSettings};
use twin_core::clock::{Clock as _, SystemClock};
use twin_gateway::Credentials;
use twin_sim::store::{layout, prepare, rest_client};
use twin_small_file::read_small_file;

use crate::cli::StoreArgs;
use crate::interrupt::InterruptListener;
use crate::store_gateway::{GatewayStatusLine, SAID_EVERY};

/// Delay before a gateway that has exited is restarted: long enough for the user to see the other gateways continue
/// without it.
const AGAIN_AFTER: Duration = Duration::from_secs(5);
/// The startup period of a gateway process. An exit within this period, other than by a signal, counts as a failed
/// start. The process is then not restarted, because it would fail again.
const STARTED_AFTER: Duration = Duration::from_secs(3);
/// A gateway process that prints nothing for this long is considered paused or hung.
const SILENT_AFTER: Duration = Duration::from_secs(3);
/// How long the gateways may take to drain and exit.
const END_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks of whether the gateways have exited.
const EXIT_POLL_EVERY: Duration = Duration::from_millis(20);
/// Maximum size of a token or CA file.
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// The latest status of each gateway, by its index.
struct GatewayStatusBoard {
    clock: SystemClock,
    seen: Mutex<BTreeMap<usize, LatestGatewayStatus>>,
}

#[derive(Clone, Default)]
struct LatestGatewayStatus {
    said: GatewayStatusLine,
    at: Duration,
    /// The number of messages that were acked before this gateway's process was last restarted.
    acked_before: u64,
}

impl LatestGatewayStatus {
    fn acked(&self) -> u64 {
        self.acked_before + self.said.acked
    }
}

/// Runs until Ctrl-C or SIGTERM.
pub(crate) fn run(args: &StoreArgs) -> anyhow::Result<()> {
    let folder = args.state.clone().unwrap_or_else(|| format!("{}.store", args.site).into());
    let rest = client(args)?;
    let gateways = gateways(&rest, args, &folder)?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _on_it = runtime.enter();
    let interrupt = InterruptListener::listen()?;
    let watch = Arc::new(GatewayStatusBoard { clock: SystemClock::new(), seen: Mutex::default() });

    let mut running = Vec::new();
    for (place, credentials) in gateways.iter().enumerate() {
        running.push(GatewayProcess::start(args, &folder, place, credentials.name.as_str(), &watch)?);
    }

    let mut before = 0;
    let mut ticks = runtime.block_on(async { tokio::time::interval(SAID_EVERY) });
    while !interrupt.stop().is_cancelled() {
        runtime.block_on(async {
            tokio::select! {
                () = interrupt.stop().cancelled_owned() => {}
                _ = ticks.tick() => {}
            }
        });

        for gateway in &mut running {
            gateway.supervise(args, &folder, &watch)?;
        }
        // Another store that started at the same time may have taken this store's twin ids since the first check.
        let unattached = watch.seen.lock().values().find_map(|seen| seen.said.unattached.clone());
        if let Some(id) = unattached.filter(|_| !interrupt.stop().is_cancelled()) {
            check_id_is_free(&rest, args, &id)?;
        }

        let now = watch.clock.monotonic();
        let (line, acked) = status_line(&watch.seen.lock(), now, gateways.len(), u64::from(args.floor.devices), before);
        println!("{:>5} s  {line}", now.as_secs());
        before = acked;
    }

    running.iter_mut().for_each(GatewayProcess::end);
    let until = watch.clock.monotonic() + END_TIMEOUT;
    for gateway in &mut running {
        gateway.ended(&watch.clock, until)?;
    }

    let seen = watch.seen.lock();
    let acked: u64 = seen.values().map(LatestGatewayStatus::acked).sum();
    let waiting: u64 = seen.values().map(|seen| seen.said.waiting).sum();
    println!("gateways={} acked={acked} waiting={waiting}", gateways.len());
    Ok(())
}

fn client(args: &StoreArgs) -> anyhow::Result<Client> {
    let read = |path: &Path| {
        let bytes = read_small_file(path, FILE_BYTES_MAX).with_context(|| path.display().to_string())?;
        String::from_utf8(bytes).with_context(|| path.display().to_string())
    };
    let ca = args.ca.as_deref().map(read).transpose()?;
    rest_client(&args.urls(), &read(&args.token_file)?, ca.as_deref())
}

/// Returns the gateways' credentials, which are stored in `folder`. Creates the site and its gateways if necessary.
fn gateways(rest: &Client, args: &StoreArgs, folder: &Path) -> anyhow::Result<Vec<Credentials>> {
    // Checking the first id suffices: stores with the same prefix have the same first id, whatever their size.
    if let Some(first) = layout(&args.floor.id_prefix.clone().unwrap_or_default(), 1, 0, 1).pop() {
        check_id_is_free(rest, args, first.id.as_str())?;
    }
    let id = args.site.to_string();
    let mut open = SiteSettings::default();
    open.enrolment = Some(Enrolment::Open);
    let site = rest
        .site(&id)
        .transpose()
        .unwrap_or_else(|| rest.put_site(&id, &open))
        .context("failed to read or create the site")?;
    ensure!(
        site.enrolment == Enrolment::Open,
        "site {} accepts only registered devices: open it with `twinctl site put {} --enrolment open`",
        args.site,
        args.site
    );
    prepare(rest, &site, folder, args.gateways)
}

/// Fails if this twin id of the store already belongs to another site.
fn check_id_is_free(rest: &Client, args: &StoreArgs, id: &str) -> anyhow::Result<()> {
    // Errors are ignored: a token that may not read twins can still run a store, and the next request surfaces any
    // other error.
    match rest.twin(id).ok().flatten() {
        Some(twin) if twin.site != args.site.as_str() => bail!(
            "twin {} belongs to site {}, and twin ids are unique in a cluster: give this store its own ids with --id-prefix {}-",
            twin.device_id,
            twin.site,
            args.site
        ),
        _ => Ok(()),
    }
}

/// A gateway's process.
struct GatewayProcess {
    place: usize,
    name: String,
    child: Option<Child>,
    /// The time of the process's latest start or exit.
    turned_at: Duration,
    reader: Option<JoinHandle<()>>,
}

impl GatewayProcess {
    fn start(
        args: &StoreArgs,
        folder: &Path,
        place: usize,
        name: &str,
        watch: &Arc<GatewayStatusBoard>,
    ) -> anyhow::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["store-gateway", "--cluster", &args.cluster, "--credentials"]);
        command.arg(folder.join(format!("{name}.json")));
        command.args(["--place", &place.to_string(), "--of", &args.gateways.to_string()]);
        command.args(["--devices", &args.floor.devices.to_string()]);
        if let Some(rate) = args.floor.rate {
            command.args(["--rate", &rate.to_string()]);
        }
        if let Some(prefix) = &args.floor.id_prefix {
            command.arg(format!("--id-prefix={}", prefix.as_str()));
        }
        if args.floor.lan {
            command.arg("--lan");
        }
        #[cfg(unix)]
        // Use a separate process group, so that Ctrl-C reaches only the parent process, which then stops its gateways
        // gracefully.
        std::os::unix::process::CommandExt::process_group(&mut command, 0);

        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("cannot start a gateway")?;
        println!("{name}: process {}", child.id());

        let Some(out) = child.stdout.take() else { bail!("cannot read the gateway process's output") };
        let turned_at = watch.clock.monotonic();
        let watch = Arc::clone(watch);
        let reader = std::thread::spawn(move || {
            for line in BufReader::new(out).lines().map_while(Result::ok) {
                if let Ok(said) = serde_json::from_str(&line) {
                    let mut seen = watch.seen.lock();
                    let seen = seen.entry(place).or_default();
                    (seen.said, seen.at) = (said, watch.clock.monotonic());
                }
            }
        });
        Ok(Self { place, name: name.to_owned(), child: Some(child), turned_at, reader: Some(reader) })
    }

    /// Detects that the process has exited, and restarts it after [`AGAIN_AFTER`].
    fn supervise(&mut self, args: &StoreArgs, folder: &Path, watch: &Arc<GatewayStatusBoard>) -> anyhow::Result<()> {
        let now = watch.clock.monotonic();
        let since = now.saturating_sub(self.turned_at);
        let Some(child) = &mut self.child else {
            if since >= AGAIN_AFTER {
                *self = Self::start(args, folder, self.place, &self.name, watch)?;
            }
            return Ok(());
        };

        let Some(status) = child.try_wait()? else { return Ok(()) };
        ensure!(
            since >= STARTED_AFTER || status.code().is_none(),
            "gateway {} failed to start (see the error above); is this store already running?",
            self.name
        );
        println!("{}: {status}; restarting in {} s", self.name, AGAIN_AFTER.as_secs());

        (self.child, self.turned_at) = (None, now);
        if let Some(reader) = self.reader.take() {
            // The pipe has closed with the process, so the reader ends.
            drop(reader.join());
        }
        if let Some(seen) = watch.seen.lock().get_mut(&self.place) {
            let said = GatewayStatusLine { waiting: seen.said.waiting, ..GatewayStatusLine::default() };
            *seen = LatestGatewayStatus { said, at: now, acked_before: seen.acked() };
        }
        Ok(())
    }

    /// Closes the process's standard input, which makes it exit.
    fn end(&mut self) {
        if let Some(child) = &mut self.child {
            drop(child.stdin.take());
        }
    }

    /// Waits for the process to exit, and kills it at the deadline `until`.
    fn ended(&mut self, clock: &SystemClock, until: Duration) -> anyhow::Result<()> {
        while let Some(child) = &mut self.child
            && child.try_wait()?.is_none()
        {
            if clock.monotonic() >= until {
                println!(
                    "{}: killed because it did not stop in time; the next run sends the messages left in its outbox",
                    self.name
                );
                child.kill()?;
                child.wait()?;
            }
            std::thread::sleep(EXIT_POLL_EVERY);
        }
        if let Some(reader) = self.reader.take() {
            drop(reader.join());
        }
        Ok(())
    }
}

impl Drop for GatewayProcess {
    fn drop(&mut self) {
        // The child is still running here only if the parent has failed. Closing its standard input makes it exit.
        self.end();
    }
}

/// Returns the store's status line, and the number of messages acked so far.
fn status_line(
    seen: &BTreeMap<usize, LatestGatewayStatus>,
    now: Duration,
    gateways: usize,
    devices: u64,
    before: u64,
) -> (String, u64) {
    let (heard, silent): (Vec<&LatestGatewayStatus>, Vec<&LatestGatewayStatus>) =
        seen.values().partition(|seen| now.saturating_sub(seen.at) < SILENT_AFTER || !seen.said.connected);
    let connected = heard.iter().filter(|seen| seen.said.connected).count();
    let attached: u64 = heard.iter().map(|seen| seen.said.attached).sum();

    let mut notes = BTreeMap::<&str, usize>::new();
    for proxy in heard.iter().filter_map(|seen| seen.said.through.as_deref()) {
        *notes.entry(proxy).or_default() += 1;
    }
    let mut notes: Vec<String> =
        notes.iter().map(|(proxy, count)| format!(", {count} of them through {proxy}")).collect();
    if !silent.is_empty() {
        notes.push(format!(", {} silent", silent.len()));
    }

    let acked: u64 = seen.values().map(LatestGatewayStatus::acked).sum();
    let waiting: u64 = seen.values().map(|seen| seen.said.waiting).sum();
    let lately = acked.saturating_sub(before);
    let line = format!(
        "{connected}/{gateways} gateways connected{}  {attached}/{devices} devices  {lately} acked/s  {waiting} waiting",
        notes.concat()
    );
    (line, acked)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_line_counts_relayed_and_silent_gateways() {
        let now = Duration::from_secs(100);
        let seen = |through: Option<&str>, at| {
            let through = through.map(ToOwned::to_owned);
            let said =
                GatewayStatusLine { connected: true, through, attached: 10, unattached: None, acked: 100, waiting: 1 };
            LatestGatewayStatus { said, at, acked_before: 50 }
        };
        let seen = BTreeMap::from([
            (0, seen(None, now)),
            (1, seen(Some("gw-01"), now)),
            (2, seen(Some("gw-01"), Duration::ZERO)),
        ]);
        let (line, acked) = status_line(&seen, now, 3, 30, 420);
        assert_eq!(acked, 450);
        assert_eq!(
            line,
            "2/3 gateways connected, 1 of them through gw-01, 1 silent  20/30 devices  30 acked/s  3 waiting"
        );
    }
}
