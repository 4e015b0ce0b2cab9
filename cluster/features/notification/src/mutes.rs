//! Mutes of twins and sites. A mute suppresses notifications, never the alarm itself, and is kept for the site's
//! report.
//!
//! **Invariant:** a mute ends with its twin. It never silences a later twin of the same id.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use twin_automation::{Alarm, AlarmSource, Body, Selector, TwinFields, invalid};
use twin_automation_engine::limits::{PAGE, RECORD_KEEP_MS};
use twin_automation_engine::{AlarmRows, each_row, outage_alarm_name};
use twin_cluster::feature::FeatureContext;
use twin_cluster::rows::{decode, encode, unreadable};
use twin_cluster::run_blocking;
use twin_core::availability::DeviceAvailability;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{Incarnation, WallTime};
use twin_core::path::Path;
use twin_core::record;
use twin_core::recovery::CounterRaise;
use twin_core::refusal::Refusal;
use twin_core::time_text::parse_time;
use twin_core::value::Value;
use twin_storage::families::{Family, RowType, site_twin};

use crate::feature::Notification;
use crate::limits::{MUTE_MS_MAX, REASON_CHARS_MAX, RECENT_MUTES_MAX};
use crate::site_pass::with_owner;

record! {
    /// A period in which nobody is notified of the alarms of a twin, or of a whole site.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct Mute {
        /// The muted twin, or `None` if the site and all its twins are muted.
        pub twin: Option<TwinId>,
        /// The time at which the mute starts.
        pub from: WallTime,
        /// The time at which the mute ends.
        pub until: WallTime,
        /// The name of the person or token that set the mute.
        pub by: String,
        /// The reason for the mute.
        pub reason: String,
        /// The incarnation of the twin. If the row lacks it, the first check of the mute fills it in.
        incarnation: Option<Incarnation> = None,
    }
}

impl Mute {
    /// Returns true if the mute is in force at `now`. Also requires that `now` is at most a minute before the start
    /// time, so that a clock that is far behind cannot prolong the mute.
    pub fn is_active(&self, now: WallTime) -> bool {
        (self.from.minus_ms(60_000)..self.until).contains(&now)
    }

    /// Adapts the mute to a restored cluster, in which the twins' incarnation numbers have been increased.
    pub(crate) fn restored(self, raise: CounterRaise) -> Self {
        Self { incarnation: self.incarnation.map(|incarnation| raise.incarnation(incarnation)), ..self }
    }

    /// Records the twin's incarnation in an active mute, or ends the mute if the twin was deleted, recreated or moved.
    /// Does blocking I/O.
    fn follow_twin(self, cell: &FeatureContext, site: &SiteId, now: WallTime) -> Result<Self, Refusal> {
        if self.twin.is_none() || !self.is_active(now) {
            return Ok(self);
        }
        let incarnation = with_owner(cell, site, self.twin.as_ref(), |owner| match owner {
            TwinFields::Stored(_, stored) => stored.incarnation().ok(),
            _ => None,
        })?;
        let is_same = incarnation.is_some() && self.incarnation.is_none_or(|own| Some(own) == incarnation);
        Ok(if is_same { Self { incarnation, ..self } } else { Self { until: now, ..self } })
    }

    /// The key consists of the site, the start time and the twin.
    fn key(&self, site: &SiteId) -> Bytes {
        [&time_key(site, self.from)[..], self.twin.as_ref().map_or("", TwinId::as_str).as_bytes()].concat().into()
    }
}

fn time_key(site: &SiteId, at: WallTime) -> Vec<u8> {
    [&RowType::MUTE.site_prefix(None, site)[..], &at.get().max(0).to_be_bytes()].concat()
}

/// A valid request for a mute that begins now.
#[derive(Clone, Debug)]
pub struct NewMute(Mute);

impl NewMute {
    /// Parses the body `{"for" or "until", "reason"}`.
    pub fn parse(body: &Value, by: String, now: WallTime) -> Result<Self, Refusal> {
        let body = Body::new(body, Path::root(), "a mute", &["for", "until", "reason"])?;

        let latest = WallTime::new(now.get().saturating_add_unsigned(MUTE_MS_MAX));
        let until = body.read(
            "until",
            "a time within seven days, with its zone, such as 2026-12-24T18:00:00+01:00",
            |value| {
                let text = value
                    .as_str()
                    .filter(|text| text.get(11..).is_some_and(|time| time.contains(['Z', 'z', '+', '-'])))?;
                parse_time(text).filter(|until| now < *until && *until <= latest)
            },
        )?;
        let until = match (body.duration_ms("for", 1000..=MUTE_MS_MAX)?, until) {
            (Some(for_ms), None) => WallTime::new(now.get().saturating_add_unsigned(for_ms)),
            (None, Some(until)) => until,
            _ => return Err(invalid("/for", "a mute needs either `for` or `until`")),
        };

        let reason = body.read("reason", &format!("one line of 1 to {REASON_CHARS_MAX} characters"), |value| {
            let reason = value.as_str()?.trim();
            ((1..=REASON_CHARS_MAX).contains(&reason.chars().count()) && !reason.contains(char::is_control))
                .then_some(reason)
        })?;

        Ok(Self(Mute {
            twin: None,
            from: now,
            until,
            by,
            reason: reason.ok_or_else(|| body.missing("reason"))?.to_owned(),
            incarnation: None,
        }))
    }
}

