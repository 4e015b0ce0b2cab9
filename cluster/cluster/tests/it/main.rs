//! Integration tests of the cluster on real storage. The tests simulate gateway sessions, except `slow_disk`, which
//! uses real sessions.
#![allow(clippy::disallowed_methods, reason = "tests may use the clock")]

mod activation;
mod aws_sessions;
mod budgets;
mod cell_recovery;
mod cell_removal;
mod cells;
mod cost;
mod durability;
mod faulty_disk;
mod feature_writes;
mod features;
mod forged;
mod full_disk;
mod history;
mod hooks;
mod idempotency;
mod incarnations;
mod join_tokens;
mod kept_events;
mod lead_lost;
mod moved_attachments;
mod moved_blocks;
mod moves;
mod moves_in_outages;
mod numbering;
mod ownership;
mod power;
mod removal;
mod row_types;
mod several;
mod slow_disk;
mod slow_lead;
mod slow_readers;
mod slow_turns;
mod spare;
mod standstill;
mod stuck_lead;
mod urgent;
