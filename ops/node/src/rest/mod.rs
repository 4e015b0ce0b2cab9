//! The admin REST. One file per resource; what they share:
//!
//! - [`routes`] is the table of routes, each with the scope that it needs; [`dispatch`] finds a request's; [`strangers`], [`auth`],
//!   [`guard`] and [`request_log`] stand before it;
//! - [`site_tokens`] lists the routes that take the token of a site, and limits them to it;
//! - [`segments`], [`query`], [`body`] and [`conditional`] read a request, each refusing what it does not understand;
//! - [`steer`] carries out changes of a twin, [`once`] those that have an idempotency key, [`wait`] those whose caller waits for the device;
//! - [`document`] and [`ops_json`] write twins and changes, [`problem`] every error;
//! - [`openapi`] describes it all, [`section_schema`] what a section may hold;
//! - [`forward`] sends requests on where another node is the active one, and serves them there;
//! - [`console`] is the page for people;
//! - [`azure`] is the REST that Azure's SDKs speak, on a port of its own;
//! - [`of_cell`] finds the cell that a request is for, where there are several;
//! - [`questions`] asks many twins at once, [`changes`] changes them;
//! - [`stale`] reads this node's own copy for those who take what is old;
//! - [`server`] runs it all on threads of its own, and before that [`starting`], which answers while the node starts.

mod alarms;
mod all_cells;
mod audit;
mod auth;
mod authentication;
mod aws_things;
mod azure;
mod backup;
mod batch;
mod body;
mod call_body;
mod cells;
mod certificates;
mod changes;
mod conditional;
mod console;
mod console_codes;
mod delta;
mod device_keys;
mod device_lines;
mod devices;
mod dispatch;
mod document;
mod entered;
mod events;
mod events_filter;
mod events_stream;
mod exports;
mod forward;
mod gateways;
mod guard;
mod health;
mod history;
mod methods;
mod metrics;
mod mqtt_devices;
mod nodes;
mod of_cell;
mod once;
pub(crate) mod openapi;
mod ops_json;
mod problem;
mod query;
mod questions;
mod request_log;
mod routes;
mod section_schema;
mod sections;
mod segments;
mod server;
mod site_bodies;
mod site_list;
mod site_place;
mod site_summary;
mod site_tokens;
mod sites;
mod stale;
mod starting;
mod steer;
mod strangers;
mod tokens;
mod twins;
mod wait;
mod workers;
mod written_elsewhere;

use std::sync::{Arc, OnceLock};

use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use twin_cluster::Cluster;
use twin_core::clock::Clock;
use twin_core::numbers::CellId;
use twin_storage::{Budgets, StorageFailure};
use twin_transports::tls::NodeCertificates;

use crate::audit::{Audit, Watch};
use crate::metrics::Metrics;

pub(crate) use backup::Backups;
pub(crate) use batch::Pace;

pub(crate) use console_codes::ConsoleCodes;
pub(crate) use forward::{Alone, ForwardedStreams, OfCluster, OtherNodes};
pub(crate) use server::{RestServer, RestTls, Serves};
pub(crate) use site_summary::SiteSummaries;
pub(crate) use starting::answering;
pub(crate) use strangers::Strangers;

/// The state that the handlers work on.
#[derive(Clone)]
pub(crate) struct Rest {
    /// Of a request for a further cell, this node's part of that.
    pub(crate) cluster: Cluster,
    /// The cell that the request is for, if there are several.
    pub(crate) cell: Option<CellId>,
    /// The request is for all of several cells.
    pub(crate) is_for_all_cells: bool,
    /// The way to this node's own REST, by which it asks the cells that it leads.
    pub(crate) own: Arc<OnceLock<ForwardedStreams>>,
    /// By which clients reach this node.
    pub(crate) names: Vec<String>,
    /// Says which node answers, and provides the way to the others.
    pub(crate) nodes: Arc<dyn OtherNodes>,
    /// The storage's unwritten data and free disk space.
    pub(crate) budgets: Arc<Budgets>,
    /// The storage's permanent failure, if any.
    pub(crate) failure: watch::Receiver<Option<StorageFailure>>,
    /// The audit log of changes.
    pub(crate) audit: Audit,
    /// The record of security events, such as refused tokens.
    pub(crate) watch: Watch,
    /// The certificates that this node presents, and whose CA new gateways' credentials carry.
    pub(crate) certificates: Arc<NodeCertificates>,
    /// Bounds the open event streams.
    pub(crate) observers: Arc<Semaphore>,
    /// Bounds the streams that this node merges of all cells. Apart from `observers`, where their parts need places.
    pub(crate) observers_of_all_cells: Arc<Semaphore>,
    /// Places of each of these two.
    pub(crate) observers_max: usize,
    /// Bounds the batches under way.
    pub(crate) batches: Arc<Semaphore>,
    /// Bounds the batches that this node splits among cells. Apart from `batches`, where their parts need places.
    pub(crate) split_batches: Arc<Semaphore>,
    /// Bounds the changes of sites' lists that are held in memory, as they came in lines.
    pub(crate) long_lists: Arc<Semaphore>,
    /// Bounds the exports under way.
    pub(crate) exports: Arc<Semaphore>,
    /// Bounds what all batches together have under way.
    pub(crate) pace: Arc<Pace>,
    pub(crate) backups: Arc<Backups>,
    /// Codes that sign browsers in.
    pub(crate) codes: Arc<ConsoleCodes>,
    /// The sites of each cell in a few numbers, for all who look at them.
    pub(crate) summaries: SiteSummaries,
    /// The node's own threads, for work that must not be done on the REST's.
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) clock: Arc<dyn Clock>,
    /// The node is stopping: event streams and batches end.
    pub(crate) closing: CancellationToken,
}
