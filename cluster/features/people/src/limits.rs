//! The limits of sign-in and roles, each with its reason.

use std::time::Duration;

/// Lifetime of a session: one long shift. Removing a person at the identity provider takes effect within this time.
pub const SESSION_LIFE: Duration = Duration::from_hours(12);

/// Maximum number of sessions per person. Beyond this, a new session ends the oldest one.
pub const SESSIONS_MAX: usize = 8;

/// Maximum number of people who have signed in: five for each of 10,000 sites.
pub const PEOPLE_MAX: usize = 50_000;

/// How long a person is retained after their last sign-in. Until then, they are notified according to the claims of
/// that sign-in.
pub const PERSON_LIFE: Duration = Duration::from_hours(90 * 24);

/// Interval at which expired people are deleted.
pub const EXPIRY_INTERVAL: Duration = Duration::from_hours(6);

/// Number of people listed per page.
pub const PAGE: usize = 256;

/// Maximum number of people's rows rewritten in one commit. This many fit into one log entry, even with the largest
/// claims.
pub const REWRITTEN_PEOPLE_MAX: usize = 24;

/// Lifetime of the code in a sign-in e-mail.
pub const LINK_LIFE: Duration = Duration::from_mins(15);

/// Lifetime of the code with which a browser returns from the provider.
pub const RETURN_LIFE: Duration = Duration::from_secs(60);

/// Maximum number of unused codes per person. Further requests for a link send nothing, so nobody can flood a mailbox.
pub const CODES_MAX: usize = 3;

/// Maximum number of sign-in link requests per minute from one IP address. A whole retail chain may be behind one
/// proxy.
pub const LINK_REQUESTS_MAX: u32 = 120;

/// Maximum number of IP addresses whose link requests are tracked in one minute. Further addresses are refused.
pub const LINK_SOURCES_MAX: usize = 10_000;

/// Maximum number of sign-in links waiting for the mail server. The same limit applies separately to sign-ins waiting
/// for the identity provider.
pub const SIGN_INS_MAX: usize = 256;

/// Maximum number of sign-in links waiting to be sent to addresses with earlier delivery failures. These links do not
/// count towards [`SIGN_INS_MAX`].
pub const FAILING_LINKS_MAX: usize = 16;

/// Interval at which a waiting link checks whether it may be sent to the mail server.
pub const LINK_POLL: Duration = Duration::from_millis(250);

/// Minimum lifetime that a link must have left when it is sent. Also the time for which a failure to send a link is
/// shown.
pub const LINK_MARGIN: Duration = Duration::from_secs(60);

/// Time allowed for signing in at the provider, which may ask for a second factor.
pub const FLOW_LIFE: Duration = Duration::from_mins(10);

/// Maximum total bytes of a browser's cookies for unfinished sign-ins. Beyond this, the oldest are deleted. Proxies
/// often allow 8 KiB for all cookies.
pub const FLOW_COOKIES_BYTES_MAX: usize = 3 * 1024;

/// Maximum length of the console address to return to after sign-in, which is stored in a cookie.
pub const RETURN_BYTES_MAX: usize = 1024;

/// Maximum skew of the provider's clock. Microsoft's libraries allow the same.
pub const CLOCK_SKEW: Duration = Duration::from_mins(5);

/// Time for which the provider's configuration, or the failure to read it, is cached. Limits requests to the provider,
/// since anybody can start a sign-in.
pub const DISCOVERY_LIFE: Duration = Duration::from_secs(5);

/// Maximum size of a person's claims, in bytes. Entra ID sends up to 200 groups of 36 bytes.
pub const CLAIMS_BYTES_MAX: usize = 32 * 1024;

/// Maximum length of a person's name in histories and alarms, in bytes. Their rows are sized for this length.
pub const NAME_BYTES_MAX: usize = 100;

/// Maximum length of a role's member or pattern, and of a sign-in setting, in bytes.
pub const TEXT_BYTES_MAX: usize = 512;

/// Maximum number of patterns in a role. Each is expanded for each site.
pub const PATTERNS_MAX: usize = 8;

/// Maximum delay before rights reflect a new or deleted site. Expanding the roles takes most of a second at 5,000
/// sites.
pub const SITES_LAG_MAX: Duration = Duration::from_secs(3);

/// Maximum number of changed sites or people tracked between two uses of the roles. Beyond this, the roles are expanded
/// again.
pub const WATCHED_KEYS_MAX: usize = 10_000;

/// Maximum number of tokens' site conditions for which the matching sites are cached.
pub const CACHED_GROUPS_MAX: usize = 4096;

/// Maximum number of sites for which a person's address is indexed by site. The few people with more sites are searched
/// linearly.
pub const INDEXED_SITES_MAX: usize = 64;
