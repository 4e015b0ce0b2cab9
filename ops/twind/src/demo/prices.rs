//! Simulates the back office, which changes single prices and occasionally those of a whole shelf.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use twin_client::{ApiPath, Client, ConvergenceState, Method, Request, Twin, Update};
use twin_core::ids::TwinId;

use super::retry::observe;
use super::story::Stage;

/// The id of the coffee's shelf label. Only the price scene changes its price.
pub(crate) const COFFEE_LABEL: &str = "label-0001";
/// The coffee's sale price and its regular price. The scene sets the sale price, or the regular price if an earlier run
/// left the sale price in place.
const COFFEE_PRICES: [f64; 2] = [4.99, 6.49];
/// Interval between price changes.
const PRICE_EVERY: Duration = Duration::from_millis(500);
/// Number of price changes per repricing of a whole shelf.
const OFFER_EVERY: u64 = 20;
/// Number of labels on a shelf.
const SHELF_LABELS: usize = 40;
/// One price in this many is deliberately negative, so that the label rejects it.
const MISTAKE_ONE_IN: u32 = 12;

/// Plays the price scene: changes the coffee's price, and waits until its label has applied the new price.
pub(crate) async fn scene(stage: &Stage<'_>) -> String {
    let before = observe(&stage.rest, |rest| Ok(rest.twin(COFFEE_LABEL)?)).await;
    let price = COFFEE_PRICES[usize::from(before.properties.desired["price"] == COFFEE_PRICES[0])];

    let begun = Instant::now();
    let update = Update::desired(json!({"price": price}));
    observe(&stage.rest, move |rest| Ok(Some(rest.patch_twin(COFFEE_LABEL, &update)?))).await;
    let shown = observe(&stage.rest, |rest| {
        let twin = rest.twin(COFFEE_LABEL)?;
        let is_applied =
            |twin: &Twin| twin.convergence.get("/price").is_some_and(|price| price.state == ConvergenceState::Applied);
        Ok(twin.filter(is_applied).and_then(|twin| twin.properties.reported["price"].as_f64()))
    })
    .await;
    format!("Coffee now costs {shown:.2} €. Its label confirmed that after {:.1} s.", begun.elapsed().as_secs_f64())
}

/// Changes random prices until `stop`.
pub(crate) async fn run(rest: Client, labels: Vec<TwinId>, seed: u64, stop: CancellationToken) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut every = tokio::time::interval(PRICE_EVERY);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    if labels.is_empty() {
        return;
    }

    for round in 1.. {
        tokio::select! {
            _ = every.tick() => {}
            () = stop.cancelled() => return,
        }

        let count = if round % OFFER_EVERY == 0 { SHELF_LABELS.min(labels.len()) } else { 1 };
        let first = rng.random_range(0..labels.len());
        let prices: Vec<(TwinId, f64)> = (0..count)
            .map(|offset| {
                let cents = f64::from(rng.random_range(29_u32..799));
                let sign = if rng.random_ratio(1, MISTAKE_ONE_IN) { -1.0 } else { 1.0 };
                (labels[(first + offset) % labels.len()].clone(), sign * cents / 100.0)
            })
            .collect();

        let rest = rest.clone();
        // Blocking HTTP must not run on the runtime's worker threads.
        let set =
            tokio::task::spawn_blocking(move || prices.iter().try_for_each(|(label, price)| set(&rest, label, *price)));
        match set.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) if !stop.is_cancelled() => {
                tracing::warn!(%error, "the demo failed to set a simulated label's price");
            }
            _ => return,
        }
    }
}

fn set(rest: &Client, label: &TwinId, price: f64) -> anyhow::Result<()> {
    let path = ApiPath::new("twins").segment(label.as_str())?.segment("desired")?;
    let answer = rest.exchange(&Request::new(Method::PATCH, path).json(json!({"price": price})).repeatable())?;
    if answer.status == 404 {
        // The label is not attached yet, so it has no twin.
        return Ok(());
    }
    Ok(answer.success().map(drop)?)
}
