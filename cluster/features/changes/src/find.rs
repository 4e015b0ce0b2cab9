//! Finds a change's twins in a cell, and stores a progress row for each.

use std::collections::BTreeMap;
use std::sync::Arc;

use twin_cluster::rows::{encode, unreadable};
use twin_consensus::{LeaderHandle, WriteGuard};
use twin_core::fleet_change::FleetChangeAction;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_query::ParsedQuery;
use twin_query_engine::{QueryEngine, QueryError, QueryRequest, QueryRow};
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family};

use crate::feature::Changes;
use crate::limits::CHANGE_GATHERED_TWINS;
use crate::model::ChangeTwinRow;
use crate::stored::{about, commit_in_parts, twin_row};
use crate::tasks::ChangeTaskDone;

/// Builds the query for the ids and sites of the twins that match a condition.
pub(crate) fn query(condition: &str) -> Result<ParsedQuery, Refusal> {
    let wrong = |error: twin_query::QueryParseError| Refusal::Invalid { message: error.to_string() };
    ParsedQuery::parse_condition(condition).map_err(wrong)?;
    ParsedQuery::parse(&format!("SELECT deviceId, site FROM devices WHERE {condition}")).map_err(wrong)
}

/// Twins of a change, each with its row.
type FoundTwins = Vec<(SiteId, TwinId, ChangeTwinRow)>;

impl Changes {
    /// Finds a page of the twins that match a condition, and the cursor of the next page.
    pub(crate) async fn matching_twins(
        &self,
        condition: &str,
        after: Option<String>,
    ) -> Result<(Vec<(SiteId, TwinId)>, Option<String>), Refusal> {
        let query = Arc::new(query(condition)?);
        let ask = QueryRequest { query, site: None, after, is_azure_form: false, limit: CHANGE_GATHERED_TWINS };
        let answer = QueryEngine::new(self.cell.clone()).query(ask).await.map_err(|error| match error {
            QueryError::Refusal(refusal) => refusal,
            QueryError::Answer(error) => Refusal::Invalid { message: error.to_string() },
        })?;

        let found = answer.rows.iter().map(|row| {
            let QueryRow::Fields(fields) = row else {
                return Err(unreadable("a twin", "the query result has no fields"));
            };
            let text = |name: &str| match fields.get(name) {
                Some(Value::String(text)) => Ok(&**text),
                _ => Err(unreadable("a twin", format_args!("the query result has no {name}"))),
            };
            let site = SiteId::new(text("site")?).map_err(|error| unreadable("a twin", error))?;
            let twin = TwinId::new(text("deviceId")?).map_err(|error| unreadable("a twin", error))?;
            Ok((site, twin))
        });
        Ok((found.collect::<Result<_, Refusal>>()?, answer.next))
    }

    /// Stores rows for a page of the twins that match a condition.
    pub(crate) async fn find_twins(
        &self,
        lead: &LeaderHandle,
        number: u64,
        condition: &str,
        after: Option<String>,
    ) -> Result<ChangeTaskDone, Refusal> {
        let (found, next) = self.matching_twins(condition, after).await?;
        let found = found.into_iter().map(|(site, twin)| (site, twin, ChangeTwinRow::Waiting(None))).collect();
        let writing = self.write_twin_rows(lead).await?;
        let added = self.commit_found(&writing, number, found).await?;
        Ok(ChangeTaskDone::Found { added, next })
    }

