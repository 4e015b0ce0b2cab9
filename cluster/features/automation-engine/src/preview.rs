//! Previews what a rule would do now, without storing the rule.
//!
//! The preview scans the twins itself, because the coverage audit does not know for which twins a rule's condition
//! holds.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use twin_automation::store::EditPolicy;
use twin_automation::{DefinitionKind, DefinitionSet, Definitions, Rule, StoredDefinition, TwinFields};
use twin_cluster::feature::FeatureContext;
use twin_consensus::refusals::owner_changed;
use twin_core::availability::AvailabilityState;
use twin_core::ids::{DefinitionName, GatewayId, SiteId, TwinId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::value::Value;
use twin_core::view::StoredTwin;
use twin_storage::GroupReader;
use twin_storage::families::{Family, RowType, twin_head};

use crate::feature::{Automation, request};
use crate::jobs::Leader;
use crate::keys::{self, broken};
use crate::limits::{EXAMPLES_MAX, PAGE};
use crate::runtime::site_lookup;

/// The result of a rule's dry run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RulePreview {
    /// Number of twins that `where` selects.
    pub matches: u64,
    /// Number of selected twins for which the condition holds now, regardless of for how long.
    pub holds_now: u64,
    /// Number of selected twins for which the condition is unknown, because a value is missing or has another type.
    pub unknown: u64,
    /// Examples of twins for which the condition holds.
    pub examples: Vec<String>,
    /// Other rules that write a property that this rule also writes, on the same twin.
    pub conflicts: BTreeSet<DefinitionName>,
    /// Examples of properties that a store rule writes but that the twin's site may not edit, each as
    /// `/fan in store-17`.
    #[serde(default)]
    pub not_editable: Vec<String>,
    /// Examples of twins for which a store rule would not run, because no agent serves them.
    #[serde(default)]
    pub without_agent: Vec<String>,
    /// Likely mistakes in the rule's conditions. Filled in by the node that queries the cells.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

impl Automation {
    /// Dry-runs a rule on the committed twins of all cells.
    pub async fn preview_rule(&self, name: &DefinitionName, body: Value) -> Result<RulePreview, Refusal> {
        let mut set = self.definitions().await?;
        set.put(DefinitionKind::Rule, name.clone(), body, None)?;
        let rule = Box::new(set.get(DefinitionKind::Rule, name).cloned().ok_or_else(owner_changed)?);

        let ask = |cell| self.cell.ask::<Self, _>(cell, request::Preview(rule.clone()));
        let mut all = RulePreview { warnings: rule.text_order_warnings(), ..RulePreview::default() };

        for part in try_join_all(self.cell.cell_ids()?.into_iter().map(ask)).await? {
            (all.matches, all.holds_now, all.unknown) =
                (all.matches + part.matches, all.holds_now + part.holds_now, all.unknown + part.unknown);
            all.examples.extend(part.examples);
            all.conflicts.extend(part.conflicts);
            all.not_editable.extend(part.not_editable);
            all.without_agent.extend(part.without_agent);
        }

        for examples in [&mut all.examples, &mut all.not_editable, &mut all.without_agent] {
            examples.sort_unstable();
            examples.truncate(EXAMPLES_MAX);
        }
        Ok(all)
    }

    pub(crate) async fn own_preview(&self, rule: StoredDefinition) -> Result<RulePreview, Refusal> {
        let mut set = DefinitionSet::default();
        set.all.push(rule);
        let rule = Definitions::compile(&set)?;
        let rule = rule.with_sites(&site_lookup(&self.leader()?.runtime.context)).rules.pop();
        let rule = rule.ok_or_else(owner_changed)?;
        self.cell.confirm_committed().await?;
        let _permit = self.cell.scan_permit().await?;
        self.leader()?.blocking(move |leader| scan(leader, &rule)).await
    }
}

/// Evaluates the rule on all twins of the cell. Does blocking I/O.
fn scan(Leader { cell, runtime }: &Leader, rule: &Rule) -> Result<RulePreview, Refusal> {
    let definitions = runtime.definitions();
    let now = cell.clock().wall();
    let is_rival =
        |other: &&Rule| other.name != rule.name && other.writes().any(|path| rule.writes().any(|own| own == path));
    let rivals: Vec<&Rule> = definitions.rules.iter().filter(is_rival).collect();

    let mut preview = RulePreview::default();
    let mut after = None;
    let mut sites = BTreeSet::new();
    loop {
        let page =
            cell.reader().join(&[Family::TwinHead, Family::TwinHot, Family::TwinDesired], &[], after.as_deref(), PAGE);
        let page = page.map_err(broken)?;
        for rows in &page.rows {
            let id = String::from_utf8_lossy(&rows.key);
            let stored = StoredTwin { head: rows.value(0), hot: rows.value(1), desired: rows.value(2) };
            let twin = TwinFields::Stored(&id, stored);
            if !rule.selects(twin) {
                continue;
            }
            preview.matches += 1;

            if rule.runs_in_store
                && preview.not_editable.len() < EXAMPLES_MAX
                && let Some(site) = stored.site().ok().and_then(|site| SiteId::new(site).ok())
                && sites.insert(site.clone())
            {
                let key = keys::of_site(&RowType::EDIT_POLICY, &site);
                let policy = keys::read::<EditPolicy>(cell.reader(), &key)?.unwrap_or_default();
                let lacking = rule.writes().filter(|path| !policy.is_editable(path));
                preview.not_editable.extend(lacking.map(|path| format!("{path} in {site}")));
            }
            if rule.runs_in_store && preview.without_agent.len() < EXAMPLES_MAX && !has_agent(cell.reader(), stored)? {
                preview.without_agent.push(id.to_string());
            }

            preview.conflicts.extend(rivals.iter().filter(|rival| rival.selects(twin)).map(|rival| rival.name.clone()));
            let is_polled = || {
                let state = stored.availability().ok().flatten().and_then(|stored| stored.declared.state);
                state == Some(AvailabilityState::Polled) && is_connected(cell, &id, stored)
            };
            let heard_at = || if is_polled() { now } else { stored.heard_at().ok().flatten().unwrap_or_default() };
            match rule.holds(twin, || now.get().saturating_sub(heard_at().get()).max(0).cast_unsigned()) {
                Some(true) => {
                    preview.holds_now += 1;
                    if preview.examples.len() < EXAMPLES_MAX {
                        preview.examples.push(id.into_owned());
                    }
                }
                Some(false) => {}
                None => preview.unknown += 1,
            }
        }
        after = page.next;
        if after.is_none() {
            return Ok(preview);
        }
    }
}

/// Whether the twin's latest gateway is an agent, which reports its version in its box's twin. Does blocking I/O.
pub fn has_agent(reader: &GroupReader, twin: StoredTwin<'_>) -> Result<bool, Refusal> {
    let gateway = twin.last_gateway().map_err(broken)?;
    let Some(id) = gateway.and_then(|(site, name)| TwinId::new(&format!("{name}@{site}")).ok()) else {
        return Ok(false);
    };
    let rows = reader.join_keys(&[Family::TwinHead, Family::TwinHot], &[twin_head::key(&id)]).map_err(broken)?;
    let own = StoredTwin { head: rows[0].value(0), hot: rows[0].value(1), desired: None };
    Ok(own.head.is_some() && own.scalar(SectionKind::Reported, &Path::from_keys(["agent"])).map_err(broken)?.is_some())
}

fn is_connected(cell: &FeatureContext, twin: &str, stored: StoredTwin<'_>) -> bool {
    let gateway = stored.gateway().ok().flatten();
    let gateway =
        gateway.and_then(|(site, name)| Some(GatewayId { site: site.parse().ok()?, name: name.parse().ok()? }));
    gateway.zip(twin.parse().ok()).is_some_and(|(gateway, twin)| cell.is_connected_through(&gateway, &twin))
}
