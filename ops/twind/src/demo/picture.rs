//! Renders the demo's figures as text.

use std::fmt::Write as _;
use std::time::Duration;

use twin_sim::store::{Latencies, StoreView};

use super::convergence::PriceTally;
use super::fridge::FridgeState;
use super::loss::KillSchedule;
use super::sparkline::Sparkline;

/// The figures of one moment.
#[derive(Clone, Debug)]
pub(crate) struct FrameFigures {
    pub(crate) up: Duration,
    pub(crate) store: StoreView,
    /// The gateway that holds the store's uplink, and how many others go through it.
    pub(crate) proxy: Option<(String, u64)>,
    /// Acks per second, lately.
    pub(crate) rate: f64,
    pub(crate) rates: Sparkline,
    /// Lately.
    pub(crate) latencies: Latencies,
    pub(crate) tally: PriceTally,
    pub(crate) fridge: Option<FridgeState>,
    pub(crate) entries_per_s: f64,
    pub(crate) grains: u64,
    pub(crate) log_bytes: u64,
    pub(crate) state_bytes: u64,
    pub(crate) memory_bytes: Option<u64>,
    /// Each node's name and how it is; empty: there is only one.
    pub(crate) cluster: Vec<(String, String)>,
    /// Describes how the store fared when a node was lost; empty if none was.
    pub(crate) loss: String,
}

/// Text with or without colours.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ColourPainter(pub(crate) bool);