fn parse(row: &[u8]) -> Result<Mute, Refusal> {
    decode("mute", row).map_err(|error| unreadable("mutes", error))
}

/// Reads the mutes that may still be active. Does blocking I/O.
fn recent_mutes(cell: &FeatureContext, site: &SiteId) -> Result<Vec<Mute>, Refusal> {
    let after = time_key(site, cell.clock().wall().minus_ms(MUTE_MS_MAX + 1));
    let prefix = RowType::MUTE.site_prefix(None, site);
    let page =
        cell.reader().scan_within(RowType::MUTE.family, &prefix, Some(&after), (2 * RECENT_MUTES_MAX, usize::MAX));
    page.map_err(|error| unreadable("mutes", error))?.rows.iter().map(|(_, row)| parse(row)).collect()
}

/// Returns the mutes that the site's calendar implies at `now`. They are not stored, so they adapt to retagged and new
/// devices, and end without a write. Does blocking I/O.
fn closure_mutes(cell: &FeatureContext, site: &SiteId, now: WallTime) -> Result<Vec<Mute>, Refusal> {
    let mut mutes = Vec::new();
    for closure in cell.site_profiles().of(site)?.calendar.closures.iter().filter(|closure| closure.time.contains(&now))
    {
        let Range { start: from, end: until } = closure.time;
        let mute = |twin| Mute { twin, from, until, by: String::new(), reason: String::new(), incarnation: None };
        if closure.silences_all() {
            mutes.push(mute(None));
        } else if let Some(off) = closure.off.as_deref().map(Selector::of_closure).transpose()? {
            each_row(cell.reader(), (Family::SiteTwin, &site_twin::prefix(site)), |key, _| {
                let (_, twin) = site_twin::decode(key).map_err(|error| unreadable("twins", error))?;
                if with_owner(cell, site, Some(&twin), |owner| off.selects(owner))? {
                    mutes.push(mute(Some(twin)));
                }
                Ok(())
            })?;
        }
    }
    Ok(mutes)
}

/// Returns whether the alarm is about an outage whose devices are all muted. Does blocking I/O.
pub(crate) fn is_outage_muted(
    cell: &FeatureContext,
    site: &SiteId,
    alarm: &Alarm,
    mutes: &[Mute],
) -> Result<bool, Refusal> {
    let count = alarm.details.as_object().and_then(|details| details.get("offline")?.as_f64());
    if alarm.source != AlarmSource::System || count.is_none() || mutes.is_empty() {
        return Ok(false);
    }

    let muted: BTreeSet<&TwinId> = mutes.iter().filter_map(|mute| mute.twin.as_ref()).collect();
    let is_in_outage = |owner: TwinFields<'_>| {
        let TwinFields::Stored(_, stored) = owner else { return false };
        let declared =
            stored.availability().ok().flatten().map(|stored| stored.declared).filter(DeviceAvailability::is_offline);
        declared.is_some_and(|declared| !declared.cause.is_empty() && outage_alarm_name(&declared.cause) == alarm.name)
    };

    // Scan the site's twins, because the alarm's details may not name all devices.
    let mut has_muted = false;
    let mut has_unmuted = false;
    each_row(cell.reader(), (Family::SiteTwin, &site_twin::prefix(site)), |key, _| {
        let (_, twin) = site_twin::decode(key).map_err(|error| unreadable("twins", error))?;
        if !has_unmuted && with_owner(cell, site, Some(&twin), is_in_outage)? {
            *if muted.contains(&twin) { &mut has_muted } else { &mut has_unmuted } = true;
        }
        Ok(())
    })?;
    Ok(has_muted && !has_unmuted)
}

