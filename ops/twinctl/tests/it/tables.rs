//! Tests the titles and units in tables, and the list commands that span all sites.

use serde_json::json;
use twin_testkit::blocking::wait_for;

use crate::live_node::LiveNode;
use crate::server::{self, Server};
use crate::twinctl::Operator;

/// The lines of a table, with single spaces between the cells.
fn rows(table: &str) -> Vec<String> {
    table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn tables_show_titles_and_units_and_csv_does_not() {
    let node = LiveNode::start();
    let template = json!({
        "messages": {"twin": "{/id}", "reported": {"temperature": "/t"}},
        "properties": {"temperature": {"title": "Air", "unit": "°C"}},
    });
    node.succeed(&format!("template put fridge {template}"));
    node.succeed(r#"series put t {"path":"properties.reported.temperature","decimals":1}"#);
    node.succeed(r#"rule put warm {"when":"properties.reported.temperature>8","alarm":{"title":"{device}-is-warm"}}"#);
    node.succeed("site put s --title Harbour");
    node.succeed(r#"twin put fridge --site s {"tags":{"title":"Dairy"}}"#);
    node.post("templates/fridge/messages", json!({"id": "fridge", "t": 9.5}));

    assert!(node.succeed("site list").ends_with("  Harbour\n"));
    assert!(node.succeed("twin list").ends_with("  Dairy\n"));
    let points = rows(&node.succeed("series points fridge"));
    assert!(points[1].ends_with(" 9.5 °C 9.5 °C Air"), "{points:?}");
    assert!(node.succeed("series points fridge --csv").ends_with(",9.5,9.5\n"));

    let alarms = wait_for("the alarm opens", || node.succeed("alarm list"), |alarms| alarms.contains(" warm "));
    assert!(alarms.contains("  Dairy-is-warm: Air 9.5 °C\n"), "{alarms}");
}

#[test]
fn alarms_have_raw_details_after_fifty_descriptions_or_a_refused_one() {
    let alarm = json!({
        "site": "s", "name": "warm", "source": "rule", "number": 1, "severity": "major", "openedAt": "noon",
        "late": false, "count": 1, "details": {"t": 9},
    });
    let page = || server::json("200 OK", &json!({"items": vec![&alarm; 52]}).to_string());
    let described = || server::json("200 OK", r#"{"properties":{"t":{"unit":"K"}}}"#);
    let refused = server::problem("404 Not Found", "", r#"{"code":"not-found","detail":"no such route"}"#);

    for (first, expected) in [(described(), (50, 2)), (refused, (0, 52))] {
        let server = Server::start([page(), first].into_iter().chain(std::iter::repeat_with(described).take(51)));
        let ran = Operator::new().run(&server.url(), &["alarm", "list"]);
        let count = |details| ran.stdout.matches(details).count();
        assert_eq!((count("t 9 K\n"), count("{\"t\":9}\n")), expected, "{ran:?}");
    }
}

#[test]
fn gateways_and_mutes_are_listed_for_all_sites_or_for_one() {
    let node = LiveNode::start();
    for site in ["a", "b"] {
        node.succeed(&format!("site put {site}"));
        node.succeed(&format!("gateway add --site {site} --name box --out {site}.json"));
        node.succeed(&format!("mute put --site {site} --for 1h --reason test"));
    }

    for (noun, heading, row) in [("gateway", "GATEWAY", "box down"), ("mute", "TWIN", "(whole site)")] {
        let all = rows(&node.succeed(&format!("{noun} list")));
        let one = rows(&node.succeed(&format!("{noun} list --site a")));
        assert!(one.len() == 2 && one[0].starts_with(heading) && one[1].starts_with(row), "{one:?}");
        assert_eq!(all[..2], [format!("SITE {}", one[0]), format!("a {}", one[1])]);
        assert!(all.len() == 3 && all[2].starts_with(&format!("b {row}")), "{all:?}");

        let mut item = node.json(&format!("{noun} list --site a"));
        assert_eq!(item.get("site"), None);
        item["site"] = json!("a");
        assert_eq!(node.json(&format!("{noun} list")), item);
    }
}

#[test]
fn a_list_over_all_sites_shows_the_available_ones_and_fails_while_a_cell_is_down() {
    let down = || server::problem("503 Service Unavailable", "", r#"{"code":"cell-down","detail":"no leader"}"#);
    let site = json!({"id": "a", "enrolment": "open", "cell": 1, "epoch": 1, "gateways": [{"name": "box"}]});
    let page = json!({"sites": [site], "missingCells": [{"name": "berlin", "sites": 1, "siteIds": ["b"]}]});
    let server = Server::start([down(), server::json("200 OK", &page.to_string())]);

    let ran = Operator::new().run(&server.url(), &["gateway", "list"]);
    assert!(ran.code == 1 && rows(&ran.stdout)[1].starts_with("a box "), "{ran:?}");
    assert!(ran.stderr.contains("cell berlin is unavailable, with 1 site(s): b"), "{ran:?}");
}
