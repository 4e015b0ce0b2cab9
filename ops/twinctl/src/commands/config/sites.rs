//! Plans the steps for a folder's sites and boxes.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use serde_json::{Map, Value, json};
use twin_api::MissingCell;
use twin_api::fleet::{AcceptedBoxes, BoxAcceptance};
use twin_api::sites::{Site, SiteCalendar, Sites};
use twin_client::{ApiPath, Method, Request};

use super::folder::{Folder, Problems};
use super::site_table::SiteRow;
use super::steps::{Action, Plan, Step, differences, test};
use crate::cli::Discard;
use crate::client::Client;
use crate::commands::change::counted;
use crate::commands::site_calendar::losses;
use crate::commands::site_list;
use crate::failure::CommandError;
use crate::limits::CONFIG_SITES_PER_TEST;

/// A gateway's site and name.
type GatewayKey = (String, String);

/// The cluster's sites and boxes.
#[derive(Default)]
pub(super) struct Chain {
    sites: HashMap<String, Site>,
    /// The cells whose sites could not be read.
    pub(super) missing: Vec<MissingCell>,
    /// The gateway of each accepted serial number.
    serials: BTreeMap<String, GatewayKey>,
    /// The tags of the sites that the steps create or retag.
    new_tags: BTreeMap<String, Value>,
    /// The time zones of the folder's sites.
    zones: BTreeSet<String>,
    /// The sites that the folder archives.
    pub(super) archived: BTreeSet<String>,
    /// The editable properties of the sites for which the folder states them.
    pub(super) editable: BTreeMap<String, Vec<String>>,
}

impl Chain {
    pub(super) fn read(client: &Client) -> Result<Self, CommandError> {
        let Sites { sites, missing, .. } = site_list::available(client)?;
        let mut chain =
            Self { sites: sites.into_iter().map(|site| (site.id.clone(), site)).collect(), missing, ..Self::default() };

        let mut cursor = None;
        loop {
            let page: AcceptedBoxes =
                client.get(ApiPath::new("gateways:accepted").query_if("cursor", cursor.as_deref()))?.read()?;
            chain.serials.extend(page.items.into_iter().map(|one| (one.serial, (one.site, one.name))));
            cursor = page.next;
            if cursor.is_none() {
                return Ok(chain);
            }
        }
    }

    /// Whether a site is, or may be, in a cell that could not be read.
    pub(super) fn is_missing(&self, id: &str) -> bool {
        let may_have =
            |cell: &MissingCell| cell.site_ids.len() < cell.sites || cell.site_ids.iter().any(|own| own == id);
        !self.has_site(id) && self.missing.iter().any(may_have)
    }

    pub(super) fn has_site(&self, id: &str) -> bool {
        self.sites.contains_key(id)
    }

    /// Returns the folder's sites, or the cluster's if the folder lists none. Archived sites are excluded, and so is
    /// the cluster's `default` site unless it is the only one.
    pub(super) fn trading_sites<'a>(&'a self, folder: &'a Folder) -> Vec<&'a str> {
        let mut sites: BTreeSet<&str> = folder.rows.iter().map(|row| row.site.as_str()).collect();
        if sites.is_empty() {
            let is_trading = |site: &&Site| site.calendar.as_ref().is_none_or(|calendar| !calendar.archived);
            sites.extend(self.sites.values().filter(is_trading).map(|site| site.id.as_str()));
            sites.retain(|site| self.sites.len() == 1 || *site != "default");
        }
        sites.into_iter().filter(|site| !self.archived.contains(*site)).collect()
    }

    fn has_gateway(&self, (site, name): &GatewayKey) -> bool {
        self.sites.get(site).is_some_and(|site| site.gateways.iter().any(|gateway| gateway.name == *name))
    }

    /// Returns the tags that each site will have after the plan's steps.
    pub(super) fn future_tags(&self) -> HashMap<String, Value> {
        self.sites.iter().map(|(id, site)| (id.clone(), json!(site.tags))).chain(self.new_tags.clone()).collect()
    }

