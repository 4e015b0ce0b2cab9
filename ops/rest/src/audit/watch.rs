//! Counts all security events, and aggregates them for the audit log, so that an attacker cannot flood it.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use twin_core::ids::GatewayId;

use super::edits::EditLineBudgets;
use super::line::{Kind, Record};
use super::refusals::RefusalBudgets;
use super::writer::AuditLog;
use crate::limits::{
    AUDIT_REASONS_MAX, AUDIT_SENDERS_MAX, AUDIT_SOURCE_REASONS_MAX, AUDIT_SOURCES_MAX, AUDIT_TARGETS_MAX,
};

/// The kinds of security events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SecurityEventKind {
    /// An unknown or invalid token.
    TokenRefused,
    /// An expired token.
    TokenExpired,
    /// A token with an insufficient scope, or used outside its sites.
    ScopeRefused,
    /// A gateway or MQTT device failed to authenticate.
    CredentialRefused,
    /// A gateway or MQTT device refused the node's certificate, because it trusts another CA.
    CertificateDistrusted,
    /// Two gateways or MQTT devices use the same credential.
    CredentialConflict,
    /// A device that is neither registered nor on its site's list, or that belongs to another site.
    DeviceRefused,
    /// Messages were refused, either from an MQTT device, or from a gateway for devices that it does not serve.
    MessagesRefused,
    /// A node joined the cluster.
    NodeJoined,
    /// A node was not allowed to join the cluster.
    NodeRefused,
}

impl SecurityEventKind {
    const ALL: [Self; 10] = [
        Self::TokenRefused,
        Self::TokenExpired,
        Self::ScopeRefused,
        Self::CredentialRefused,
        Self::CertificateDistrusted,
        Self::CredentialConflict,
        Self::DeviceRefused,
        Self::MessagesRefused,
        Self::NodeJoined,
        Self::NodeRefused,
    ];

    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::TokenRefused => "token-refused",
            Self::TokenExpired => "token-expired",
            Self::ScopeRefused => "scope-refused",
            Self::CredentialRefused => "credential-refused",
            Self::CertificateDistrusted => "certificate-distrusted",
            Self::CredentialConflict => "credential-conflict",
            Self::DeviceRefused => "device-refused",
            Self::MessagesRefused => "messages-refused",
            Self::NodeJoined => "node-joined",
            Self::NodeRefused => "node-refused",
        }
    }
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct EventLabels {
    event: &'static str,
}

/// The placeholder source under which events are counted once a window has reached its limit of distinct sources.
const OTHERS: &str = "others";

/// Counts security events and writes them to the audit log. Cheap to clone.
#[derive(Clone)]
pub struct SecurityMonitor(Arc<SecurityMonitorInner>);

struct SecurityMonitorInner {
    audit: AuditLog,
    counted: Family<EventLabels, Counter>,
    /// The events seen since the last [`SecurityMonitor::gather`], by event kind and source.
    window: Mutex<HashMap<(SecurityEventKind, String), RepeatedEvents>>,
    edits: Mutex<EditLineBudgets>,
    refusals: Mutex<RefusalBudgets>,
}

/// Aggregates the repeats of an event that was already logged: their count, their origin, and a bounded list of their
/// targets.
#[derive(Default)]
struct RepeatedEvents {
    more: u64,
    who: Option<String>,
    from: Option<String>,
    targets: Vec<String>,
    /// Whether further targets were omitted from `targets`.
    and_others: bool,
    /// The reasons that have already been logged individually.
    reasons: Vec<String>,
}

impl RepeatedEvents {
    fn of(first: &Record, reason: String) -> Self {
        let targets = first.target.iter().cloned().collect();
        Self {
            more: 0,
            who: first.who.clone(),
            from: first.from.clone(),
            targets,
            and_others: false,
            reasons: vec![reason],
        }
    }

    fn add(&mut self, next: Record) {
        self.more += 1;
        if self.from != next.from {
            self.from = Some(OTHERS.to_owned());
        }
        if self.who != next.who {
            self.who = None;
        }
        match next.target {
            Some(target) if !self.targets.contains(&target) => {
                if self.targets.len() < AUDIT_TARGETS_MAX {
                    self.targets.push(target);
                } else {
                    self.and_others = true;
                }
            }
            _ => {}
        }
    }

    fn into_record(self, event: SecurityEventKind) -> Record {
        let mut record = Record::new(Kind::Security, event.as_str());
        record.count = Some(self.more);
        (record.who, record.from) = (self.who, self.from);
        let others = if self.and_others { ", and others" } else { "" };
        record.target = (!self.targets.is_empty()).then(|| self.targets.join(", ") + others);
        record.detail = Some("repeated within a minute".to_owned());
        record
    }
}

