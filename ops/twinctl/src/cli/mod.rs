//! The command line's definition: [`top`] is the whole, and each group of commands has a file of its own.

mod audit;
mod aws;
mod azure;
mod backup;
mod change;
mod gateway;
mod site;
mod time;
mod token;
mod top;
mod twin;

pub(crate) use audit::{Audit, AuditKind};
pub(crate) use aws::Aws;
pub(crate) use azure::Azure;
pub(crate) use backup::{Backup, BackupFetch};
pub(crate) use change::{Change, Start as ChangeStart};
pub(crate) use gateway::{Gateway, GatewayCertificate};
pub(crate) use site::{Enrolment, MoveArgs, OnConflict, Site, Uplink};
pub(crate) use token::{Scope, Token};
pub(crate) use top::{Cell, Cli, Command, Connection, ExportArgs, Node};
pub(crate) use twin::{Conditions, Goal, How, Target, Twin};
