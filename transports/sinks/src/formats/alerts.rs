//! Formats alerts for Alertmanager's API v2. Each alert sets `endsAt`, so that Alertmanager's `resolve_timeout` has no
//! effect.

use serde_json::{Value, json};
use twin_automation::{AlarmChange, ItemContent};
use twin_core::json::to_compact;
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;

use crate::client::Delivery;
use crate::limits::{ALERT_CLOCK_SKEW_MS, ALERT_LIFETIME, NOTICE_LIFETIME};

pub(crate) fn alerts(batch: &[Delivery], now: WallTime) -> Option<String> {
    let alerts: Vec<Value> = batch.iter().filter_map(|delivery| alert(delivery, now)).collect();
    (!alerts.is_empty()).then(|| Value::Array(alerts).to_string())
}

fn alert(Delivery { site, item, .. }: &Delivery, now: WallTime) -> Option<Value> {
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
            if let Some(ending) = alarm.ending {
                alert["annotations"]["ending"] = ending.name().into();
            }
            if let Some(stamp) = &alarm.acknowledged {
                alert["annotations"]["acknowledgedBy"] = json!(stamp.by);
            }

            // Alertmanager rejects an alert that ends before it starts, which clock skew between nodes could cause.
            let end = match &alarm.cleared {
                Some(stamp) => stamp.at.min(now.minus_ms(ALERT_CLOCK_SKEW_MS)).max(alarm.opened_at),
                None => now.max(alarm.opened_at).plus(ALERT_LIFETIME),
            };
            alert["endsAt"] = rfc3339(end).into();
            Some(alert)
        }
        ItemContent::Gap { dropped, .. } => Some(json!({
            "labels": {"alertname": "twinmesh-sink-gap", "severity": "warning", "site": site},
            "annotations": {"summary": format!("{dropped} alarm messages of site {site} were dropped")},
            "startsAt": rfc3339(now),
            "endsAt": rfc3339(now.plus(NOTICE_LIFETIME)),
        })),
        ItemContent::Test => Some(json!({
            "labels": {"alertname": "twinmesh-test", "severity": "info"},
            "annotations": {"summary": "Test alert from Twinmesh"},
            "startsAt": rfc3339(now),
            "endsAt": rfc3339(now.plus(NOTICE_LIFETIME)),
        })),
        _ => None,
    }
}
