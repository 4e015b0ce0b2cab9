//! A thin gateway with devices, which applies desired changes immediately and reports them as applied.
//!
//! It uses a thin session (see `thin`), so it has no outbox and its state is not durable. Otherwise it behaves like the
//! SDK: it confirms received changes on the control stream, and reports applied changes in numbered batches on the
//! state stream, within the limit on batches in flight.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail};
use quinn::{RecvStream, SendStream};
use tokio::sync::Semaphore;
use twin_core::ids::TwinId;
use twin_core::numbers::{AttachmentNo, Boot, Seq, Stay, Version};
use twin_transports::codec::{Frame, FrameReader, FrameWriter};
use twin_transports::frames::batch::{BatchAck, StateBatch, StateMessage, WireBody};
use twin_transports::frames::device::{Attach, AttachItem, Desired, DesiredReceived};
use twin_transports::limits::{ATTACH_ITEMS_MAX, BATCH_MESSAGES_MAX, BATCHES_IN_FLIGHT_MAX};

use crate::raw_session::RawGatewaySession;
use crate::thin::ThinGatewaySession;

/// The `Stay` in which every device is attached. It never changes.
const STAY: Stay = Stay { boot: Boot::new(1), counter: 1 };
/// Delay before retrying messages that a busy node refused.
const AGAIN: Duration = Duration::from_millis(50);

/// Limits how many gateways attach their devices concurrently, since thousands at once would only be refused
/// repeatedly. The measurement begins when all have attached.
static ATTACHING: Semaphore = Semaphore::const_new(32);

/// Counters that all gateways share.
#[derive(Debug, Default)]
pub(crate) struct ThinDeviceCounters {
    /// Devices attached.
    pub(crate) attached: AtomicU64,
    /// Deltas received.
    pub(crate) received: AtomicU64,
    /// Frames that carried the deltas.
    pub(crate) frames: AtomicU64,
    /// Number of reports of applied changes that the node has committed.
    pub(crate) applied: AtomicU64,
}

/// A device's report of an applied change: the device's index, the report's sequence number, and the applied version.
type AppliedDesiredVersion = (u32, Seq, Version);

/// The devices of one gateway.
struct ThinGatewayDevices {
    ids: Vec<TwinId>,
    places: HashMap<TwinId, u32>,
    /// The last sequence number of each device.
    numbers: Vec<Seq>,
    progress: Arc<ThinDeviceCounters>,
    waiting: VecDeque<AppliedDesiredVersion>,
    under_way: HashMap<u64, Vec<AppliedDesiredVersion>>,
    batches: u64,
}

/// Serves these devices until the session ends, and then returns an error.
pub(crate) async fn serve(
    thin: ThinGatewaySession,
    ids: Vec<TwinId>,
    progress: Arc<ThinDeviceCounters>,
) -> anyhow::Result<()> {
    let ThinGatewaySession { session, state: (mut up, mut acks) } = thin;
    let RawGatewaySession { connection: _connection, control: (mut control, mut down), .. } = session;
    let turn = ATTACHING.acquire().await?;
    attach(&mut control, &mut down, &ids, &progress).await?;
    drop(turn);

    let mut devices = ThinGatewayDevices {
        places: ids.iter().cloned().zip(0..).collect(),
        numbers: vec![Seq::default(); ids.len()],
        ids,
        progress,
        waiting: VecDeque::new(),
        under_way: HashMap::new(),
        batches: 0,
    };

    let mut again = Vec::new();
    loop {
        tokio::select! {
            frame = down.next() => {
                let deltas = match frame?.context("the node finished the control stream")? {
                    Frame::DesiredMany(many) => many.items,
                    other => bail!("the node sent a {}", other.kind_name()),
                };
                control.send(devices.take(&deltas)?).await?;
            }
            frame = acks.next() => match frame?.context("the node finished the state stream")? {
                Frame::BatchAck(ack) => again.extend(devices.acked(ack)?),
                other => bail!("the node sent a {} where an ack was due", other.kind_name()),
            },
            () = tokio::time::sleep(AGAIN), if !again.is_empty() => devices.waiting.extend(again.drain(..)),
        }
        while let Some(batch) = devices.next_batch() {
            up.send(batch).await?;
        }
    }
}

