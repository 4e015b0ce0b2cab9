//! The session with the node.
//!
//! [`connect`] keeps one open, with pauses between attempts ([`pause`]); [`handshake`] says who we are; then a few loops run
//! until one ends ([`open`]): [`uplink`] (state and events), [`readings`], [`control`] (attach and what else goes up on the
//! control stream), [`downlink`] (what comes down on it) and [`heartbeat`]. A node that goes silent meanwhile ([`liveness`]) gets a second
//! connection beside the first ([`replacement`]); [`parting`] ends the first; [`retry`] says when to try again, and for how long ([`displaced`], where another box has the same credentials), and [`renewal`] which
//! credentials with.
//!
//! Which node is the active one is found by asking all of them ([`search`]): [`names`] says where they are, [`known_nodes`] who there is besides those of the options, [`order`] who is asked first,
//! [`attempt`] asks one, by the way that [`transport_choice`] knows to be open, and [`answers`] says what came of it if none serves.
//!
//! [`survey`] tells the node how far other nodes are, as [`probe`] measures it.
//!
//! [`enrolment`] gets the credentials of a box that has only an invitation.

mod answers;
pub(crate) mod attempt;
pub(crate) mod connect;
mod control;
mod displaced;
mod downlink;
mod end;
pub(crate) mod enrolment;
mod handshake;
pub(crate) mod heartbeat;
mod known_nodes;
pub(crate) mod liveness;
mod names;
mod open;
mod order;
mod parting;
mod pause;
mod pending_responses;
mod probe;
mod readings;
mod renewal;
mod replacement;
mod retry;
mod search;
mod survey;
pub(crate) mod transport_choice;
mod uplink;
