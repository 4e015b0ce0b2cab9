//! Counts lost reports: sends numbered reports, and then looks for each number in the twins.
//!
//! Each report adds a property of its own, so a later report cannot hide the loss of an earlier one.

use std::time::Duration;

use serde_json::{Value, json};
use twin_client::Client;
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Receipt, ReportError};
use twin_sim::store::{Kind, Store};

use super::retry::observe;

/// Interval between rounds. In each round, every audited label sends one report.
pub(crate) const ROUND_EVERY: Duration = Duration::from_millis(100);
/// Maximum number of rounds, so that all report numbers fit within a twin's size limit.
pub(crate) const ROUNDS_MAX: usize = 200;
/// Number of audited labels. Consecutive labels are served by different gateways.
const LABELS: usize = 10;
/// The name of the reported property whose object holds the report numbers.
const PROPERTY: &str = "audit";

/// Sends numbered reports before and during one failover, and counts how many are lost.
pub(crate) struct ReportAudit {
    labels: Vec<(TwinId, Gateway)>,
    rounds: usize,
    receipts: Vec<Receipt>,
}

/// The result of an audit.
pub(crate) struct Losses {
    pub(crate) lost: usize,
    pub(crate) sent: usize,
}

impl ReportAudit {
    /// Starts an audit. First removes any report numbers that an interrupted audit left in the twins.
    pub(crate) async fn begin(store: &Store) -> Result<Self, ReportError> {
        let labels = store.devices_with_gateways(Kind::Label).take(LABELS).collect();
        let audit = Self { labels, rounds: 0, receipts: Vec::new() };
        audit.report(Value::Null).await?;
        Ok(audit)
    }

    /// Sends the next numbered report from every label.
    pub(crate) async fn send_round(&mut self) -> Result<(), ReportError> {
        let receipts = self.report(json!({self.rounds.to_string(): true})).await?;
        self.receipts.extend(receipts);
        self.rounds += 1;
        Ok(())
    }

    /// Sends a report without a number, whose acknowledgement shows that the cell has a leader.
    pub(crate) async fn probe(&self) -> anyhow::Result<Receipt> {
        let (label, gateway) = self.labels.first().ok_or_else(|| anyhow::anyhow!("the store has no label"))?;
        Ok(gateway.report(label, &json!({PROPERTY: {"probe": true}})).await?)
    }

    /// Waits until no report is pending, reads the twins back, and removes the numbers.
    pub(crate) async fn finish(mut self, rest: &Client) -> Result<Losses, ReportError> {
        for receipt in std::mem::take(&mut self.receipts) {
            // Errors are ignored here: a refused report is missing from its twin, and is counted as lost below.
            let _ = receipt.acked().await;
        }

        let mut lost = 0;
        for (label, _) in &self.labels {
            let label = label.clone();
            let twin = observe(rest, move |rest| Ok(Some(rest.twin(label.as_str())?))).await;
            lost += twin.map_or(self.rounds, |twin| missing(&twin.properties.reported, self.rounds));
        }

        self.report(Value::Null).await?;
        Ok(Losses { lost, sent: self.rounds * self.labels.len() })
    }

    async fn report(&self, numbers: Value) -> Result<Vec<Receipt>, ReportError> {
        let mut receipts = Vec::new();
        for (label, gateway) in &self.labels {
            receipts.push(gateway.report(label, &json!({PROPERTY: numbers})).await?);
        }
        Ok(receipts)
    }
}

/// Returns the number of rounds whose report is missing from a twin's `reported` section.
fn missing(reported: &Value, rounds: usize) -> usize {
    (0..rounds).filter(|round| reported[PROPERTY].get(round.to_string()).is_none()).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_report_does_not_hide_a_lost_report() {
        assert_eq!(missing(&json!({"audit": {"0": true, "2": true, "probe": true}}), 4), 2);
        assert_eq!(missing(&json!({"battery": 80}), 4), 4);
    }
}