/// Returns the reason by which events are grouped: the record's `detail`, followed by its `who`. The target and all
/// digits (counts, ports) are removed from the detail, so that one fault across a fleet yields one reason. The detail
/// of a refused token is kept intact, since it may hold a person's e-mail address.
fn reason_of(event: SecurityEventKind, record: &Record) -> String {
    let mut detail = record.detail.clone().unwrap_or_default();
    if event != SecurityEventKind::TokenRefused {
        detail = detail.replace(record.target.as_deref().unwrap_or_default(), "");
        detail.retain(|character| !character.is_ascii_digit());
    }
    detail + record.who.as_deref().unwrap_or_default()
}

impl SecurityMonitor {
    /// Creates a monitor that writes to `audit`.
    pub fn new(audit: AuditLog) -> Self {
        let counted = Family::<EventLabels, Counter>::default();
        for event in SecurityEventKind::ALL {
            // Export each counter at zero from startup, so that the first event shows as an increase.
            drop(counted.get_or_create(&EventLabels { event: event.as_str() }));
        }
        Self(Arc::new(SecurityMonitorInner {
            audit,
            counted,
            window: Mutex::default(),
            edits: Mutex::default(),
            refusals: Mutex::default(),
        }))
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register(
            "twinmesh_security_events",
            "Security events: refused or duplicate credentials, distrusted node certificate, insufficient scope, unknown devices",
            self.0.counted.clone(),
        );
    }

    /// Counts and logs a security event. Within an audit window, only the first event for each combination of `source`
    /// and reason gets its own line.
    pub fn seen(&self, event: SecurityEventKind, source: String, details: impl FnOnce(&mut Record)) {
        self.0.counted.get_or_create(&EventLabels { event: event.as_str() }).inc();

        let mut record = Record::new(Kind::Security, event.as_str());
        details(&mut record);
        record.clip();

        let reason = reason_of(event, &record);
        let from = record.from.as_ref().filter(|_| event == SecurityEventKind::CredentialConflict);
        let identity = format!("{reason} {:?} {from:?}", record.target);

        {
            let mut window = self.0.window.lock();
            let senders = window.keys().filter(|(seen, _)| *seen == SecurityEventKind::MessagesRefused).count();
            let full = window.len() >= AUDIT_SOURCES_MAX
                || (event == SecurityEventKind::MessagesRefused && senders >= AUDIT_SENDERS_MAX);
            let reasons: usize = window.values().map(|gathered| gathered.reasons.len()).sum();
            if let Some(gathered) = window.get_mut(&(event, source.clone())) {
                let has_room = reasons < AUDIT_REASONS_MAX && gathered.reasons.len() < AUDIT_SOURCE_REASONS_MAX;
                if !has_room || gathered.reasons.contains(&reason) {
                    return gathered.add(record);
                }
                gathered.reasons.push(reason);
            } else if full {
                let others = window.entry((event, OTHERS.to_owned())).or_default();
                others.from = Some(OTHERS.to_owned());
                return others.add(record);
            } else {
                window.insert((event, source.clone()), RepeatedEvents::of(&record, reason));
            }
        }

        if event == SecurityEventKind::NodeJoined {
            return self.0.audit.note(record);
        }
        self.note_within_budget(&source, identity, record);
    }

    /// Logs the record if the source's budget allows. Each kind of event has its own budget, so that a source's
    /// harmless refusals cannot hide a serious refusal.
    fn note_within_budget(&self, source: &str, identity: String, record: Record) {
        let caller = format!("{} {source}", record.what);
        if let Some(record) = self.0.refusals.lock().admit(caller, identity, record) {
            self.0.audit.note(record);
        }
    }

    /// Returns the record of a refused write if it should be logged; otherwise counts the refusal and returns `None`.
    pub(crate) fn refused_write(&self, mut record: Record) -> Option<Record> {
        record.clip();
        let Record { what, target, code, detail, .. } = &record;
        let identity = format!("{what} {target:?} {code:?} {detail:?}");
        self.0.refusals.lock().admit(record.who.clone().unwrap_or_default(), identity, record)
    }

    /// Logs an edit that came through a gateway, or only counts it if the gateway has reached its hourly limit of audit
    /// lines.
    pub fn edited(&self, gateway: GatewayId, record: Record) {
        if self.0.edits.lock().admit(gateway) {
            self.0.audit.note(record);
        }
    }

