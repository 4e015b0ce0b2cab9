//! The soak test: runs a node at half of its capacity for a long time, while clients connect and disconnect. Memory,
//! file sizes and file descriptors must stay flat.
//!
//! - [`stores`]: SDK gateways with their devices. Together they report at a fixed rate (an open loop). Each shuts down
//!   and returns with the same name and outbox, or is deleted and replaced by a new gateway with new devices.
//! - [`transient_gateways`]: gateways that connect, attach and send a heartbeat, and then close or vanish silently.
//! - [`rest_clients`]: create, change, read and delete twins over short-lived connections, and sometimes disconnect in
//!   the middle of a request.
//! - [`observers`]: follow event streams for a while, resume with `Last-Event-ID`, or never read their stream.
//! - [`batches`]: batch updates, batch reads and exports of rarely used twins, which make grains activate and
//!   passivate.
//!
//! First, [`ageing`] brings the node's files to their steady state. A [`phase`] runs a node with all these clients: a
//! short, overloaded phase measures the capacity, and a long phase at half that rate determines the verdict.
//! [`samples`] samples the node each second, [`used_space`] periodically measures its state file, [`trend`] checks the
//! samples for drift, and [`report`] shows the result.
//!
//! **Invariant:** the long phase uses a freshly started node, since memory left over from the capacity phase could hide
//! a leak.

mod ageing;
mod batches;
mod observers;
mod phase;
mod report;
mod rest_clients;
mod run;
mod samples;
mod shared_state;
mod stores;
mod transient_gateways;
mod trend;
mod used_space;

pub(crate) use run::run;
