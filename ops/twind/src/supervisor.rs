//! Reports the node's start, progress and stop to systemd. Without `NOTIFY_SOCKET`, nothing is sent.

use std::time::Duration;

use twin_node::Node;
use twin_systemd::NotifySocket;

/// How long a send may block if systemd does not read its socket. The message is then dropped; periodic messages are
/// repeated at their next tick.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of pings per watchdog timeout, so that one late ping does no harm.
const PINGS_PER_TIMEOUT: u32 = 3;

/// Interval at which systemd is told that startup is still in progress.
const START_PING: Duration = Duration::from_secs(10);

/// Notifies systemd, if it supervises the node.
#[derive(Debug)]
pub(crate) struct SystemdNotifier {
    socket: NotifySocket,
    ping_every: Option<Duration>,
}

impl SystemdNotifier {
    /// Reads the settings from the environment. An unreachable socket causes a warning, and does not prevent the start.
    pub(crate) fn from_environment() -> Self {
        let socket = NotifySocket::from_environment(SEND_TIMEOUT);
        let timeout = sd_notify::watchdog_enabled().filter(|_| socket.is_enabled());
        Self { ping_every: timeout.map(|timeout| timeout / PINGS_PER_TIMEOUT), socket }
    }

    /// Reports that the node is serving and can commit writes.
    pub(crate) fn ready(&self, node: &Node) {
        self.socket.notify(&format!("READY=1\nSTATUS=REST at {}, gateways at {}", node.http_url(), node.quic_addr()));
    }

    /// Extends systemd's start timeout for as long as this future is polled. A node that replays a long log or waits
    /// for disk space is not stuck, and a restart would repeat all its work. Never returns.
    pub(crate) async fn starting(&self) -> ! {
        // A normal start finishes before the first tick.
        let first = tokio::time::Instant::now() + START_PING;
        let mut tick = tokio::time::interval_at(first, START_PING);
        loop {
            tick.tick().await;
            let more_us = (START_PING * PINGS_PER_TIMEOUT).as_micros();
            self.socket.notify(&format!("EXTEND_TIMEOUT_USEC={more_us}\nSTATUS=starting"));
        }
    }

    /// Pings the watchdog with the status `what` while the node is not serving, as during a rejoin. Never returns.
    pub(crate) async fn waiting(&self, what: &str) -> ! {
        let Some(every) = self.ping_every.filter(|every| !every.is_zero()) else { std::future::pending::<!>().await };
        let mut tick = tokio::time::interval(every);
        loop {
            tick.tick().await;
            self.socket.notify(&format!("WATCHDOG=1\nSTATUS={what}"));
        }
    }

    /// Reports that the node is stopping.
    pub(crate) fn stopping(&self) {
        self.socket.notify("STOPPING=1\nSTATUS=stopping");
    }

    /// Pings the watchdog for as long as this future is polled and the node makes progress. A stalled runtime or commit
    /// stops the pings. Never returns.
    ///
    /// Pings continue while a commit waits for disk space, since a restart would not free any space.
    pub(crate) async fn watch(&self, node: &Node) {
        let Some(every) = self.ping_every.filter(|every| !every.is_zero()) else { std::future::pending::<!>().await };
        let mut tick = tokio::time::interval(every);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            let progress = node.progress();
            tokio::pin!(progress);
            loop {
                // No timeout: a slow disk finishes eventually, and a stuck disk is left to the watchdog.
                tokio::select! {
                    () = &mut progress => break,
                    _ = tick.tick() => {
                        if node.disk_is_full() {
                            break;
                        }
                        tracing::error!(waited_ms = every.as_millis() as u64, "commits are stalled; not pinging systemd's watchdog, so \
                             that it restarts the node");
                    }
                }
            }
            self.socket.notify("WATCHDOG=1");
        }
    }
}