    /// Returns the body of the request that tests the steps' effects. The definitions are added to the body later.
    pub(super) fn effects(&self, folder: &Folder, prunes: bool) -> Value {
        let removed = self.unlisted_boxes(folder).into_iter().filter(|_| prunes);
        let removed: Vec<_> = removed.map(|(_, (site, name))| format!("{site}/{name}")).collect();
        let sites: Value = self.zones.iter().map(|zone| json!({"site": "default", "timeZone": zone})).collect();
        json!({"prune": prunes, "sites": sites, "effects": {"siteTags": self.new_tags, "removedGateways": removed}})
    }

    /// Returns notes on the sites and site settings that the cluster keeps although the folder's tables have no row or
    /// column for them.
    fn kept(&self, wanted: &BTreeMap<&str, Map<String, Value>>) -> Vec<String> {
        let mut kept: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for (id, site) in self.sites.iter().filter(|(id, _)| !wanted.is_empty() && *id != "default") {
            let Some(settings) = wanted.get(id.as_str()) else {
                kept.entry("the folder lacks".to_owned()).or_default().insert(id);
                continue;
            };
            let stored = [
                ("title", site.title.is_some()),
                ("timeZone", site.time_zone.is_some()),
                ("tags", !site.tags.is_empty()),
                ("uplink", uplink_mode(site) != "each"),
            ];
            for (name, _) in stored.into_iter().filter(|(name, is_set)| *is_set && !settings.contains_key(*name)) {
                kept.entry(format!("the folder lacks the {name} of")).or_default().insert(id);
            }
        }

        let line = |(what, sites): (String, BTreeSet<&str>)| {
            Some(format!(
                "{what} {}, such as {}, which the cluster keeps",
                counted(sites.len() as u64, "site"),
                sites.first()?
            ))
        };
        kept.into_iter().filter_map(line).collect()
    }

    /// Begins a plan with the steps that create and change sites.
    pub(super) fn site_steps(
        &mut self,
        client: &Client,
        rows: &[SiteRow],
        problems: &mut Problems,
    ) -> Result<Plan, CommandError> {
        let mut wanted: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
        for rows in rows.chunks(CONFIG_SITES_PER_TEST) {
            let tested = test(client, json!({"sites": rows.iter().map(test_item).collect::<Value>()}))?;
            for (row, tested) in rows.iter().zip(tested.sites) {
                // Use the node's canonical spelling of the time zone.
                let mut settings = row.settings.clone();
                settings.extend(tested.after.get("timeZone").map(|zone| ("timeZone".to_owned(), zone.clone())));
                let problem = tested.problem.or_else(|| merge(wanted.entry(&row.site).or_default(), settings).err());
                problems.extend(problem.map(|why| (row.place.clone(), why)));
            }
        }

        let notes = self.kept(&wanted);
        let mut steps = Vec::new();
        let mut exceptions = Vec::new();
        for (id, mut settings) in wanted {
            let calendar = settings.remove("calendar").and_then(|given| serde_json::from_value(given).ok());
            if let Some(editable) = settings.remove("editable") {
                self.editable.insert(id.to_owned(), serde_json::from_value(editable).unwrap_or_default());
            }
            if let Some(mode @ Value::Null) = settings.get_mut("uplink") {
                *mode = "each".into();
            }

            let mut after = Value::Object(without_empty_tags(settings));
            let (action, details) = self.sites.get(id).map_or((Action::Create, Vec::new()), |site| {
                let mut before = json!({"title": site.title, "timeZone": site.time_zone, "tags": site.tags, "uplink": uplink_mode(site)});
                before
                    .as_object_mut()
                    .into_iter()
                    .for_each(|before| before.retain(|name, _| after.get(name).is_some()));
                (Action::Update, differences(&before, &after))
            });

            self.zones.extend(after["timeZone"].as_str().map(str::to_owned));
            let tags = self.sites.get(id).map(|site| json!(site.tags));
            if tags.is_none() || after.get("tags").is_some_and(|new| Some(new) != tags.as_ref()) {
                self.new_tags.insert(id.to_owned(), after.get("tags").cloned().unwrap_or_else(|| json!({})));
            }

            if action == Action::Create || !details.is_empty() {
                if let Some(uplink) = after.get_mut("uplink") {
                    *uplink = json!({"mode": uplink});
                }
                let request = Request::new(Method::PUT, ApiPath::new("sites").segment(id)?).json(after);
                steps.push(Step {
                    action,
                    subject: format!("site {id}"),
                    details,
                    discards: None,
                    request: Some(request),
                });
            }

            steps.extend(self.calendar_step(client, id, calendar.unwrap_or_default(), &mut exceptions)?);
        }
        Ok(Plan { steps, notes, exceptions, ..Plan::default() })
    }

