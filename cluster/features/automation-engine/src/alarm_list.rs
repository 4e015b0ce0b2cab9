//! Lists alarms, page by page, ordered by site, twin and number.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use twin_automation::{Alarm, open_device_alarms};
use twin_cluster::feature::Placement;
use twin_consensus::boxed_future;
use twin_core::alarm::{Alarms, Severity};
use twin_core::grain::TurnHook as _;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_core::rows::{RowKind, decode};
use twin_core::site::SiteGroup;
use twin_storage::families::{Family, twin_alarms};

use crate::feature::{Automation, request};
use crate::jobs::Leader;
use crate::keys::{self, broken};
use crate::limits::{ALARM_PAGE_MAX, ALARM_ROWS_SEEN_MAX, PAGE};
use crate::record::with_notes;

/// The filters and paging of an alarm list. The default selects the first page of all open alarms.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AlarmQuery {
    /// Lists the recently cleared alarms instead of the open ones.
    pub is_cleared: bool,
    /// Only alarms of this site.
    pub site: Option<SiteId>,
    /// Only alarms of this twin.
    pub twin: Option<TwinId>,
    /// Only alarms of at least this severity.
    pub severity: Option<Severity>,
    /// Only alarms that are, or are not, acknowledged. An expired acknowledgement does not count.
    pub is_acknowledged: Option<bool>,
    /// The page begins after this position.
    pub after: Option<AlarmCursor>,
    /// Maximum number of alarms on the page; `None` means [`ALARM_PAGE_MAX`].
    pub limit: Option<usize>,
}

/// An alarm with its site and twin.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedAlarm {
    /// The site.
    pub site: SiteId,
    /// The twin; `None` for an alarm of the site itself.
    pub twin: Option<TwinId>,
    /// The alarm.
    pub alarm: Alarm,
}

/// A position in the list, written as `site/twin/number`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AlarmCursor(SiteId, Option<TwinId>, u64);

/// A page of alarms. It may hold fewer alarms than the limit even if more pages follow.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct AlarmPage {
    /// The alarms.
    pub alarms: Vec<ListedAlarm>,
    /// The position after which the next page begins; `None` on the last page.
    pub next: Option<AlarmCursor>,
}

impl fmt::Display for AlarmCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.0, self.1.as_ref().map_or("", TwinId::as_str), self.2)
    }
}

impl FromStr for AlarmCursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let [site, twin, number] = text.splitn(3, '/').collect::<Vec<_>>()[..] else { return Err(()) };
        let twin = Some(twin).filter(|twin| !twin.is_empty()).map(str::parse).transpose().map_err(drop)?;
        Ok(Self(site.parse().map_err(drop)?, twin, number.parse().map_err(drop)?))
    }
}

impl ListedAlarm {
    fn position(&self) -> AlarmCursor {
        AlarmCursor(self.site.clone(), self.twin.clone(), self.alarm.number)
    }
}

impl AlarmQuery {
    fn limit(&self) -> usize {
        self.limit.unwrap_or(ALARM_PAGE_MAX).clamp(1, ALARM_PAGE_MAX)
    }

    fn selects(&self, listed: &ListedAlarm, has_lapsed: bool) -> bool {
        self.site.as_ref().is_none_or(|site| *site == listed.site)
            && self.severity.is_none_or(|least| listed.alarm.severity >= least)
            && self.is_acknowledged.is_none_or(|wanted| (listed.alarm.acknowledged.is_some() && !has_lapsed) == wanted)
            && self.after.as_ref().is_none_or(|after| listed.position() > *after)
    }
}

/// Builds a page from the first `limit` alarms in list order, regardless of the order in which they are added.
struct PageBuilder {
    limit: usize,
    alarms: BTreeMap<AlarmCursor, ListedAlarm>,
    /// The position up to which the page is known to be complete; `None` if it is complete up to the end of the list.
    end: Option<AlarmCursor>,
}

impl PageBuilder {
    fn new(query: &AlarmQuery) -> Self {
        Self { limit: query.limit(), alarms: BTreeMap::new(), end: None }
    }

