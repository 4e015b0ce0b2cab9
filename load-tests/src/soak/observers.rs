//! Observers, which follow event streams for a while, resume with `Last-Event-ID`, or never read their stream.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use rand::RngExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use twin_node_harness::http::Request;

use super::shared_state::{SoakContext, SoakCounters, between_ms};
use crate::stage::SITE;

/// Number of concurrent observers.
const OBSERVERS: u32 = 6;
/// Ranges, in milliseconds, for how long an observer follows a stream and how long it stays disconnected.
const FOLLOW_MS: (u64, u64) = (5_000, 30_000);
const AWAY_MS: (u64, u64) = (100, 2_000);
/// An observer leaves its stream unread on one in this many connections.
const READS_NOTHING_OF: u32 = 6;
/// Bytes read at a time.
const READ_BYTES: usize = 64 * 1024;

/// Spawns the observers, which run until the soak ends.
pub(super) fn spawn(scene: &Arc<SoakContext>, tasks: &mut JoinSet<anyhow::Result<()>>) {
    for _ in 0..OBSERVERS {
        tasks.spawn(observe(Arc::clone(scene)));
    }
}

async fn observe(scene: Arc<SoakContext>) -> anyhow::Result<()> {
    let mut last = None;
    while !scene.pause(between_ms(AWAY_MS.0, AWAY_MS.1)).await {
        let path = wanted(&scene);
        // Half of the connections resume from the last event id.
        let resumed = last.take().filter(|_| rand::rng().random_bool(0.5));
        let following = between_ms(FOLLOW_MS.0, FOLLOW_MS.1);
        match follow(&scene, &path, resumed.as_deref(), following).await {
            Ok(id) => last = id,
            Err(error) => scene.tally.unexpected(|| format!("observer of {path}: {error:#}")),
        }
    }
    Ok(())
}

/// Returns a random event stream path, which selects either some devices of one gateway, or the `desired` changes of
/// the whole site.
fn wanted(scene: &SoakContext) -> String {
    let mut random = rand::rng();
    let prefix = scene.prefixes[random.random_range(0..scene.prefixes.len())].lock().clone();
    if prefix.is_empty() || random.random_bool(0.3) {
        format!("/api/v1/events?site={SITE}&path=/desired")
    } else {
        format!("/api/v1/events?site={SITE}&prefix={prefix}{}", random.random_range(10..100))
    }
}

/// Follows a stream for `lasting`, and returns the last event id received.
async fn follow(
    scene: &SoakContext,
    path: &str,
    last: Option<&str>,
    lasting: Duration,
) -> anyhow::Result<Option<String>> {
    let mut stream = TcpStream::connect(scene.http).await?;
    let mut request = Request::to_host(scene.http, format!("GET {path}")).bearer(scene.rest.token()).keep_alive();
    if let Some(id) = last {
        request = request.header("Last-Event-ID", id);
    }
    stream.write_all(&request.to_bytes()).await?;
    SoakCounters::add(&scene.tally.streams, 1);

    if rand::rng().random_range(0..READS_NOTHING_OF) == 0 {
        scene.pause(lasting).await;
        return Ok(None);
    }

    let until = tokio::time::Instant::now() + lasting;
    let mut input = Vec::with_capacity(READ_BYTES);
    let mut head_read = false;
    let mut id = None;
    loop {
        tokio::select! {
            read = stream.read_buf(&mut input) => if read? == 0 {
                bail!("the node ended the stream");
            },
            () = tokio::time::sleep_until(until) => return Ok(id),
            () = scene.ended() => return Ok(id),
        }
        if !head_read {
            let head = b"HTTP/1.1 200";
            if input.len() >= head.len() && !input.starts_with(head) {
                bail!("the node answered {}", String::from_utf8_lossy(&input[..input.len().min(300)]));
            }
            head_read = input.len() >= head.len();
        }
        // Process complete lines. Chunk sizes appear as lines of their own, and are ignored.
        while let Some(end) = input.iter().position(|byte| *byte == b'\n') {
            if let Some(heard) = input[..end].strip_prefix(b"id:") {
                id = Some(String::from_utf8_lossy(heard).trim().to_owned());
                SoakCounters::add(&scene.tally.events, 1);
            }
            input.drain(..=end);
        }
    }
}
