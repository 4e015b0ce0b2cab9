//! `twinctl site`: creates, updates and deletes sites, and shows them with the state of their gateways.

use std::collections::HashMap;

use twin_api::sites::{Gateway, GatewayStatus, Site};
use twin_api::{Patch, sites as api};
use twin_client::{ApiPath, Method, Request};

use super::devices::devices;
use super::removal;
use super::site_list::list;
use super::site_move::{self, describe_place};
use crate::cli::{EnrolmentMode, GatewayConflictPolicy, SiteCommand, UplinkMode};
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

/// The battery's charge, and whether it is discharging.
fn battery(status: &GatewayStatus) -> String {
    let charge = status.battery_percent.map_or_else(String::new, |percent| format!("{percent}%"));
    let word = if status.on_battery == Some(true) { "on battery" } else { "" };
    let text = [charge.as_str(), word].join(" ").trim().to_owned();
    if text.is_empty() { "-".to_owned() } else { text }
}

/// Describes which gateway holds the site's shared uplink, and which gateway should hold it. Empty if each gateway has
/// its own uplink.
fn uplink_in_words(site: &Site) -> String {
    let Some(uplink) = site.uplink.as_ref().filter(|uplink| uplink.mode == "one") else { return String::new() };

    let nobody = || "no gateway yet (needs a connected gateway with a LAN address)".to_owned();
    let holder = uplink.holder.as_deref().map_or_else(nobody, printable);

    let is_held_by_other = uplink.holder.is_some() && uplink.holder != uplink.proxy;
    let is_proxy = |gateway: &Gateway| uplink.proxy.as_ref() == Some(&gateway.name);
    let is_connected = site.gateways.iter().any(|gateway| gateway.connected == Some(true) && is_proxy(gateway));
    let lack = match uplink.proxy_lacks.as_deref() {
        None if is_held_by_other && is_connected => ", which will take over within a minute".to_owned(),
        None => String::new(),
        Some("session") => ", which is not connected".to_owned(),
        Some("lan-address") => ", which has no LAN address".to_owned(),
        Some("reached-by-fewer") => ", which fewer gateways can reach".to_owned(),
        Some(other) => format!(", which lacks {}", printable(other)),
    };
    let pinned =
        uplink.proxy.as_deref().map_or_else(String::new, |name| format!(", pinned to {}{lack}", printable(name)));

    let is_holder_offline =
        |gateway: &Gateway| uplink.holder.as_ref() == Some(&gateway.name) && gateway.connected == Some(false);
    match uplink.connections {
        Some(connections @ 2..) => {
            format!("  one uplink wanted, but {connections} gateways are connected directly{pinned}")
        }
        _ if site.gateways.iter().any(is_holder_offline) => format!("  one uplink, last held by {holder}{pinned}"),
        _ => format!("  one uplink, held by {holder}{pinned}"),
    }
}

/// Describes the site's uplink setting, to confirm an update. Unlike `uplink_in_words`, also covers the mode in which
/// each gateway has its own uplink.
fn uplink_as_set(site: &Site) -> String {
    let Some(uplink) = site.uplink.as_ref().filter(|uplink| uplink.mode == "each") else {
        return uplink_in_words(site);
    };
    let pinned = uplink
        .proxy
        .as_deref()
        .map_or_else(String::new, |name| format!("; with `--uplink one`, the proxy would be {}", printable(name)));
    format!("  each gateway has its own uplink{pinned}")
}

/// The site's row in the table of all sites.
pub(super) fn row(site: &Site, health: &HashMap<String, String>) -> [String; 8] {
    let connected = site.gateways.iter().filter(|gateway| gateway.connected == Some(true)).count();
    [
        site.id.clone(),
        state(site).to_owned(),
        site.place.as_ref().map_or_else(|| site.cell.to_string(), |place| place.cell.clone()),
        site.epoch.to_string(),
        site.gateways.len().to_string(),
        connected.to_string(),
        health.get(&site.id).map_or("unknown", String::as_str).to_owned(),
        site.title.clone().unwrap_or_default(),
    ]
}

/// Returns the site's enrolment mode, or `being deleted` for a site that is being deleted and so accepts no new twins.
fn state(site: &Site) -> &str {
    if site.deleting { "being deleted" } else { &site.enrolment }
}

