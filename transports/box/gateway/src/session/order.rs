//! Determines the order in which node addresses are tried. Does no I/O.

use std::collections::VecDeque;

use crate::limits::{ADDRESSES_MAX, BUSY_NODE_TRIES};
use crate::session::address::NodeAddress;

/// Preferences among addresses, learned from earlier sessions.
#[derive(Debug, Default)]
pub(crate) struct AddressPreference {
    /// The address that most recently served a session, which is tried first.
    first: Option<NodeAddress>,
    /// Addresses to try last, because their node ended a session or failed to respond, and has not served the gateway
    /// successfully since.
    last: Vec<NodeAddress>,
    /// The number of remaining searches that try only `first`, because its node was busy.
    busy_tries: u32,
}

impl AddressPreference {
    /// Makes this address the first to try next time. Called if its session was healthy until the link failed or was
    /// replaced, if the gateway was redirected to it, or if its node answered `busy`.
    pub(crate) fn served(&mut self, address: &NodeAddress) {
        self.last.retain(|last| last != address);
        self.first = Some(address.clone());
    }

    /// Moves this address to the end of the order. Called if its node refused the gateway, failed verification or did
    /// not respond, or if its session ended soon after opening.
    pub(crate) fn left(&mut self, address: &NodeAddress) {
        self.first = self.first.take().filter(|first| first != address);
        self.last.retain(|last| last != address);
        if self.last.len() >= ADDRESSES_MAX {
            self.last.remove(0);
        }
        self.last.push(address.clone());
    }

    /// Records the end of a search, with the address that answered `busy`, if any. That node is probably the active
    /// node, so the next searches skip the others. After [`BUSY_NODE_TRIES`] such searches, one search tries all
    /// addresses again.
    pub(crate) fn searched(&mut self, busy: Option<&NodeAddress>) {
        let tries_left = self.busy_tries.checked_sub(1).unwrap_or(BUSY_NODE_TRIES);
        self.busy_tries = if busy.is_some() { tries_left } else { 0 };
        if let Some(address) = busy {
            self.served(address);
        }
    }

    /// Returns the addresses of all host names in the order to try them. The first address of every name comes before
    /// any name's further addresses, which often lead to the same nodes. The learned preferences override that order.
    pub(crate) fn of(&self, names: &[Vec<NodeAddress>]) -> VecDeque<NodeAddress> {
        let longest = names.iter().map(Vec::len).max().unwrap_or(0);
        let mut addresses: Vec<NodeAddress> = Vec::new();
        for index in 0..longest.min(ADDRESSES_MAX) {
            for address in names.iter().filter_map(|name| name.get(index)) {
                if !addresses.contains(address) && addresses.len() < ADDRESSES_MAX {
                    addresses.push(address.clone());
                }
            }
        }
        // The sort is stable, so addresses without a preference keep their order.
        addresses.sort_by_key(|address| match self.last.iter().position(|last| last == address) {
            Some(position) => position + 2,
            None => usize::from(self.first.as_ref() != Some(address)),
        });
        if self.busy_tries > 0 && addresses.first() == self.first.as_ref() {
            addresses.truncate(1);
        }
        addresses.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(last: u8) -> NodeAddress {
        NodeAddress::Socket(([10, 0, 0, last], 8443).into())
    }

    #[test]
    fn last_good_address_is_tried_first_and_a_failed_one_last() {
        let names = [vec![at(1), at(11)], vec![at(2), at(1)], vec![at(3)]];
        let mut order = AddressPreference::default();
        assert_eq!(order.of(&names), [at(1), at(2), at(3), at(11)]);
        order.served(&at(3));
        assert_eq!(order.of(&names), [at(3), at(1), at(2), at(11)]);
        order.left(&at(3));
        assert_eq!(order.of(&names), [at(1), at(2), at(11), at(3)]);
        order.left(&at(1));
        assert_eq!(order.of(&names), [at(2), at(11), at(3), at(1)]);
        order.served(&at(3));
        assert_eq!(order.of(&names), [at(3), at(2), at(11), at(1)]);
        order.served(&at(1));
        order.served(&at(99));
        assert_eq!(order.of(&names), [at(1), at(2), at(3), at(11)], "it is no address of theirs any more");
    }

    #[test]
    fn busy_node_alone_is_tried_three_times_and_then_all_nodes_once() {
        let names = [vec![at(1)], vec![at(2)], vec![at(3)]];
        let mut order = AddressPreference::default();
        for count in [1, 1, 1, 3, 1] {
            order.searched(Some(&at(2)));
            let addresses = order.of(&names);
            assert_eq!((&addresses[0], addresses.len()), (&at(2), count));
        }
        assert_eq!(order.of(&[vec![at(1), at(3)]]), [at(1), at(3)], "the name no longer has the busy address");
        order.searched(None);
        assert_eq!(order.of(&names), [at(2), at(1), at(3)]);
    }

    #[test]
    fn host_name_with_many_addresses_does_not_crowd_out_other_hosts() {
        let many: Vec<NodeAddress> =
            (0..60_000).map(|port| NodeAddress::Socket(([10, 0, 0, 1], port).into())).collect();
        let mut order = AddressPreference::default();
        for address in &many {
            order.left(address);
        }
        assert_eq!(order.last.len(), ADDRESSES_MAX);
        let order = order.of(&[many, vec![at(2)]]);
        assert_eq!((order.len(), &order[1]), (ADDRESSES_MAX, &at(2)));
        assert!(AddressPreference::default().of(&[]).is_empty());
    }
}
