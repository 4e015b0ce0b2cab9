//! Runs the demo from start to end.

use std::cell::Cell;
use std::io::Write as _;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use twin_core::clock::SystemClock;
use twin_node::telemetry::{self, TelemetryOptions};
use twin_sim::store::{IdPrefix, Kind, Store, StoreOptions};
use twin_wires::mailbox::Mailbox;

use super::args::DemoArgs;
use super::catalog::FRIDGES;
use super::chain::Chain;
use super::directory::DemoDataDir;
use super::intro::DemoIntro;
use super::keys::KeyboardInput;
use super::meter::StoreMeter;
use super::nodes::DemoNodes;
use super::prices::COFFEE_LABEL;
use super::proxy::{ProxyArgs, ProxyProcess};
use super::ramp::LoadRamp;
use super::screen::DemoTerminal;
use super::setup::Setup;
use super::stop::DemoStopSignals;
use super::story::Stage;
use super::{OUTBOX_BYTES_MAX, console, convergence, fridge, mail, prices, snapshot, status, webhook};

/// Interval between status updates. Deliberately not a multiple of the gateways' 500 ms report interval: otherwise
/// every update would catch the same gateway in mid-commit, and its messages would seem stuck.
const FRAME: Duration = Duration::from_millis(470);
/// How long a setup request is retried, for example while a node does not know of a new cell yet.
const SETUP_RETRY_FOR: Duration = Duration::from_secs(10);

