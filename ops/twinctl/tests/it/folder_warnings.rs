//! Tests the refusal of ineffective parts of a folder, and the warnings about typos and about manual edits that
//! applying the folder would revert.

use std::fs;

use serde_json::json;

use crate::config::{APPLY, edit, with_folder, write};
use crate::live_node::LiveNode;

fn applied() -> LiveNode {
    let node = with_folder("../../examples/chain");
    node.succeed(APPLY);
    node
}

#[test]
fn a_part_without_effect_is_named_with_its_line_in_every_run() {
    let node = applied();
    let store_rule =
        "[rule.fan]\nrun = 'store'\nwhen = 'properties.reported.temperature > 8'\ndesired.fan = true\n[template.door]";

    for (file, old, new, warning) in [
        ("devices.csv", "was,", "tags.limits,", "devices.csv:1: nothing reads tags.limits; did you mean tags.limit?"),
        ("devices.csv", "was,", "tags.Limit (°F),", "did you mean tags.limit?"),
        ("devices.csv", "offset.temperature", "offset.temprature", "devices.csv:1: nothing reads offset.temprature"),
        ("boxes.toml", "fridge.setpoint", "fridge.Setpoint", "boxes.toml:10: nothing reads Setpoint"),
        ("sites.csv", "tags.region", "tags.locale", r#"sites.csv:2: the language "north" is unknown"#),
        ("sites.csv", "tags.region", "tags.temperatureUnit", r#"sites.csv:2: the temperature unit "north" is unknown"#),
        ("devices.toml", r#"kind = "label" }"#, r#"kind = "lable" }"#, r#"did you mean "label"?"#),
        (
            "devices.toml",
            r#"kind = "label" }"#,
            "kind = 'label' }\ndesired.price = -1",
            "would get no values from its templates",
        ),
        ("devices.toml", "[template.door]", store_rule, "devices.toml:22: rule fan may not write /fan in 3 sites"),
    ] {
        let original = fs::read_to_string(node.operator.path("chain").join(file)).unwrap();
        edit(&node, file, old, new);
        for _ in 0..2 {
            let ran = node.run(&format!("{APPLY} --discard coverage"));
            assert!(ran.stderr.contains(warning) && !ran.stdout.contains("matches"), "{warning}: {ran:?}");
            // A guessed typo is only a warning, unless it concerns a limit or an offset.
            let is_guess = ["boxes.toml:10: nothing reads Setpoint", r#"did you mean "label"?"#].contains(&warning);
            assert_eq!(ran.code, i32::from(!is_guess), "{warning}: {ran:?}");
        }

        write(&node, file, &original);
        assert!(!node.run(&format!("{APPLY} --prune --discard coverage,state")).stderr.contains(warning));
    }
}

#[test]
fn a_renamed_template_is_refused_until_its_former_name_is_pruned() {
    let node = applied();
    edit(&node, "devices.toml", "[template.fridge]", "[template.milk]");
    edit(&node, "devices.toml", "max = 8", "max = 6");

    node.fail(APPLY, 1, "template fridge was removed from the folder");
    node.put("templates/fridge", node.read("templates/fridge"));
    node.fail(APPLY, 1, "devices.toml:9: properties.temperature.max of template milk has no effect");
    node.fail("template get milk", 1, "not-found");
    node.succeed(&format!("{APPLY} --prune --discard coverage,readings,state"));
    assert_eq!(node.read("twins/store-1-fridge-1/description")["properties"]["temperature"]["max"], 6);
    assert_eq!(node.succeed(APPLY), "the cluster matches the folder\n");
}

#[test]
fn a_definition_that_left_the_folder_must_be_pruned_or_adopted_by_hand() {
    let node = applied();
    let role =
        |name: &str| format!("[role.{name}]\nscope = 'steer'\nsites = 'all'\nmembers = ['{name}@chain.example']\n");
    write(&node, "roles.toml", &(role("former") + &role("kept")));
    node.succeed(APPLY);
    write(&node, "roles.toml", "");
    node.put("roles/kept", json!({"scope": "steer", "sites": "all", "members": ["kept@chain.example"]}));

    let ran = node.run(APPLY);
    assert!(
        ran.code == 1 && ran.stderr.contains("role former was removed") && !ran.stderr.contains("role kept was"),
        "{ran:?}"
    );
    node.succeed("role delete former");
    node.succeed(APPLY);

    write(&node, "prices.ods", "");
    node.fail(APPLY, 1, "prices.ods: this kind of spreadsheet cannot be read");
}

#[test]
fn a_table_that_a_spreadsheet_has_saved_again_is_typed_from_the_twins() {
    let node = applied();
    let table = |header: &str, cells: &str| {
        write(&node, "tills.csv", &format!("site;device;tags.installed;{header}\nstore-1;till-1;{cells}\n"));
    };
    table("tags.release:text", "2026-03-15;1.10");
    node.succeed(APPLY);

    table("tags.release", "15.03.2026;1,1");
    node.fail(APPLY, 1, "tills.csv:2: tags.release is 1,1, but the twin has the text 1.10");
    table("tags.release", "16.03.2026;1.20");
    node.succeed(APPLY);
    let tags = node.read("twins/store-1-till-1")["tags"].take();
    assert_eq!([&tags["installed"], &tags["release"]], ["2026-03-16", "1.20"]);

    table("tags.release", "04.03.2026;1.20");
    node.fail(APPLY, 1, "04.03.2026\" is not written like the twins' dates");
}

#[test]
fn the_table_of_sites_states_the_editable_properties() {
    let node = applied();
    write(
        &node,
        "fans.toml",
        "[rule.fan]\nrun = 'store'\nwhen = 'properties.reported.temperature > 8'\ndesired.fan = true\n",
    );
    write(&node, "fans.csv", "site,editable\nstore-1,fan\nstore-2,\"/fan, /price\"\nstore-3,/price\n");

    node.fail(APPLY, 1, "fans.toml:2: rule fan may not write /fan in 1 site, such as store-3");
    edit(&node, "fans.toml", "when =", "where = \"site != 'store-3'\"\nwhen =");
    node.succeed(APPLY);
    assert_eq!(node.read("sites/store-2/edit-policy")["editable"], json!(["/fan", "/price"]));
    edit(&node, "fans.csv", "3,/price", "3,no");
    node.fail(APPLY, 1, "fans.csv:4: editable lists properties");
    edit(&node, "fans.csv", "3,no", "3,");
    node.succeed(APPLY);
    assert_eq!(node.read("sites/store-3/edit-policy")["editable"], json!([]));

    edit(&node, "fans.csv", "3,", "3,/fan");
    node.succeed(APPLY);
    assert_eq!(node.succeed(APPLY), "the cluster matches the folder\n");
}

#[test]
fn an_offset_is_applied_by_a_templates_messages_or_else_refused() {
    let node = with_folder("tests/chain-without-convergence");
    fs::remove_file(node.operator.path("chain/boxes.toml")).unwrap();
    write(&node, "probes.csv", "site,device,offset.temperature\nstore-1,probe-1,0.5\n");
    node.fail(APPLY, 1, "probes.csv:2: ");

    write(&node, "probes.toml", "[template.probe]\nmessages = { twin = '{/id}', reported.temperature = '/t' }\n");
    node.succeed(APPLY);
    node.post("templates/probe/messages", json!({"id": "store-1-probe-1", "t": 4}));
    assert_eq!(node.read("twins/store-1-probe-1")["properties"]["reported"]["temperature"], 4.5);
}

#[test]
fn plan_names_authors_of_reverted_edits_and_audit_log_keeps_former_values() {
    let node = applied();
    node.succeed("site put store-1 --title Cassel");
    let by_hand = r#"{"where":"tags.kind='door'","when":"properties.reported.contact=false","for":"9m","alarm":{}}"#;
    node.put("rules/door-open", by_hand.parse().unwrap());
    edit(&node, "sites.csv", "Bremen Station", "Bremen");

    let plan = node.succeed(APPLY);
    let marked: Vec<_> = plan.split("\n~ ").map(|step| step.contains("edited by hand, by admin at 20")).collect();
    assert_eq!(marked, [true, false, true], "{plan}");

    let log = node.read("audit?kind=changes");
    let entry = log["entries"].as_array().unwrap().iter().find(|entry| entry["target"] == "/api/v1/rules/door-open");
    assert_eq!([&entry.unwrap()["via"], &entry.unwrap()["former"]["for"]], ["config-apply", "PT9M"]);
}
