//! Renders the demo's figures as text.

use std::time::Duration;

use twin_sim::store::{Latencies, StoreView};

use super::convergence::PriceTally;
use super::loss::KillTally;
use super::snapshot::StoreSnapshot;

/// The figures shown in one status update.
#[derive(Clone, Debug)]
pub(crate) struct StatusFigures {
    pub(crate) up: Duration,
    pub(crate) store: StoreView,
    pub(crate) seen: StoreSnapshot,
    /// The recent rate of acks per second.
    pub(crate) rate: f64,
    /// The recent ack latencies.
    pub(crate) latencies: Latencies,
    pub(crate) tally: PriceTally,
}

/// Renders the status line that a terminal updates in place.
pub(crate) fn live_line(moment: &StatusFigures) -> String {
    let mut parts = vec![format!("{} reports/s", grouped(moment.rate.round() as u64))];
    parts.extend((moment.latencies.count > 0).then(|| format!("ack in {}", duration_text(moment.latencies.p50))));
    parts.extend(moment.seen.cell.as_ref().map(|cell| format!("cell {cell}")));
    parts.extend(moment.seen.proxy.as_ref().map(|proxy| format!("proxy {proxy}")));
    format!("  {} {}", clock_text(moment.up), parts.join(" · "))
}

/// Explains the fields of [`line()`].
pub(crate) const LINE_LEGEND: &str = "  A status line of the main store follows every five seconds:
    acked, reports/s       reports that are durable, in all and lately
    p50, p99               time from a report to its ack
    attached, waiting      devices with a session; reports in the gateways' outboxes
    fridge, fan, alarm     the dairy fridge: a rule starts its fan, and it stays warm until its alarm is acknowledged
    warm-in-store          warm fridges, counted by a behaviour
    set ... rejected       prices set, delivered to gateways, and applied or rejected by labels
    proxy                  the gateway that holds the store's uplink
  The last line has the totals, with the nodes killed, the longest failover's time (back_after_ms) and the reports that nodes refused.

";

/// Renders the figures as a single line, for output to a file. `proxy` is `none` while no gateway connects through
/// another gateway.
pub(crate) fn line(moment: &StatusFigures) -> String {
    let StatusFigures { store, tally, latencies, .. } = moment;
    let proxy = moment.seen.proxy.as_deref().unwrap_or("none");
    let fridge = moment.seen.fridge.map_or_default(|fridge| format!(" {fridge}"));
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

/// Renders the demo's final summary line. `back_after_ms` is `none` if the store has not resumed since the last kill.
pub(crate) fn summary(
    acked_s: Duration,
    store: &StoreView,
    latencies: Latencies,
    tally: &PriceTally,
    kills: KillTally,
) -> String {
    let back_after_ms = if kills.is_waiting { "none".to_owned() } else { kills.longest.as_millis().to_string() };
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
        kills.kills,
        store.dead_letters
    )
}

/// Formats a number with thousands separators, such as `1,234,567`.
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

/// Formats a duration in milliseconds if it is below ten seconds, and otherwise in seconds. The result has no space, so
/// that it stays one field of a status line.
fn duration_text(duration: Duration) -> String {
    let ms = duration.as_secs_f64() * 1000.0;
    match ms {
        ms if ms < 10.0 => format!("{ms:.2}ms"),
        ms if ms < 10_000.0 => format!("{ms:.0}ms"),
        ms => format!("{:.1}s", ms / 1000.0),
    }
}

/// Formats a duration as `M:SS`, or as `H:MM:SS` from one hour on.
pub(crate) fn clock_text(up: Duration) -> String {
    let seconds = up.as_secs();
    match seconds / 3600 {
        0 => format!("{}:{:02}", seconds / 60, seconds % 60),
        hours => format!("{hours}:{:02}:{:02}", seconds / 60 % 60, seconds % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::fridge::FridgeState;

    fn moment() -> StatusFigures {
        let fridge =
            FridgeState { celsius: 8.4, is_fan_on: true, has_alarm: true, is_acknowledged: false, warm_in_store: 1 };
        StatusFigures {
            up: Duration::from_secs(75),
            store: StoreView { devices: 1000, attached: 1000, acked: 41_223, ..StoreView::default() },
            seen: StoreSnapshot { fridge: Some(fridge), proxy: Some("gw-03".into()), cell: Some("madrid".into()) },
            rate: 1012.4,
            latencies: Latencies { count: 9, p50: Duration::from_micros(3140), p99: Duration::from_millis(12) },
            tally: PriceTally { set: 7, delivered: 7, applied: 5, rejected: 1 },
        }
    }

    #[test]
    fn status_lines_have_their_fields() {
        assert_eq!(live_line(&moment()), "  1:15 1,012 reports/s · ack in 3.14ms · cell madrid · proxy gw-03");
        assert_eq!(
            line(&moment()),
            "up=75s acked=41223 reports/s=1012 p50=3.14ms p99=12ms attached=1000/1000 waiting=0 fridge=8.4 fan=on alarm=open \
             warm-in-store=1 set=7 delivered=7 applied=5 rejected=1 proxy=gw-03"
        );
        let unshared = StatusFigures { seen: StoreSnapshot::default(), ..moment() };
        assert!(line(&unshared).ends_with(" proxy=none"), "{}", line(&unshared));
    }

    #[test]
    fn the_summary_consists_of_key_value_fields() {
        let StatusFigures { store, latencies, tally, .. } = moment();
        let last = |is_waiting| {
            let kills = KillTally { kills: 1, is_waiting, longest: Duration::from_millis(1600) };
            summary(Duration::from_secs(40), &store, latencies, &tally, kills)
        };
        let text = last(false);
        assert!(text.starts_with("acked=41223 reports/s=1031 p50=3.14ms p99=12ms set=7 "), "{text}");
        assert!(text.contains(" applied=5 ") && text.ends_with(" kills=1 back_after_ms=1600 refused=0"), "{text}");
        assert!(text.split(' ').all(|word| word.contains('=')));
        assert!(last(true).contains(" kills=1 back_after_ms=none "), "the store never resumed");
    }

    #[test]
    fn numbers_are_grouped() {
        for (number, text) in [(0, "0"), (999, "999"), (1000, "1,000"), (1_234_567, "1,234,567")] {
            assert_eq!(grouped(number), text);
        }
    }
}
