//! The handle to automation, and its hooks into a cell.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twin_automation::store::{BoxRequest, FEATURE_NAME};
use twin_automation::{Agenda, DefinitionSet, Item, MailItem, Message, SeriesBlock, StoredDefinition};
use twin_cluster::feature::{CellHook, Feature, FeatureContext, HookContext, async_trait};
use twin_cluster::rows::{RowError, decode, encode};
use twin_consensus::LeaderHandle;
use twin_core::ids::{DefinitionName, GatewayId, SiteId};
use twin_core::recovery::CounterRaise;
use twin_core::refusal::Refusal;
use twin_storage::families::RowType;

use crate::alarm_list::{AlarmPage, AlarmQuery};
use crate::behaviours::LogLine;
use crate::behaviours::courier::Receipt;
use crate::jobs::{Leader, pause};
use crate::limits::{DEFINITIONS_POLL, REQUEST_TIMEOUT};
use crate::preview::RulePreview;
use crate::queues::QueueRow;
use crate::runtime::Runtime;
use crate::site_profiles::ProfileChange;
use crate::status::CellStatus;

/// Rules, filters, series, reminders, alarms, behaviours and sinks in one cell. Cheap to clone.
///
/// Definitions are edited on the first cell's leader. Requests for a twin or a site are served by the leader of its own
/// cell.
#[derive(Clone)]
pub struct Automation {
    pub(crate) cell: FeatureContext,
    /// Held while the definitions are read, edited and written.
    pub(crate) editing: Arc<tokio::sync::Mutex<()>>,
}

twin_core::requests! {
    /// A request to a cell's leader.
    #[derive(Debug, Serialize, Deserialize)]
    pub enum Request -> Response, mod request {
        /// To the first cell: activates automation.
        Activate -> () { Done => () },
        /// To the first cell: pauses a sink, unless it was edited after this revision.
        PauseSink { name: DefinitionName, revision: u64, reason: String } -> () { Done => () },
        /// Loads the registry's current definitions.
        Refresh -> () { Done => () },
        /// Reports the cell's status.
        Status -> CellStatus { Status(status) => status },
        /// Lists a page of the cell's alarms.
        Alarms(AlarmQuery) -> AlarmPage { Alarms(page) => page },
        /// Dry-runs a rule on the cell's twins.
        Preview(Box<StoredDefinition>) -> RulePreview { Preview(preview) => preview },
        /// Puts messages from another site into a site's mailbox.
        Deliver { site: SiteId, messages: Vec<Message> } -> Vec<Receipt> { Receipts(receipts) => receipts },
        /// Reads the cell's latest log lines of the behaviour with this number.
        Logs(u64) -> Vec<LogLine> { Logs(lines) => lines },
        /// Ends the failure backoff of the sink with this number, so that deliveries are retried at once.
        RetrySink(u64) -> () { Done => () },
        /// To the first cell: queues a deleted site's alarm messages for the sink with this number.
        Adopt { sink: u64, items: Vec<Item> } -> () { Done => () },
        /// To the first cell: edits a site's tags and time zone.
        ChangeProfile { site: SiteId, change: ProfileChange } -> () { Done => () },
        /// Lists a page of the cell's alarms in these sites.
        AlarmsOfSites { query: AlarmQuery, sites: Vec<SiteId> } -> AlarmPage { Alarms(page) => page },
    }
}

/// The response to a [`Request`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    Done,
    Status(CellStatus),
    Alarms(AlarmPage),
    Preview(RulePreview),
    Receipts(Vec<Receipt>),
    Logs(Vec<LogLine>),
}

impl Automation {
    /// Returns the context of the current leadership. Refused if this node does not lead the cell.
    pub(crate) fn leader(&self) -> Result<Leader, Refusal> {
        Ok(Leader { cell: self.cell.clone(), runtime: self.cell.hook()? })
    }
}

#[async_trait]
impl Feature for Automation {
    const REQUEST_NAME: &'static str = FEATURE_NAME;
    const REQUEST_TIMEOUT: Duration = REQUEST_TIMEOUT;

    type State = tokio::sync::Mutex<()>;
    type Request = Request;
    type Response = Response;

    fn new(cell: FeatureContext, editing: Arc<Self::State>) -> Self {
        Self { cell, editing }
    }

