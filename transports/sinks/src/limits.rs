//! The limits and timeouts of sink delivery, with their rationale.

use std::time::Duration;

/// Timeout for sending one batch, including connecting. The lower end of the range that Standard Webhooks recommends.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for reading a response body. Short, because a sink needs the body only to explain the status.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(2);
/// Idle time after which a connection is not reused. Shorter than the MQTT keep-alive interval, so that an idle
/// connection needs no pings.
pub const IDLE_MAX: Duration = Duration::from_secs(30);
/// The keep-alive that an MQTT client announces, in seconds.
pub const MQTT_KEEP_ALIVE_S: u16 = 60;
/// Timeout for a broker's reply to a login. Two logins, one per MQTT version, fit within `REQUEST_TIMEOUT`.
pub const MQTT_LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of a URL or token.
pub const URL_BYTES_MAX: usize = 2048;
/// Maximum number of bytes read from a response body. Reading the body lets the connection be reused.
pub const RESPONSE_BYTES_MAX: usize = 64 * 1024;
/// Maximum length of a receiver's error text in an error message, in characters. InfluxDB needs about 200 to describe a
/// type conflict.
pub const REASON_CHARS_MAX: usize = 300;
/// Minimum length of a secret that is masked in a receiver's error text. Shorter secrets would also match ordinary
/// words.
pub const SECRET_BYTES_MIN: usize = 4;
/// Minimum length at which a segment of a URL's path is treated as a secret on its own. Ordinary segments such as
/// `write` are shorter.
pub const SECRET_SEGMENT_BYTES_MIN: usize = 8;
/// Maximum size of a client certificate's private key. A 4,096-bit RSA key takes 3.3 KiB.
pub const KEY_BYTES_MAX: usize = 8 * 1024;
/// Maximum size of a file of trusted CA certificates. Debian's CA bundle is 220 KiB.
pub const PEM_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// How long a webhook's previous secret is still used for signing after a rotation, as Standard Webhooks suggests.
pub const SECRET_OVERLAP: Duration = Duration::from_hours(24);
/// Maximum number of previous secrets that are still used for signing. Each adds 48 bytes to a request.
pub const FORMER_SECRETS_MAX: usize = 3;
/// Maximum number of lines in a request to InfluxDB, which recommends about 5,000.
pub const INFLUX_BATCH: usize = 4096;
/// Maximum number of alerts in a request to Alertmanager.
pub const ALERTS_BATCH: usize = 64;
/// How long the alert for an open alarm keeps firing in Alertmanager unless it is resent. Longer than a node's restart
/// and the maximum retry backoff.
pub const ALERT_LIFETIME: Duration = Duration::from_mins(15);
/// How long a test alert or a gap alert fires. Matches Alertmanager's default.
pub const NOTICE_LIFETIME: Duration = Duration::from_mins(5);
/// Maximum tolerated lag of Alertmanager's clock, in milliseconds. Alertmanager does not resolve a firing alert whose
/// end time is still in the future by its clock.
pub const ALERT_CLOCK_SKEW_MS: u64 = 10_000;
/// Maximum number of messages in a batch for an MQTT broker.
pub const MQTT_BATCH: usize = 64;
/// Maximum length of an event's payload or an alarm's details in a chat message, in characters.
pub const CHAT_DETAILS_CHARS_MAX: usize = 200;

/// Longest e-mail address, by RFC 5321.
pub const ADDRESS_BYTES_MAX: usize = 254;

/// Longest subject of an e-mail, in characters.
pub const SUBJECT_CHARS_MAX: usize = 200;

/// Maximum total size of the replies that a mail server sends before the STARTTLS handshake.
pub const SMTP_GREETING_BYTES_MAX: u64 = 16 * 1024;

/// Timeout for the server's greeting and for the reply to a command (RFC 5321, 4.5.3.2).
pub const SMTP_COMMAND_TIMEOUT: Duration = Duration::from_mins(5);

/// Timeout for the reply to DATA (RFC 5321, 4.5.3.2).
pub const SMTP_DATA_TIMEOUT: Duration = Duration::from_mins(2);

/// Timeout for a message's content (RFC 5321, 4.5.3.2): three minutes to write it, and ten for the server to confirm
/// it.
pub const SMTP_CONTENT_TIMEOUT: Duration = Duration::from_mins(13);

/// Maximum number of concurrent SMTP connections per node for notifications, not counting stalled attempts (see
/// `MAIL_STALL`). Microsoft 365 allows three connections per mailbox.
pub const MAIL_CONNECTIONS: usize = 3;

/// How long a node keeps a lowered connection limit after the mail server refuses an additional connection.
pub const MAIL_CONNECTION_LIMIT_MEMORY: Duration = Duration::from_secs(60);

/// Longest SMTP command with its line end (RFC 5321, section 4.5.3.1.4).
pub const SMTP_COMMAND_BYTES_MAX: usize = 512;

/// Time after which a send attempt counts as slow, so that another attempt may start concurrently. Microsoft Exchange
/// waits five seconds before it refuses a recipient.
pub const MAIL_STALL: Duration = Duration::from_secs(7);

/// Maximum number of concurrent attempts per `MailPurpose`, including slow attempts.
pub const MAIL_ATTEMPTS_MAX: usize = 12;

/// Time after which a send attempt that is still running is shown as an error in the sink's status.
pub const MAIL_SILENCE_SHOWN: Duration = Duration::from_secs(60);

/// Initial and maximum backoff after the mail server is unreachable or refuses the sender. Backoffs double with each
/// failure.
pub const SERVER_BACKOFF: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(60));

/// Initial and maximum backoff after a 4xx reply for a recipient. Greylisting usually lasts up to five minutes.
pub const DEFERRED_BACKOFF: (Duration, Duration) = (Duration::from_secs(60), Duration::from_mins(5));

/// Initial and maximum backoff after a 5xx reply to a recipient or to the login. These values allow four login attempts
/// in ten minutes; fail2ban bans a client after five.
pub const REFUSED_BACKOFF: (Duration, Duration) = (Duration::from_secs(60), Duration::from_mins(15));

/// How long an address's failures are remembered after its last failed attempt.
pub const ADDRESS_MEMORY: Duration = Duration::from_hours(24);

/// Maximum length of an OAuth access token, chosen so that the AUTH command stays within RFC 4954's limit of 12,288
/// bytes.
pub const ACCESS_TOKEN_BYTES_MAX: usize = 8 * 1024;

/// How long before its expiry an access token is refreshed.
pub const ACCESS_TOKEN_MARGIN: Duration = Duration::from_mins(5);
