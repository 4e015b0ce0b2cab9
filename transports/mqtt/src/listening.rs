//! A device's subscriptions. The twin stores them for the next connection, since some SDKs subscribe only once.
//!
//! A device may connect alternately with Azure's SDK and as a plain client, for example when an operator inspects it
//! manually. Each dialect has its own subscriptions, independent of the other dialect's.

use mqtt_proto::QoS;
use twin_core::numbers::Version;

use crate::login::TopicDialect;

/// Subscription bit: the device subscribes to desired changes.
const DESIRED: u32 = 1;
/// Subscription bit: desired changes are sent with QoS 1.
const CONFIRMS: u32 = 1 << 1;
/// Subscription bit: the device subscribes to method calls.
const CALLS: u32 = 1 << 2;
/// Subscription bit: the device subscribes to refusals.
const REFUSALS: u32 = 1 << 3;
/// The bit pattern for a session that exists but has no subscriptions.
const EMPTY: u32 = CONFIRMS;
/// The number of subscription bits per dialect.
const BITS: u32 = 4;
/// The bit offset of the lag counter, which is stored above both dialects' subscription bits. It counts the versions of
/// `desired` that were delivered over the plain topics but not over Azure's.
const BEHIND: u32 = 2 * BITS;
/// The maximum of the lag counter. The counter saturates, so this value means that many versions or more.
const BEHIND_MAX: u32 = u32::MAX >> BEHIND;

/// Subscriptions of a device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subscriptions {
    pub(crate) desired: Option<QoS>,
    pub(crate) calls: bool,
    pub(crate) refusals: bool,
}

impl Subscriptions {
    /// Decodes the subscriptions from the bits stored in the twin.
    pub(crate) fn of_bits(bits: u32, dialect: TopicDialect) -> Self {
        let has = |bit| bits >> shift(dialect) & bit != 0;
        let qos = if has(CONFIRMS) { QoS::Level1 } else { QoS::Level0 };
        Self { desired: has(DESIRED).then_some(qos), calls: has(CALLS), refusals: has(REFUSALS) }
    }

    /// Encodes the subscriptions. These bits are stored in twins, so their meaning must never change.
    pub(crate) fn to_bits(self, dialect: TopicDialect) -> u32 {
        let desired = match self.desired {
            None => 0,
            Some(QoS::Level0) => DESIRED,
            Some(_) => DESIRED | CONFIRMS,
        };
        let bits = desired | if self.calls { CALLS } else { 0 } | if self.refusals { REFUSALS } else { 0 };
        bits << shift(dialect)
    }
}

/// A device's MQTT sessions for all dialects, as the bit field that the twin stores.
///
/// A session without subscriptions is distinct from no session: if the CONNACK reports no session, the client discards
/// the messages that it has yet to resend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredSubscriptions(pub(crate) u32);

impl StoredSubscriptions {
    /// Sets a dialect's session to these subscriptions, or removes the session if `session` is `None`.
    pub(crate) fn with(self, session: Option<Subscriptions>, dialect: TopicDialect) -> Self {
        let own = ((1 << BITS) - 1) << shift(dialect);
        let bits = match session.map(|listening| listening.to_bits(dialect)) {
            None => 0,
            Some(0) => EMPTY << shift(dialect),
            Some(bits) => bits,
        };
        Self(self.0 & !own | bits)
    }

    /// Returns the subscriptions of a dialect's session, or `None` if the dialect has no session.
    pub(crate) fn session(self, dialect: TopicDialect) -> Option<Subscriptions> {
        let own = ((1 << BITS) - 1) << shift(dialect);
        (self.0 & own != 0).then(|| Subscriptions::of_bits(self.0, dialect))
    }

    fn subscribes_to_desired(self, dialect: TopicDialect) -> bool {
        Subscriptions::of_bits(self.0, dialect).desired.is_some()
    }

    /// Returns the version of `desired` that the device is known to have received over this dialect, given the twin's
    /// `delivered` version.
    pub(crate) fn known(self, dialect: TopicDialect, delivered: Version) -> Version {
        match dialect {
            TopicDialect::Azure if self.0 >> BEHIND == BEHIND_MAX => Version::default(),
            TopicDialect::Azure => Version::new(delivered.get().saturating_sub((self.0 >> BEHIND).into())),
            // The delivered version may have been sent only over Azure's topics, so return the default version to force
            // a resend. Resending is harmless, because a plain client always gets the whole section.
            TopicDialect::Plain if self.subscribes_to_desired(TopicDialect::Azure) => Version::default(),
            TopicDialect::Plain => delivered,
        }
    }

