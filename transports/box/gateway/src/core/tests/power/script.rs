//! A short script that exercises the outbox's write paths: appends online and offline, alarms, lost acks, row removals
//! and chunk notes, refusals, the end of a `Stay`, source positions, merging and compaction near the cap, a restart,
//! and a new outbox identity.

use std::sync::Arc;

use twin_core::command::StateBody;
use twin_core::ids::TwinId;
use twin_core::numbers::OutboxId;
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::refusal::{Refusal, RuleViolation};
use twin_core::value::Value;
use twin_faulty_disk::FaultyDisk;

use super::witness::Witness;
use crate::core::append::MessageDrafts;
use crate::core::dead_letters::Outlook;
use crate::core::tests::harness::{Bench, NaiveNode};
use crate::outbox::body::{Body, encode_body};
use crate::outbox::format::Class;

/// The devices. The first device gets the reports that have a source position.
pub(super) const TWINS: [&str; 4] = ["source", "a", "b", "c"];
/// The prefix of the values and alarm names that the node refuses permanently.
const BAD: &str = "bad";
/// A small cap, so that the script causes merging and compaction.
pub(super) const CAP_BYTES: u64 = 6_000;

/// The error that ends the script when the power is cut.
#[derive(Debug)]
pub(super) struct Off;

/// A gateway, its node, and the witness that checks their behaviour.
pub(super) struct Scenario {
    pub(super) bench: Bench,
    pub(super) node: NaiveNode,
    pub(super) witness: Witness,
    next: u64,
}

/// A node that refuses the messages marked with `BAD`.
fn strict() -> NaiveNode {
    NaiveNode::refusing(|_, body| {
        let bad = |op: &Op| matches!(op, Op::Set { value: Value::String(text), .. } if text.starts_with(BAD));
        let is_bad = match body {
            Body::State(StateBody::Report(ops)) => ops.iter().any(bad),
            Body::Alarm(Some(alarm)) => alarm.name.starts_with(BAD),
            _ => false,
        };
        is_bad.then(|| {
            Refusal::Rule(RuleViolation { code: BAD.into(), pointer: "/v".into(), message: BAD.into(), limit: None })
        })
    })
}

/// Runs the script until it ends or the power is cut. Returns the node and the witness.
pub(super) fn run(disk: &FaultyDisk, accounts: bool) -> (NaiveNode, Witness) {
    let Ok(bench) = Bench::on(Arc::new(disk.clone()), CAP_BYTES, true) else {
        return (strict(), Witness::default());
    };
    let mut world = Scenario { bench, node: strict(), witness: Witness::default(), next: 1 };
    world.bench.accounts = accounts;
    world.witness.opened(&world.bench.core);
    // A power cut ends the script early. The witness keeps everything recorded until then.
    drop(world.play());
    (world.node, world.witness)
}

impl Scenario {
    /// Creates a `Scenario` for a gateway whose outbox was reopened.
    pub(super) fn again(bench: Bench, node: NaiveNode, mut witness: Witness) -> Self {
        witness.opened(&bench.core);
        Self { bench, node, witness, next: 1_000_000 }
    }

