//! A twin's high-water mark for each gateway: the `Stay` (period of serving the device) from which the twin accepts
//! messages, and the highest sequence numbers applied from that stay.
//!
//! **Invariant:** a sequence number takes effect at most once, and none is skipped unless the gateway itself declared
//! it lost. A message that does not directly follow the mark is a duplicate (all of its numbers were seen), follows a
//! gap (the gateway must resend), or belongs to another stay.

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
        /// The id of the gateway's outbox when `stay` began.
        pub outbox: OutboxId,
        /// The gateway's most recently attached `Stay`. Its boot number is 0 if no stay has attached yet.
        pub stay: Stay,
        /// The attachment number of `stay`, or 0 if no stay has attached yet.
        pub attachment: AttachmentNo,
        /// The highest sequence number seen among the stay's twin-state messages.
        pub state: Seq,
        /// The highest sequence number seen among the stay's alarms.
        pub alarm: Seq = Seq::default(),
        /// The outbox to which the sequence numbers in `events` belong.
        pub event_outbox: OutboxId = OutboxId([0; 16]),
        /// The gateway boot to which the sequence numbers in `events` belong.
        pub event_boot: Boot = Boot::default(),
        /// The highest event sequence number seen in `event_boot`. `None` if the twin may have lost this number; the
        /// next event then sets it.
        pub events: Option<Seq> = Some(Seq::default()),
        /// The twin was restored from a backup, and this gateway has sent no new event since. The next event may follow
        /// a gap.
        pub recovered: bool = false,
        /// Time of the device's last activity (zero: never), or `None` if that equals the time of the last change of
        /// `reported`. Used only in the hot row's mark.
        pub heard_at: Option<WallTime> = None,
    }
}

/// The position of a message's range of sequence numbers relative to the high-water mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequencePosition {
    /// The message is next: apply it, and move the mark to its last number.
    Next,
    /// All of the message's numbers were seen before.
    Duplicate,
    /// Numbers are missing before the message.
    Gap {
        /// The first missing number, from which the gateway must resend.
        next: Seq,
    },
}

/// Classifies the range `first..=last` relative to `seen`, the highest number seen so far.
pub fn place(seen: Seq, first: Seq, last: Seq) -> SequencePosition {
    if last <= seen {
        SequencePosition::Duplicate
    } else if first <= seen.next() {
        SequencePosition::Next
    } else {
        SequencePosition::Gap { next: seen.next() }
    }
}

/// Checks that a range of sequence numbers is ascending, starts at 1 or above, and ends below `u64::MAX`.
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
    /// Creates the mark for a gateway that attaches its first stay or sends its first event.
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

    /// Compares the sender's stay with the stay that this mark records.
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

    /// Starts a new `Stay` with a new attachment number. The sequence numbers of state messages and alarms restart.
    /// Those of events continue, since events do not belong to a stay.
    pub(crate) fn begin(&mut self, sender: &MessageSender, attachment: AttachmentNo) {
        self.outbox = sender.outbox;
        self.stay = sender.stay;
        self.attachment = attachment;
        self.state = Seq::default();
        self.alarm = Seq::default();
    }

    /// Records an event's sequence number. Returns `Ok(false)` for a duplicate.
    ///
    /// After a recovery, the first unseen event is accepted whatever its number: the older lineage accepted the events
    /// in between, and they were lost with it. The gateway's outbox has no gaps, so this happens at most once.
    pub(crate) fn take_event(&mut self, outbox: OutboxId, boot: Boot, seq: Seq) -> Result<bool, Refusal> {
        let same = self.event_outbox == outbox && self.event_boot == boot;
        if self.event_outbox == outbox && boot < self.event_boot {
            return Err(Refusal::Superseded);
        }
        // A new boot or outbox numbers its events from 1. If the twin may have lost the last event number, any number
        // is accepted.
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
    /// The stay is older than the mark's, and is permanently superseded.
    Older,
    /// The stay has not attached yet, or its mark was evicted.
    Unknown,
}
