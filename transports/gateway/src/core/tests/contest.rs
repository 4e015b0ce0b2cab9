//! Two gateways that both hear a device, and the twin that decides between them.

use std::sync::Arc;
use std::time::Duration;

use twin_core::command::{CommandAnswer, MessageSender, TwinCommand};
use twin_core::event::TwinEventKind;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::later_writes::OpenChanges;
use twin_core::numbers::{AttachmentNo, Floor, WallTime};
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
}

fn id(gateway: usize) -> GatewayId {
    GatewayId { site: SiteId::default_site(), name: GatewayName::new(&format!("g{gateway}")).unwrap() }
}

impl Site {
    fn new() -> Self {
        let gateway = || Bench::on(Arc::new(FaultyDisk::new()), 1 << 20, true).unwrap();
        Self { twin: Twin::absent(TwinId::new(LABEL).unwrap()), gateways: [gateway(), gateway()], taken: 0 }
    }

    /// A command to the twin; the gateway that loses the device hears of it at once.
    fn step(&mut self, command: TwinCommand) -> Result<CommandAnswer, Refusal> {
        let context = StepContext {
            now: WallTime::new(1),
            floor: Floor::new(0),
            observed: false,
            gateway_away: false,
            open_changes: OpenChanges::NONE,
        };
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

    fn attach(&mut self, gateway: usize, item: &AttachItem) -> Result<AttachmentNo, Refusal> {
        let core = &self.gateways[gateway].core;
        let is_new = item.stay.boot == core.boot;
        let sender = MessageSender { gateway: id(gateway), outbox: core.outbox, stay: item.stay };
        match self.step(TwinCommand::Attach { sender, saw: item.saw, may_create: true, is_new })? {
            CommandAnswer::Attached { attachment, .. } => Ok(attachment),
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
            let command = TwinCommand::State { sender, first: message.first, last: message.last, body };
            refused.extend(self.step(command).err().map(|refusal| (place, refusal)));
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
                let results = frame.items.iter().map(|item| self.attach(gateway, item)).collect();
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
    }
}

#[test]
fn a_device_that_two_gateways_hear_goes_from_one_to_the_other_ever_more_seldom() {
    let mut site = Site::new();
    for round in 0..720 {
        for gateway in &mut site.gateways {
            gateway.report(LABEL, "v", round).unwrap();
        }
        site.exchange();
        site.pass(Duration::from_secs(5));
    }
    assert!((4..=24).contains(&site.taken), "{} times in an hour", site.taken);
    // One of them waits, and says why.
    let waiting: Vec<_> = site.gateways.iter().flat_map(|gateway| gateway.core.status(gateway.now).waiting).collect();
    assert_eq!(waiting.len(), 1, "{waiting:?}");
    assert!(waiting[0].twin.as_str() == LABEL && waiting[0].why.contains("serves the device"), "{waiting:?}");
    // Nothing of what they said has vanished.
    for gateway in &site.gateways {
        let counters = gateway.core.counters;
        assert_eq!(counters.appended, counters.acked + counters.dead_lettered + gateway.core.messages());
    }
}

#[test]
fn a_device_that_only_listens_stays_with_the_gateway_that_has_it() {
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
