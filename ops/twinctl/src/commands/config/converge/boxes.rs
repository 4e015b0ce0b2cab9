//! Adds the Modbus units and offsets of listed devices to their boxes' maps, and validates the resulting maps. No I/O.

use std::collections::BTreeMap;

use serde::Deserialize as _;
use serde_json::{Value, json};
use twin_core::ids::{SiteId, TwinId};
use twin_core::value::Members;

use super::summary::Effect;
use super::survey::{Entrance, Survey};
use super::twin::Twin;
use crate::commands::config::device_table::{DeviceRow, Field};
use crate::commands::config::maps::maps_in;

impl Survey<'_> {
    /// Finds each site's boxes. If the folder lists no box for a site, uses the site's existing box twins.
    pub(super) fn find_boxes(&mut self) {
        for row in self.target.folder.rows.iter().filter(|row| !self.target.archived.contains(&row.site)) {
            let id = row.listed_box.as_ref().and_then(|(_, name)| TwinId::new(&format!("{name}@{}", row.site)).ok());
            let Some((id, site)) = id.zip(SiteId::new(&row.site).ok()) else { continue };
            self.boxes.entry(site.clone()).or_default().push(id.clone());
            self.deferred.entry(id.clone()).or_insert_with(|| Twin::absent(id, site));
        }
        let is_unlisted = |twin: &&Twin| {
            twin.is_box() && !self.boxes.contains_key(&twin.site) && !self.target.archived.contains(twin.site.as_str())
        };
        for twin in self.deferred.values().filter(is_unlisted).collect::<Vec<_>>() {
            self.boxes.entry(twin.site.clone()).or_default().push(twin.id.clone());
        }
    }

    pub(super) fn offline_box(&self, site: &SiteId) -> Option<TwinId> {
        let mut boxes = self.boxes.get(site)?.iter().filter_map(|id| self.deferred.get(id));
        boxes.find(|twin| twin.is_installed && !twin.is_connected).map(|twin| twin.id.clone())
    }

    fn box_of(&self, row: &DeviceRow) -> Result<&TwinId, String> {
        let site = &row.site;
        match (&row.gateway, self.boxes.get(site).map_or(&[][..], Vec::as_slice)) {
            (Some(name), boxes) => boxes
                .iter()
                .find(|id| id.as_str() == format!("{name}@{site}"))
                .ok_or_else(|| format!("site {site} has no box {name}")),
            (None, [only]) => Ok(only),
            (None, []) => Err(format!("site {site} has no box: give it a serial and a gateway in the table of sites")),
            (None, _) => Err(format!("site {site} has several boxes: name one in the column `gateway`")),
        }
    }

    /// Returns true if the row takes effect only through a box's maps.
    fn needs_box(&self, row: &DeviceRow) -> bool {
        row.has(Field::Modbus) || matches!(self.calibrated.get(&row.id), Some(Entrance::Gateway(_)))
    }

    /// Refuses a row that needs a box but has no box, and an offset for a device whose readings do not pass through a
    /// box.
    fn check_box(&self, row: &DeviceRow) -> Result<(), String> {
        let site = &row.site;
        let is_box =
            |name| self.boxes.get(site).into_iter().flatten().any(|id| id.as_str() == format!("{name}@{site}"));
        match self.calibrated.get(&row.id) {
            Some(Entrance::Gateway(Some(name))) if !row.has(Field::Modbus) && !is_box(name) => Err(format!(
                "no map would apply the offset: the device reports through gateway {name}, which is no box of the folder, and no \
                 template's `messages` reads the property"
            )),
            _ => self.box_of(row).map(drop),
        }
    }

    pub(super) fn compare_boxes(&mut self) {
        let target = self.target;
        for row in target.folder.devices.values().filter(|row| !target.archived.contains(row.site.as_str())) {
            let problem = self.needs_box(row).then(|| self.check_box(row)).and_then(Result::err);
            self.found.problems.extend(problem.map(|why| (row.place.clone(), why)));
        }
        for twin in std::mem::take(&mut self.deferred).into_values().filter(Twin::is_box) {
            if !self.archives(&twin) {
                self.compare(&twin, self.pinned(&twin), None);
            }
        }
    }

    /// Adds the Modbus units and offsets of a box's device rows to the maps that the box gets from its templates.
    pub(super) fn complete_maps(&mut self, twin: &Twin, desired: &mut Members) {
        let target = self.target;
        let mut maps = json!(desired);
        let mut places = BTreeMap::new();
        for (row, id) in self.listed.get(&twin.site).into_iter().flatten() {
            let row = &target.folder.devices[*row];
            if (row.has(Field::Modbus) || row.has(Field::Offset)) && self.box_of(row) == Ok(&twin.id) {
                places.insert(row.name(), &row.place);
                let added = add_row(&mut maps, row, id).and_then(|part| {
                    target
                        .settings
                        .lists(part)
                        .then_some(())
                        .ok_or_else(|| format!("add \"{part}\" to `desired` in [converge]"))
                });
                let problem = added.err().filter(|_| self.needs_box(row));
                self.found.problems.extend(problem.map(|why| (row.place.clone(), why)));
            }
        }

        *desired = Members::deserialize(&maps).unwrap_or_default();
        if twin.values.desired == *desired {
            return;
        }

        if let Err(why) = twin_agent::check_maps(&maps_in(&maps)).and_then(|()| check_addresses(&maps)) {
            let unit = why.strip_prefix("modbus.units.").and_then(|rest| places.get(rest.split([':', ' ']).next()?));
            self.found.problems.push((
                unit.copied().unwrap_or(&target.settings.place).clone(),
                format!("box {} would reject its maps: {why}", twin.id),
            ));
        }

        let listed = self.listed.get(&twin.site);
        // If a device's row still has a Modbus unit, do not report a loss of coverage: the device may move to another
        // box, or may have been replaced manually.
        let has_unit = |id: &TwinId| {
            listed.is_some_and(|rows| rows.contains_key(id)) && target.folder.devices[id].has(Field::Modbus)
        };
        let kept = polled(&maps, &twin.site);
        for id in &self.polled_by_folder(twin) {
            if !kept.contains(id) && !self.leaving.contains(id) && !has_unit(id) {
                self.found.summary.count(Effect::LOSS, id, "its box would stop polling it");
            }
        }
    }

    /// Returns the devices that an installed box currently polls, or none if the folder does not manage its Modbus map.
    fn polled_by_folder(&self, of_box: &Twin) -> Vec<TwinId> {
        let is_rewritten =
            of_box.is_installed && (self.pinned(of_box).is_as_applied("modbus") || self.target.overwrites(of_box));
        if is_rewritten { polled(&json!(of_box.values.desired), &of_box.site) } else { Vec::new() }
    }
}