impl ColourPainter {
    fn in_code(self, code: &str, text: &str) -> String {
        if self.0 { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }

    pub(crate) fn bold(self, text: &str) -> String {
        self.in_code("1", text)
    }

    pub(crate) fn dim(self, text: &str) -> String {
        self.in_code("2", text)
    }

    pub(crate) fn good(self, text: &str) -> String {
        self.in_code("32", text)
    }

    pub(crate) fn bad(self, text: &str) -> String {
        self.in_code("31", text)
    }

    pub(crate) fn figure(self, text: &str) -> String {
        self.in_code("1;36", text)
    }
}

/// The picture, redrawn a few times a second.
pub(crate) fn picture(moment: &FrameFigures, paint: ColourPainter) -> String {
    let FrameFigures { store, tally, latencies, .. } = moment;
    let mut out = String::with_capacity(1024);
    let mut row = |name: &str, text: String| {
        let _ = writeln!(out, "  {} {text}", paint.dim(&format!("{name:<9}")));
    };
    row("up", clock_text(moment.up));
    let rate = paint.figure(&format!("{:>7}/s", grouped(moment.rate.round() as u64)));
    row("reports", format!("{rate}  {}  {} acked", paint.good(&moment.rates.to_string()), grouped(store.acked)));
    let p50 = paint.figure(&format!("{:>9}", duration_text(latencies.p50)));
    row("ack", format!("{p50} p50  {} p99   durable before the ack", duration_text(latencies.p99)));
    let commits = format!("{:>7}/s", grouped(moment.entries_per_s.round() as u64));
    row("commits", format!("{commits}  Raft entries, each a batch of reports"));
    let all_there = store.connected == store.gateways && store.attached == store.devices;
    let through = match &moment.proxy {
        Some((proxy, count)) if count + 1 == store.connected => format!(" · all through {proxy}"),
        Some((proxy, count)) => format!(" · {count} through {proxy}"),
        None => String::new(),
    };
    let there = format!(
        "{}/{} connected · {}/{} devices{through}",
        store.connected,
        store.gateways,
        grouped(store.attached),
        grouped(store.devices)
    );
    row("gateways", if all_there { paint.good(&there) } else { there });
    let refused = format!("{} refused", grouped(store.dead_letters));
    let refused = if store.dead_letters > 0 { paint.bad(&refused) } else { refused };
    let full = if store.refused_at_cap > 0 {
        format!(" · {} over the limit", grouped(store.refused_at_cap))
    } else {
        String::new()
    };
    row(
        "outboxes",
        format!("{} waiting ({}) · {refused}{full}", grouped(store.backlog_messages), bytes_text(store.backlog_bytes)),
    );
    let mut prices = format!(
        "{} set → {} delivered → {}",
        grouped(tally.set),
        grouped(tally.delivered),
        paint.good(&format!("{} applied", grouped(tally.applied)))
    );
    if let Some(p50) = tally.applied_p50 {
        let _ = write!(prices, " · p50 {}", duration_text(p50));
    }
    row("prices", prices);
    row("", format!("{} rejected · {} in progress", grouped(tally.rejected), grouped(tally.on_their_way)));
    if let Some(FridgeState { celsius, is_fan_on, has_alarm, warm_in_store }) = moment.fridge {
        let alarm = if has_alarm { paint.bad("alarm open") } else { paint.good("no alarm") };
        row(
            "fridge",
            format!(
                "{celsius:.1} °C · fan {} · {alarm} · {warm_in_store} warm   by a rule and a script",
                if is_fan_on { "on" } else { "off" }
            ),
        );
    }
    row("events", format!("{} from devices · {} method calls", grouped(tally.device_events), grouped(store.calls)));
    let memory = moment.memory_bytes.map_or(String::new(), |bytes| format!(" · {} memory", bytes_text(bytes)));
    row(
        "node",
        format!(
            "{} twins · log {} · state {}{memory}",
            grouped(moment.grains),
            bytes_text(moment.log_bytes),
            bytes_text(moment.state_bytes)
        ),
    );
    if !moment.cluster.is_empty() {
        let nodes = moment.cluster.iter().map(|(name, state)| match state.as_str() {
            "active" => paint.good(&format!("{name} active")),
            "away" => paint.bad(&format!("{name} offline")),
            state => format!("{name} {state}"),
        });
        row("cluster", nodes.collect::<Vec<_>>().join(" · "));
    }
    if !moment.loss.is_empty() {
        row("", paint.figure(&moment.loss));
    }
    out.truncate(out.trim_end().len());
    out
}

/// Explains the fields of [`line()`].
pub(crate) const LINE_LEGEND: &str = "  A status line of the main store follows every five seconds:
    acked, reports/s       reports that are durable, in all and lately
    p50, p99               time from a report to its ack
    attached, waiting      devices with a session; reports in the gateways' outboxes
    fridge, fan, alarm     a rule starts the fan and opens an alarm when the fridge is too warm
    warm-in-store          warm fridges, counted by a behaviour
    set ... rejected       prices set, delivered to gateways, and applied or rejected by labels
    proxy                  the gateway that holds the store's uplink
  The last line has the totals, with the nodes killed, the last failover's time (back_after_ms) and the reports that nodes refused.

";

/// Renders the figures as a single line, for output to a file. While no gateway goes through another, `proxy` is `none`.
pub(crate) fn line(moment: &FrameFigures) -> String {
    let FrameFigures { store, tally, latencies, .. } = moment;
    let proxy = moment.proxy.as_ref().map_or("none", |(proxy, _)| proxy.as_str());
    let fridge = moment.fridge.map(|fridge| format!(" {fridge}")).unwrap_or_default();
    format!(
        "up={}s acked={} reports/s={:.0} p50={} p99={} attached={}/{} waiting={}{fridge} set={} delivered={} applied={} rejected={} proxy={proxy}",
        moment.up.as_secs(),
        store.acked,
        moment.rate,
        duration_text(latencies.p50),
        duration_text(latencies.p99),
        store.attached,
        store.devices,
        store.backlog_messages,
        tally.set,
        tally.delivered,
        tally.applied,
        tally.rejected
    )
}

/// The last line. Where the store had not gone on after a kill, `back_after_ms` is `none`.
pub(crate) fn summary(
    acked_s: Duration,
    store: &StoreView,
    latencies: Latencies,
    tally: &PriceTally,
    course: &KillSchedule,
) -> String {
    let back_after_ms = course.back_after().map_or("none".to_owned(), |waited| waited.as_millis().to_string());
    let rate = store.acked as f64 / acked_s.as_secs_f64().max(0.001);
    format!(
        "acked={} reports/s={rate:.0} p50={} p99={} set={} delivered={} applied={} rejected={} waiting={} kills={} back_after_ms={back_after_ms} refused={}",
        store.acked,
        duration_text(latencies.p50),
        duration_text(latencies.p99),
        tally.set,
        tally.delivered,
        tally.applied,
        tally.rejected,
        store.backlog_messages,
        course.kills,
        store.dead_letters
    )
}

/// 1234567 -> 1,234,567
pub(crate) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::with_capacity(digits.len() * 4 / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Milliseconds below ten seconds, seconds above; no space, so that it is one word of a line.
fn duration_text(duration: Duration) -> String {
    let ms = duration.as_secs_f64() * 1000.0;
    match ms {
        ms if ms < 10.0 => format!("{ms:.2}ms"),
        ms if ms < 10_000.0 => format!("{ms:.0}ms"),
        ms => format!("{:.1}s", ms / 1000.0),
    }
}

fn bytes_text(bytes: u64) -> String {
    match bytes as f64 {
        bytes if bytes < 1024.0 => format!("{bytes:.0} B"),
        bytes if bytes < 1024.0 * 1024.0 => format!("{:.0} KiB", bytes / 1024.0),
        bytes => format!("{:.1} MiB", bytes / (1024.0 * 1024.0)),
    }
}

fn clock_text(up: Duration) -> String {
    let seconds = up.as_secs();
    match seconds / 3600 {
        0 => format!("{:02}:{:02}", seconds / 60, seconds % 60),
        hours => format!("{hours}:{:02}:{:02}", seconds / 60 % 60, seconds % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moment() -> FrameFigures {
        FrameFigures {
            up: Duration::from_secs(75),
            store: StoreView {
                gateways: 10,
                connected: 10,
                devices: 1000,
                attached: 1000,
                acked: 41_223,
                ..StoreView::default()
            },
            proxy: Some(("gw-03".into(), 9)),
            rate: 1012.4,
            rates: Sparkline::new(10),
            latencies: Latencies { count: 9, p50: Duration::from_micros(3140), p99: Duration::from_millis(12) },
            tally: PriceTally {
                set: 7,
                delivered: 7,
                applied: 5,
                rejected: 1,
                on_their_way: 1,
                ..PriceTally::default()
            },
            fridge: Some(FridgeState { celsius: 8.4, is_fan_on: true, has_alarm: true, warm_in_store: 1 }),
            entries_per_s: 88.0,
            grains: 1000,
            log_bytes: 3 << 20,
            state_bytes: 900_000,
            memory_bytes: None,
            cluster: vec![("n1".into(), "away".into()), ("n2".into(), "active".into())],
            loss: "killed active node n1; failover took 1.6 s".into(),
        }
    }

    #[test]
    fn the_picture_fits_a_small_terminal_and_has_no_colours_unless_wanted() {
        let mut busy = moment();
        busy.store = StoreView { acked: 9_999_999, backlog_messages: 99_999, refused_at_cap: 9_999, ..busy.store };
        busy.tally = PriceTally {
            set: 99_999,
            delivered: 99_999,
            applied: 99_999,
            applied_p50: Some(Duration::from_secs(9)),
            ..busy.tally
        };
        busy.rates = Sparkline::new(36);
        (0..36).for_each(|_| busy.rates.push(1012.0));
        (busy.log_bytes, busy.state_bytes, busy.memory_bytes) = (1 << 30, 1 << 30, Some(1 << 30));
        let standby = |name: &str| (name.to_owned(), "standby, 9999 behind".to_owned());
        busy.cluster = vec![("n1".to_owned(), "active".to_owned()), standby("n2"), standby("n3")];
        for plain in [picture(&moment(), ColourPainter(false)), picture(&busy, ColourPainter(false))] {
            assert!(plain.lines().all(|line| line.chars().count() < 80), "{plain}");
            // With what stands above it.
            assert!(plain.lines().count() + 5 < 24, "{plain}");
        }
        let plain = picture(&moment(), ColourPainter(false));
        assert!(!plain.contains('\x1b'));
        for figure in [
            "01:15",
            "1,012/s",
            "41,223 acked",
            "1,000/1,000 devices · all through gw-03",
            "3.14ms p50",
            "12ms p99",
            "7 set → 7 delivered → 5 applied",
            "1 rejected",
            "8.4 °C · fan on · alarm open",
            "n1 offline · n2 active",
            "failover took 1.6 s",
        ] {
            assert!(plain.contains(figure), "{figure} in\n{plain}");
        }
        assert!(picture(&moment(), ColourPainter(true)).contains('\x1b'));
    }

    #[test]
    fn the_holder_of_the_uplink_is_named_also_while_not_all_go_through_it() {
        let some = FrameFigures { proxy: Some(("gw-03".into(), 4)), ..moment() };
        assert!(picture(&some, ColourPainter(false)).contains(" devices · 4 through gw-03\n"));
        assert!(line(&some).ends_with(" rejected=1 proxy=gw-03"), "{}", line(&some));
        let none = FrameFigures { proxy: None, ..moment() };
        assert!(!picture(&none, ColourPainter(false)).contains("through"));
        assert!(line(&none).ends_with(" proxy=none"), "{}", line(&none));
    }

    #[test]
    fn the_summary_is_made_of_words_that_a_script_can_split() {
        let FrameFigures { store, latencies, tally, .. } = moment();
        let last =
            |waited| summary(Duration::from_secs(40), &store, latencies, &tally, &KillSchedule::after_a_kill(waited));
        let text = last(Some(Duration::from_millis(1600)));
        assert!(text.starts_with("acked=41223 reports/s=1031 p50=3.14ms p99=12ms set=7 "), "{text}");
        assert!(text.contains(" applied=5 ") && text.ends_with(" kills=1 back_after_ms=1600 refused=0"), "{text}");
        assert!(text.split(' ').all(|word| word.contains('=')));
        assert!(last(None).contains(" kills=1 back_after_ms=none "), "it never went on");
    }

    #[test]
    fn numbers_are_grouped() {
        for (number, text) in [(0, "0"), (999, "999"), (1000, "1,000"), (1_234_567, "1,234,567")] {
            assert_eq!(grouped(number), text);
        }
    }
}