    /// Stores rows for a page of the twins that the change `reverted` has changed, each with its undo action.
    ///
    /// **Invariant:** twins that the reverted change has not reached yet are withdrawn from that change, so a delayed
    /// step cannot change a twin after the revert.
    pub(crate) async fn find_changed(
        &self,
        lead: &LeaderHandle,
        number: u64,
        reverted: u64,
        after: Option<String>,
    ) -> Result<ChangeTaskDone, Refusal> {
        let writing = self.write_twin_rows(lead).await?;
        let read = move |this: &Self| {
            let prefix = cluster_family::change_twins(reverted);
            // The cursor is the key without its prefix: site and twin.
            let after = after.map(|after| [&prefix[..], after.as_bytes()].concat());
            let scan = this.scan_change_rows(&prefix, after.as_deref(), CHANGE_GATHERED_TWINS)?;

            let mut found = Vec::new();
            let mut withdrawn = Vec::new();
            for (key, value) in &scan.rows {
                let cluster_family::ClusterRowKind::ChangeTwin(_, site, twin) = about(key)? else { continue };
                match twin_row(&twin, value)? {
                    ChangeTwinRow::Changed(mut touched) => {
                        touched.retain(|touched| touched.before.is_some());
                        if !touched.is_empty() {
                            found.push((site, twin, ChangeTwinRow::Waiting(Some(FleetChangeAction::Undo(touched)))));
                        }
                    }
                    ChangeTwinRow::Waiting(_) => withdrawn.push((site, twin, ChangeTwinRow::Withdrawn)),
                    _ => {}
                }
            }

            let last = scan.rows.last().filter(|_| scan.more);
            let next = last.map(|(key, _)| String::from_utf8_lossy(&key[prefix.len()..]).into_owned());
            Ok((found, this.rows_of_own_sites(reverted, withdrawn)?, next))
        };

        let (found, withdrawn, next) = self.read_blocking(read).await?;
        commit_in_parts(lead, withdrawn).await?;
        let added = self.commit_found(&writing, number, found).await?;
        Ok(ChangeTaskDone::Found { added, next })
    }

    /// Commits the rows of twins that have no row yet, and returns how many rows were added.
    async fn commit_found(&self, writing: &WriteGuard<'_>, number: u64, found: FoundTwins) -> Result<u64, Refusal> {
        let read = move |this: &Self| {
            let rows = this.rows_of_own_sites(number, found)?;
            let keys: Vec<_> = rows.iter().map(|row| (row.family, &row.key)).collect();
            let kept = this.cell.reader().get_many(&keys).map_err(|error| unreadable("changes", error))?;
            Ok(rows.into_iter().zip(kept).filter_map(|(row, kept)| kept.is_none().then_some(row)).collect())
        };
        let new: Vec<RowChange> = self.read_blocking(read).await?;
        let added = new.len() as u64;
        commit_in_parts(writing.lead(), new).await?;
        Ok(added)
    }

    /// Builds the twins' rows, skipping twins whose site was deleted or has moved to another cell. The next pass finds
    /// the twins of a moved site. Does blocking I/O.
    fn rows_of_own_sites(&self, number: u64, found: FoundTwins) -> Result<Vec<RowChange>, Refusal> {
        let mut held = BTreeMap::new();
        let mut rows = Vec::with_capacity(found.len());
        for (site, twin, row) in found {
            if !held.contains_key(&site) {
                held.insert(site.clone(), self.holds_site(&site)?);
            }
            if held.get(&site) == Some(&true) {
                let key = cluster_family::change_twin(number, &site, &twin);
                rows.push(RowChange::put(Family::Cluster, key, encode(&row)));
            }
        }
        Ok(rows)
    }

    /// Counts a change's twin rows in each of this cell's sites.
    pub(crate) async fn twins_by_site(
        &self,
        lead: &LeaderHandle,
        number: u64,
    ) -> Result<BTreeMap<SiteId, u64>, Refusal> {
        lead.confirmed().await?;
        let count = move |this: &Self| {
            let mut sites: BTreeMap<SiteId, u64> = BTreeMap::new();
            this.each_change_row(&cluster_family::change_twins(number), |about, _| {
                if let cluster_family::ClusterRowKind::ChangeTwin(_, site, _) = about {
                    *sites.entry(site).or_default() += 1;
                }
                Ok(())
            })?;
            let mut own = BTreeMap::new();
            for (site, twins) in sites {
                if this.cell.is_site_placed_here(&site)? {
                    own.insert(site, twins);
                }
            }
            Ok(own)
        };
        self.read_blocking(count).await
    }
}
