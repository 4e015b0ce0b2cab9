//! Tests of two gateways that compete for one device, with a real twin deciding which gateway serves it.

use std::sync::Arc;
use std::time::Duration;

use twin_core::command::{CommandAnswer, MessageSender, StateBody, TwinCommand};
use twin_core::event::TwinEventKind;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::json::to_compact;
use twin_core::numbers::{AttachmentNo, Floor, WallTime};
use twin_core::op::Op;
use twin_core::refusal::Refusal;
use twin_core::twin::{StepContext, StepResult, Twin};
use twin_faulty_disk::FaultyDisk;
use twin_transports::frames::device::{AttachItem, RoamedTwin};

use super::harness::{Bench, TakenBatch};
use crate::outbox::body::Body;
use crate::outbox::format::Class;

const LABEL: &str = "label";

struct Site {
    twin: Twin,
    gateways: [Bench; 2],
    /// Number of times that a gateway took the device from the other.
    taken: usize,
    /// The node's wall clock.
    now: WallTime,
    /// The values of `reported.v` in the order in which they took effect.
    values: Vec<i64>,
}

fn id(gateway: usize) -> GatewayId {
    GatewayId { site: SiteId::default_site(), name: GatewayName::new(&format!("g{gateway}")).unwrap() }
}

impl Site {
    fn new() -> Self {
        let gateway = || Bench::on(Arc::new(FaultyDisk::new()), 1 << 20, true).unwrap();
        Self {
            twin: Twin::absent(TwinId::new(LABEL).unwrap()),
            gateways: [gateway(), gateway()],
            taken: 0,
            now: WallTime::new(1),
            values: Vec::new(),
        }
    }

    /// Runs a command on the twin. If the command takes the device away from a gateway, that gateway is notified
    /// immediately.
    fn step(&mut self, command: TwinCommand) -> Result<CommandAnswer, Refusal> {
        let context = StepContext::new(self.now, Floor::new(0));
        let StepResult { answer, events, .. } = self.twin.step(command, context);
        for event in events {
            if let TwinEventKind::Attached { gateway, attachment, before: Some(before) } = event.kind {
                self.taken += 1;
                let loser = &mut self.gateways[usize::from(before == id(1))];
                loser
                    .core
                    .roamed(vec![RoamedTwin { twin: event.twin, last: attachment, gateway: gateway.name }], loser.now);
            }
        }
        answer
    }

    fn attach(&mut self, gateway: usize, item: &AttachItem) -> Result<(AttachmentNo, Option<u64>), Refusal> {
        let core = &self.gateways[gateway].core;
        let is_new = item.stay.boot == core.boot;
        let sender = MessageSender { gateway: id(gateway), outbox: core.outbox, stay: item.stay };
        match self.step(TwinCommand::Attach { sender, saw: item.saw, may_create: true, is_new, knows: item.knows })? {
            CommandAnswer::Attached { attachment, reading_age_ms, .. } => Ok((attachment, reading_age_ms)),
            CommandAnswer::Held(held) => Err(Refusal::Conflict { last: held.last }),
            other => panic!("{other:?}"),
        }
    }

    fn take(&mut self, gateway: usize, taken: TakenBatch) {
        let mut refused = Vec::new();
        let outbox = self.gateways[gateway].core.outbox;
        for (place, (message, body)) in (0..).zip(taken.messages.iter().zip(taken.bodies)) {
            let Body::State(body) = body else { panic!("only state is reported here") };
            let sender = MessageSender { gateway: id(gateway), outbox, stay: message.stay };
            let value = match &body {
                StateBody::Report(ops) => ops.iter().find_map(|op| match op {
                    Op::Set { value, .. } => to_compact(value).parse::<i64>().ok(),
                    _ => None,
                }),
                _ => None,
            };
            match self.step(TwinCommand::State { sender, first: message.first, last: message.last, body }) {
                Ok(_) => self.values.extend(value),
                Err(refusal) => refused.push((place, refusal)),
            }
        }
        let Bench { core, now, .. } = &mut self.gateways[gateway];
        core.batch_acked(Class::State, taken.batch, refused, *now);
    }

    /// Exchanges all frames that the two gateways have pending.
    fn exchange(&mut self) {
        for gateway in [0, 1, 0, 1] {
            let now = self.gateways[gateway].now;
            self.gateways[gateway].connect();
            self.gateways[gateway].core.tick(now);
            while let Some(frame) = self.gateways[gateway].core.take_attach(now) {
                let answers: Vec<_> = frame.items.iter().map(|item| self.attach(gateway, item)).collect();
                let ages: Vec<_> =
                    (0..).zip(&answers).filter_map(|(place, answer)| Some((place, answer.as_ref().ok()?.1?))).collect();
                self.gateways[gateway].core.discard_outdated(frame.request, &ages);
                let results = answers.into_iter().map(|answer| answer.map(|(attachment, _)| attachment)).collect();
                self.gateways[gateway].core.attach_results(frame.request, results, now);
            }
            while let Some(taken) = self.gateways[gateway].take() {
                self.take(gateway, taken);
            }
            self.gateways[gateway].commit();
        }
    }

