//! Frames that decide which gateway holds a site's shared uplink. They are sent between the node and gateways, and
//! among the gateways of a LAN.

use twin_core::ids::GatewayName;
use twin_core::record;

use crate::limits::NEIGHBOURS_MAX;

record! {
    /// Node to gateway, on the control stream: the state of the site's shared uplink. Sent only to a gateway whose
    /// hello has a LAN address, or that has sent a [`LanStatus`].
    #[derive(Clone, Debug, PartialEq, Eq, Default)]
    pub struct Uplink {
        /// Whether one gateway holds the uplink for the whole site. If `false`, each gateway has its own uplink.
        pub one: bool = false,
        /// The uplink's epoch, which increases whenever the holder changes.
        pub epoch: u64 = 0,
        /// The gateway that holds the uplink.
        pub holder: Option<GatewayName> = None,
        /// The gateway that the operator chose to hold the uplink whenever it can.
        pub pinned: Option<GatewayName> = None,
        /// The site's gateways with LAN addresses, in the order in which they claim the uplink.
        pub neighbours: Vec<Neighbour> = Vec::new(),
        /// Whether all gateways in `neighbours` started recently, as after a power cut.
        pub all_young: bool = false,
        /// Always `true` from a node: a 0.4.0 gateway sends a [`Release`] only if this is set.
        pub takes_release: bool = false,
    }
}

impl Uplink {
    /// If the node no longer lists the holder among the neighbours, adds the holder's address from the previously
    /// `known` neighbours. The holder may still be reachable on the LAN.
    pub fn complete<'a>(&mut self, known: impl IntoIterator<Item = &'a Neighbour>) {
        if self.held_by().is_none()
            && let Some(holder) = &self.holder
        {
            let known = known.into_iter().find(|known| known.name == *holder).cloned();
            if known.is_some() {
                // Make room for the holder within the frame's limit on neighbours.
                self.neighbours.truncate(NEIGHBOURS_MAX - 1);
            }
            self.neighbours.extend(known);
        }
    }

    /// The holder, if its LAN address is known.
    pub fn held_by(&self) -> Option<&Neighbour> {
        let holder = self.holder.as_ref()?;
        self.neighbours.iter().find(|neighbour| neighbour.name == *holder)
    }
}

record! {
    /// A gateway that can be a proxy for others.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Neighbour {
        /// The gateway's name.
        pub name: GatewayName,
        /// The `host:port` at which the other gateways reach it.
        pub address: String,
    }
}

record! {
    /// Gateway to node, on the control stream: the gateway supports uplink sharing, and subscribes to [`Uplink`]
    /// frames. Sent when a session opens, and when `problem` changes.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct LanStatus {
        /// Why the gateway cannot share an uplink now, for operators.
        pub problem: Option<String>,
    }
}

record! {
    /// Gateway to node, on the control stream: a request to become the holder of the uplink. The response is an
    /// [`Uplink`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Claim {
        /// The uplink's current epoch as the claimant knows it. The node refuses a claim for any other epoch.
        pub epoch: u64,
        /// How many neighbours can reach the claiming gateway.
        pub reached_by: u32,
        /// Whether the current holder fails to respond to the claiming gateway on the LAN, or reports that it has no
        /// link to the node.
        pub silent: bool,
    }
}

record! {
    /// Gateway to node, on the control stream: the holder is shutting down, and releases the uplink. The response is an
    /// [`Uplink`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Release {
        /// The epoch in which the gateway has held the uplink.
        pub epoch: u64,
    }
}

record! {
    /// Node to the holder, on the control stream: another gateway claims the uplink, so the holder must confirm that it
    /// still holds the uplink.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct HolderAsked {
        /// The uplink's current epoch, which ends if the claim is granted.
        pub epoch: u64,
    }
}

record! {
    /// The holder's answer that it still holds the uplink.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct HolderAnswer {
        /// The epoch from the [`HolderAsked`] frame that this frame answers.
        pub epoch: u64,
        /// How many of its neighbours can reach the holder, counted as in a [`Claim`].
        pub reached_by: u32,
    }
}

record! {
    /// Gateway to gateway, on the LAN: asks whether and how the neighbour is connected to the node.
    #[derive(Clone, Debug, PartialEq, Eq, Default)]
    pub struct NeighbourAsked {
        /// Asks the neighbour to be the requesting gateway's proxy. If the neighbour agrees, it relays the rest of the
        /// connection to the node.
        pub carry: bool,
        /// The requesting gateway. Without it, `ask_back` is ignored.
        pub from: Option<GatewayName> = None,
        /// Asks the neighbour to check, before it answers, whether it can reach the requesting gateway at the address
        /// that the node lists.
        pub ask_back: bool = false,
        /// Only with `carry`: the requesting gateway sends its heartbeats just before the proxy's, so the proxy may
        /// delay them and send them together with its own heartbeat. See [`NeighbourAnswer::beats_in_ms`].
        pub beats_along: bool = false,
        /// Asks the neighbour to omit the list of neighbours, which the requesting gateway gets from the node. In a
        /// large site, that list makes up most of the response.
        pub is_brief: bool = false,
        /// Only with `carry`: the request is forwarded on behalf of another gateway. The neighbour must relay it on its
        /// own link or refuse, so that no session passes through more than two gateways.
        pub is_passed_on: bool = false,
    }
}

record! {
    /// The response to a [`NeighbourAsked`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NeighbourAnswer {
        /// The answering gateway.
        pub name: GatewayName,
        /// How long the gateway has had no direct link to the node, in milliseconds. `None` if it has a direct link.
        pub away_ms: Option<u64>,
        /// The uplink's state as the answering gateway knows it, for gateways that cannot get it from the node.
        pub uplink: Uplink,
        /// Counter that increases with each new link from this gateway to the node, direct or proxied. When it
        /// increases, gateways that are still relayed on an older link move to the new link.
        pub link: u64 = 0,
        /// Whether the answering gateway could reach the requesting gateway, see `ask_back`. `None` if it did not
        /// check.
        pub reaches_asker: Option<bool> = None,
        /// Milliseconds until the neighbour sends its next heartbeat on its own link to the node. The gateways that it
        /// proxies send their heartbeats just before that time, so that all heartbeats share one packet.
        pub beats_in_ms: Option<u64> = None,
        /// Whether the gateway has reached its limit of relayed neighbours.
        pub is_full: bool = false,
        /// The gateway has no link of its own, and forwards relay requests to its own proxy.
        pub passes_on: bool = false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::encode;
    use crate::limits::LAN_FRAME_BYTES_MAX;

    #[test]
    fn adding_an_unlisted_holder_to_a_full_neighbour_list_still_fits_a_frame() {
        let neighbour = |number: usize| {
            let name = GatewayName::new(&format!("g{number}")).unwrap();
            Neighbour { address: format!("{name}:1"), name }
        };
        let (lost, neighbours) = (neighbour(NEIGHBOURS_MAX), (0..NEIGHBOURS_MAX).map(neighbour).collect());
        let mut uplink = Uplink { one: true, holder: Some(lost.name.clone()), neighbours, ..Uplink::default() };
        uplink.complete([&lost]);
        assert_eq!(uplink.held_by(), Some(&lost));
        let answer = NeighbourAnswer {
            name: lost.name.clone(),
            away_ms: None,
            uplink,
            link: 0,
            reaches_asker: Some(true),
            beats_in_ms: None,
            is_full: false,
            passes_on: false,
        };
        encode(&answer.into(), LAN_FRAME_BYTES_MAX, &mut bytes::BytesMut::new()).unwrap();
    }
}