    fn play(&mut self) -> Result<(), Off> {
        // Queue a backlog while offline.
        for round in 0..3 {
            self.report_all(&TWINS[1..]);
            self.event("a");
            self.alarm("b", "door");
            self.row();
            self.commit(round == 1)?;
        }
        // Some messages are acked, some are in flight, and some acks are lost. Row removals are deferred to a later
        // commit.
        for round in 0..4 {
            self.online();
            self.report(TWINS[1 + round % 3], "v");
            self.alarm(TWINS[1 + round % 3], "heat");
            self.bench.exchange(&mut self.node);
            self.commit(false)?;
            if round == 1 {
                self.lose_answer();
            }
        }
        self.commit(true)?;
        // Queue messages that the node refuses permanently, further messages behind them, and a report with a source
        // position, which is not sent before it is durable.
        self.say("b", format!("{BAD} 1"));
        self.alarm("b", BAD);
        self.alarm("b", "door");
        self.report("b", "w");
        self.event("b");
        self.exchange_all();
        self.commit(false)?;
        self.exchange_all();
        self.row();
        self.commit(false)?;
        self.exchange_all();
        // The device is detached and returns. Messages of its new `Stay` wait until those of the old `Stay` are
        // drained.
        self.report("c", "v");
        self.alarm("c", "door");
        self.bench.core.detach(&id("c"), self.bench.now);
        self.report("c", "v");
        self.exchange_all();
        self.commit(false)?;
        self.exchange_all();
        self.commit(true)?;
        // Another gateway takes over, and the device returns. Some dead letters are replayed, and one is discarded.
        self.node.refuse = Some(Box::new(|twin, _| (twin == "c").then_some(Refusal::Superseded)));
        self.report("c", "v");
        self.report("c", "v");
        self.commit(false)?;
        self.exchange_all();
        self.commit(false)?;
        self.report("c", "w");
        self.exchange_all();
        self.node.refuse = strict().refuse;
        self.commit(false)?;
        self.replay_oldest();
        self.commit(false)?;
        self.exchange_all();
        self.replay_oldest();
        self.exchange_all();
        self.commit(false)?;
        self.exchange_all();
        self.discard_oldest();
        self.commit(true)?;
        // Near the cap, reports are merged or refused, and rows are compacted.
        self.bench.core.disconnected();
        for round in 0..30 {
            self.report(TWINS[1 + round % 3], &format!("a rather long name of a property {}", round % 2));
            if round % 6 == 5 {
                // Alarms have a reserved share of the cap.
                self.alarm("c", "full");
                self.commit(round % 12 == 5)?;
            }
        }
        self.online();
        for _ in 0..3 {
            self.bench.exchange(&mut self.node);
            self.report("a", "v");
            self.commit(false)?;
        }
        self.bench.core.rewrite_for_test();
        self.commit(true)?;
        // Restart with a backlog.
        self.report_all(&TWINS[1..]);
        self.alarm("a", "door");
        self.row();
        self.commit(false)?;
        self.restart()?;
        self.report_all(&TWINS[1..]);
        self.commit(false)?;
        self.online();
        self.exchange_all();
        self.report("b", "v");
        self.commit(true)?;
        // The node has seen a higher boot number, so the outbox gets a new identity.
        self.bench.core.disconnected();
        self.report_all(&TWINS[1..]);
        self.event("c");
        self.commit(false)?;
        self.restart()?;
        self.report("a", "v");
        self.bench.core.renew_outbox(OutboxId([9; 16]), self.bench.now);
        self.commit(false)?;
        self.drain();
        self.commit(true)
    }

    fn restart(&mut self) -> Result<(), Off> {
        self.bench.restart().map_err(|_| Off)?;
        self.witness.opened(&self.bench.core);
        Ok(())
    }

    fn commit(&mut self, all: bool) -> Result<(), Off> {
        self.bench.try_commit(all).map_err(|_| Off)
    }

    fn online(&mut self) {
        self.bench.connect();
        self.bench.attach(&mut self.node);
    }

    fn exchange_all(&mut self) {
        self.online();
        while self.bench.exchange(&mut self.node) {}
    }

    /// The node commits a batch, but the link fails before the ack arrives.
    fn lose_answer(&mut self) {
        for class in [Class::State, Class::Alarm] {
            if let Some(batch) = self.bench.take_of(class) {
                self.node.take(&batch);
            }
        }
        self.bench.core.disconnected();
    }