    fn pass(&mut self, time: Duration) {
        self.gateways.iter_mut().for_each(|gateway| gateway.now += time);
        self.now = self.now.plus(time);
    }

    /// Reports a reading through each of `gateways`, and advances time by one second.
    fn hear(&mut self, gateways: &[usize], value: i64) {
        for gateway in gateways {
            self.gateways[*gateway].report(LABEL, "v", value).unwrap();
        }
        for _ in 0..4 {
            self.exchange();
            self.pass(Duration::from_millis(250));
        }
    }
}

#[test]
fn takeover_discards_readings_older_than_the_twins_latest() {
    let mut site = Site::new();
    for value in 0..200 {
        // Each gateway misses some readings.
        site.hear([&[0, 1][..], &[0], &[1, 0], &[0, 1], &[1], &[0, 1], &[0, 1]][value as usize % 7], value);
    }
    assert!(site.taken >= 4 && site.values.len() > 150 && site.values.is_sorted(), "{:?}", site.values);
    for Bench { core, .. } in &site.gateways {
        assert!(core.counters.dead_lettered > 0 && core.dead.list().iter().all(|letter| letter.code == "superseded"));
        assert_eq!(core.counters.appended, core.counters.acked + core.counters.dead_lettered + core.messages());
        assert_eq!(core.counters.numbers_lost, 0);
    }
}

#[test]
fn takeover_delivers_the_readings_that_the_other_gateway_did_not_receive() {
    let mut site = Site::new();
    // The second gateway takes the device over. The device then returns while the first gateway is backing off.
    site.hear(&[0], 0);
    site.hear(&[1], 1);
    for value in 2..10 {
        site.hear(&[0], value);
    }
    assert_eq!(site.values, (0..10).collect::<Vec<_>>());
    assert_eq!(site.gateways.each_ref().map(|gateway| gateway.core.counters.dead_lettered), [0, 0]);
}

#[test]
fn a_reading_from_before_a_gateways_first_session_does_not_overwrite_newer_ones() {
    let mut site = Site::new();
    site.gateways[1].report(LABEL, "v", 0).unwrap();
    site.pass(Duration::from_secs(20));
    site.hear(&[0], 1);
    assert_eq!((site.taken, site.gateways[1].core.messages()), (0, 1));
    site.hear(&[1], 2);
    assert_eq!((site.values, site.gateways[1].core.counters.dead_lettered), (vec![1, 2], 1));
}

#[test]
fn device_heard_by_two_gateways_changes_gateway_rarely() {
    let mut site = Site::new();
    for round in 0..720 {
        for gateway in &mut site.gateways {
            gateway.report(LABEL, "v", round).unwrap();
        }
        site.exchange();
        site.pass(Duration::from_secs(5));
    }
    assert!((4..=24).contains(&site.taken), "{} times in an hour", site.taken);
    // One gateway is waiting, and its status gives the reason.
    let waiting: Vec<_> = site.gateways.iter().flat_map(|gateway| gateway.core.status(gateway.now).waiting).collect();
    assert_eq!(waiting.len(), 1, "{waiting:?}");
    assert!(waiting[0].twin.as_str() == LABEL && waiting[0].why.contains("serves the device"), "{waiting:?}");
    // Every appended message is accounted for.
    for gateway in &site.gateways {
        let counters = gateway.core.counters;
        assert_eq!(counters.appended, counters.acked + counters.dead_lettered + gateway.core.messages());
    }
}

#[test]
fn receive_only_device_stays_with_its_gateway_until_detached() {
    let mut site = Site::new();
    let label = TwinId::new(LABEL).unwrap();
    for gateway in 0..2 {
        let Bench { core, now, .. } = &mut site.gateways[gateway];
        core.attach(&label, *now).unwrap();
        site.exchange();
    }
    for _ in 0..720 {
        site.pass(Duration::from_secs(5));
        site.exchange();
    }
    assert_eq!((site.taken, site.twin.document().unwrap().gateway), (0, Some(id(0))));
    let Bench { core, now, .. } = &mut site.gateways[0];
    core.detach(&label, *now);
    let detach = core.take_detach().expect("the node is told");
    let sender = MessageSender { gateway: id(0), outbox: core.outbox, stay: detach.items[0].1 };
    site.step(TwinCommand::Detach { sender }).unwrap();
    site.pass(crate::limits::ASK_PAUSE_MAX);
    site.exchange();
    assert_eq!(site.twin.document().unwrap().gateway, Some(id(1)), "nobody else serves it now");
}
