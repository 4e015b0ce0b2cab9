//! The metrics that `/metrics` serves. A test generates docs/metrics.md from their help texts.

mod audit;
mod automation;
mod batches;
mod cells;
mod collected;
mod content;
mod health;
mod plain_text;
mod process;
mod requests;
mod upkeep;

use std::sync::Arc;

use prometheus_client::registry::Registry;

use crate::audit::{AuditLog, SecurityMonitor};
use crate::connections::unauthenticated::AnonymousConnections;

pub(crate) use batches::{BatchMetrics, ItemCounts};
pub(crate) use collected::{MetricSources, NodeCollector};
pub(crate) use requests::{ForwardingMetrics, RequestMetrics, RouteMetrics};

/// The node's registry of metrics.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    collector: Arc<NodeCollector>,
    pub(crate) requests: RequestMetrics,
    pub(crate) forwarding: ForwardingMetrics,
    pub(crate) batches: BatchMetrics,
    pub(crate) unauthenticated: AnonymousConnections,
}

impl Metrics {
    pub(crate) fn new(sources: MetricSources, audit: AuditLog, watch: &SecurityMonitor) -> Self {
        let mut registry = Registry::default();
        let requests = RequestMetrics::register(&mut registry);
        let forwarding = ForwardingMetrics::register(&mut registry);
        let batches = BatchMetrics::register(&mut registry);
        let unauthenticated = AnonymousConnections::register(&mut registry);
        audit::register(&mut registry, audit, watch);
        let collector = Arc::new(NodeCollector::new(sources));
        registry.register_collector(Box::new(Arc::clone(&collector)));
        Self { registry, collector, requests, forwarding, batches, unauthenticated }
    }

    /// Renders the current values of all metrics.
    pub(crate) async fn text(&self, format: MetricsFormat) -> Result<String, std::fmt::Error> {
        health::renew(&self.collector.0.cluster).await;
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry)?;
        Ok(match format {
            MetricsFormat::OpenMetrics => text,
            MetricsFormat::Plain => plain_text::from_open_metrics(&text),
        })
    }
}

/// The exposition format of the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetricsFormat {
    /// OpenMetrics 1.0.0.
    OpenMetrics,
    /// The text format of Prometheus, 0.0.4.
    Plain,
}
