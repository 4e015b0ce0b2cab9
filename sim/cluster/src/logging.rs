//! The log of all hosts, and the rare events that are counted from it.
//!
//! **Invariant:** logging wakes no thread and waits for none, so it does not change the schedule.

use std::fmt;

use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer};
use twin_node::telemetry::FILTER_DEFAULT;
use twin_sim_kernel::{Host, now};
use twin_workloads::ledger::event;

/// Log message prefixes, and the rare events that they indicate. A long search fails if an event never occurs, so
/// rewording a log message requires updating its prefix here.
pub(crate) const LOGGED_EVENTS: &[(&str, &str)] = &[
    ("leader is ready to commit", "election"),
    ("transferred leadership", "leadership transferred"),
    ("a write could not be committed", "write of unknown outcome"),
    ("skipped an unacknowledged entry", "entry refused within a term"),
    ("changing cluster membership", "membership changed"),
    ("installed a snapshot", "snapshot installed"),
    ("controller: moving the leader", "leader balanced"),
    ("controller: moving a replica", "replica balanced"),
    ("controller: repairing", "replica repaired"),
    ("controller: adding cell", "cell added for load"),
    ("controller: moving site", "site moved for load"),
    ("site move completed", "site move completed"),
    ("site move cancelled", "site move cancelled"),
    ("node responds over TCP but not over QUIC", "fallback to TCP"),
    ("gateway is now the proxy", "uplink claimed"),
    ("failed to deliver to the sink", "sink delivery retried"),
    ("dropping items of the sink", "sink queue overflowed"),
    ("bulk change paused", "change halted"),
];

struct EventCounter;

impl<S: Subscriber> Layer<S> for EventCounter {
    fn on_event(&self, logged: &Event<'_>, _: Context<'_, S>) {
        logged.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            if field.name() == "message" {
                let message = format!("{value:?}");
                LOGGED_EVENTS.iter().filter(|(start, _)| message.starts_with(start)).for_each(|(_, name)| event(name));
            }
        });
    }
}

fn time_and_host(writer: &mut Writer<'_>) -> fmt::Result {
    write!(writer, "{:>11.6} {:<10}", now().as_secs_f64(), Host::current().name())
}

/// Logs to standard output. `RUST_LOG` adds to the nodes' default filter.
pub(crate) fn start() {
    let filter = EnvFilter::new(format!("{FILTER_DEFAULT},{}", std::env::var("RUST_LOG").unwrap_or_default()));
    let timer: fn(&mut Writer<'_>) -> fmt::Result = time_and_host;
    let lines = tracing_subscriber::fmt::layer().with_ansi(false).with_timer(timer);
    tracing_subscriber::registry().with(filter).with(lines).with(EventCounter).init();
}
