//! Sends the open alarms to Alertmanager again, which would otherwise resolve them.

use bytes::Bytes;
use twin_automation::{Alarm, AlarmChange, Item, ItemContent, Sink, TwinFields};
use twin_core::refusal::Refusal;
use twin_core::view::StoredTwin;
use twin_sinks::{Delivery, SendError, SinkClient};
use twin_storage::families::{Family, RowType};

use super::round::{Progress, RoundError};
use crate::jobs::Leader;
use crate::keys::{self, broken};

pub(super) async fn repeat_open_alarms(
    leader: &Leader,
    sink: &Sink,
    client: &mut SinkClient,
) -> Result<Progress, RoundError> {
    let (mut after, mut progress) = (None, Progress::Blocked);
    loop {
        leader.runtime.lead.confirmed().await?;
        let (own, limit) = (sink.clone(), client.batch_max());
        let (alerts, next) = leader.blocking(move |leader| read_open_alarms(leader, &own, after, limit)).await?;
        if !alerts.is_empty() {
            progress = match client.send(&alerts).await {
                Ok(_) => Progress::Delivered,
                // Alertmanager has taken the valid alerts of the request.
                Err(error @ SendError::Rejected(_)) => Progress::Rejected(error),
                Err(error) => return Err(RoundError::Receiver(error)),
            };
        }
        after = next;
        if after.is_none() {
            return Ok(progress);
        }
    }
}

/// Reads a page of the open alarms that the sink selects, and the key after which the next page begins. Blocks.
fn read_open_alarms(
    leader: &Leader,
    sink: &Sink,
    after: Option<Bytes>,
    limit: usize,
) -> Result<(Vec<Delivery>, Option<Bytes>), Refusal> {
    let reader = leader.cell.reader();
    let page = keys::scan(reader, RowType::OPEN_ALARM.prefix, after.as_deref(), limit)?;
    let mut alerts = Vec::new();
    for (key, value) in &page.rows {
        let (site, twin) = (keys::site_of(key)?, keys::twin_of_alarm(key));
        let head = twin
            .as_ref()
            .map(|twin| reader.get(Family::TwinHead, twin.as_str().as_bytes()))
            .transpose()
            .map_err(broken)?
            .flatten();
        let rows = StoredTwin { head: head.as_deref(), ..StoredTwin::default() };
        let fields =
            twin.as_ref().map_or(TwinFields::Site(site.as_str()), |twin| TwinFields::Stored(twin.as_str(), rows));
        if sink.selects(fields) && leader.is_open(&site) {
            let alarm: Alarm = keys::parse(value)?;
            let item = Item::new(twin, alarm.opened_at, ItemContent::Alarm(AlarmChange::Repeated, Box::new(alarm)));
            alerts.push(Delivery { site, stream: 0, sequence: 0, item });
        }
    }
    Ok((alerts, page.rows.into_iter().last().map(|(key, _)| key).filter(|_| page.more)))
}
