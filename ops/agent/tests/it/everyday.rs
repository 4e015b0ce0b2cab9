//! The manual's everyday changes and their reversals, while boxes poll their devices.

use std::fs;
use std::process::Command;

use serde_json::Value;
use twin_testkit::blocking::wait_for;

use crate::example_chain::ExampleChain;
use crate::store::{Process, ask_agent};

const PAGE: &str = include_str!("../../../../docs/everyday.md");
const TABLES: [&str; 2] = ["sites.csv", "devices.csv"];
/// Flags that confirm the losses that reverting a change may cause, such as the loosening of a limit.
const REVERT: &str = "--prune --discard coverage,devices,keys";

/// Applies the example chain and boots the boxes of its three stores. Modbus unit 4 is a freezer.
fn running() -> Option<(ExampleChain, [Process; 3])> {
    let example = ExampleChain::start(&["3", "4", "5"])?;
    example.controllers.mbpoll("-a 4 -t 4 -r 0 65336");
    apply(&example, "");

    example.chain.run("gateway invite --count 5 --out invite.json");
    let boxes = [1, 2, 3].map(|number| example.boot(number));
    until_polled(&example);
    Some((example, boxes))
}

#[track_caller]
fn apply(example: &ExampleChain, flags: &str) {
    let ran = example.apply(flags);
    assert!(ran.status.success(), "{ran:?}");
}

/// Waits until the twins match the devices in `devices.csv`, excluding archived stores, and each device is polled by
/// its box.
#[track_caller]
fn until_polled(example: &ExampleChain) {
    let [sites, devices] = TABLES.map(|name| fs::read_to_string(example.folder.join(name)).unwrap());
    let is_archived = |site: &str| sites.lines().any(|row| row.starts_with(site) && row.contains(",true"));
    let rows = devices.lines().skip(1).filter(|row| !is_archived(&row[.."store-1".len()]));
    let mut listed: Vec<String> = rows.map(|row| row.split(',').take(2).collect::<Vec<_>>().join("-")).collect();
    listed.sort();

    let twins = || {
        let twins = example.chain.run("--json twin list");
        let twins = twins.lines().map(|line| line.parse::<Value>().unwrap());
        let state = |twin: Value| {
            let is_polled =
                twin["connectionState"] == "Connected" && twin["properties"]["reported"]["temperature"].is_number();
            format!("{}{}", twin["deviceId"].as_str().unwrap(), if is_polled { "" } else { " is not polled" })
        };
        twins.map(state).filter(|id| !id.contains('@')).collect::<Vec<_>>()
    };
    wait_for("the listed devices", twins, |twins| *twins == listed);
    assert!(!example.chain.run("alarm list").contains("critical"));
}

/// Returns, for each section of the manual page, the `sed` command that edits the folder and the `config apply` flags.
fn changes() -> Vec<(&'static str, &'static str)> {
    let pairs = PAGE.lines().zip(PAGE.lines().skip(1)).filter(|(edit, _)| edit.starts_with("sed "));
    pairs
        .map(|(edit, apply)| (edit, apply.strip_prefix("twinctl config apply my-chain --yes").unwrap().trim()))
        .collect()
}

#[test]
fn each_everyday_change_and_its_reversal_leave_the_listed_devices_polled() {
    let Some((example, mut boxes)) = running() else { return };
    let read = || TABLES.map(|name| fs::read(example.folder.join(name)).unwrap());
    let mut go_to = |tables: &[Vec<u8>; 2], flags: &str| {
        let was_archived = String::from_utf8_lossy(&read()[0]).contains(",true");
        TABLES.iter().zip(tables).for_each(|(name, text)| fs::write(example.folder.join(name), text).unwrap());
        apply(&example, flags);

        // Restart the archived store's box: its key was revoked, so it would retry only after minutes.
        if was_archived {
            drop(boxes[2].kill().and_then(|()| boxes[2].wait()));
            boxes[2] = example.boot(3);
        }
        until_polled(&example);
    };

    let first = read();
    assert_eq!(changes().len(), 6);
    for (edit, flags) in changes() {
        eprintln!("{edit}");
        let before = read();
        assert!(
            Command::new("sh").args(["-c", edit]).current_dir(example.chain.dir.path()).status().unwrap().success()
        );
        let after = read();
        assert_ne!(before, after);
        TABLES.iter().zip(&before).for_each(|(name, text)| fs::write(example.folder.join(name), text).unwrap());

        go_to(&after, flags);
        go_to(&before, REVERT);
        go_to(&after, flags);
    }

    go_to(&first, "--prune --discard keys");
    assert_eq!(String::from_utf8(example.apply("").stdout).unwrap(), "the cluster matches the folder\n");
}

#[test]
fn a_probe_that_reports_before_its_row_is_edited_takes_the_old_ones_place() {
    let Some((example, _boxes)) = running() else { return };
    let state_dir = example.chain.dir.path().join("box-1");
    assert_eq!(ask_agent(&state_dir, "PATCH /v1/twins/store-1-fridge-2/reported", r#"{"temperature": 4}"#).0, 202);
    example.chain.until_shown("--json twin get store-1-fridge-2", r#""temperature":4"#);

    example.edit(
        "devices.csv",
        "fridge-1,Dairy fridge,,cold,3,fridge,,",
        "fridge-2,Dairy fridge,,cold,5,fridge,,store-1-fridge-1",
    );
    apply(&example, "");
    until_polled(&example);
    assert!(example.chain.run("twin get store-1-fridge-2").contains("Dairy fridge"));
}

#[test]
fn a_wrong_register_stops_at_the_first_box_which_keeps_polling() {
    let Some((example, _boxes)) = running() else { return };
    example.edit("boxes.toml", "holding 0 i16", "holding 700 i16");

    let ran = example.apply("");
    assert!(!ran.status.success() && String::from_utf8_lossy(&ran.stdout).contains("paused"), "{ran:?}");
    let has_it = |store| example.chain.run(&format!("--json twin get bs-1@store-{store}")).contains("holding 700");
    assert_eq!([1, 2, 3].map(has_it), [true, false, false]);
    example.chain.until_shown("twin get bs-1@store-1", "temperature can be read now, but not by this map");

    example.controllers.mbpoll("-t 4 -r 0 55");
    example.chain.until_shown("--json twin get store-1-fridge-1", r#""temperature":5.5"#);
}