    fn add(&mut self, listed: ListedAlarm) {
        self.alarms.insert(listed.position(), listed);
        if self.alarms.len() > self.limit {
            self.alarms.pop_last();
            self.end_at(self.alarms.keys().next_back().cloned());
        }
    }

    fn end_at(&mut self, end: Option<AlarmCursor>) {
        self.end = self.end.take().into_iter().chain(end).min();
    }

    fn finish(self) -> AlarmPage {
        let known = self.alarms.into_iter().take_while(|(at, _)| self.end.as_ref().is_none_or(|end| at <= end));
        AlarmPage { alarms: known.map(|(_, listed)| listed).collect(), next: self.end }
    }
}

impl Automation {
    /// Lists a page of alarms. A query that names a site must run on that site's cell; any other query is sent to all
    /// cells.
    ///
    /// With `is_partial`, unavailable cells are skipped, and their ids are returned with the page. With a `group`,
    /// alarms of sites outside the group are omitted.
    pub async fn alarms(
        &self,
        query: AlarmQuery,
        group: Option<&SiteGroup>,
        is_partial: bool,
    ) -> Result<(AlarmPage, Vec<CellId>), Refusal> {
        let sites: Option<Vec<SiteId>> = group.map(|group| group.iter().cloned().collect());
        if query.site.is_some() || !self.cell.has_further_cells() {
            return Ok((self.own_alarms_in(query, sites).await?, Vec::new()));
        }
        let read = || self.alarms_of_cells(&query, group, is_partial);
        Placement(&self.cell).read_all_cells(read, |(_, missing)| !missing.is_empty()).await
    }

    async fn alarms_of_cells(
        &self,
        query: &AlarmQuery,
        group: Option<&SiteGroup>,
        is_partial: bool,
    ) -> Result<(AlarmPage, Vec<CellId>), Refusal> {
        let asked =
            self.cell.cells_of(group)?.into_iter().map(|cell| self.ask_for_alarms(cell, query, group, is_partial));

        let mut page = PageBuilder::new(query);
        let mut missing = Vec::new();
        for (cell, response) in try_join_all(asked).await? {
            let Some(response) = response else {
                missing.push(cell);
                continue;
            };
            let AlarmPage { alarms, next } = response;
            page.end_at(next);
            for listed in alarms {
                // The old cell of a moved site briefly retains the site's rows.
                if self.cell.cell_of_site(&listed.site)? == Some(cell) {
                    page.add(listed);
                }
            }
        }

        Ok((page.finish(), missing))
    }

    /// Queries one cell for its page. The page is `None` if the cell is unavailable and `is_partial` is set.
    async fn ask_for_alarms(
        &self,
        cell: CellId,
        query: &AlarmQuery,
        group: Option<&SiteGroup>,
        is_partial: bool,
    ) -> Result<(CellId, Option<AlarmPage>), Refusal> {
        let asked = Box::pin(async {
            let query = query.clone();
            let Some(group) = group else { return self.cell.ask::<Self, _>(cell, request::Alarms(query)).await };
            self.cell
                .ask::<Self, _>(cell, request::AlarmsOfSites { query, sites: group.iter().cloned().collect() })
                .await
        });
        if !is_partial {
            return Ok((cell, Some(asked.await?)));
        }
        match self.cell.unless_cell_is_down(cell, asked).await {
            None | Some(Err(Refusal::Unavailable { .. })) => Ok((cell, None)),
            Some(response) => Ok((cell, Some(response?))),
        }
    }

    /// Lists a page of this cell's alarms.
    pub async fn own_alarms(&self, query: AlarmQuery) -> Result<AlarmPage, Refusal> {
        self.own_alarms_in(query, None).await
    }

