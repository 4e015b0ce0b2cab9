//! Metrics of the audit log's written and lost lines.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;

use crate::audit::{AuditLog, Kind, SecurityMonitor};

struct AuditCollector(AuditLog);

impl fmt::Debug for AuditCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuditCollector")
    }
}

/// Registers the metrics of the audit log and of security events.
pub(super) fn register(registry: &mut Registry, audit: AuditLog, watch: &SecurityMonitor) {
    watch.register(registry);
    registry.register_collector(Box::new(AuditCollector(audit)));
}

impl Collector for AuditCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let name = "twinmesh_audit_lines";
        let mut family =
            encoder.encode_descriptor(name, "Audit log entries written, by kind", None, MetricType::Counter)?;
        for kind in Kind::ALL {
            let labels = [("kind", kind.as_str())];
            ConstCounter::new(self.0.written(kind)).encode(family.encode_family(&labels)?)?;
        }
        let lost = ConstCounter::new(self.0.lost_lines());
        let help = "Audit log entries that could not be written";
        lost.encode(encoder.encode_descriptor("twinmesh_audit_lost", help, None, MetricType::Counter)?)
    }
}