    fn hook(context: &HookContext, lead: &LeaderHandle) -> Result<Option<Arc<dyn CellHook>>, Refusal> {
        Ok(Some(Arc::new(Runtime::new(context, lead)?)))
    }

    async fn lead(self, lead: LeaderHandle) {
        // A different epoch means that this leadership has already ended.
        let Some(leader) = self.leader().ok().filter(|leader| leader.runtime.lead.epoch == lead.epoch) else { return };
        let poll = async {
            loop {
                pause(DEFINITIONS_POLL).await;
                if let Err(refusal) = leader.runtime.refresh() {
                    tracing::error!(%refusal, "failed to load updated automation definitions (rules, filters, time series and sinks)");
                }
            }
        };
        tokio::join!(poll, self.migrate(), self.cell.supervise(leader.clone(), &leader.runtime.signals.jobs));
    }

    async fn answer(self, request: Request) -> Result<Response, Refusal> {
        match request {
            Request::Activate => self.edit(|_| Ok(())).await?,
            Request::PauseSink { name, revision, reason } => self.pause_sink(&name, revision, reason).await?,
            Request::Refresh => self.refresh().await?,
            Request::Status => return self.own_status().await.map(Response::Status),
            Request::Alarms(query) => return self.own_alarms(query).await.map(Response::Alarms),
            Request::AlarmsOfSites { query, sites } => {
                return self.own_alarms_in(query, Some(sites)).await.map(Response::Alarms);
            }
            Request::ChangeProfile { site, change } => self.store_site_profile(site, change).await?,
            Request::Preview(rule) => return self.own_preview(*rule).await.map(Response::Preview),
            Request::Deliver { site, messages } => return self.deliver(site, messages).await.map(Response::Receipts),
            Request::Logs(number) => return Ok(Response::Logs(self.leader()?.runtime.own_logs(number))),
            Request::RetrySink(sink) => self.leader()?.runtime.retry_sink(sink),
            Request::Adopt { sink, items } => self.adopt(sink, items).await?,
        }
        Ok(Response::Done)
    }

    async fn answer_gateway(self, gateway: GatewayId, body: Bytes) -> Result<Bytes, Refusal> {
        Ok(self.answer_box(&gateway, BoxRequest::decode(&body)?).await?.encode())
    }

    async fn settle_site(self, site: SiteId) {
        self.hand_over_messages(&site).await;
    }

    fn restore_row(row_type: &RowType, value: Bytes, raise: CounterRaise) -> Result<Bytes, RowError> {
        let name = row_type.name;
        Ok(if *row_type == RowType::DEFINITIONS {
            encode(&decode::<DefinitionSet>(name, &value)?.restored(raise))
        } else if *row_type == RowType::DEFINITIONS_REVISION {
            encode(&raise.number(decode(name, &value)?))
        } else if *row_type == RowType::AGENDA {
            encode(&decode::<Agenda>(name, &value)?.restored(raise))
        } else if *row_type == RowType::SERIES_BLOCK {
            encode(&decode::<SeriesBlock>(name, &value)?.restored(raise))
        } else if *row_type == RowType::MAIL_ITEM {
            encode(&decode::<MailItem>(name, &value)?.restored(raise))
        } else if *row_type == RowType::REMOTE_MESSAGE {
            encode(&decode::<Message>(name, &value)?.restored(raise))
        } else if *row_type == RowType::QUEUE {
            // Change the stream id, since the cluster may have used the queue's next sequence numbers for other items
            // before the restore.
            let row: QueueRow = decode(name, &value)?;
            encode(&QueueRow { stream: row.stream.wrapping_add(raise.get()), ..row })
        } else {
            value
        })
    }

    fn remove_secrets(row_type: &RowType, value: Bytes) -> Result<Bytes, RowError> {
        if *row_type != RowType::DEFINITIONS {
            return Ok(value);
        }
        Ok(encode(&decode::<DefinitionSet>(row_type.name, &value)?.without_secrets()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 0.4.0 sends the fields by position.
    #[test]
    fn named_fields_are_encoded_like_tuples() {
        twin_core::assert_encoded_as_tuples! {
            Request::Deliver { site: SiteId::default_site(), messages: Vec::new() },
            Request::Adopt { sink: 1, items: Vec::new() },
            Request::ChangeProfile { site: SiteId::default_site(), change: ProfileChange::default() },
            Request::AlarmsOfSites { query: AlarmQuery::default(), sites: Vec::new() },
        }
    }
}
