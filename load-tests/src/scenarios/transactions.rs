//! X1: transactions. Sixteen clients move units between 32 twins of one site, conditionally on the twins' etags.
//!
//! With disjoint pairs, each client has two twins of its own and takes their etags from its last transaction. Under
//! contention, each client reads two twins that other clients also use, and only committed transactions are counted.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use serde_json::json;
use twin_client::{Client, Key, Update};

use crate::bench::BenchmarkContext;
use crate::output::{FigureTarget, MeasuredFigure};

const CLIENTS: usize = 16;
const TWINS: usize = 2 * CLIENTS;
const DISJOINT_PER_S_MIN: f64 = 2000.0;
const CONTENDED_PER_S_MIN: f64 = 200.0;

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let mut spec = bench.node()?;
    let node = spec.start()?;
    // One REST client per thread, so that each keeps its connection.
    let rests = (0..CLIENTS).map(|_| spec.rest()).collect::<anyhow::Result<Vec<_>>>()?;
    let clients: Vec<Client> = rests.into_iter().map(|rest| rest.client().clone()).collect();
    for number in 0..TWINS {
        clients[0].put_twin(&format!("t{number}"), None, &Update::desired(json!({"units": 0})))?;
    }

    let mut disjoint = Vec::new();
    let mut contended = Vec::new();
    for repeat in 0..bench.plan.repeats {
        bench.doing(format!("transactions, repeat {}", repeat + 1));
        disjoint.push(rate(&clients, false, bench.plan.slice)?);
        contended.push(rate(&clients, true, bench.plan.slice)?);
    }

    let units = (0..TWINS).map(|number| Account::read(&clients[0], number).map(|account| account.units));
    let sum = units.sum::<anyhow::Result<i64>>()?;
    ensure!(sum == 0, "the transfers changed the sum by {sum}");
    bench.figures.extend([
        MeasuredFigure::new("X1", "transactions, disjoint pairs", "/s", disjoint)
            .target(FigureTarget::AtLeast(DISJOINT_PER_S_MIN)),
        MeasuredFigure::new("X1", "transactions, contended", "/s", contended)
            .target(FigureTarget::AtLeast(CONTENDED_PER_S_MIN)),
    ]);
    node.stop()
}

/// Committed transactions a second, of all clients together.
fn rate(clients: &[Client], is_contended: bool, slice: Duration) -> anyhow::Result<f64> {
    let begun = Instant::now();
    let committed = std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (number, client) in clients.iter().enumerate() {
            threads.push(scope.spawn(move || transfer(client, number, is_contended, begun + slice)));
        }
        let counts =
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(|_| Err(anyhow!("a client panicked"))));
        counts.sum::<anyhow::Result<u64>>()
    })?;
    Ok(committed as f64 / begun.elapsed().as_secs_f64())
}

/// Transfers units between twins until `end`, and returns the number of transactions that committed.
fn transfer(client: &Client, number: usize, is_contended: bool, end: Instant) -> anyhow::Result<u64> {
    let mut pair = [Account::read(client, 2 * number)?, Account::read(client, 2 * number + 1)?];
    let mut round = 0;
    let mut committed = 0;
    while Instant::now() < end {
        round += 1;
        if is_contended {
            // Each client has its own stride, so the clients' pairs keep overlapping.
            let from = round * (2 * number + 1) % TWINS;
            let to = (from + 1 + (round + number) % (TWINS - 1)) % TWINS;
            pair = [Account::read(client, from)?, Account::read(client, to)?];
        }

        pair[0].units -= 1;
        pair[1].units += 1;
        let result = client.transact(&pair.each_ref().map(Account::update), &Key::None);
        if is_contended && result.as_ref().is_err_and(|error| error.is("precondition-failed")) {
            continue;
        }

        let mut twins = result?.twins;
        for account in &mut pair {
            account.etag = twins.remove(&account.id).context("a twin is missing from the response")?.etag;
        }
        committed += 1;
    }
    Ok(committed)
}

/// A twin's etag and number of units, as a client last saw them.
struct Account {
    id: String,
    etag: String,
    units: i64,
}

impl Account {
    fn read(client: &Client, number: usize) -> anyhow::Result<Self> {
        let twin = client.twin(&format!("t{number}"))?.context("a twin is missing")?;
        let units = twin.properties.desired["units"].as_i64().context("a twin has no units")?;
        Ok(Self { id: twin.device_id, etag: twin.etag, units })
    }

    fn update(&self) -> (&str, Update) {
        let update = Update::desired(json!({ "units": self.units }));
        (self.id.as_str(), Update { if_match: Some(self.etag.clone()), ..update })
    }
}
