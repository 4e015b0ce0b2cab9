//! Transactions that move money between the twins of a site. **The sum is constant.**

use rand::random_range;
use serde_json::{Map, Value, json};

use crate::ledger::{check, event};
use crate::office::{Office, is_transient};
use crate::plan::pick;
use crate::world::World;

const ACCOUNTS: usize = 3;

fn balance(twin: &Value) -> i64 {
    twin["properties"]["desired"]["balance"].as_i64().expect("an account has a balance")
}

fn check_sum(accounts: &[Value]) {
    let balances: Vec<i64> = accounts.iter().map(balance).collect();
    check("a transaction changes all twins or none", balances.iter().sum::<i64>() == 0, || format!("{balances:?}"));
}

fn check_at_rest(office: &Office) {
    check_sum(&(0..ACCOUNTS).map(|account| office.get(&format!("twins/account-{account}"))).collect::<Vec<_>>());
}

/// Reads all accounts, and changes two on the condition that none has changed. So a success also proves that the reads were of one state.
fn transfer(office: &Office) -> Option<()> {
    let read = |account| office.try_once("GET", &format!("twins/account-{account}"), Value::Null);
    let accounts: Vec<Value> = (0..ACCOUNTS).map(read).collect::<Option<_>>()?;
    let amount = random_range(1..1_000_000);
    let mut amounts = [amount, -amount, 0];
    amounts.rotate_left(random_range(0..ACCOUNTS));
    let patch = |(twin, amount): (&Value, i64)| {
        let id = twin["deviceId"].as_str().expect("a twin has an id").to_owned();
        (id, json!({"ifMatch": twin["etag"], "desired": {"balance": balance(twin) + amount}}))
    };
    let twins: Map<String, Value> = accounts.iter().zip(amounts).map(patch).collect();
    match office.attempt("POST", "twins:transact", json!({ "twins": twins })) {
        Ok(_) => check_sum(&accounts),
        Err(error) if error.is("precondition-failed") => event("transaction conflict"),
        Err(error) => assert!(is_transient(&error), "a transaction was refused: {error:?}"),
    }
    Some(())
}

pub(super) fn start(world: &'static World) {
    let store = pick(&world.stores);
    for account in 0..ACCOUNTS {
        world.office.put(&format!("twins/account-{account}"), json!({"site": store, "desired": {"balance": 0}}));
    }
    for _ in 0..2 {
        world.repeat(1000, || _ = transfer(&world.office));
    }
    world.in_backups(|| check_at_rest);
    world.at_end(|| check_at_rest(&world.office));
}
