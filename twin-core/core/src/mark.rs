//! A twin's high-water mark for each gateway: the stay that it accepts, and the highest numbers taken from that stay.
//!
//! **Invariant:** a number takes effect at most once, and none is skipped unless the gateway itself declared it lost.
//! A message that is not next after the mark is a duplicate (all of it seen), or a gap (resend from the next), or
//! belongs to a stay that is not this one.

mod marks;

pub use marks::HighWaterMarks;

use crate::command::MessageSender;
use crate::ids::GatewayId;
use crate::numbers::{AttachmentNo, Boot, OutboxId, Seq, Stay, WallTime};
use crate::refusal::Refusal;

crate::record! {
    /// A twin's high-water mark for one gateway.
    #[derive(Clone, Debug, PartialEq)]
    pub struct HighWaterMark {
        /// The gateway that the mark is for.
        pub gateway: GatewayId,
        /// The outbox that `stay` was opened on.
        pub outbox: OutboxId,
        /// The last stay that attached; boot 0: none ever did.
        pub stay: Stay,
        /// The attachment number of that stay; 0: none.
        pub attachment: AttachmentNo,
        /// Twin-state messages of the stay seen up to here.
        pub state: Seq,
        /// Alarms of the stay seen up to here.
        pub alarm: Seq = Seq::default(),
        /// The outbox that numbers the gateway's events.
        pub event_outbox: OutboxId = OutboxId([0; 16]),
        /// The boot that numbers the gateway's events.
        pub event_boot: Boot = Boot::default(),
        /// Events of that boot seen up to here; `None`: the twin may have forgotten, the next event shows.
        pub events: Option<Seq> = Some(Seq::default()),
        /// The twin was restored from a backup, and no event of this gateway came since: those before the next one may be lost.
        pub recovered: bool = false,
        /// In the mark of the hot row: when the device was last heard, unless that is when `reported` last changed. Zero: never.
        pub heard_at: Option<WallTime> = None,
    }
}

/// The position of a range of numbers relative to the mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequencePosition {
    /// Next: apply it, the mark moves to its end.
    Next,
    /// All of the message was seen before.
    Duplicate,
    /// Numbers are missing before the message.
    Gap {
        /// Resend from here.
        next: Seq,
    },
}

/// Places `first..=last` against the mark `seen`.
pub fn place(seen: Seq, first: Seq, last: Seq) -> SequencePosition {
    if last <= seen {
        SequencePosition::Duplicate
    } else if first <= seen.next() {
        SequencePosition::Next
    } else {
        SequencePosition::Gap { next: seen.next() }
    }
}

/// A range is 1 or above and not backwards.
pub fn check_range(first: Seq, last: Seq) -> Result<(), Refusal> {
    if first.get() == 0 || last < first || last.get() == u64::MAX {
        return Err(Refusal::Invalid {
            message: format!(
                "invalid sequence number range {first} to {last}: numbers start at 1, and a range must be ascending"
            ),
        });
    }
    Ok(())
}

impl HighWaterMark {
    /// A gateway that attached its first stay, or that the twin hears an event from.
    pub(crate) fn new(gateway: GatewayId, outbox: OutboxId, events: Option<Seq>) -> Self {
        Self {
            gateway,
            outbox,
            stay: Stay::default(),
            attachment: AttachmentNo::default(),
            state: Seq::default(),
            alarm: Seq::default(),
            event_outbox: outbox,
            event_boot: Boot::default(),
            events,
            recovered: false,
            heard_at: None,
        }
    }

    /// How a message of a stay relates to the stay of this mark.
    pub fn stay_of(&self, sender: &MessageSender) -> StayRelation {
        if self.attachment.get() == 0 || self.outbox != sender.outbox {
            return StayRelation::Unknown;
        }
        match sender.stay.cmp(&self.stay) {
            std::cmp::Ordering::Less => StayRelation::Older,
            std::cmp::Ordering::Equal => StayRelation::Marked,
            std::cmp::Ordering::Greater => StayRelation::Unknown,
        }
    }

    /// Takes over a new stay under a new number. Its numbers begin anew; events go on, they belong to no stay.
    pub(crate) fn begin(&mut self, sender: &MessageSender, attachment: AttachmentNo) {
        self.outbox = sender.outbox;
        self.stay = sender.stay;
        self.attachment = attachment;
        self.state = Seq::default();
        self.alarm = Seq::default();
    }

    /// Takes the number of an event. `Ok(false)`: seen before.
    ///
    /// After a recovery the first that was not seen is taken, whatever its number: those between were taken by the older lineage and are
    /// lost with it. What the gateway holds has no gap, so there is one such place at most.
    pub(crate) fn take_event(&mut self, outbox: OutboxId, boot: Boot, seq: Seq) -> Result<bool, Refusal> {
        let same = self.event_outbox == outbox && self.event_boot == boot;
        if self.event_outbox == outbox && boot < self.event_boot {
            return Err(Refusal::Superseded);
        }
        // A boot or an outbox not heard of before numbers from 1, except where the twin may have forgotten it.
        let fresh = if self.events.is_none() { None } else { Some(Seq::default()) };
        let Some(seen) = (if same { self.events } else { fresh }) else {
            (self.event_outbox, self.event_boot, self.events) = (outbox, boot, Some(seq));
            return Ok(true);
        };
        match place(seen, seq, seq) {
            SequencePosition::Duplicate => Ok(false),
            SequencePosition::Gap { next } if !self.recovered => Err(Refusal::Gap { next }),
            SequencePosition::Gap { .. } | SequencePosition::Next => {
                (self.event_outbox, self.event_boot, self.events) = (outbox, boot, Some(seq));
                self.recovered = false;
                Ok(true)
            }
        }
    }
}

/// How a message's stay relates to the mark's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StayRelation {
    /// The stay is the one that the mark records.
    Marked,
    /// The stay came before the mark's and is superseded for good.
    Older,
    /// The stay has not attached yet, or its mark was forgotten.
    Unknown,
}