    /// Updates the lag counter of the Azure dialect after `version` was delivered over `dialect`. `delivered` is the
    /// twin's delivered version before this delivery.
    pub(crate) fn after_delivery(self, dialect: TopicDialect, delivered: Version, version: Version) -> Self {
        let behind = match dialect {
            TopicDialect::Plain if self.subscribes_to_desired(TopicDialect::Azure) => {
                u64::from(self.0 >> BEHIND) + version.get().saturating_sub(delivered.get())
            }
            TopicDialect::Azure | TopicDialect::Plain => 0,
        };
        let behind = u32::try_from(behind).map_or(BEHIND_MAX, |behind| behind.min(BEHIND_MAX));
        Self(self.0 & !(BEHIND_MAX << BEHIND) | behind << BEHIND)
    }
}

fn shift(dialect: TopicDialect) -> u32 {
    match dialect {
        TopicDialect::Azure => 0,
        TopicDialect::Plain => BITS,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriptions_round_trip_through_stable_bits() {
        let all = Subscriptions { desired: Some(QoS::Level1), calls: true, refusals: true };
        assert_eq!((all.to_bits(TopicDialect::Azure), all.to_bits(TopicDialect::Plain)), (0b1111, 0b1111_0000));
        for (desired, calls) in [(None, true), (Some(QoS::Level0), false), (Some(QoS::Level1), true)] {
            let listening = Subscriptions { desired, calls, refusals: !calls };
            for (dialect, other) in
                [(TopicDialect::Azure, TopicDialect::Plain), (TopicDialect::Plain, TopicDialect::Azure)]
            {
                let bits = listening.to_bits(dialect);
                assert_eq!(Subscriptions::of_bits(bits, dialect), listening);
                assert_eq!(Subscriptions::of_bits(bits, other), Subscriptions::default());
            }
        }
    }

    #[test]
    fn empty_session_differs_from_no_session() {
        let (azure, plain) = (TopicDialect::Azure, TopicDialect::Plain);
        let stored = StoredSubscriptions::default().with(Some(Subscriptions::default()), plain);
        assert_eq!((stored.session(plain), stored.session(azure)), (Some(Subscriptions::default()), None));
        assert_eq!(stored.with(None, plain), StoredSubscriptions::default());
        let calls = Subscriptions { calls: true, ..Subscriptions::default() };
        assert_eq!(stored.with(Some(calls), plain), StoredSubscriptions(calls.to_bits(plain)), "the stored form");
    }

    #[test]
    fn dialects_subscribe_independently_and_neither_misses_versions_delivered_in_the_other() {
        let (azure, plain) = (TopicDialect::Azure, TopicDialect::Plain);
        let all = Subscriptions { desired: Some(QoS::Level0), calls: true, refusals: false };
        let [four, seven, nine] = [4, 7, 9].map(Version::new);
        let stored = StoredSubscriptions::default().with(Some(all), azure);
        let both = stored.with(Some(Subscriptions { calls: false, ..all }), plain);
        assert_eq!((both.session(azure), both.with(None, plain)), (Some(all), stored));
        // A plain client receives versions 5 to 7, and then 8 and 9.
        let visited = both.after_delivery(plain, four, seven).after_delivery(plain, seven, nine);
        assert_eq!((visited.known(azure, nine), visited.session(azure)), (four, Some(all)));
        assert_eq!(visited.after_delivery(azure, nine, nine).known(azure, nine), nine);
        let long = both.after_delivery(plain, four, Version::new(1 << 40));
        assert_eq!(long.known(azure, Version::new(1 << 40)), Version::default(), "all of it is sent");
        // Without an Azure subscription, the lag counter stays at zero.
        let only = StoredSubscriptions::default().with(Some(all), plain);
        assert_eq!((only.after_delivery(plain, four, seven), only.known(plain, seven)), (only, seven));
        assert_eq!(both.known(plain, seven), Version::default());
    }
}