fn polled(maps: &Value, site: &SiteId) -> Vec<TwinId> {
    let ids = units(maps).filter_map(|(name, unit)| {
        Some(unit["twin"].as_str()?.replace("{site}", site.as_str()).replace("{name}", name))
    });
    ids.filter_map(|id| id.parse().ok()).collect()
}

fn units(maps: &Value) -> impl Iterator<Item = (&String, &Value)> {
    maps["modbus"]["units"].as_object().into_iter().flatten()
}

/// Adds a row's Modbus unit or offset to the maps. Returns the name of the modified map.
fn add_row(maps: &mut Value, row: &DeviceRow, id: &TwinId) -> Result<&'static str, String> {
    let mut unit = row.members(Field::Modbus);
    let offset = row.members(Field::Offset);
    if unit.is_empty() && maps["modbus"]["units"][row.name()].is_null() {
        let mqtt = maps.get_mut("mqtt").and_then(Value::as_object_mut).filter(|all| !all.is_empty());
        for map in mqtt
            .ok_or("an offset needs a Modbus unit, an MQTT map on the site's box, or a template's `messages`")?
            .values_mut()
        {
            *member(member(map, "offsets")?, id.as_str())? = json!(offset);
        }
        return Ok("mqtt");
    }
    unit.insert("twin".into(), id.as_str().into());
    unit.extend((!offset.is_empty()).then(|| ("offset".into(), twin_core::value::Value::Object(offset))));
    let own = member(member(member(maps, "modbus")?, "units")?, row.name())?;
    for (name, value) in unit {
        *member(own, &name)? = json!(value);
    }
    Ok("modbus")
}

fn member<'a>(object: &'a mut Value, name: &str) -> Result<&'a mut Value, String> {
    let members = object.as_object_mut().ok_or_else(|| format!("the box's template has no table around {name}"))?;
    Ok(members.entry(name).or_insert_with(|| json!({})))
}

/// Refuses duplicate Modbus addresses, since both devices would show the same readings. Units of different models may
/// share an address, to read different probes of one controller.
fn check_addresses(maps: &Value) -> Result<(), String> {
    let mut seen = BTreeMap::new();
    for (name, unit) in units(maps) {
        if let Some(other) = seen.insert((unit["bus"].as_str(), unit["unit"].as_u64(), unit["model"].as_str()), name) {
            return Err(format!("modbus.units.{name} has the same bus and unit address as {other}"));
        }
    }
    Ok(())
}
