//! The demo from start to end.

use std::collections::VecDeque;
use std::io::Write as _;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use twin_client::{ApiPath, Method, Request};
use twin_core::clock::{Clock, SystemClock};
use twin_core::ids::TwinId;
use twin_node::telemetry::{self, TelemetryOptions};
use twin_sim::store::{IdPrefix, Kind, Latencies, Store, StoreOptions, prepare};
use twin_wires::mailbox::Mailbox;

use super::SITE;
use super::args::DemoArgs;
use super::catalog::store_title;
use super::chain::Chain;
use super::console;
use super::convergence::{self, PriceTracker};
use super::directory::{DemoDataDir, resident_bytes};
use super::fridge::{self, FridgeState};
use super::intro::DemoIntro;
use super::keys::KeyboardInput;
use super::loss::NodeKiller;
use super::mail;
use super::nodes::DemoNodes;
use super::picture::{self, ColourPainter, FrameFigures};
use super::prices;
use super::ramp::LoadRamp;
use super::screen::DemoTerminal;
use super::sparkline::Sparkline;
use super::stop::DemoStopSignals;
use super::webhook;

/// Between two pictures. Not in step with the gateways, which report twice a second: the pictures would all show the same one in
/// the middle of its commit, as if its messages were stuck.
const FRAME: Duration = Duration::from_millis(470);
/// Interval between checks of whether the store has resumed after the loss of a node.
const LOOK: Duration = Duration::from_millis(20);
/// Longest wait for the main store's devices before the load begins. A gateway may have more devices than its session takes.
const ATTACH_WAIT: Duration = Duration::from_secs(10);
/// Blocks in the line of rates, one a frame.
const SPARKS: usize = 36;
/// Rates and latencies are those of the last so many frames: acks come in bursts.
const SMOOTH_FRAMES: usize = 4;
/// Cap of a gateway's outbox: ten of them on one disk, for a demo.
const OUTBOX_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Runs the demo until Ctrl-C, SIGTERM or its time is over.
pub(crate) async fn run(args: DemoArgs) -> anyhow::Result<()> {
    let mut stop = DemoStopSignals::listen(args.seconds)?;
    if args.places {
        return super::places::run(&args.traces, &mut stop).await;
    }
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "error".to_owned());
    let mut options = TelemetryOptions { filter, ..TelemetryOptions::default() };
    options.otlp_endpoint.clone_from(&args.traces.otlp_endpoint);
    options.sample_ratio = args.traces.trace_ratio;
    let telemetry = telemetry::start(&options)?;
    let workplace = DemoDataDir::new(args.data_dir.clone())?;
    let sink_host = webhook::listen().context("cannot start the webhook receiver")?;
    let mailbox = Mailbox::start().context("cannot start the mail server")?;
    let sink_hosts = format!("{sink_host},{}", mailbox.addr);
    let (nodes, other_port) = {
        let mut starting = pin!(DemoNodes::start(&args, &workplace, &sink_hosts));
        tokio::select! {
            started = &mut starting => started?,
            () = stop.wanted() => {
                // Half of a cluster cannot be ended well.
                let _ = writeln!(std::io::stderr(), "twind: stopping: waiting for the nodes to finish starting");
                let (nodes, _) = starting.await?;
                nodes.shutdown().await;
                telemetry.shutdown().await;
                return Ok(());
            }
        }
    };
    let outcome = tokio::select! {
        outcome = show(&args, &workplace, &nodes, (sink_host, mailbox), other_port, &mut stop) => outcome,
        failure = nodes.failed() => Err(failure),
    };
    nodes.shutdown().await;
    telemetry.shutdown().await;
    outcome
}