    /// Like [`Self::own_alarms`], but limited to `sites`, which must be sorted.
    #[boxed_future]
    pub(crate) async fn own_alarms_in(
        &self,
        query: AlarmQuery,
        sites: Option<Vec<SiteId>>,
    ) -> Result<AlarmPage, Refusal> {
        let leader = self.leader()?;
        self.cell.confirm_committed().await?;
        let site = query.site.clone();
        let check_site = || site.as_ref().map_or(Ok(()), |site| self.cell.check_site(site));
        check_site()?;
        let page = if leader.runtime.is_active() || sites.is_some() {
            leader.blocking(move |leader| read_stored(leader, &query, sites)).await?
        } else {
            let _permit = if query.twin.is_none() { Some(self.cell.scan_permit().await?) } else { None };
            leader.blocking(move |leader| derive_from_latest(leader, &query)).await?
        };
        check_site().map(|()| page)
    }
}

/// Reads a page from the stored alarm rows. Does blocking I/O.
fn read_stored(leader: &Leader, query: &AlarmQuery, sites: Option<Vec<SiteId>>) -> Result<AlarmPage, Refusal> {
    let cell = &leader.cell;
    let definitions = leader.runtime.definitions();
    let now = cell.clock().wall();
    let row_type = keys::alarm_type(!query.is_cleared);
    let prefixes: Vec<Bytes> = match (&query.twin, &query.site, sites) {
        (Some(twin), _, sites) => {
            let site = cell.site_of_twin(twin)?.filter(|site| sites.is_none_or(|sites| sites.contains(site)));
            site.iter().map(|site| keys::alarm_position(row_type, site, Some(twin), None)).collect()
        }
        (None, Some(site), _) => vec![keys::of_site(row_type, site)],
        (None, None, Some(sites)) => sites.iter().map(|site| keys::of_site(row_type, site)).collect(),
        (None, None, None) => vec![keys::single(row_type)],
    };

    let mut after = query.after.as_ref().map(|at| keys::alarm_position(row_type, &at.0, at.1.as_ref(), Some(at.2)));
    let mut page = PageBuilder::new(query);
    let mut seen = 0;
    for prefix in prefixes {
        let mut has_more = after.as_ref().is_none_or(|after| *after < prefix || after.starts_with(&prefix));
        while has_more && page.end.is_none() {
            let rows =
                keys::scan(cell.reader(), &prefix, after.as_deref().filter(|after| after.starts_with(&prefix)), PAGE)?;
            seen += rows.rows.len();
            let mut last = None;
            for (key, value) in rows.rows {
                let listed = ListedAlarm {
                    site: keys::site_of(&key)?,
                    twin: keys::twin_of_alarm(&key),
                    alarm: keys::parse(&value)?,
                };
                after = Some(key);
                last = Some(listed.position());
                if query.selects(&listed, listed.alarm.has_lapsed(now, &definitions)) {
                    page.add(listed);
                }
            }
            has_more = rows.more;
            page.end_at(last.filter(|_| has_more && seen >= ALARM_ROWS_SEEN_MAX));
        }
    }

    let AlarmPage { alarms, next } = page.finish();
    Ok(AlarmPage { alarms: alarms.into_iter().map(|listed| with_notes(cell.reader(), listed)).collect(), next })
}

/// Derives the open device alarms from each twin's latest alarms, in a cluster that does not use automation yet. Does
/// blocking I/O.
fn derive_from_latest(Leader { cell, .. }: &Leader, query: &AlarmQuery) -> Result<AlarmPage, Refusal> {
    let mut page = PageBuilder::new(query);
    if query.is_cleared {
        return Ok(page.finish());
    }
    let prefix = query.twin.as_ref().map_or_default(twin_alarms::key);
    keys::each(cell.reader(), (Family::TwinAlarms, &prefix), |key, value| {
        let twin = twin_alarms::decode(key).map_err(broken)?;
        let site = cell.site_of_twin(&twin)?.filter(|_| query.twin.as_ref().is_none_or(|wanted| *wanted == twin));
        let Some(site) = site else { return Ok(()) };
        let latest: Alarms = decode(RowKind::Alarms, value).map_err(broken)?;
        let open = open_device_alarms(&latest).map(|alarm| ListedAlarm {
            site: site.clone(),
            twin: Some(twin.clone()),
            alarm,
        });
        open.filter(|listed| query.selects(listed, false)).for_each(|listed| page.add(listed));
        Ok(())
    })?;
    Ok(page.finish())
}
