//! Checks that the SDK exports every type in its functions' signatures, for programs that depend only on the SDK.

pub use twin_gateway::{
    Alarm, AppendError, AttachmentNo, Body, Boot, Class, ClientCertificate, Clock, Counters, Credentials,
    CredentialsError, CreditLeft, DeadLetter, DeadLetterId, DeadLetterPage, DecodeError, DesiredChange, DesiredChanges,
    Entropy, EntropyError, Gateway, GatewayHealth, GatewayId, GatewayName, GatewaySecret, GetError,
    HealthError, HttpProxy, HttpProxyError, IdError, Identity, Incarnation, LOST_EVENT, Lan, ListedDeadLetter, Members, MethodAnswer, MethodCall,
    NodeList, NodeListError, NotAcked, NotReplayed, Number, OUTBOX_FILE, Office, Op, OpenError, OpenView, Options,
    OutboxError, OutboxId, Outlook, Path, PointerError, Property, Receipt, Receipts, Refusal, ReplayError,
    Replayed, Report, ReportError, Reported, RuleViolation, SecretError, Section, Seq, Severity, SiteId, SourcePosition,
    Span, StateBody, Status, Stay, SystemClock, SystemEntropy, TraceBatch, TwinId, TwinLink, TwinView, Update, Value,
    Version, Versioned, ViewError, WaitingDevice, WallTime,
};

/// Loads a secret that was stored elsewhere.
pub fn secret(bytes: &[u8]) -> Result<GatewaySecret, SecretError> {
    GatewaySecret::from_bytes(bytes)
}

/// Returns a tracing callback that traces no batches.
pub fn untraced() -> TraceBatch {
    std::sync::Arc::new(|_: &Span| None)
}
