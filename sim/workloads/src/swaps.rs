//! A device that is replaced and moved between sites (both operations are called swaps), and twin ids that several
//! sites race to create. **Each id belongs to one twin, and a swap loses no data.**

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use rand::random_bool;
use serde_json::{Value, json};

use crate::json::text;
use crate::ledger::{check, event};
use crate::office::{Office, is_transient};
use crate::testbed::{Testbed, pick};

/// The numeric suffix of the current id of the cart, the device that is swapped.
static CART: AtomicU64 = AtomicU64::new(0);

fn carts(office: &Office) -> Vec<Value> {
    office.query("SELECT deviceId, site, properties.desired.price AS price FROM devices WHERE tags.kind = 'cart'")
}

/// Starts the clients that swap a cart, and the clients that race to create the same ids.
pub fn start(testbed: &'static Testbed) {
    let office = &testbed.office;
    office.put("twins/cart-0", json!({"site": testbed.stores[0], "tags": {"kind": "cart"}, "desired": {"price": 2}}));

    // An interrupted swap is finished by repeating its request.
    testbed.repeat(2000, move || {
        let cart = CART.load(Relaxed);
        if random_bool(0.5) {
            office.must(
                "POST",
                &format!("twins/cart-{cart}/move"),
                json!({"site": pick(&testbed.stores), "keepDesired": true}),
            );
            event("device moved");
        } else {
            // No change selects the cart, but without `force` a change that has not resolved its targets yet would
            // block the replacement.
            office.must(
                "POST",
                &format!("twins/cart-{cart}/replace"),
                json!({"by": format!("cart-{}", cart + 1), "force": true}),
            );
            CART.store(cart + 1, Relaxed);
            event("device replaced");
        }
    });

    testbed.in_backups(|| {
        |restored: &Office| {
            // A backup taken during a swap may contain both the old and the new twin.
            let found = carts(restored);
            let is_whole = (1..=2).contains(&found.len()) && found.iter().all(|cart| cart["price"] == 2);
            check("a backup has a device that is being swapped", is_whole, || json!(found).to_string());
        }
    });

    testbed.at_end(move || {
        let found = carts(office);
        let id = format!("cart-{}", CART.load(Relaxed));
        let is_whole = matches!(&found[..], [cart] if cart["deviceId"] == id && cart["price"] == 2);
        check("a swap leaves one twin with the old values", is_whole, || format!("{id}: {}", json!(found)));
    });

    contest_ids(testbed);
}

fn contest_ids(testbed: &'static Testbed) {
    let mut contest = 0;
    testbed.repeat(1500, move || {
        contest += 1;
        let path = format!("twins/contested-{contest}");
        let create = |store: &str| match testbed.office.attempt(
            "PUT",
            &path,
            json!({"site": store, "tags": {"kind": "contested"}}),
        ) {
            Ok(twin) => Some(text(&twin["site"]).to_owned()),
            Err(error) if error.is("other-site") || is_transient(&error) => None,
            Err(error) => panic!("creating a twin was refused: {error:?}"),
        };

        let mut owners: Vec<String> = std::thread::scope(|scope| {
            let rivals: Vec<_> = testbed.stores.iter().map(|store| scope.spawn(|| create(store))).collect();
            rivals.into_iter().filter_map(|rival| rival.join().ok()?).collect()
        });

        if !owners.is_empty() {
            owners.push(text(&testbed.office.get(&path)["site"]).to_owned());
            check("an id has one owner", owners.iter().all(|owner| *owner == owners[0]), || {
                format!("{path}: {owners:?}")
            });
        }
    });

    testbed.at_end(|| {
        let mut ids = testbed.office.query("SELECT deviceId FROM devices WHERE tags.kind = 'contested'");
        ids.sort_by_key(Value::to_string);
        check("an id has one owner", ids.windows(2).all(|pair| pair[0] != pair[1]), || json!(ids).to_string());
    });
}
