//! Tests of a cluster of three node processes, on a test network that can be partitioned.

mod bootstrap;
mod cut_off;
mod fleet_changes;
mod founded_anew;
mod full_disk;
mod killed;
mod lead;
mod lives;
mod many_gateways;
mod members;
mod messages;
mod moved_lead;
mod moved_site;
mod nearest_cell;
mod new_lives;
mod old_data;
mod refused;
mod released;
pub mod reporting;
mod restarts;
mod steered;
pub mod three;
mod transfers;