/// Carries out `twinctl site ...`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: SiteCommand) -> Result<(), CommandError> {
    match command {
        SiteCommand::List { partial } => list(client, output, partial),
        SiteCommand::Get { id } => {
            let answer = client.get(ApiPath::new("sites").segment(&id)?)?;
            if output.json {
                return output.document(&answer.body);
            }

            let site: Site = answer.read()?;
            let id = printable(&site.id);
            let state = printable(state(&site));
            let uplink = uplink_in_words(&site);
            let title = site.title.as_deref().map_or_else(String::new, |title| format!(" ({})", printable(title)));
            let cell = site.place.as_ref().map_or_else(|| site.cell.to_string(), describe_place);
            output::line(&format!(
                "site {id}{title}  enrolment {state}{uplink}  cell {cell}  epoch {}{}\n",
                site.epoch,
                super::site_profile::in_words(&site)
            ))?;
            output::text(&gateway_table(std::slice::from_ref(&site), false))?;
            let health = super::site_health::read(client, Some(&site.id));
            health.iter().flatten().try_for_each(|health| output::text(&format!("\n{}", health.in_lines())))
        }
        SiteCommand::Delete { id, cascade } => {
            let what = format!("site {}", printable(&id));
            super::config::require_checks(client)?;
            removal::remove(client, ApiPath::new("sites").segment(&id)?, cascade, &what)?;
            if output.json { Ok(()) } else { output::line(&format!("{what}: deleted")) }
        }
        SiteCommand::Put {
            id,
            title,
            tags,
            time_zone,
            enrolment,
            on_conflict,
            system_alarms,
            uplink,
            proxy,
            any_proxy,
            cell,
            content_rate,
            edits,
            calendar,
        } => {
            let ask = Request::new(Method::PUT, ApiPath::new("sites").segment(&id)?);
            let profile = super::site_profile::body(&tags, time_zone, *calendar)?;
            super::site_profile::preview(client, output, &id, &profile)?;

            let mode = uplink.map(|mode| match mode {
                UplinkMode::Each => api::UplinkMode::Each,
                UplinkMode::One => api::UplinkMode::One,
            });
            let proxy = if any_proxy { Patch::Set(proxy) } else { proxy.into() };
            let body = api::SitePut {
                title: title.into(),
                enrolment: enrolment.map(|enrolment| match enrolment {
                    EnrolmentMode::Open => api::Enrolment::Open,
                    EnrolmentMode::Registered => api::Enrolment::Registered,
                    EnrolmentMode::List => api::Enrolment::List,
                }),
                credential_conflict: on_conflict.map(|policy| match policy {
                    GatewayConflictPolicy::Replace => api::CredentialConflict::Replace,
                    GatewayConflictPolicy::DenyNew => api::CredentialConflict::DenyNew,
                }),
                system_alarms: system_alarms
                    .as_deref()
                    .map(|setting| if setting == "on" { api::SystemAlarms::On } else { api::SystemAlarms::Off }),
                uplink: (mode.is_some() || !proxy.is_keep()).then(|| api::UplinkPut { mode: mode.into(), proxy }),
                place: cell.map(|cell| api::PlacePut { cell: Some(cell), ..api::PlacePut::default() }),
                ..profile
            };

            let answer = client.ask(ask.json_of(&body))?;
            let edits = super::site_edits::set_policy(client, &id, edits)?;
            let rate = super::site_content::set_rate(client, &id, content_rate)?;
            if output.json {
                return output.document(&answer.body);
            }

            let alarms = system_alarms.map_or_else(String::new, |setting| format!("  system alarms {setting}"));
            let created = if answer.status == 201 { ", created" } else { "" };
            let site: Site = answer.read()?;
            let enrolment = printable(&site.enrolment);
            let uplink = uplink_as_set(&site);
            let title = site.title.as_deref().map_or_else(String::new, |title| format!(" ({})", printable(title)));
            output::line(&format!(
                "site {id}{title}: enrolment {enrolment}{uplink}{alarms}{edits}{rate}{}{created}",
                super::site_profile::in_words(&site)
            ))
        }
        SiteCommand::Report(args) => super::site_report::run(client, output, &args),
        SiteCommand::Content { id } => super::site_content::show(client, output, &id),
        SiteCommand::Edits { id, overruled } => super::site_edits::list(client, output, &id, overruled),
        SiteCommand::Explain { id } => super::site_explain::run(client, output, &id),
        SiteCommand::Move(args) => site_move::run(client, output, &args),
        SiteCommand::Devices { id, add, remove } => devices(client, output, &id, add.as_deref(), remove.as_deref()),
    }
}

/// Renders a table of the sites' gateways, with their links and backlogs. If `shows_site` is true, the first column is
/// the site.
pub(crate) fn gateway_table(sites: &[Site], shows_site: bool) -> String {
    let heading = [
        "SITE",
        "GATEWAY",
        "LINK",
        "DEVICES",
        "BACKLOG",
        "OUTBOX",
        "DEAD LETTERS",
        "OLDEST",
        "LOAD",
        "RTT",
        "RSSI",
        "BATTERY",
        "LAST SEEN",
        "PEER",
        "BY",
        "AGENT",
    ];
    let first_column = usize::from(!shows_site);
    let mut table = TextTable::new(&heading[first_column..]);

    let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
    for (site, gateway) in sites.iter().flat_map(|site| std::iter::repeat(site).zip(&site.gateways)) {
        let status = gateway.status.as_ref();
        let number = |get: fn(&GatewayStatus) -> u64| status.map_or_else(|| "-".to_owned(), |s| get(s).to_string());
        let told =
            |get: &dyn Fn(&GatewayStatus) -> Option<String>| status.and_then(get).unwrap_or_else(|| "-".to_owned());
        let cells = [
            site.id.clone(),
            gateway.title.as_ref().map_or_else(|| gateway.name.clone(), |title| format!("{} ({title})", gateway.name)),
            match (gateway.connected == Some(true), &gateway.link) {
                (true, Some(link)) => link.clone(),
                (true, None) => "up".to_owned(),
                (false, _) => "down".to_owned(),
            },
            number(|s| s.devices),
            number(|s| s.backlog_messages),
            status.map_or_else(|| "-".to_owned(), |s| percent(s.backlog_bytes, s.backlog_bytes_max)),
            number(|s| s.dead_letters),
            told(&|s| s.oldest_message_ms.map(|ms| format!("{} s", ms / 1000))),
            told(&|s| s.load_average.map(|load| format!("{load:.2}"))),
            told(&|s| s.round_trip_ms.map(|ms| format!("{ms:.1} ms"))),
            told(&|s| s.rssi_dbm.map(|dbm| format!("{dbm} dBm"))),
            told(&|s| Some(battery(s))),
            or_dash(&gateway.last_seen),
            or_dash(&gateway.peer),
            if gateway.certificate_sha256.is_some() { "certificate" } else { "secret" }.to_owned(),
            or_dash(&gateway.agent),
        ];
        table.row(cells.into_iter().skip(first_column));
    }
    table.render()
}

fn percent(part: u64, whole: u64) -> String {
    if whole == 0 { "-".to_owned() } else { format!("{:.0}%", part as f64 * 100.0 / whole as f64) }
}
