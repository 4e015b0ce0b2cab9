//! The titles, tags and prices of the demo's stores and devices.

use serde_json::{Value, json};
use twin_sim::store::{Kind, layout};

use super::SITE;

const CITIES: [&str; 10] = ["Porto", "Kassel", "Lyon", "Genoa", "Ghent", "Graz", "Leeds", "Malmö", "Brno", "Utrecht"];
const DISTRICTS: [&str; 5] = ["Riverside", "Harbour", "Station", "Market", "North"];
/// Maximum number of stores, so that each has a unique title.
pub(crate) const STORES_MAX: usize = CITIES.len() * DISTRICTS.len();

/// Title, aisle and price of each product.
const PRODUCTS: [(&str, &str, f64); 10] = [
    ("Ground coffee 500 g", "Beverages", 6.49),
    ("Whole milk 1 l", "Dairy", 1.19),
    ("Butter 250 g", "Dairy", 2.29),
    ("Sourdough bread", "Bakery", 3.49),
    ("Spaghetti 500 g", "Pantry", 0.99),
    ("Olive oil 750 ml", "Pantry", 8.99),
    ("Orange juice 1 l", "Beverages", 2.49),
    ("Bananas 1 kg", "Produce", 1.79),
    ("Tomatoes 500 g", "Produce", 1.99),
    ("Dark chocolate 100 g", "Sweets", 1.49),
];
/// Title and usual temperature in °C of each fridge of the main store.
pub(crate) const FRIDGES: [(&str, f64); 6] = [
    ("Dairy fridge", 3.8),
    ("Meat fridge", 2.4),
    ("Fish counter", 1.6),
    ("Cheese counter", 4.5),
    ("Salad fridge", 4.1),
    ("Drinks cooler", 4.8),
];
/// Number of fridges in a branch, taken from the start of `FRIDGES`.
const BRANCH_FRIDGES: usize = 2;
/// The SKU of the first product. The other products are numbered consecutively.
pub(crate) const COFFEE_SKU: usize = 4711;
/// The main store's first SKU. That store's prices change constantly, so its SKUs must not overlap the SKU that the
/// rollout targets.
const MAIN_STORE_FIRST_SKU: usize = 100_000;

/// The title of a store. The main store has index 0.
pub(crate) fn store_title(index: usize) -> String {
    format!("{} {}", CITIES[index % CITIES.len()], DISTRICTS[(index + index / CITIES.len()) % DISTRICTS.len()])
}

/// The title of one of the main store's gateways. The first has index 0.
pub(crate) fn gateway_title(index: usize) -> String {
    format!("above aisle {}", index + 1)
}

fn label_tags(product: usize, first_sku: usize) -> Value {
    let (title, aisle, _) = PRODUCTS[product % PRODUCTS.len()];
    json!({"kind": "label", "title": title, "aisle": aisle, "sku": (first_sku + product).to_string()})
}

/// The import lines of a branch: its labels, then its fridges.
pub(crate) fn branch_twins(site: &str) -> Vec<Value> {
    let labels = PRODUCTS.iter().enumerate().map(|(index, (.., price))| {
        let id = format!("{site}-label-{:02}", index + 1);
        json!({"id": id, "site": site, "tags": label_tags(index, COFFEE_SKU), "desired": {"price": price}})
    });
    let fridges = FRIDGES[..BRANCH_FRIDGES].iter().enumerate().map(|(index, (title, _))| {
        json!({"id": format!("{site}-fridge-{}", index + 1), "site": site, "tags": {"kind": "fridge", "title": title}})
    });
    labels.chain(fridges).collect()
}

/// The import lines that tag the main store's devices. If `with_prices` is false, the labels keep their current prices.
pub(crate) fn main_store_twins(devices: usize, with_prices: bool) -> Vec<Value> {
    let mut fridge_titles = FRIDGES.iter().map(|(title, _)| title);
    let twins = layout(&twin_sim::store::IdPrefix::default(), devices, FRIDGES.len(), 1).into_iter().enumerate().map(
        |(index, device)| {
            let tags = match device.kind {
                Kind::Label => label_tags(index, MAIN_STORE_FIRST_SKU),
                Kind::Fridge => json!({"kind": "fridge", "title": fridge_titles.next()}),
                kind => json!({"kind": kind.name()}),
            };
            let mut twin = json!({"id": device.id.as_str(), "site": SITE, "tags": tags});
            if with_prices && device.kind == Kind::Label {
                let (.., price) = PRODUCTS[index % PRODUCTS.len()];
                twin["desired"] = json!({"price": price});
            }
            twin
        },
    );
    twins.collect()
}
