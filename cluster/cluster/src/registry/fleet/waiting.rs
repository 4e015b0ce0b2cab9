//! The boxes that have recently requested enrolment. Boxes retry continually, so the list is kept only in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use twin_core::ids::GatewayId;

use super::rows::PublicKey;
use crate::limits::{WAITING_BOX_KEPT, WAITING_BOXES_MAX};

/// The reason why a box is not enrolled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// The serial number is not accepted.
    NotAccepted,
    /// The serial number is bound to another key: the box is a clone, or was reflashed.
    OtherKey,
    /// The box has no valid invitation, so the operator must specify the box's key.
    NeedsKey,
    /// The box is accepted as one gateway, but still has another gateway's outbox.
    OtherGateway,
    /// The box's gateway was removed, or has other credentials now.
    Revoked,
    /// The box's former gateway belongs to another serial number now.
    Replaced,
}

impl WaitReason {
    /// The reason's stable code.
    pub const fn code(self) -> &'static str {
        match self {
            Self::NotAccepted => "not-accepted",
            Self::OtherKey => "other-key",
            Self::NeedsKey => "needs-key",
            Self::OtherGateway => "other-gateway",
            Self::Revoked => "revoked",
            Self::Replaced => "replaced",
        }
    }

    /// The explanation for the box's log.
    pub(super) const fn message(self) -> &'static str {
        match self {
            Self::NotAccepted => {
                "waiting for an operator to accept this box (store computer) with `twinctl gateway accept`"
            }
            Self::OtherKey => {
                "this serial number is already enrolled with a different public key; if this box (store computer) was reflashed, run `twinctl gateway \
                 accept --replace`"
            }
            Self::NeedsKey => {
                "the invitation is no longer valid: run `twinctl gateway accept --key` with the key of this box (store computer)"
            }
            Self::OtherGateway => {
                "this box (store computer) was accepted under a new gateway name, but still has the data of its previous gateway: empty its state \
                 directory, or accept it under its previous name"
            }
            Self::Revoked => {
                "the gateway's credentials were revoked: run `twinctl gateway accept --replace --key` to accept \
                 this box again"
            }
            Self::Replaced => {
                "another box (store computer) is accepted as this gateway: switch this box off, or run `twinctl gateway accept --replace --key` to use it instead"
            }
        }
    }
}

/// A box that is waiting to be enrolled. Its key is authenticated, but its serial number and self-test result are
/// unverified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingBox {
    /// The serial number.
    pub serial: String,
    /// The box's Ed25519 public key.
    pub key: [u8; 32],
    /// The reason why the box waits.
    pub reason: WaitReason,
    /// Whether the box's invitation is valid.
    pub is_invited: bool,
    /// The gateway that the box was previously enrolled as.
    pub former: Option<GatewayId>,
    /// The address from which the box sent its request.
    pub peer: String,
    /// The result of the box's self-test.
    pub self_test: String,
}

/// Waiting boxes, each with the monotonic time of its last request. Boxes without a valid invitation are kept in a
/// separate map with its own size limit, so that they cannot crowd out invited boxes.
#[derive(Default)]
pub(super) struct WaitingList([BTreeMap<(String, PublicKey), (WaitingBox, Duration)>; 2]);

impl WaitingList {
    /// Adds a box to the list, unless the list is full.
    pub(super) fn note(&mut self, waiting: WaitingBox, now: Duration) {
        self.remove(&waiting.serial, waiting.key);
        let boxes = &mut self.0[usize::from(waiting.is_invited)];
        if boxes.len() >= WAITING_BOXES_MAX {
            boxes.retain(|_, (_, seen)| now.saturating_sub(*seen) < WAITING_BOX_KEPT);
        }
        if boxes.len() < WAITING_BOXES_MAX {
            boxes.insert((waiting.serial.clone(), waiting.key), (waiting, now));
        }
    }

    pub(super) fn remove(&mut self, serial: &str, key: PublicKey) {
        for boxes in &mut self.0 {
            boxes.remove(&(serial.to_owned(), key));
        }
    }

    /// The boxes that have recently requested enrolment.
    pub(super) fn current(&self, now: Duration) -> impl Iterator<Item = &WaitingBox> {
        let all = self.0.iter().flat_map(BTreeMap::values);
        all.filter(move |(_, seen)| now.saturating_sub(*seen) < WAITING_BOX_KEPT).map(|(waiting, _)| waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting(number: usize, is_invited: bool) -> WaitingBox {
        let (serial, reason) = (format!("SN-{number}"), WaitReason::NotAccepted);
        WaitingBox {
            serial,
            key: [1; 32],
            reason,
            is_invited,
            former: None,
            peer: String::new(),
            self_test: String::new(),
        }
    }

    #[test]
    fn waiting_list_is_bounded_and_drops_boxes_that_stop_retrying() {
        let mut list = WaitingList::default();
        for number in 0..=WAITING_BOXES_MAX {
            list.note(waiting(number, false), Duration::ZERO);
        }
        assert_eq!(list.current(Duration::ZERO).count(), WAITING_BOXES_MAX);
        list.note(waiting(usize::MAX, true), Duration::ZERO);
        assert!(list.current(Duration::ZERO).any(|waiting| waiting.is_invited));
        list.note(waiting(WAITING_BOXES_MAX, false), WAITING_BOX_KEPT);
        assert_eq!(list.current(WAITING_BOX_KEPT).collect::<Vec<_>>(), [&waiting(WAITING_BOXES_MAX, false)]);
    }
}
