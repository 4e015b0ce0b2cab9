//! The `traceparent` of W3C Trace Context.

use std::fmt;

/// The identity of a span. It is displayed as a `traceparent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceContext {
    /// The trace's id, which is not 0.
    pub trace_id: u128,
    /// The span's id, which is not 0.
    pub span_id: u64,
    /// Whether the caller records the trace.
    pub is_sampled: bool,
}

impl TraceContext {
    /// Parses a `traceparent`; `None` if it is malformed. Versions after 00 may have further fields.
    pub fn parse(traceparent: &str) -> Option<Self> {
        let mut fields = traceparent.split('-');
        let mut hex = |digits: usize| {
            let is_lower_hex = |field: &str| field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            u128::from_str_radix(fields.next().filter(|field| field.len() == digits && is_lower_hex(field))?, 16).ok()
        };
        let version = hex(2)?;
        let context = Self { trace_id: hex(32)?, span_id: hex(16)? as u64, is_sampled: hex(2)? & 1 == 1 };

        let is_known_format = if version == 0 { fields.next().is_none() } else { version != 0xff };
        (is_known_format && context.trace_id != 0 && context.span_id != 0).then_some(context)
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace_id, self.span_id, u8::from(self.is_sampled))
    }
}
