//! The reminders and alarms of single twins and sites, on the leader of their cell.
//!
//! If `limit` is set, twins outside that site are treated as missing.

use twin_automation::Note;
use twin_automation::{
    AlarmAction, AlarmSelector, HeldValue, NewReminder, ReminderView, TwinRequest, TwinResponse, twin_request,
};
use twin_cluster::feature::response_to;
use twin_core::grain::TurnHook as _;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::request::TypedRequest;

use crate::alarm_list::{AlarmQuery, ListedAlarm};
use crate::batch::Batch;
use crate::feature::Automation;
use crate::record::with_notes;

/// The size that admission control charges for each request: the size of a reminder with the largest payload.
const REQUEST_BYTES: usize = 1024;

/// An operator's request to acknowledge or clear an alarm.
#[derive(Debug)]
pub struct AlarmCommand {
    /// Whether to acknowledge or to clear.
    pub action: AlarmAction,
    /// Selects the open alarm.
    pub selector: AlarmSelector,
    /// The name of the person or token.
    pub by: String,
    /// The text of the note, which may be empty.
    pub text: String,
}

/// A reminder that was created or replaced.
#[derive(Debug)]
pub struct SavedReminder {
    /// The reminder as it is now.
    pub reminder: ReminderView,
    /// True if the reminder is new, and false if it replaced a reminder of the same name.
    pub is_created: bool,
}

impl Automation {
    /// Lists a twin's reminders.
    pub async fn reminders(&self, twin: &TwinId, limit: Option<&SiteId>) -> Result<Vec<ReminderView>, Refusal> {
        self.ask_twin(twin, limit, twin_request::Reminders).await
    }

    /// Lists a twin's desired properties whose values are currently held by rules.
    pub async fn held_values(&self, twin: &TwinId, limit: Option<&SiteId>) -> Result<Vec<HeldValue>, Refusal> {
        self.ask_twin(twin, limit, twin_request::HeldValues).await
    }

    /// Creates or replaces a reminder.
    pub async fn put_reminder(
        &self,
        twin: &TwinId,
        limit: Option<&SiteId>,
        reminder: NewReminder,
    ) -> Result<SavedReminder, Refusal> {
        if !self.is_active()? {
            self.reminders(twin, limit).await?;
            self.activate().await?;
        }
        let (reminder, is_created) = self.ask_twin(twin, limit, twin_request::PutReminder(reminder)).await?;
        Ok(SavedReminder { reminder, is_created })
    }

    /// Deletes a reminder. Returns whether it existed.
    pub async fn delete_reminder(
        &self,
        twin: &TwinId,
        limit: Option<&SiteId>,
        name: DefinitionName,
    ) -> Result<bool, Refusal> {
        if !self.is_active()? {
            return self.reminders(twin, limit).await.map(|_| false);
        }
        self.ask_twin(twin, limit, twin_request::DeleteReminder(name)).await
    }

    /// Acknowledges or clears a twin's alarm. If the alarm has already cleared, an acknowledgement with a note only
    /// adds the note. Otherwise returns `None` if no such alarm is open.
    pub async fn act_on_alarm(
        &self,
        twin: &TwinId,
        limit: Option<&SiteId>,
        AlarmCommand { action, selector, by, text }: AlarmCommand,
    ) -> Result<Option<ListedAlarm>, Refusal> {
        if !self.is_active()? {
            self.reminders(twin, limit).await?;
            let open = self.own_alarms(AlarmQuery { twin: Some(twin.clone()), ..AlarmQuery::default() }).await?.alarms;
            if open.iter().all(|open| open.alarm.name != selector.name) {
                return Ok(None);
            }
            self.activate().await?;
        }
        let acted = self.ask_twin(twin, limit, twin_request::Alarm { action, selector, by, text }).await?;
        Ok(acted
            .map(|(site, alarm)| with_notes(self.cell.reader(), ListedAlarm { site, twin: Some(twin.clone()), alarm })))
    }

    /// Acknowledges or clears a site-level alarm. If the alarm has already cleared, an acknowledgement with a note only
    /// adds the note. Otherwise returns `None` if no such alarm is open.
    pub async fn act_on_site_alarm(
        &self,
        site: &SiteId,
        AlarmCommand { action, selector, by, text }: AlarmCommand,
    ) -> Result<Option<ListedAlarm>, Refusal> {
        let runtime = self.leader()?.runtime;
        let act = |batch: &mut Batch<'_>| {
            self.cell.check_site_is_open(site)?;
            batch.act_on_site_alarm(site, (action, &selector), Note { at: self.cell.clock().wall(), by, text })
        };
        let alarm = runtime.write(act).await?;
        // Nothing is committed if the request is refused or the alarm is absent, so confirm the leadership before
        // answering, as a read does.
        runtime.lead.confirmed().await?;
        Ok(alarm?.map(|alarm| with_notes(self.cell.reader(), ListedAlarm { site: site.clone(), twin: None, alarm })))
    }

    fn is_active(&self) -> Result<bool, Refusal> {
        Ok(self.leader()?.runtime.is_active())
    }

    pub(crate) async fn ask_twin<R>(
        &self,
        twin: &TwinId,
        limit: Option<&SiteId>,
        request: R,
    ) -> Result<R::Response, Refusal>
    where
        R: TypedRequest<Wire = TwinRequest, WireResponse = TwinResponse>,
    {
        let answer = self.cell.call(twin, request.into_wire().command(), REQUEST_BYTES, limit).await?;
        response_to::<R>(TwinResponse::decode(&answer)?)
    }
}