    fn next(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn report(&mut self, twin: &str, key: &str) {
        let value = self.next();
        self.set(twin, key, Value::from(value.cast_signed()));
    }

    fn say(&mut self, twin: &str, text: String) {
        self.set(twin, "v", Value::from(text.as_str()));
    }

    fn set(&mut self, twin: &str, key: &str, value: Value) {
        // If the outbox is full, the report is refused, and there is nothing to record.
        if let Ok(stamped) = self.bench.report(twin, key, value) {
            self.witness.took(&self.bench.core, vec![stamped], std::mem::take(&mut self.bench.promises));
        }
    }

    fn report_all(&mut self, twins: &[&str]) {
        let twins: Vec<String> = twins.iter().map(ToString::to_string).collect();
        let value = self.next();
        if let Ok(stamped) = self.bench.report_all(&twins, value.cast_signed()) {
            self.witness.took(&self.bench.core, stamped, std::mem::take(&mut self.bench.promises));
        }
    }

    fn event(&mut self, twin: &str) {
        let payload = Value::from(self.next().cast_signed());
        let drafts = MessageDrafts::one(id(twin), &Body::Event("e".into(), payload), &self.bench.core.dictionary);
        if let Ok(stamped) = self.bench.append(drafts) {
            self.witness.took(&self.bench.core, stamped, std::mem::take(&mut self.bench.promises));
        }
    }

    /// Raises an alarm with a unique name that starts with `kind`.
    fn alarm(&mut self, twin: &str, kind: &str) {
        let name = format!("{kind} {}", self.next());
        if let Ok(stamped) = self.bench.alarm(twin, &name) {
            self.witness.took(&self.bench.core, vec![stamped], std::mem::take(&mut self.bench.promises));
        }
    }

    /// Reports the source's next row, according to the position stored in the outbox.
    pub(super) fn row(&mut self) {
        let position = self.bench.core.positions.get("source").copied().unwrap_or(0) + 1;
        let ops =
            vec![Op::Set { path: Path::from_keys(["row"]), value: Value::from(format!("row {position}").as_str()) }];
        let mut drafts = MessageDrafts::default();
        let body = Body::State(StateBody::Report(ops));
        let paths = encode_body(&body, &mut self.bench.core.dictionary.write(), &mut drafts.bodies);
        drafts.push(id(TWINS[0]), Class::State, paths, Some(("source".into(), position)));
        if let Ok(stamped) = self.bench.append(drafts) {
            let promises = std::mem::take(&mut self.bench.promises);
            self.witness.took_row(&self.bench.core, position, stamped, promises);
        }
    }

    /// Replays the oldest replayable dead letter.
    fn replay_oldest(&mut self) {
        let letters = self.bench.core.dead_letter_page(None, usize::MAX).letters;
        let Some(listed) = letters.into_iter().find(|listed| !matches!(listed.outlook, Outlook::None(_))) else {
            return;
        };
        if let Ok(appended) = self.bench.core.replay(listed.id, self.bench.now) {
            self.witness.replayed(&self.bench.core, &listed.letter, appended);
        }
    }

    fn discard_oldest(&mut self) {
        let letters = self.bench.core.dead_letter_page(None, 1).letters;
        if let Some(listed) = letters.first() {
            self.witness.discarded(&listed.letter);
            self.bench.core.discard(&[listed.id]);
        }
    }

    /// Attaches all devices again, as if the gateway had just heard from them, and drains the outbox.
    pub(super) fn drain(&mut self) {
        for _ in 0..8 {
            for twin in TWINS {
                self.bench.core.attach(&id(twin), self.bench.now).expect("open");
            }
            if self.settle(4) {
                return;
            }
        }
        panic!("{} messages do not go", self.bench.core.messages());
    }

    /// Like [`Bench::settle`], but returns `true` at once if the power is cut.
    fn settle(&mut self, rounds: u32) -> bool {
        for _ in 0..rounds {
            self.online();
            self.bench.core.tick(self.bench.now);
            self.exchange_all();
            if self.bench.try_commit(true).is_err() {
                return true;
            }
            self.bench.now += std::time::Duration::from_millis(500);
            if self.bench.core.messages() == 0 {
                return true;
            }
        }
        false
    }

    /// Continues after a power cut: every device sends more messages, and the outbox is drained.
    pub(super) fn goes_on(&mut self) {
        self.drain();
        // Replay every replayable dead letter, including those left from before the cut.
        for _ in 0..self.bench.core.dead.len() {
            self.replay_oldest();
        }
        self.report_all(&TWINS[1..]);
        self.event("a");
        self.alarm("b", "door");
        self.row();
        self.drain();
    }
}

fn id(twin: &str) -> TwinId {
    TwinId::new(twin).expect("a name")
}
