//! The subcommand `behaviour-audit`: checks the guarantees of behaviours and transactions in one site, while its leader
//! and its runner are killed and the site moves.

mod args;
mod faults;
mod run;

pub(crate) use args::BehaviourAuditArgs;
pub(crate) use run::run;

const COMMAND: &str = "behaviour-audit";
