//! Metrics for routine maintenance: the version, certificates and backups.

use std::fmt;
use std::sync::atomic::Ordering;

use prometheus_client::encoding::EncodeMetric as _;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::collected::{MetricSources, MetricWriter};

pub(super) fn write(out: &mut MetricWriter<'_>, sources: &MetricSources) -> fmt::Result {
    let help = "Always 1; the label is the node's version";
    let mut family = out.0.encode_descriptor("twinmesh_build_info", help, None, MetricType::Gauge)?;
    ConstGauge::new(1_i64).encode(family.encode_family(&[("version", env!("CARGO_PKG_VERSION"))])?)?;

    let name = "twinmesh_certificate_expiry_timestamp_seconds";
    let help = "Unix time at which the cluster's CA, or the certificate for REST clients and MQTT devices, expires";
    let mut family = out.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
    let (ca, rest) = sources.certificates.expiries();
    for (certificate, expiry) in [("ca", ca), ("rest", rest)] {
        // An unreadable date counts as expired.
        let seconds = expiry.map_or(0, |expiry| expiry.get() / 1000);
        ConstGauge::new(seconds).encode(family.encode_family(&[("certificate", certificate)])?)?;
    }

    let help =
        "Unix time at which this node last counted a backup as complete; 0 if it has counted none since it started";
    let seconds = u64::try_from(sources.last_backup_ms.load(Ordering::Relaxed) / 1000).unwrap_or(0);
    out.gauge("twinmesh_last_backup_timestamp_seconds", help, seconds)
}
