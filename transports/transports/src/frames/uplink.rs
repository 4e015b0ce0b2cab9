//! A store's uplink: which gateway holds it for the others. Between node and gateways, and between the gateways of a LAN.

use twin_core::ids::GatewayName;
use twin_core::record;

use crate::limits::NEIGHBOURS_MAX;

record! {
    /// Node to gateway, on control: how the gateways of its site reach the node. Only to a gateway that gives its LAN address in its hello.
    #[derive(Clone, Debug, PartialEq, Eq, Default)]
    pub struct Uplink {
        /// Whether one gateway holds the uplink for all. If `false`, each has its own.
        pub one: bool = false,
        /// Rises with each change of the holder.
        pub epoch: u64 = 0,
        /// The gateway that holds the uplink.
        pub holder: Option<GatewayName> = None,
        /// The gateway that the operator chose to hold the uplink whenever it can.
        pub pinned: Option<GatewayName> = None,
        /// The site's gateways with LAN addresses, in the order in which they claim the uplink.
        pub neighbours: Vec<Neighbour> = Vec::new(),
        /// Whether all these gateways started a moment ago, as after a power cut.
        pub all_young: bool = false,
        /// The node takes a [`Release`].
        pub takes_release: bool = false,
    }
}

impl Uplink {
    /// Takes the holder's address from those known before, where the node does not hear it any more: it may still be heard on the LAN.
    pub fn complete<'a>(&mut self, known: impl IntoIterator<Item = &'a Neighbour>) {
        if self.held_by().is_none()
            && let Some(holder) = &self.holder
        {
            let known = known.into_iter().find(|known| known.name == *holder).cloned();
            if known.is_some() {
                // A frame names no more.
                self.neighbours.truncate(NEIGHBOURS_MAX - 1);
            }
            self.neighbours.extend(known);
        }
    }

    /// The holder, if it is known where others reach it.
    pub fn held_by(&self) -> Option<&Neighbour> {
        let holder = self.holder.as_ref()?;
        self.neighbours.iter().find(|neighbour| neighbour.name == *holder)
    }
}

record! {
    /// A gateway that others can go through.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Neighbour {
        /// The gateway's name.
        pub name: GatewayName,
        /// The `host:port` at which the other gateways reach it.
        pub address: String,
    }
}

record! {
    /// Gateway to node, on control: I want to hold the uplink. The answer is an [`Uplink`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Claim {
        /// The epoch that the claim is to end.
        pub epoch: u64,
        /// How many of its neighbours reach the gateway. (An earlier release counts those that it reaches.)
        pub reached_by: u32,
        /// The holder does not answer it on the LAN.
        pub silent: bool,
    }
}

record! {
    /// Gateway to node, on control: I hold the uplink, and stop. Let another one hold it. The answer is an [`Uplink`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Release {
        /// The epoch that ends.
        pub epoch: u64,
    }
}

record! {
    /// Node to the holder, on control: another gateway claims the uplink. Is it still held?
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct HolderAsked {
        /// The epoch that is to end.
        pub epoch: u64,
    }
}

record! {
    /// The holder's answer that it still holds the uplink.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct HolderAnswer {
        /// The epoch of the question.
        pub epoch: u64,
        /// How many of its neighbours reach the holder, counted as in a [`Claim`].
        pub reached_by: u32,
    }
}

record! {
    /// Gateway to gateway, on the LAN: how do you reach the node?
    #[derive(Clone, Debug, PartialEq, Eq, Default)]
    pub struct NeighbourAsked {
        /// Carry me: if the answer says that there is a session, what follows on the connection goes to the node.
        pub carry: bool,
        /// The asking gateway; `None` from an earlier release, which does not send it.
        pub from: Option<GatewayName> = None,
        /// Ask me back before you answer, at the address that the node gives for me: do you reach me?
        pub ask_back: bool = false,
        /// Only with `carry`: my heartbeats come just before yours, see [`NeighbourAnswer::beats_in_ms`]. They may wait for it.
        pub beats_along: bool = false,
        /// Leave out the neighbours: I hear of them from the node. In a large store they are most of an answer.
        pub is_brief: bool = false,
        /// Only with `carry`: I ask for another gateway. Carry it on a link of your own, or not at all: no session takes a longer way.
        pub is_passed_on: bool = false,
    }
}

record! {
    /// A neighbour's answer to a question on the LAN.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NeighbourAnswer {
        /// The answering gateway.
        pub name: GatewayName,
        /// Time for which the gateway has had no link of its own to the node, in milliseconds; `None`: it has one.
        pub away_ms: Option<u64>,
        /// The uplink's state as the answering gateway knows it, for gateways that cannot hear it from the node.
        pub uplink: Uplink,
        /// Rises with each link that it has to the node, its own or through another gateway: those who go on an older one move to this.
        pub link: u64 = 0,
        /// Whether the neighbour reached the asker when it asked back; `None`: it did not try, as an earlier release
        /// never does.
        pub reaches_asker: Option<bool> = None,
        /// Time until the neighbour's next heartbeat goes to the node on a link of its own, in milliseconds: those who go through it send theirs
        /// just before, so that all share a packet.
        pub beats_in_ms: Option<u64> = None,
        /// Whether the gateway relays as many neighbours as it can.
        pub is_full: bool = false,
        /// The gateway has no link of its own, and passes relay requests on to the gateway that it goes through itself.
        pub passes_on: bool = false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::encode;
    use crate::limits::LAN_FRAME_BYTES_MAX;

    #[test]
    fn a_large_site_whose_holder_is_not_heard_still_fits_a_frame() {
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
