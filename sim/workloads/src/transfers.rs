//! Clients move money between two twins, by transactions that are conditional on both etags. **The sum of the balances
//! is constant.**
//!
//! A constant sum would not reveal a transaction that is lost entirely. So each client determines the outcome of each
//! of its transfers, and at the end **every balance matches the clients' records.**

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use rand::random_range;
use serde_json::json;
use twin_client::{Client, Key, Twin, Update};

use crate::ledger::{check, check_count, event, retry, tally};
use crate::office::{Office, is_transient};
use crate::testbed::{Testbed, pick};

/// The law of atomicity. Each unit by which the sum of the balances has changed is one violation.
pub const ATOMIC: &str = "a transaction changes all twins or none";
/// The law of durability. Each wrong balance is one violation.
pub const DURABLE: &str = "each balance matches its transfers";

/// Name of the total that counts committed transfers.
pub const COMMITTED: &str = "transfers committed";
/// Name of the total that counts committed transfers with an idempotency key.
pub const KEYED: &str = "transfers committed with a key";
/// Name of the rare event that is recorded when a transfer loses a race with another transfer.
pub const CONFLICT: &str = "transaction conflict";
/// Name of the rare event that is recorded when an attempt's outcome is unknown.
pub const IN_DOUBT: &str = "transaction in doubt";
/// Name of the rare event that is recorded when a stored response is replayed for an idempotency key.
pub const REPLAYED: &str = "transaction replayed";

/// The clients to start.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The number of clients. There are twice as many accounts.
    pub clients: usize,
    /// The mean pause between two transfers of a client, in milliseconds.
    pub pause_ms: u64,
    /// Returns whether the next transfer gets an idempotency key. A twin accepts only eight idempotency keys within
    /// five minutes.
    pub wants_key: fn() -> bool,
}

/// Creates the accounts in a store, and starts the clients.
pub fn start(testbed: &'static Testbed, options: Options) {
    let store = pick(&testbed.stores);
    let records: &'static [AtomicI64] = (0..2 * options.clients).map(|_| AtomicI64::new(0)).collect::<Vec<_>>().leak();
    for account in 0..records.len() {
        testbed.office.put(&format!("twins/{}", id(account)), json!({"site": store, "desired": {"balance": 0}}));
    }
    for number in 0..options.clients {
        let mut teller =
            Teller { client: testbed.office.client(), name: format!("client{number}"), serial: 0, records };
        testbed.repeat(options.pause_ms, move || teller.transfer((options.wants_key)()));
    }
    testbed.in_backups(move || move |restored: &Office| drop(check_sum(restored, records.len())));
    testbed.at_end(move || {
        for (account, (balance, record)) in check_sum(&testbed.office, records.len()).iter().zip(records).enumerate() {
            check(DURABLE, *balance == record.load(Relaxed), || {
                format!("{} has {balance}, not {record:?}", id(account))
            });
        }
    });
}

/// Checks the sum of the accounts while no transfer is running, and returns their balances.
fn check_sum(office: &Office, accounts: usize) -> Vec<i64> {
    let client = office.client();
    let balances: Vec<i64> = (0..accounts).map(|account| balance(&read(&client, account))).collect();
    check_count(ATOMIC, balances.iter().sum::<i64>().unsigned_abs(), || format!("{balances:?}"));
    balances
}

struct Teller {
    client: Client,
    /// The client's name. Each transfer stores its serial number on the paying twin, in a tag with this name.
    name: String,
    serial: u64,
    /// The expected balance of each account, according to the committed transfers of all clients.
    records: &'static [AtomicI64],
}

impl Teller {
    fn transfer(&mut self, has_key: bool) {
        self.serial += 1;
        let from = random_range(0..self.records.len());
        let to = (from + random_range(1..self.records.len())) % self.records.len();
        let payer = read(&self.client, from);
        let payee = read(&self.client, to);
        let tags = Some(json!({ self.name.as_str(): self.serial }));
        let updates = [
            (payer.device_id.as_str(), Update { tags, ..change(&payer, -1) }),
            (payee.device_id.as_str(), change(&payee, 1)),
        ];
        let key = if has_key { Key::Given(format!("{}-{}", self.name, self.serial)) } else { Key::None };
        if self.submit(&updates, key).unwrap_or_else(|| read(&self.client, from).tags[&self.name] == self.serial) {
            self.records[from].fetch_sub(1, Relaxed);
            self.records[to].fetch_add(1, Relaxed);
            tally(COMMITTED, 1);
        } else {
            event(CONFLICT);
        }
    }

    /// Retries a transaction until it commits or a precondition fails. The etags ensure that at most one attempt
    /// commits, and that no attempt commits after this method returns.
    ///
    /// Returns whether the transaction committed, or `None` if an earlier attempt without an idempotency key may have
    /// caused the precondition failure.
    fn submit(&self, updates: &[(&str, Update)], mut key: Key) -> Option<bool> {
        let mut is_in_doubt = false;
        let transacted = retry("transferring", || match self.client.transact(updates, &key) {
            Ok(transacted) => Ok(Some(transacted)),
            Err(error) if error.is("precondition-failed") => Ok(None),
            Err(error) => {
                is_in_doubt |= error.may_have_taken_effect();
                if error.is("idempotency-keys-used-up") {
                    key = Key::None;
                } else {
                    assert!(is_transient(&error), "a transaction was refused: {error:?}");
                }
                Err(error)
            }
        });

        if is_in_doubt {
            event(IN_DOUBT);
        }

        let has_key = key != Key::None;
        let Some(transacted) = transacted else { return (has_key || !is_in_doubt).then_some(false) };
        tally(KEYED, u64::from(has_key));
        if transacted.replayed {
            event(REPLAYED);
        }
        Some(true)
    }
}

fn id(account: usize) -> String {
    format!("account-{account}")
}

fn read(client: &Client, account: usize) -> Twin {
    retry("reading an account", || client.twin(&id(account))).expect("an account exists")
}

fn balance(account: &Twin) -> i64 {
    account.properties.desired["balance"].as_i64().expect("an account has a balance")
}

fn change(account: &Twin, by: i64) -> Update {
    Update { if_match: Some(account.etag.clone()), ..Update::desired(json!({ "balance": balance(account) + by })) }
}
