//! The reminders and alarms of single twins and sites, on the leader of their cell.
//!
//! If `limit` is set, twins outside that site are treated as missing.

use twin_automation::Note;
use twin_automation::{
    Agenda, AlarmAction, AlarmSelector, HeldValue, NewReminder, ReminderView, TwinRequest, TwinResponse, twin_request,
};
use twin_cluster::feature::response_to;
use twin_core::grain::TurnHook as _;
use twin_core::history::MarkedLimit;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::request::TypedRequest;
use twin_storage::families::{Family, RowType, site_twin};

use crate::alarm_list::{AlarmQuery, ListedAlarm};
use crate::batch::Batch;
use crate::feature::Automation;
use crate::jobs::Leader;
use crate::keys::{self, FAMILY, broken};
use crate::record::{find_recorded, with_notes};

/// The size that admission control charges for each request: the size of a reminder with the largest payload.
const REQUEST_BYTES: usize = 1024;

/// An operator's request to acknowledge or clear an alarm.
#[derive(Clone, Debug)]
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

    /// Lists the binding limits that a twin remembers.
    pub async fn marked_limits(&self, twin: &TwinId, limit: Option<&SiteId>) -> Result<Vec<MarkedLimit>, Refusal> {
        self.ask_twin(twin, limit, twin_request::MarkedLimits).await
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
        command: AlarmCommand,
    ) -> Result<Option<ListedAlarm>, Refusal> {
        let AlarmCommand { action, selector, by, text } = command.clone();
        if !self.is_active()? {
            self.reminders(twin, limit).await?;
            let open = self.own_alarms(AlarmQuery { twin: Some(twin.clone()), ..AlarmQuery::default() }).await?.alarms;
            if open.iter().all(|open| open.alarm.name != selector.name) {
                return Ok(None);
            }
            self.activate().await?;
        }
        let acted = self.ask_twin(twin, limit, twin_request::Alarm { action, selector, by, text }).await?;
        if let Some((site, alarm)) = acted {
            return Ok(Some(with_notes(self.cell.reader(), ListedAlarm { site, twin: Some(twin.clone()), alarm })));
        }

        let site = self.cell.site_of_twin(twin)?.filter(|site| limit.is_none_or(|limit| limit == site));
        let Some(site) = site else { return Ok(None) };
        self.note_recorded_alarm(site, Some(twin.clone()), command).await
    }

    /// Acknowledges or clears a site-level alarm. If the alarm has already cleared, an acknowledgement with a note only
    /// adds the note. Otherwise returns `None` if no such alarm is open.
    pub async fn act_on_site_alarm(
        &self,
        site: &SiteId,
        command: AlarmCommand,
    ) -> Result<Option<ListedAlarm>, Refusal> {
        let AlarmCommand { action, selector, by, text } = command.clone();
        let runtime = self.leader()?.runtime;
        let act = |batch: &mut Batch<'_>| {
            self.cell.check_site_is_open(site)?;
            batch.act_on_site_alarm(site, (action, &selector), Note { at: self.cell.clock().wall(), by, text })
        };
        let alarm = runtime.write(act).await?;
        // Nothing is committed if the request is refused or the alarm is absent, so confirm the leadership before
        // answering, as a read does.
        runtime.lead.confirmed().await?;
        match alarm? {
            Some(alarm) => {
                Ok(Some(with_notes(self.cell.reader(), ListedAlarm { site: site.clone(), twin: None, alarm })))
            }
            None => self.note_recorded_alarm(site.clone(), None, command).await,
        }
    }

    /// Adds an acknowledgement's note to an alarm that ended so long ago that only the site's record has it.
    async fn note_recorded_alarm(
        &self,
        site: SiteId,
        twin: Option<TwinId>,
        AlarmCommand { action, selector, by, text }: AlarmCommand,
    ) -> Result<Option<ListedAlarm>, Refusal> {
        if action != AlarmAction::Acknowledge || text.is_empty() {
            return Ok(None);
        }

        let leader = self.leader()?;
        let owner = (site.clone(), twin.clone());
        let find = move |leader: &Leader| {
            find_recorded(leader.cell.reader(), &owner.0, owner.1.as_ref(), |alarm| selector.matches(alarm))
        };
        let Some(alarm) = leader.blocking(find).await? else { return Ok(None) };

        let note = Note { at: self.cell.clock().wall(), by, text };
        let add = |batch: &mut Batch<'_>| {
            self.cell.check_site_is_open(&site).map(|()| batch.record_note(&site, twin.as_ref(), &alarm, note))
        };
        leader.runtime.write(add).await??;
        Ok(Some(with_notes(self.cell.reader(), ListedAlarm { site, twin, alarm })))
    }

    /// Whether a site of this cell has recorded readings, alarms or notes. Does blocking I/O.
    pub fn has_record(&self, site: &SiteId) -> Result<bool, Refusal> {
        let first = |row_type| self.cell.reader().scan(FAMILY, &keys::of_site(row_type, site), None, 1).map_err(broken);
        if !first(&RowType::SERIES_BLOCK)?.rows.is_empty() || !first(&RowType::RECORD)?.rows.is_empty() {
            return Ok(true);
        }

        // A series' current step is not in a block yet.
        let definitions = self.compiled_definitions()?;
        let kept = || definitions.block_layouts();
        let prefix = site_twin::prefix(site);
        for row in self.cell.reader().rows(Family::SiteTwin, &prefix).take_while(|_| kept().next().is_some()) {
            let (_, twin) = site_twin::decode(&row.map_err(broken)?.0).map_err(broken)?;
            let agenda: Option<Agenda> = keys::read(self.cell.reader(), &RowType::AGENDA.twin_key(&twin))?;
            if agenda.is_some_and(|agenda| kept().any(|(series, _)| agenda.step_of(series).is_some())) {
                return Ok(true);
            }
        }
        Ok(false)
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