async fn show(
    args: &DemoArgs,
    workplace: &DemoDataDir,
    nodes: &DemoNodes,
    (sink_host, mailbox): (String, Mailbox),
    other_port: bool,
    stop: &mut DemoStopSignals,
) -> anyhow::Result<()> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let rest = nodes.rest()?;
    let quic = nodes.quic();
    let asking = rest.clone();
    let folder = workplace.gateways();
    let gateways = args.gateways;
    let credentials = tokio::task::spawn_blocking(move || {
        let site = json!({"title": store_title(0), "enrolment": "open", "uplink": {"mode": "one"}});
        let request = Request::new(Method::PUT, ApiPath::new("sites").segment(SITE)?).json(site).repeatable();
        let site = asking.send(&request).context("failed to create the main store")?.json()?;
        webhook::define(&asking, &sink_host).context("failed to create the webhook sink")?;
        fridge::define(&asking).context("failed to create the fridge templates")?;
        let prepared = prepare(&asking, &site, &folder, gateways)?;
        fridge::define_behaviours(&asking).context("failed to create the fridge behaviours")?;
        anyhow::Ok(prepared)
    })
    .await??;
    let define_people = {
        let rest = rest.clone();
        let mailbox = mailbox.clone();
        let http_url = nodes.http_url().to_owned();
        move || mail::define(&rest, &mailbox, &http_url).map(|()| mail::manager_link(&rest, &mailbox))
    };
    let manager = tokio::task::spawn_blocking(define_people).await?.context("failed to create the store manager")?;
    let listening = rest.clone();
    let its_clock = Arc::clone(&clock);
    let convergence = tokio::task::spawn_blocking(move || convergence::listen(&listening, its_clock)).await??;

    let mut screen = DemoTerminal::new();
    // Without a link the page asks for a token, and the demo goes on.
    let console = console::link(rest.clone(), nodes.http_url()).await;
    let console = console.unwrap_or_else(|_| format!("{}/", nodes.http_url()));
    let intro = DemoIntro {
        console: &console,
        manager: manager.as_deref(),
        http_url: nodes.http_url(),
        quic: &quic,
        data_dir: workplace.path(),
        temporary: workplace.is_temporary(),
        stores: args.stores,
        gateways: credentials.len(),
        devices: args.devices as usize,
        nodes: usize::from(if matches!(nodes, DemoNodes::One(_)) { 1 } else { args.nodes }),
        other_port,
        tls: nodes.http_url().starts_with("https"),
    };
    let paint = ColourPainter(screen.colours());
    screen.write(&if screen.is_live() { intro.head(paint) } else { intro.text(paint) + picture::LINE_LEGEND });

    let mut store = Store::start(StoreOptions {
        node: quic.clone(),
        place: 0..credentials.len(),
        of: credentials.len(),
        gateways: credentials,
        devices: args.devices as usize,
        id_prefix: IdPrefix::default(),
        reports_per_s: f64::from(args.rate.unwrap_or(args.devices)),
        state_dir: workplace.gateways(),
        on_lan: true,
        outbox_bytes_max: OUTBOX_BYTES_MAX,
        seed: args.seed,
        clock: Arc::clone(&clock),
    })?;
    let ramp = args.rate.is_none().then(|| LoadRamp::new(f64::from(args.devices)));
    if ramp.is_some() {
        // Until the devices are attached, their reports could only wait.
        store.set_report_share(0.0);
    }
    let attached = CancellationToken::new();
    let labels: Vec<TwinId> = store.devices(Kind::Label).cloned().collect();
    let steering = CancellationToken::new();
    let fridge = fridge::follow(rest.clone());
    let chain = Chain {
        rest: rest.clone(),
        quic: quic.clone(),
        folder: workplace.path().join("stores"),
        stores: args.stores as usize,
        main_fridge: store.fridge(),
        main_store_devices: args.devices as usize,
        seed: args.seed,
    };
    let chain = tokio::spawn(chain.run(attached.clone(), steering.clone()));
    let steered = tokio::spawn(prices::run(rest, labels, args.seed, steering.clone()));
    let begun = clock.monotonic();
    let mut show = Dashboard {
        nodes,
        workplace,
        convergence: &convergence,
        fridge,
        clock: &*clock,
        begun,
        before: VecDeque::new(),
        rates: Sparkline::new(SPARKS),
        latencies: Latencies::default(),
        frames: 0,
        ramp,
        attached,
        losses: NodeKiller::new(nodes, args.seconds.map(Duration::from_secs)),
    };
    let mut looks = tokio::time::interval(LOOK);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut keys = KeyboardInput::listen();
    let (links, mut new_links) = mpsc::channel(1);
    let mut frame = tokio::time::interval(FRAME);
    frame.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    frame.tick().await;
    stop.begin();
    loop {
        tokio::select! {
                    _ = frame.tick() => {
                        for line in mail::lines(&mailbox) { screen.write(&line); }
        let moment = show.moment(&store);
                        screen.show(moment.up, || picture::picture(&moment, paint), || picture::line(&moment));
                    }
                    _ = looks.tick() => {
                        show.losses.look(show.clock.monotonic().saturating_sub(begun), store.view().acked);
                        screen.announce(show.losses.text());
                    }
                    key = keys.pressed() => match key {
                        'k' => show.losses.ask(show.clock.monotonic().saturating_sub(begun)),
                        'c' => screen.write(&intro.text(paint)),
                        'o' => {
                            let rest = nodes.rest()?;
                            let url = nodes.http_url().to_owned();
                            let links = links.clone();
                            // Nobody waits for it any more where the demo has ended.
                            tokio::spawn(async move { links.send(console::link(rest, &url).await).await });
                        }
                        _ => {}
                    },
                    Some(link) = new_links.recv() => screen.write(&match link {
                        Ok(link) => format!("  console   {link}\n"),
                        Err(error) => format!("  console   {error:#}\n"),
                    }),
                    () = stop.wanted() => break,
                }
    }
    drop(keys);
    screen.finish();
    // On standard error, as the last line of the output is the summary; a terminal that was closed takes none of it.
    let _ = writeln!(std::io::stderr(), "twind: stopping: draining the gateways, then stopping the nodes");
    steering.cancel();
    let lasted = clock.monotonic().saturating_sub(begun);
    // Only what was acked within the time counts for the rate.
    let view = store.view();
    let latencies = store.latencies();
    steered.await.context("the task that sets prices panicked")?;
    store.shutdown().await;
    chain.await.context("the task that runs the other stores panicked")?;
    let summary = picture::summary(lasted, &view, latencies, &convergence.lock().tally(), show.losses.course());
    screen.write(&format!("{summary}\n"));
    Ok(())
}