    /// Returns the step that updates a site's calendar, if needed. Manually set dates are kept unless the folder sets
    /// them.
    fn calendar_step(
        &mut self,
        client: &Client,
        id: &str,
        mut new: SiteCalendar,
        exceptions: &mut Vec<String>,
    ) -> Result<Option<Step>, CommandError> {
        self.archived.extend(new.archived.then(|| id.to_owned()));

        let site = self.sites.get(id);
        let mut old = site.and_then(|site| site.calendar.clone()).unwrap_or_default();
        let own = new.clone();
        if !std::mem::take(&mut old.from_folder) {
            new.opens = new.opens.or(old.opens.clone());
            if new.closed.is_none() {
                new.closed.clone_from(&old.closed);
                new.off.clone_from(&old.off);
            }
        }

        let kept = differences(&json!(own), &json!(new)).join(", ").replace(": none ->", "");
        exceptions.extend((new != own).then(|| format!("site {id}: keeps {kept}, set by hand")));
        if new == old {
            return Ok(None);
        }

        let losses = if site.is_some() { losses(client, id, &old, &new)? } else { Vec::new() };
        let discards = (!losses.is_empty()).then_some(Discard::Coverage);
        let details = [differences(&json!(old), &json!(new)), losses].concat();
        new.from_folder = new == own && new != SiteCalendar::default();
        let request = Request::new(Method::PUT, ApiPath::new("sites").segment(id)?).json(json!({"calendar": new}));
        Ok(Some(Step {
            action: Action::Update,
            subject: format!("calendar of site {id}"),
            details,
            discards,
            request: Some(request),
        }))
    }

    /// The steps that revoke the gateways of archived sites.
    pub(super) fn archive_steps(&self) -> Result<Vec<Step>, CommandError> {
        let sites = self.archived.iter().filter_map(|id| self.sites.get(id));
        let gateways = sites.flat_map(|site| site.gateways.iter().map(|gateway| (&site.id, &gateway.name)));
        gateways.map(|(site, name)| gateway_deletion(site, name, "gateway", Discard::Devices)).collect()
    }

    /// The steps that accept boxes.
    pub(super) fn box_steps(&self, rows: &[SiteRow], problems: &mut Problems) -> Vec<Step> {
        let mut places = HashMap::new();
        let mut steps = Vec::new();
        let rows = rows.iter().filter(|row| !self.archived.contains(&row.site));
        for (row, (serial, name)) in rows.filter_map(|row| Some((row, row.listed_box.as_ref()?))) {
            let gateway = (row.site.clone(), name.clone());
            for unique in [format!("box {serial}"), format!("gateway {}/{name}", row.site)] {
                if let Some(first) = places.insert(unique.clone(), &row.place) {
                    problems.push((row.place.clone(), format!("{unique} is also listed in {first}")));
                }
            }

            let conflict = match (self.serials.get(serial), self.has_gateway(&gateway)) {
                (Some(own), true) if *own == gateway => continue,
                (Some(own), false) if *own == gateway => {
                    Some("its gateway was removed; the box is accepted anew".to_owned())
                }
                (Some((site, name)), _) => {
                    Some(format!("it was accepted as gateway {site}/{name}, and needs an empty state directory"))
                }
                (None, true) => Some("it replaces the gateway's present box or credentials".to_owned()),
                (None, false) => None,
            };

            let body = json!(BoxAcceptance {
                serial: serial.clone(),
                site: row.site.clone(),
                name: name.clone(),
                key: None,
                replace: Some(conflict.is_some())
            });
            steps.push(Step {
                action: if conflict.is_some() { Action::Update } else { Action::Create },
                subject: format!("box {serial} as gateway {}/{name}", row.site),
                discards: conflict.as_ref().map(|_| Discard::Keys),
                details: conflict.into_iter().collect(),
                request: Some(Request::new(Method::POST, ApiPath::new("gateways:accept")).json(body)),
            });
        }
        steps
    }

