//! Alerts for Alertmanager's API v2. An alert without `endsAt` resolves unless it is sent again.

use serde_json::{Value, json};
use twin_automation::{AlarmChange, ItemContent};
use twin_core::json::to_compact;
use twin_core::time_text::rfc3339;

use crate::client::Delivery;

pub(crate) fn alerts(batch: &[Delivery]) -> Option<String> {
    let alerts: Vec<Value> = batch.iter().filter_map(alert).collect();
    (!alerts.is_empty()).then(|| Value::Array(alerts).to_string())
}

fn alert(Delivery { site, item, .. }: &Delivery) -> Option<Value> {
    match &item.content {
        ItemContent::Alarm(change, alarm) if *change != AlarmChange::Notice => {
            let place = item.twin.as_ref().map_or(format!("site {site}"), |twin| format!("{twin} in {site}"));
            let mut alert = json!({
                "labels": {"alertname": alarm.name, "source": alarm.source.name(), "severity": alarm.severity.name(), "site": site},
                "annotations": {"summary": format!("{} on {place}", alarm.name), "details": to_compact(&alarm.details)},
                "startsAt": rfc3339(alarm.opened_at),
            });
            if let Some(twin) = &item.twin {
                alert["labels"]["device"] = json!(twin);
            }
            if alarm.is_approximate {
                alert["annotations"]["approximate"] = "true".into();
            }
            if let Some(stamp) = &alarm.acknowledged {
                alert["annotations"]["acknowledgedBy"] = json!(stamp.by);
            }
            if let Some(stamp) = &alarm.cleared {
                // An end before the start, by two nodes' clocks, would be rejected.
                alert["endsAt"] = rfc3339(stamp.at.max(alarm.opened_at)).into();
            }
            Some(alert)
        }
        ItemContent::Gap { dropped, .. } => Some(json!({
            "labels": {"alertname": "twinmesh-sink-gap", "severity": "warning", "site": site},
            "annotations": {"summary": format!("{dropped} alarm messages of site {site} were dropped")},
        })),
        ItemContent::Test => Some(json!({
            "labels": {"alertname": "twinmesh-test", "severity": "info"},
            "annotations": {"summary": "Test alert from Twinmesh"},
        })),
        _ => None,
    }
}
