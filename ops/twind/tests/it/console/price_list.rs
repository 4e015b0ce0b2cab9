//! Changes that begin with a price list in the console.

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::browser::Browser;
use super::sign_in_by_link;
use crate::process::Twind;

/// Reads a price list as the page does: returns its rows, or the error message.
fn read(browser: &Browser, list: &str) -> Value {
    browser.run(&format!(
        "return import('/console/price-table.js').then(table => table.readPriceTable(new TextEncoder().encode({}), '').rows)
            .catch(error => error.message)",
        json!(list)
    ))
}

#[test]
fn a_price_list_is_read_as_spreadsheets_save_it_and_its_faults_are_named_before_it_begins() {
    let Some(browser) = Browser::start() else { return };
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(&dir.path().join("data"));
    for (twin, sku) in [("milk", "0471"), ("bread", "815")] {
        let label = json!({ "tags": { "sku": sku }, "desired": { "price": 1 } });
        assert_eq!(node.request("PUT", &format!("twins/{twin}"), Some(label)).0, 201);
    }
    let desired = |twin: &str, name: &str| node.request("GET", &format!("twins/{twin}/desired/{name}"), None).1;
    sign_in_by_link(&browser, &node, std::fs::read_to_string(dir.path().join("data/admin.token")).unwrap().trim());
    browser.follow("Changes");
    browser.shows("from a price list");
    browser.is_accessible();

    let rows = read(&browser, "Prices\nid,price,unit.per,ean\n\"a\",\"1,234.5\",\"\"\"big\"\"\nbox\",007\nb,,,\nc,2,,");
    let first = json!({ "desired": { "price": 1234.5, "unit": { "per": "\"big\"\nbox" }, "ean": "007" } });
    let second = json!({ "line": 6, "key": ["c"], "values": { "desired": { "price": 2 } } });
    assert_eq!(rows, json!([{ "line": 3, "key": ["a"], "values": first }, second]));
    for (list, says) in [
        ("id;price\na;1.299", "Say below which"),
        ("id;price\na;1.5\nb;1,5", "Say below which"),
        ("id,price\na,1,5", "Line 2 has more cells"),
        ("id;price\na;#N/A", "Line 2: #N/A"),
        ("id;price;price\na;1;2", "Two columns"),
        ("name;price\na;1", "No line names"),
    ] {
        let said = read(&browser, list);
        assert!(said.as_str().is_some_and(|said| said.contains(says)), "{list:?}: {said}");
    }

    // Windows-1252, with a line that no device has and a text where a device has a number.
    let list = dir.path().join("prices.csv");
    std::fs::write(
        &list,
        b"site;tags.sku;price;unit\r\ndefault;0471;2,79;St\xfcck\r\ndefault;1;3;\r\ndefault;815;soon;\r\n",
    )
    .unwrap();
    browser.write("list", list.to_str().unwrap());
    browser.write("list-id", "prices");
    browser.press_until("Read the list", "Line 3: no device has default 1");
    browser.press("Send the list");
    browser.shows("Line 4: ");
    assert_eq!(desired("milk", "price"), 1, "so far nothing was changed");
    browser.press("Begin without these lines");
    wait_for("the price is set", || desired("milk", "price"), |price| *price == 2.79);
    assert_eq!((desired("milk", "unit"), desired("bread", "price")), (json!("Stück"), json!(1)));
    browser.press("Pause");
    browser.press("Resume");
    browser.shows("It goes on.");
    browser.is_accessible();
}