impl Notification {
    /// Returns the mutes in force in a site, including those implied by its calendar. The site must not be moving or
    /// being deleted. Ends the mutes whose twins are gone, and persists that change.
    pub async fn active_mutes(&self, site: &SiteId) -> Result<Vec<Mute>, Refusal> {
        let cell = self.cell.clone();
        let own_site = site.clone();
        let now = cell.clock().wall();
        let follow = move || {
            let pair = |stored: Mute| Ok((stored.clone().follow_twin(&cell, &own_site, now)?, stored));
            let mutes = recent_mutes(&cell, &own_site)?.into_iter().map(pair).collect::<Result<Vec<_>, Refusal>>()?;
            closure_mutes(&cell, &own_site, now).map(|of_closures| (mutes, of_closures))
        };
        let (mutes, of_closures) = run_blocking(follow).await?;
        let changed: Vec<_> = mutes.iter().filter(|(mute, stored)| mute != stored).collect();
        for page in changed.chunks(PAGE) {
            let write = |rows: &mut AlarmRows<'_, '_>| {
                for (mute, stored) in page {
                    if rows.is_open(site) && rows.get(&mute.key(site)).as_ref() == Some(stored) {
                        rows.set(mute.key(site), Some(encode(mute)));
                    }
                }
            };
            self.automation.write_alarm_rows(write).await?;
        }
        Ok(mutes.into_iter().map(|(mute, _)| mute).filter(|mute| mute.is_active(now)).chain(of_closures).collect())
    }

    /// Returns a site's mutes that were in force at or after `from`, oldest first. Must run on the leader of the site's
    /// cell.
    pub async fn mutes(&self, site: &SiteId, from: WallTime) -> Result<Vec<Mute>, Refusal> {
        self.cell.confirm_committed().await?;
        let cell = self.cell.clone();
        let prefix = RowType::MUTE.site_prefix(None, site);
        self.cell.check_site(site)?;
        let own_site = site.clone();
        let now = cell.clock().wall();
        let read = move || {
            let mut mutes = Vec::new();
            each_row(cell.reader(), (RowType::MUTE.family, &prefix), |_, row| {
                mutes.extend(Some(parse(row)?.follow_twin(&cell, &own_site, now)?).filter(|mute| mute.until > from));
                Ok(())
            })?;
            Ok::<_, Refusal>(mutes)
        };
        let mutes = run_blocking(read).await?;
        self.cell.check_site(site).map(|()| mutes)
    }

    /// Mutes a twin or a site, replacing its current mute.
    pub async fn mute(&self, site: &SiteId, twin: Option<TwinId>, NewMute(mute): NewMute) -> Result<Mute, Refusal> {
        self.cell.check_site_is_open(site)?;
        self.automation.activate().await?;
        let cell = self.cell.clone();
        let own_site = site.clone();
        let mute =
            run_blocking(move || Mute { twin, ..mute }.follow_twin(&cell, &own_site, cell.clock().wall())).await?;
        self.replace_mute(site, mute.twin.as_ref(), Some(&mute)).await?;
        Ok(mute)
    }

    /// Ends the mute of a twin or a site. Returns whether there was one.
    pub async fn unmute(&self, site: &SiteId, twin: Option<&TwinId>) -> Result<bool, Refusal> {
        self.replace_mute(site, twin, None).await
    }

    async fn replace_mute(&self, site: &SiteId, twin: Option<&TwinId>, new: Option<&Mute>) -> Result<bool, Refusal> {
        let all = self.mutes(site, WallTime::default()).await?;
        let now = self.cell.clock().wall();
        if new.is_some() && all.iter().filter(|mute| mute.from > now.minus_ms(MUTE_MS_MAX)).count() >= RECENT_MUTES_MAX
        {
            return Err(Refusal::Invalid {
                message: format!("a site can have at most {RECENT_MUTES_MAX} mutes in seven days"),
            });
        }
        let active: Vec<&Mute> = all.iter().filter(|mute| mute.twin.as_ref() == twin && mute.is_active(now)).collect();
        let keep_ms = RECORD_KEEP_MS.max(self.automation.definitions_in_use()?.0.longest_keep_ms());
        let expired = all.iter().filter(|mute| new.is_some() && mute.until < now.minus_ms(keep_ms)).take(PAGE);
        let write = |rows: &mut AlarmRows<'_, '_>| {
            self.cell.check_site_is_open(site)?;
            expired.for_each(|mute| rows.set(mute.key(site), None));
            let ended = active.iter().map(|mute| Mute { until: now, ..(*mute).clone() });
            ended.chain(new.cloned()).for_each(|mute| rows.set(mute.key(site), Some(encode(&mute))));
            rows.note_change(site);
            Ok(!active.is_empty())
        };
        self.automation.write_alarm_rows(write).await?
    }
}