    /// Returns the serial number and gateway of each accepted box that the folder does not list, except in archived
    /// sites. Empty if the folder does not manage boxes.
    fn unlisted_boxes(&self, folder: &Folder) -> Vec<(&String, &GatewayKey)> {
        let listed: HashSet<_> =
            folder.rows.iter().filter_map(|row| Some((&row.site, &row.listed_box.as_ref()?.1))).collect();
        let accepted = self.serials.iter().filter(|(_, gateway)| folder.lists_boxes && self.has_gateway(gateway));
        accepted.filter(|(_, (site, name))| !listed.contains(&(site, name)) && !self.archived.contains(site)).collect()
    }

    /// Returns the steps that remove the gateways of boxes missing from the folder. Their twins are kept.
    pub(super) fn box_deletions(&self, folder: &Folder) -> Result<Vec<Step>, CommandError> {
        let unlisted = self.unlisted_boxes(folder).into_iter();
        unlisted
            .map(|(serial, (site, name))| {
                gateway_deletion(site, name, &format!("box {serial} as gateway"), Discard::Keys)
            })
            .collect()
    }
}

fn gateway_deletion(site: &str, name: &str, noun: &str, discards: Discard) -> Result<Step, CommandError> {
    let path = ApiPath::new("sites").segment(site)?.segment("gateways")?.segment(name)?;
    let request = Some(Request::new(Method::DELETE, path));
    Ok(Step {
        action: Action::Delete,
        subject: format!("{noun} {site}/{name}"),
        details: Vec::new(),
        discards: Some(discards),
        request,
    })
}

fn uplink_mode(site: &Site) -> &str {
    site.uplink.as_ref().map_or("each", |uplink| &uplink.mode)
}

fn without_empty_tags(mut settings: Map<String, Value>) -> Map<String, Value> {
    if let Some(Value::Object(tags)) = settings.get_mut("tags") {
        tags.retain(|_, value| !value.is_null());
    }
    settings
}

fn test_item(row: &SiteRow) -> Value {
    let mut settings = without_empty_tags(row.settings.clone());
    settings.retain(|name, _| name != "uplink" && name != "editable");

    let mut item = Value::Object(settings);
    item["site"] = row.site.as_str().into();
    if let Some((serial, gateway)) = &row.listed_box {
        item["serial"] = serial.as_str().into();
        item["gateway"] = gateway.as_str().into();
    }
    item
}

/// Merges a row into the earlier rows of its site. A column needs a value in only one of these rows; conflicting values
/// are an error.
fn merge(earlier: &mut Map<String, Value>, row: Map<String, Value>) -> Result<(), String> {
    for (name, value) in row {
        match (earlier.entry(&name).or_insert(Value::Null), value) {
            (Value::Object(earlier), Value::Object(tags)) => merge(earlier, tags)?,
            (empty @ Value::Null, value) => *empty = value,
            (_, Value::Null) => {}
            (earlier, value) if *earlier == value => {}
            (earlier, value) => return Err(format!("{name} is {value}, but {earlier} in an earlier row of this site")),
        }
    }
    Ok(())
}
