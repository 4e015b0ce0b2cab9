//! Tracks which topic filters the broker has accepted. A refused filter fails the self-test, and the others keep
//! working.

use tokio::time::Instant;
use twin_mqtt_client::{Client, Error};

use super::filters::Filters;
use super::rule::Rule;
use crate::limits::MQTT_RESUBSCRIBE;

/// The subscriptions of one connection.
pub(crate) struct Subscriptions<'a> {
    rules: &'a [Rule],
    filters: Filters,
    retry_at: Instant,
}

impl<'a> Subscriptions<'a> {
    /// Creates the state for the subscriptions that [`Broker::connect`](super::broker::Broker::connect) has requested.
    pub(crate) fn new(rules: &'a [Rule]) -> Self {
        Self { rules, filters: Filters::of(rules, |_| false), retry_at: Instant::now() + MQTT_RESUBSCRIBE }
    }

    /// Subscribes to the filters that a refused filter had covered, and periodically retries the refused filters.
    ///
    /// Returns the result for the self-test, or `None` if the broker has not answered yet.
    pub(crate) fn review(&mut self, client: &mut Client) -> Result<Option<Result<(), String>>, Error> {
        let Some(refused) = client.refused_filters().cloned() else { return Ok(None) };
        let filters = Filters::of(self.rules, |filter| refused.contains_key(filter));
        let is_retry = Instant::now() >= self.retry_at;
        if is_retry {
            self.retry_at = Instant::now() + MQTT_RESUBSCRIBE;
        }
        let is_due =
            |filter: &&String| !self.filters.wanted.contains(filter) || is_retry && refused.contains_key(*filter);
        let wanted: Vec<String> = filters.wanted.iter().filter(is_due).cloned().collect();
        let covered: Vec<String> =
            filters.covered.iter().filter(|filter| !self.filters.covered.contains(filter)).cloned().collect();
        client.subscribe(&wanted, &covered)?;
        self.filters = filters;
        let named: Vec<String> = refused.iter().map(|(filter, code)| format!("{filter} ({code})")).collect();
        Ok(Some(if named.is_empty() { Ok(()) } else { Err(format!("the broker refused {}", named.join(", "))) }))
    }
}
