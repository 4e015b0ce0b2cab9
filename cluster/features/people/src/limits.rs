//! Every bound of sign-in and roles, with its reason.

use std::time::Duration;

/// Life of a session: a long shift. A removal at the provider takes effect after this.
pub const SESSION_LIFE: Duration = Duration::from_secs(12 * 3600);

/// Sessions of one person. One more ends the oldest.
pub const SESSIONS_MAX: usize = 8;

/// Most people who have signed in: five for each of 10,000 sites.
pub const PEOPLE_MAX: usize = 50_000;

/// Time for which a person is remembered, and notified by the claims of their last sign-in.
pub const PERSON_LIFE: Duration = Duration::from_secs(90 * 86_400);

/// Interval at which people are forgotten.
pub const EXPIRY_INTERVAL: Duration = Duration::from_secs(6 * 3600);

/// People who are read or forgotten at once.
pub const PAGE: usize = 256;

/// Life of the code in an e-mail.
pub const LINK_LIFE: Duration = Duration::from_secs(15 * 60);

/// Life of the code with which a browser returns from the provider.
pub const RETURN_LIFE: Duration = Duration::from_secs(60);

/// Unused codes of one person. Further requests for a link send nothing, so nobody can fill a mailbox.
pub const CODES_MAX: usize = 3;

/// Requests for links from one address in a minute. A whole chain may be behind one proxy.
pub const LINK_REQUESTS_MAX: u32 = 120;

/// Addresses whose requests for links are counted in a minute. Further ones are refused.
pub const LINK_SOURCES_MAX: usize = 10_000;

/// Links that wait for the mail server, and sign-ins that wait for the provider.
pub const SIGN_INS_MAX: usize = 256;

/// Pause before a link is offered to the mail server again.
pub const LINK_RETRY: Duration = Duration::from_secs(20);

/// Time that a person has at the provider, which may ask for a second factor.
pub const FLOW_LIFE: Duration = Duration::from_secs(10 * 60);

/// Longest address to return to within the console. It travels in a cookie.
pub const RETURN_BYTES_MAX: usize = 1024;

/// Most that the provider's clock may differ. Microsoft's libraries allow as much.
pub const CLOCK_SKEW: Duration = Duration::from_secs(5 * 60);

/// Time for which the provider's configuration, or the failure to read it, is reused. Anybody can start a sign-in.
pub const DISCOVERY_LIFE: Duration = Duration::from_secs(5);

/// Most bytes of a person's claims. Entra ID sends up to 200 groups of 36 bytes.
pub const CLAIMS_BYTES_MAX: usize = 32 * 1024;

/// Longest name of a person in histories and alarms, whose rows are sized for it.
pub const NAME_BYTES_MAX: usize = 100;

/// Longest member or pattern of a role, and longest setting.
pub const TEXT_BYTES_MAX: usize = 512;

/// Most patterns of a role. Each is expanded for each site.
pub const PATTERNS_MAX: usize = 8;

/// Age up to which rights are reused if no role or tag has changed. New and deleted sites, and new people, count after this.
pub const DIRECTORY_LIFE: Duration = Duration::from_secs(3);
