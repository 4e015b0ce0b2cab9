//! The admin REST. A request passes the folders in this order:
//!
//! - [`connections`] accepts it, on threads of its own, and gives it to the [`application`];
//! - [`routing`] finds its route, checks its token, and sends it on where another node answers;
//! - [`resources`] has the handlers, which read it and write the answer by [`request`];
//! - [`all_cells`] puts together the answers of several cells.
//!
//! [`openapi`] describes it all. [`azure`] is the REST that Azure's SDKs speak, on a port of its own.

mod all_cells;
mod application;
mod azure;
mod connections;
pub(crate) mod openapi;
mod request;
mod resources;
mod response_memory;
mod routing;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use response_memory::AnswerMemory;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use twin_core::clock::Clock;
use twin_core::numbers::CellId;
use twin_storage::{StorageBudgets, StorageFailure};
use twin_transports::tls::NodeCertificates;

use crate::audit::{AuditLog, SecurityMonitor};
use crate::metrics::Metrics;

pub(crate) use resources::backup::BackupContext;
pub(crate) use resources::batch::BatchPacer;

pub(crate) use connections::forwarded::ForwardedStreams;
pub(crate) use connections::server::{RestServer, RestTls, ServiceKind};
pub(crate) use connections::starting::answering;
pub(crate) use connections::unauthenticated::AnonymousConnections;
pub(crate) use resources::console_codes::ConsoleCodes;
pub(crate) use routing::access::{ClusterAccess, SiteSummaries};
pub(crate) use routing::forward::{ClusterRouting, NodeRouting, SingleNodeRouting};
pub(crate) use routing::site_streams::SiteStreams;

/// The state that the handlers work on.
#[derive(Clone)]
pub(crate) struct RestState {
    /// The cell that answers the request, within the site of the request's token.
    pub(crate) cluster: ClusterAccess,
    /// The cell that the request is for, if there are several.
    pub(crate) cell: Option<CellId>,
    /// The request is for all of several cells.
    pub(crate) is_for_all_cells: bool,
    /// The way to this node's own REST, by which it asks the cells that it leads.
    pub(crate) own: Arc<OnceLock<ForwardedStreams>>,
    /// The names by which clients reach this node.
    pub(crate) names: Vec<String>,
    /// Says which node answers, and provides the way to the others.
    pub(crate) nodes: Arc<dyn NodeRouting>,
    /// The storage's unwritten data and free disk space.
    pub(crate) budgets: Arc<StorageBudgets>,
    /// The storage's permanent failure, if any.
    pub(crate) failure: watch::Receiver<Option<StorageFailure>>,
    /// The audit log of changes.
    pub(crate) audit: AuditLog,
    /// The record of security events, such as refused tokens.
    pub(crate) watch: SecurityMonitor,
    /// The certificates that this node presents, and whose CA new gateways' credentials carry.
    pub(crate) certificates: Arc<NodeCertificates>,
    /// Bounds the open event streams.
    pub(crate) observers: Arc<Semaphore>,
    /// Bounds the streams that this node merges of all cells. Apart from `observers`, where their parts need places.
    pub(crate) observers_of_all_cells: Arc<Semaphore>,
    /// Places of each of these two.
    pub(crate) observers_max: usize,
    /// How long a client may leave a response unread.
    pub(crate) unread_timeout: Duration,
    /// Bounds the event streams and exports of each site's tokens.
    pub(crate) site_streams: SiteStreams,
    /// Bounds the batches under way.
    pub(crate) batches: Arc<Semaphore>,
    /// Bounds the batches that this node splits among cells. Apart from `batches`, where their parts need places.
    pub(crate) split_batches: Arc<Semaphore>,
    /// Bounds the changes of sites' lists that are held in memory, as they came in lines.
    pub(crate) long_lists: Arc<Semaphore>,
    /// Bounds the exports under way.
    pub(crate) exports: Arc<Semaphore>,
    /// Permits to hold a price list in memory.
    pub(crate) list_files: Arc<Semaphore>,
    /// The program that parses workbooks.
    pub(crate) workbook_reader: Arc<std::path::Path>,
    /// Bounds the downloads of contents with a token.
    pub(crate) content_downloads: Arc<Semaphore>,
    /// Bounds the downloads of public contents.
    pub(crate) public_downloads: Arc<Semaphore>,
    /// Bounds the memory of answers to queries and lists.
    pub(crate) answers: Arc<AnswerMemory>,
    /// Bounds what all batches together have under way.
    pub(crate) pace: Arc<BatchPacer>,
    pub(crate) backups: Arc<BackupContext>,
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

impl RestState {
    /// Is this node the active one, which also knows who is connected?
    fn is_active(&self) -> bool {
        self.nodes.active() == routing::forward::ActiveNode::Here
    }
}