/// Takes the figures of each frame.
struct Dashboard<'a> {
    nodes: &'a DemoNodes,
    workplace: &'a DemoDataDir,
    convergence: &'a Mutex<PriceTracker>,
    fridge: watch::Receiver<Option<FridgeState>>,
    clock: &'a dyn Clock,
    begun: Duration,
    /// Time, acked and entries at the last frames, oldest first.
    before: VecDeque<(Duration, u64, u64)>,
    rates: Sparkline,
    latencies: Latencies,
    frames: usize,
    /// `None` if the rate was given.
    ramp: Option<LoadRamp>,
    /// Cancelled once the devices are attached, or [`ATTACH_WAIT`] has passed.
    attached: CancellationToken,
    losses: NodeKiller,
}

impl Dashboard<'_> {
    fn moment(&mut self, store: &Store) -> FrameFigures {
        let now = self.clock.monotonic();
        let view = store.view();
        let stats = self.nodes.seen();
        let (at, acked, entries) = self.before.front().copied().unwrap_or((self.begun, 0, 0));
        self.before.push_back((now, view.acked, stats.entries));
        if self.before.len() > SMOOTH_FRAMES {
            self.before.pop_front();
        }
        if view.attached == view.devices || now.saturating_sub(self.begun) > ATTACH_WAIT {
            self.attached.cancel();
        }
        if self.frames.is_multiple_of(SMOOTH_FRAMES) || self.latencies.count == 0 {
            self.latencies = store.latencies_lately();
            if let Some(ramp) = &mut self.ramp
                && self.attached.is_cancelled()
            {
                store.set_report_share(ramp.adjust(self.latencies));
            }
        }
        self.frames += 1;
        let passed_s = now.saturating_sub(at).as_secs_f64().max(0.001);
        let rate = view.acked.saturating_sub(acked) as f64 / passed_s;
        self.rates.push(rate);
        let (log_bytes, state_bytes) = self.workplace.storage_bytes();
        FrameFigures {
            up: now.saturating_sub(self.begun),
            store: view,
            proxy: store.proxy().map(|(name, count)| (name.to_string(), count)),
            rate,
            rates: self.rates.clone(),
            latencies: self.latencies,
            tally: self.convergence.lock().tally(),
            fridge: *self.fridge.borrow(),
            entries_per_s: stats.entries.saturating_sub(entries) as f64 / passed_s,
            grains: stats.grains,
            log_bytes,
            state_bytes,
            memory_bytes: resident_bytes(),
            cluster: stats.cluster,
            loss: self.losses.text(),
        }
    }
}