/// Runs the demo until it receives a termination signal, or the time given by `--seconds` has passed.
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
                // Let the start finish first, since a partly started cluster cannot be stopped cleanly.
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
    let rest = nodes.rest()?;
    let quic = nodes.quic();
    let setup = Setup {
        rest: rest.retrying_for(SETUP_RETRY_FOR),
        http_url: nodes.http_url().to_owned(),
        sink_host,
        mailbox: mailbox.clone(),
        folder: workplace.gateways(),
        gateways: args.gateways,
        devices: args.devices as usize,
        trio: nodes.trio().cloned(),
        will_move: nodes.obstacle_to_move().is_none(),
    };
    let mut main = spawn_blocking(move || setup.run()).await??;
    let listening = rest.clone();
    let convergence = spawn_blocking(move || convergence::listen(&listening)).await??;

    let proxy = if args.gateways > 1 {
        main.credentials.remove(0);
        tokio::select! {
            proxy = ProxyProcess::start(ProxyArgs { nodes: quic.clone(), folder: workplace.gateways() }, &rest) => Some(proxy?),
            () = stop.wanted() => {
                let _ = writeln!(std::io::stderr(), "twind: stopping: waiting for the nodes to stop");
                return Ok(());
            }
        }
    } else {
        None
    };

    // A failure is not fatal: without a sign-in link, the console asks for a token.
    let console = console::link(rest.clone(), nodes.http_url()).await;
    let console = console.unwrap_or_else(|_| format!("{}/", nodes.http_url()));
    let intro = DemoIntro {
        console: &console,
        manager: main.manager_link.as_deref(),
        http_url: nodes.http_url(),
        quic: &quic,
        data_dir: workplace.path(),
        temporary: workplace.is_temporary(),
        stores: args.stores,
        gateways: args.gateways.into(),
        devices: args.devices as usize,
        nodes: usize::from(if matches!(nodes, DemoNodes::One(_)) { 1 } else { args.nodes }),
        other_port,
        tls: nodes.http_url().starts_with("https"),
    };
    let screen = DemoTerminal::new();
    let paint = screen.paint;
    screen.write(&if screen.is_live() { intro.head(paint) } else { intro.text(paint) + status::LINE_LEGEND });

    let mut store = Store::start(StoreOptions {
        node: quic.clone(),
        place: 0..main.credentials.len(),
        of: main.credentials.len(),
        gateways: main.credentials,
        devices: args.devices as usize,
        fridges: FRIDGES.len(),
        id_prefix: IdPrefix::default(),
        reports_per_s: f64::from(args.rate.unwrap_or(args.devices)),
        state_dir: workplace.gateways(),
        on_lan: true,
        outbox_bytes_max: OUTBOX_BYTES_MAX,
        seed: args.seed,
        clock: Arc::new(SystemClock::new()),
    })?;
    let mut meter = StoreMeter::new(&store, args.rate.is_none().then(|| LoadRamp::new(f64::from(args.devices))));
    let snapshots = snapshot::follow(rest.clone());

    let steering = CancellationToken::new();
    let chain = Chain {
        rest: rest.clone(),
        quic: quic.clone(),
        folder: workplace.path().join("stores"),
        stores: args.stores as usize,
        is_new: main.is_new,
        main_store_twins: main.other_twins.into(),
        main_fridges: store.devices_with_gateways(Kind::Fridge).collect(),
        seed: args.seed,
    };
    let chain = tokio::spawn(chain.run(meter.attached.clone(), steering.clone()));
    let labels = store.devices(Kind::Label).filter(|label| label.as_str() != COFFEE_LABEL).cloned().collect();
    let steered = tokio::spawn(prices::run(rest.clone(), labels, args.seed, steering.clone()));

    let stage = Stage {
        rest,
        nodes,
        store: &store,
        proxy: proxy.as_ref(),
        screen: &screen,
        mailbox: mailbox.into(),
        had_alarm: main.had_alarm,
        kills: Cell::default(),
        kill_wanted: Notify::new(),
    };
    let story = async {
        let fridges = async {
            fridge::run(&store, snapshots.clone()).await;
            Ok(())
        };
        tokio::try_join!(fridges, stage.play(args.seconds.map(Duration::from_secs)))
    };
    let status = async {
        let mut frames = tokio::time::interval(FRAME);
        frames.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            frames.tick().await;
            for mail in stage.mailbox.try_lock().map_or_default(|mailbox| mailbox.take()) {
                screen.tell(&mail::describe(&mail));
            }
            screen.show(&meter.frame(&store, screen.up(), snapshots.borrow().clone(), convergence.lock().tally()));
        }
    };
    stop.begin();
    let outcome = tokio::select! {
        Err(error) = story => Err(error),
        () = status => Ok(()),
        () = serve_keys(&stage, &intro) => Ok(()),
        () = stop.wanted() => Ok(()),
    };
    let kills = stage.kills.get();
    screen.finish();

    // Write to standard error, because the summary must be the last line of standard output. Ignore the error that
    // occurs if the terminal was closed.
    let _ = writeln!(std::io::stderr(), "twind: stopping: draining the gateways, then stopping the nodes");
    steering.cancel();
    // Only reports acknowledged before the stop count towards the rate.
    let lasted = screen.up();
    let view = store.view();
    let latencies = store.latencies();
    steered.await.context("the task that sets prices panicked")?;
    store.shutdown().await;
    spawn_blocking(move || proxy.map(ProxyProcess::stop)).await?;
    chain.await.context("the task that runs the other stores panicked")?;

    screen.write(&format!("{}\n", status::summary(lasted, &view, latencies, &convergence.lock().tally(), kills)));
    outcome
}

/// Acts on the keys that are pressed.
async fn serve_keys(stage: &Stage<'_>, intro: &DemoIntro<'_>) {
    let mut keys = KeyboardInput::listen();
    loop {
        match keys.pressed().await {
            // The key press is ignored while a kill is in progress.
            'k' => stage.kill_wanted.notify_waiters(),
            'c' => stage.screen.write(&intro.text(stage.screen.paint)),
            'o' => {
                let link = console::link(stage.rest.clone(), intro.http_url).await;
                stage.screen.write(&format!("  console   {}\n", link.unwrap_or_else(|error| format!("{error:#}"))));
            }
            _ => {}
        }
    }
}
