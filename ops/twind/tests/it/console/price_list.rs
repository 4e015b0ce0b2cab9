//! Tests starting a change from a price list in the console.

use serde_json::json;
use twin_testkit::blocking::wait_for;

use super::browser::Browser;
use super::sign_in_by_link;
use crate::process::Twind;

#[test]
fn spreadsheet_price_list_is_parsed_and_preview_shows_its_errors() {
    let Some(browser) = Browser::start() else { return };
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(&dir.path().join("data"));
    for (twin, sku) in [("milk", "0471"), ("bread", "815")] {
        let label = json!({ "tags": { "sku": sku }, "desired": { "price": 1 } });
        node.expect(201, "PUT", &format!("twins/{twin}"), Some(label));
    }
    let desired = |twin: &str, name: &str| node.request("GET", &format!("twins/{twin}/desired/{name}"), None).1;
    sign_in_by_link(&browser, &node, std::fs::read_to_string(dir.path().join("data/admin.token")).unwrap().trim());
    browser.follow("Changes");
    browser.shows("from a price list");
    browser.is_accessible();

    // An option that was chosen for one file does not carry over to the next.
    browser.write("list-id", "prices");
    for price in ["1.299", "2.499"] {
        let list = dir.path().join(format!("{price}.csv"));
        std::fs::write(&list, format!("id;price;Preis\nmilk;{price};1\n")).unwrap();
        browser.write("list", list.to_str().unwrap());
        browser.press_until("Preview list", &format!("the separator in \"{price}\" is ambiguous"));
        browser.press("decimal comma");
        browser.shows("desired.Preis is a new property");
    }

    // A Windows-1252 file, with a line that matches no device, and a line with text in place of a number.
    let list = dir.path().join("prices.csv");
    std::fs::write(
        &list,
        b"Store;tags.sku;price;unit\r\ndefault;0471;2,79;St\xfcck\r\ndefault;1;3;\r\ndefault;815;soon;\r\n",
    )
    .unwrap();
    browser.write("list", list.to_str().unwrap());
    browser.write("list-pilot", "default");
    browser.press_until("Preview list", "Line 1, column Store: the column seems to contain site ids");
    browser.press("column Store=site");
    for text in [
        "Line 3: there is no twin with site default, tags.sku 1",
        "Line 4, column price: \"soon\" is not a number",
        "decimal-comma",
        "2.79",
    ] {
        browser.shows(text);
    }
    browser.is_accessible();
    assert_eq!(desired("milk", "price"), 1, "the preview changes nothing");
    browser.press("Start without these lines");
    wait_for("the price is set", || desired("milk", "price"), |price| *price == 2.79);
    assert_eq!((desired("milk", "unit"), desired("bread", "price")), (json!("Stück"), json!(1)));
    browser.press("Pause");
    browser.press("Resume");
    browser.press("Resume change");
    browser.shows("Resumed.");
    browser.is_accessible();
}