async fn attach(
    control: &mut FrameWriter<SendStream>,
    down: &mut FrameReader<RecvStream>,
    ids: &[TwinId],
    progress: &ThinDeviceCounters,
) -> anyhow::Result<()> {
    let mut left: VecDeque<Vec<TwinId>> = ids.chunks(ATTACH_ITEMS_MAX).map(<[TwinId]>::to_vec).collect();
    let mut request = 0;
    while let Some(ids) = left.pop_front() {
        request += 1;
        let item = |twin: &TwinId| AttachItem {
            twin: twin.clone(),
            stay: STAY,
            saw: AttachmentNo::default(),
            // Claim to know version 1 of `desired`, which a new twin has, so that the gateway starts up to date, like a
            // long-running gateway.
            knows: Version::new(1),
        };
        control
            .send(Attach { request, items: ids.iter().map(item).collect(), urgent: false, background: false })
            .await?;

        match down.next().await?.context("the node finished the control stream")? {
            Frame::AttachResults(answer) => {
                let mut attached = 0;
                let mut again = Vec::new();
                for (id, result) in ids.into_iter().zip(answer.results) {
                    match result {
                        Ok(_) => attached += 1,
                        Err(refusal) if refusal.retry_after().is_some() => again.push(id),
                        Err(refusal) => bail!("{id} was not attached: {refusal}"),
                    }
                }
                progress.attached.fetch_add(attached, Ordering::Relaxed);
                if !again.is_empty() {
                    left.push_back(again);
                    tokio::time::sleep(AGAIN).await;
                }
            }
            other => bail!("the node sent a {} where attach results were due", other.kind_name()),
        }
    }
    Ok(())
}

impl ThinGatewayDevices {
    /// Applies the deltas, queues their reports, and returns the receipt for the control stream.
    fn take(&mut self, deltas: &[Desired]) -> anyhow::Result<DesiredReceived> {
        self.progress.frames.fetch_add(1, Ordering::Relaxed);
        self.progress.received.fetch_add(deltas.len() as u64, Ordering::Relaxed);
        let mut items = Vec::with_capacity(deltas.len());
        for delta in deltas {
            let place = *self.places.get(&delta.twin).with_context(|| format!("{} is not served here", delta.twin))?;
            let number = self.numbers[place as usize].next();
            self.numbers[place as usize] = number;
            self.waiting.push_back((place, number, delta.to));
            items.push((delta.twin.clone(), delta.to));
        }
        Ok(DesiredReceived { items })
    }

    fn next_batch(&mut self) -> Option<StateBatch> {
        if self.waiting.is_empty() || self.under_way.len() >= BATCHES_IN_FLIGHT_MAX {
            return None;
        }
        let batch = self.batches + 1;
        let is_first = batch == 1;
        self.batches = batch;
        let many = self.waiting.len().min(BATCH_MESSAGES_MAX);
        let applied: Vec<AppliedDesiredVersion> = self.waiting.drain(..many).collect();
        let message = |&(twin, first, version): &AppliedDesiredVersion| StateMessage {
            twin,
            stay: STAY,
            first,
            more: 0,
            body: WireBody::DesiredApplied(version),
        };
        let messages = applied.iter().map(message).collect();
        self.under_way.insert(batch, applied);
        let twins = if is_first { self.ids.clone() } else { Vec::new() };
        Some(StateBatch { batch, reset: is_first, twins, paths: Vec::new(), messages, trace: None })
    }

    /// Handles an ack, and returns the messages to retry.
    fn acked(&mut self, ack: BatchAck) -> anyhow::Result<Vec<AppliedDesiredVersion>> {
        let applied = self.under_way.remove(&ack.batch).with_context(|| format!("batch {} was not sent", ack.batch))?;
        self.progress.applied.fetch_add((applied.len() - ack.refused.len()) as u64, Ordering::Relaxed);
        ack.refused
            .into_iter()
            .map(|(index, refusal)| match refusal.retry_after() {
                Some(_) => applied.get(index as usize).copied().context("an ack of what was not sent"),
                None => bail!("an answer was refused: {refusal}"),
            })
            .collect()
    }
}
