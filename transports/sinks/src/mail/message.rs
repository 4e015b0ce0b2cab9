//! Validates e-mail addresses and builds messages.

use std::time::{Duration, UNIX_EPOCH};

use lettre::Address;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::message::{Mailbox, Message};
use ring::digest::{SHA256, digest};
use twin_core::numbers::WallTime;
use url::Host;

use crate::limits::{ADDRESS_BYTES_MAX, SUBJECT_CHARS_MAX};

/// A message in plain text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail {
    /// The recipient's address.
    pub to: String,
    /// The subject, which may contain any text.
    pub subject: String,
    /// The body.
    pub text: String,
    /// A stable identifier from which the Message-ID is derived. A retry uses the same value, so that the recipient's
    /// mailbox can discard duplicates.
    pub identity: String,
}

/// Validates a bare e-mail address, and returns it with ASCII letters in lower case. Other letters are left unchanged,
/// because case-folding them could merge different addresses.
pub fn mail_address(text: &str) -> Option<String> {
    let is_plain =
        text.len() <= ADDRESS_BYTES_MAX && !text.contains(|c: char| c.is_whitespace() || c.is_control() || c == '"');
    (is_plain && text.parse::<lettre::Address>().is_ok()).then(|| text.to_ascii_lowercase())
}

/// Converts untrusted text to a single line, truncated after `chars_max` characters, and neutralizes bidirectional
/// controls, MIME encoded words and URLs in it.
pub fn one_line(text: &str, chars_max: usize) -> String {
    let is_control = |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let mut line: String = text.chars().take(chars_max).map(|c| if is_control(c) { ' ' } else { c }).collect();
    line.extend(text.chars().nth(chars_max).map(|_| '…'));
    line.replace("=?", "= ?").replace("://", ": //")
}

/// Parses a sink's `from` field.
pub(super) fn sender(from: &str) -> Result<Mailbox, String> {
    let parsed = from.parse().ok().filter(|_| from.len() <= ADDRESS_BYTES_MAX && !from.contains(char::is_control));
    let parsed = parsed.and_then(|Mailbox { name, email }| Some(Mailbox::new(name, with_ascii_domain(email)?)));
    parsed.ok_or_else(|| "from must be an address, such as \"Store alarms <alarms@chain.example>\"".to_owned())
}

/// Converts the domain to Punycode, so that it does not require the server to support SMTPUTF8.
fn with_ascii_domain(address: Address) -> Option<Address> {
    if address.domain().is_ascii() {
        return Some(address);
    }
    Address::new(address.user(), Host::parse(address.domain()).ok()?.to_string()).ok()
}

impl Mail {
    pub(super) fn build(&self, from: &Mailbox, now: WallTime) -> Result<Message, String> {
        let hash = digest(&SHA256, format!("{} {}", self.to, self.identity).as_bytes());
        let id = hash.as_ref()[..16].iter().fold(0_u128, |id, byte| id << 8 | u128::from(*byte));
        let to = self.to.parse().ok().and_then(with_ascii_domain).ok_or("the address is invalid")?;
        let message = Message::builder()
            .from(from.clone())
            .to(Mailbox::new(None, to))
            .subject(one_line(&self.subject, SUBJECT_CHARS_MAX))
            .date(UNIX_EPOCH + Duration::from_millis(now.get().try_into().unwrap_or(0)))
            .message_id(Some(format!("<{id:032x}@{}>", from.email.domain())))
            // This header suppresses out-of-office replies (RFC 3834).
            .raw_header(HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned()))
            .raw_header(HeaderValue::new(HeaderName::new_from_ascii_str("MIME-Version"), "1.0".to_owned()))
            .header(ContentType::TEXT_PLAIN);
        message.body(self.text.clone()).map_err(|error| error.to_string())
    }
}
