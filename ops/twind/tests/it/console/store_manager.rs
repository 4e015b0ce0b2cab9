//! Tests a store manager's tasks in the console: prices, device lists, search, and the store's status.

use serde_json::json;
use twin_testkit::blocking::wait_for;

use super::browser::{Browser, ENTER};
use crate::mqtt::Node;
use crate::mqtt::client::Client;
use crate::process::Twind;

/// A script that keeps a download in `window.file` instead of saving it.
const CATCH_DOWNLOAD: &str =
    "URL.createObjectURL = blob => (window.file = blob, ''); HTMLAnchorElement.prototype.click = () => {}";

#[test]
fn a_manager_finds_labels_changes_a_price_and_downloads_the_list() {
    let Some(browser) = Browser::start() else { return };
    let node = Twind::temporary();
    for site in ["kassel", "lyon"] {
        node.expect(201, "PUT", &format!("sites/{site}"), Some(json!({})));
    }
    for (id, site, title, price) in [
        ("a", "kassel", "Milk; whole", 2),
        ("b", "kassel", "=Oat milk", 10),
        ("c", "kassel", "Tea", 3),
        ("d", "lyon", "Milk", 1),
    ] {
        let twin = json!({ "site": site, "tags": { "title": title }, "desired": { "price": price, "code": "007" } });
        node.expect(201, "PUT", &format!("twins/{id}"), Some(twin));
    }
    let token =
        node.request("POST", "tokens", Some(json!({ "name": "manager", "scope": "steer", "site": "kassel" }))).1;
    let desired = |name: &str| node.request("GET", &format!("twins/a/desired/{name}"), None).1;
    browser.open(node.ready["http"].as_str().unwrap());
    browser.sign_in(token["token"].as_str().unwrap());

    browser.write("field", "MILK\n");
    browser.shows("2 devices in 1 store");
    browser.enter_value("price of a", "1,299");
    browser.shows("1,299 is ambiguous");
    assert_eq!(desired("price"), 2);
    browser.enter_value("price of a", "2,49");
    wait_for("the price is a number", || desired("price"), |price| *price == 2.49);
    browser.shows("Was 2");
    browser.press("Undo");
    browser.shows("Restored price of a: 2");
    assert_eq!(desired("price"), 2);

    // Search results are not updated by events, so the page does not see the two `set_price` writes below, which
    // simulate another user.
    wait_for("the list has reloaded", || browser.text(), |text| !text.contains("Was 2"));
    let set_price = |price: f64| {
        node.expect(200, "PATCH", "twins/a", Some(json!({ "desired": { "price": price } })));
    };
    set_price(3.5);
    browser.enter_value("price of a", "4");
    browser.shows("Was 3.5");
    browser.is_accessible();
    set_price(2.49);
    browser.press("Undo");
    browser.shows("Not undone: a was changed after you saved");
    assert_eq!(desired("price"), 2.49, "Undo keeps a newer write");

    browser.keys(("css selector", ".devices summary"), ENTER);
    browser.keys(("css selector", "[id='column/desired.code']"), " ");
    browser.enter_value("code of a", "8");
    wait_for("the code is still a string", || desired("code"), |code| *code == "8");

    for order in ["ascending", "descending"] {
        browser.press("price (desired)");
        wait_for(
            order,
            || browser.run(&format!("return document.querySelector('.{order}') !== null")),
            |is_sorted| *is_sorted == true,
        );
    }
    assert_eq!(browser.run("return document.querySelector('.devices tbody th').innerText"), "b");
    browser.is_accessible();
    browser.run(CATCH_DOWNLOAD);
    browser.press_until("Download CSV", "Downloaded 2 devices");
    let expected = "deviceId,site,tags.title,desired.price,connectionState,lastActivityTime,desired.code\n\
                    b,kassel,'=Oat milk,10,Disconnected,,007\n\
                    a,kassel,\"Milk; whole\",2.49,Disconnected,,8\n";
    assert_eq!(browser.run("return file.text()"), expected);
    let parts = ["", "a", "=", "－", ";", ",", "|", "\t", "\n", " ", "'", "\""];
    let texts: Vec<String> =
        parts.iter().flat_map(|a| parts.iter().flat_map(move |b| parts.map(|c| format!("{a}{b}{c}")))).collect();
    // The module does not export the function `cell`, so run its source directly.
    let module = include_str!("../../../../console/csv.js").replace("export ", "");
    let cells = browser.run(&format!("{module}\nreturn {}.map(cell)", json!(texts)));
    assert_eq!(cells, json!(texts.iter().map(|text| twin_table_file::csv_field(text)).collect::<Vec<_>>()));

    browser.reload();
    browser.shows("code (desired)");
    let stored = browser.run("return [Object.keys(localStorage), sessionStorage.length, document.cookie]");
    assert_eq!(stored, json!([["twinmesh-columns"], 0, ""]), "scripts can read no token");
    browser.sign_out();
    browser.reload();
    browser.shows("Need a token?");
}

#[test]
fn a_store_whose_mqtt_devices_are_all_offline_is_not_healthy() {
    let Some(browser) = Browser::start() else { return };
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let title = json!({ "title": "Kassel\u{202e} \u{5d0}" });
    node.twind.expect(200, "PUT", "sites/default", Some(title));
    let lamp = Client::signed_in(&node, "lamp", &node.register("lamp"), true);
    browser.open(&format!("{}/#/store/default", node.twind.ready["http"].as_str().unwrap()));
    browser.sign_in(&node.twind.token);
    browser.shows("No problems");
    let isolated = browser.run("return document.querySelector('h1 bdi').textContent");
    assert_eq!(isolated, "Kassel \u{5d0}", "a title cannot reverse the text after it");
    drop(lamp);
    browser.shows("The only MQTT device is offline");
}
