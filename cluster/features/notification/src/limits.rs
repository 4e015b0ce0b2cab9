//! The limits of the notification feature, each with its reason.

use std::time::Duration;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

/// Maximum number of steps in a policy.
pub const STEPS_MAX: usize = 8;

/// Longest `after` and `every` of a step.
pub const DELAY_MS_MAX: u64 = 7 * DAY_MS;

/// Minimum `every` of a step. More frequent messages would not make anybody act faster.
pub const EVERY_MS_MIN: u64 = 5 * MINUTE_MS;

/// Default number of repetitions of a step that has `every` but no `count`.
pub const COUNT_DEFAULT: u64 = 3;

/// Maximum number of repetitions of a step.
pub const COUNT_MAX: u64 = 100;

/// Time after an alarm's end within which a reopening continues the escalation.
pub const REOPEN_MS: u64 = 15 * MINUTE_MS;

/// Maximum number of recipients of an alarm, since they share one row. Use a mailing list for more.
pub const RECIPIENTS_MAX: usize = 100;

/// Maximum number of escalations of cleared alarms that a site keeps, for example while the mail server is down. Beyond
/// this limit, the oldest are dropped.
pub const ENDED_MAX: usize = 1000;

/// Maximum number of escalations in one log entry. This many fit within the entry size limit, even with the maximum
/// number of recipients, links, sinks and notes.
pub const WRITE_ROWS_MAX: usize = 10;

/// Maximum number of sites whose escalations are written concurrently, so that their log entries share a flush.
pub const SITES_AT_ONCE: usize = 16;

/// Interval at which changed alarms and due steps are checked.
pub const TICK: Duration = Duration::from_secs(1);

/// Interval at which all sites are checked, to catch twins whose tags have changed.
pub const REVIEW_INTERVAL: Duration = Duration::from_secs(60);

/// How long the first message to a person is delayed, so that it can include further alarms with the same cause.
pub const GATHER: Duration = Duration::from_secs(2);

/// Minimum time between two messages to a person from one cell.
pub const DIGEST_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum number of alarms in one e-mail. Further alarms go into the next e-mail.
pub const MAIL_ALARMS_MAX: usize = 10_000;

/// Maximum number of alarms that an e-mail describes in full. The others are only counted.
pub const MAIL_LISTED_MAX: usize = 50;

/// Longest title or name in a message, in characters.
pub const TITLE_CHARS_MAX: usize = 60;

/// A step's fallback fires if the step's message has not been accepted within this time. Also the delay before a
/// message that a sink has dropped is queued again.
pub const FALLBACK_MS: u64 = 5 * MINUTE_MS;

/// Maximum time for which passes over a site may keep failing, for example while the site moves, before the cell stops
/// reporting its notifications as checked.
pub const PASS_FAILING_MAX: Duration = Duration::from_secs(120);

/// Longest wait for a current copy of the registry. While the first cell is down, a cell notifies from its local copy.
pub const REGISTRY_WAIT: Duration = Duration::from_secs(1);

/// Time for which deliveries to an address may fail before its messages about ended alarms are dropped. Long enough for
/// a fix on the next working day.
pub const GIVE_UP_AFTER: Duration = Duration::from_hours(24);

/// Maximum duration of a mute. A forgotten mute must not hide a warm fridge for long.
pub const MUTE_MS_MAX: u64 = 7 * DAY_MS;

/// Maximum number of a site's mutes that began within the last [`MUTE_MS_MAX`]. Each pass over the site's alarms reads
/// them.
pub const RECENT_MUTES_MAX: usize = 1000;

/// Longest reason of a mute, in characters.
pub const REASON_CHARS_MAX: usize = 200;

/// Maximum number of sites named in a warning.
pub const SITES_NAMED_MAX: usize = 5;

/// Lifetime of the code in an alarm's link.
pub const LINK_LIFE_MS: u64 = 7 * DAY_MS;

/// Maximum number of valid links per person and alarm. The first e-mail's link and the most recent links are kept; the
/// links in other e-mails require signing in.
pub const LINKS_MAX: usize = 3;

/// Minimum time between two test messages for a site, so that repeated clicks on the test button cannot flood a
/// manager.
pub const TEST_INTERVAL: Duration = Duration::from_secs(60);

/// Timeout for delivering a test message to one receiver. Kept short because a user is waiting for the result.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of test messages sent concurrently. Stays within a mail server's connection limit.
pub const TESTS_AT_ONCE: usize = 3;