    /// Writes the aggregated repeats, and starts a new audit window. Called once a minute, and once more at shutdown
    /// with `is_last` set.
    pub fn gather(&self, is_last: bool) {
        let window = std::mem::take(&mut *self.0.window.lock());
        for ((event, source), gathered) in window {
            if gathered.more > 0 {
                self.note_within_budget(&source, String::new(), gathered.into_record(event));
            }
        }

        let mut omitted = self.0.edits.lock().end_window();
        omitted.extend(self.0.refusals.lock().end_window(is_last));
        for record in omitted {
            self.0.audit.note(record);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use twin_core::clock::SystemClock;

    #[tokio::test]
    async fn event_flood_writes_few_lines_and_counts_every_event() {
        let dir = tempfile::tempdir().unwrap();
        let audit =
            AuditLog::open(dir.path(), crate::limits::AUDIT_BYTES_DEFAULT, Arc::new(SystemClock::new())).unwrap();
        let watch = SecurityMonitor::new(audit.clone());
        for n in 0..10_000 {
            let from = format!("10.0.{}.{}", n / 250 % 250, n % 250);
            watch.seen(SecurityEventKind::TokenRefused, from.clone(), |record| record.from = Some(from));
        }
        for _ in 0..500 {
            watch.seen(SecurityEventKind::TokenRefused, "10.0.0.1".to_owned(), |record| {
                record.from = Some("10.0.0.1".to_owned());
            });
        }
        watch.gather(true);
        audit.stop().await;
        let page = audit.read(vec![Kind::Security], u64::MAX, 10_000).await.unwrap();
        assert!(page.lines.len() <= 2 * AUDIT_SOURCES_MAX + SecurityEventKind::ALL.len(), "{}", page.lines.len());
        let told: u64 = page.lines.iter().map(|line| line.record.count.unwrap_or(1)).sum();
        assert_eq!(told, 10_500, "each of them is told of");
        assert_eq!(watch.0.counted.get_or_create(&EventLabels { event: "token-refused" }).get(), 10_500);
    }

    #[tokio::test]
    async fn each_reason_of_one_source_gets_a_line_up_to_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let audit =
            AuditLog::open(dir.path(), crate::limits::AUDIT_BYTES_DEFAULT, Arc::new(SystemClock::new())).unwrap();
        let watch = SecurityMonitor::new(audit.clone());
        let see = |event, detail| watch.seen(event, "proxy".to_owned(), |record| record.detail = Some(detail));
        for n in 0..1000 {
            see(SecurityEventKind::TokenRefused, format!("store-{n}@chain.example has no role"));
            see(SecurityEventKind::CredentialRefused, format!("the token expired {n} s ago"));
        }
        see(SecurityEventKind::CredentialRefused, "wrong key".to_owned());
        audit.stop().await;
        let page = audit.read(vec![Kind::Security], u64::MAX, 1000).await.unwrap();
        let written = |what: &str| page.lines.iter().filter(|line| line.record.what == what).count();
        assert_eq!(["token-refused", "credential-refused"].map(written), [AUDIT_SOURCE_REASONS_MAX, 2]);
    }

    #[tokio::test]
    async fn refused_messages_of_many_devices_do_not_crowd_out_other_events() {
        let dir = tempfile::tempdir().unwrap();
        let audit =
            AuditLog::open(dir.path(), crate::limits::AUDIT_BYTES_DEFAULT, Arc::new(SystemClock::new())).unwrap();
        let watch = SecurityMonitor::new(audit.clone());
        for n in 0..2 * AUDIT_SOURCES_MAX {
            let lamp = format!("lamp-{n}");
            watch.seen(SecurityEventKind::MessagesRefused, lamp.clone(), |record| record.target = Some(lamp));
        }
        watch.seen(SecurityEventKind::TokenRefused, "10.0.0.1".to_owned(), |record| {
            record.from = Some("10.0.0.1".to_owned());
        });
        audit.stop().await;
        let page = audit.read(vec![Kind::Security], u64::MAX, 100).await.unwrap();
        let written = |what: &str| page.lines.iter().filter(|line| line.record.what == what).count();
        assert_eq!((written("messages-refused"), written("token-refused")), (AUDIT_SENDERS_MAX, 1));
    }

    #[tokio::test]
    async fn aggregated_line_names_the_caller_and_the_targets() {
        let dir = tempfile::tempdir().unwrap();
        let audit =
            AuditLog::open(dir.path(), crate::limits::AUDIT_BYTES_DEFAULT, Arc::new(SystemClock::new())).unwrap();
        let watch = SecurityMonitor::new(audit.clone());
        let tried = ["GET /a", "POST /tokens", "POST /tokens", "DELETE /sites/s"].map(str::to_owned);
        for target in tried.into_iter().chain((0..20).map(|n| format!("GET /{n}"))) {
            watch.seen(SecurityEventKind::ScopeRefused, "ci".to_owned(), |record| {
                (record.who, record.from) = (Some("ci".to_owned()), Some("10.0.0.1".to_owned()));
                record.target = Some(target);
            });
        }
        watch.gather(true);
        audit.stop().await;
        let page = audit.read(vec![Kind::Security], u64::MAX, 10).await.unwrap();
        let more = &page.lines[0].record;
        assert_eq!((more.who.as_deref(), more.from.as_deref()), (Some("ci"), Some("10.0.0.1")));
        assert_eq!(more.count, Some(23));
        let target = more.target.as_deref().unwrap();
        assert!(target.starts_with("GET /a, POST /tokens, DELETE /sites/s, GET /0"), "{target}");
        assert!(target.ends_with(", and others"), "{target}");
    }
}
