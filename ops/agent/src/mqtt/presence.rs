//! Determines whether one device is reachable, from its availability notices and from how long it has been silent.
//!
//! Time advances only while the driver can receive the device's messages. So the state needs no clock, and survives
//! restarts.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use twin_gateway::Availability;
use twin_mapping::Within;

use crate::limits::{MQTT_RECONNECT, MQTT_WILL_HOLD};

/// The offline cause that all devices share while the broker is down.
pub(super) const BROKER: &str = "MQTT broker";

/// A device's settings from the maps.
#[derive(Clone, Debug, Default)]
pub(super) struct Settings {
    pub(super) expect: Within,
    pub(super) sleeps: bool,
    /// The name and the availability topic of the device's bridge.
    pub(super) bridge: Option<(String, String)>,
}

/// How an availability notice has reached the driver.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    Retained,
    /// The notice arrived just after the driver connected, so the broker may have queued it.
    Early,
    Live,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Presence {
    #[serde(skip)]
    pub(super) settings: Settings,
    is_heard: bool,
    /// Whether the latest readings were late or repeated, and so do not end the device's silence.
    pub(super) is_stale: bool,
    /// Whether the latest notice said online.
    notice: Option<bool>,
    /// The time left until a will or an offline notice takes effect. Stays set until the device is back.
    will: Option<Duration>,
    /// How long the device has been silent.
    quiet: Duration,
    /// Time left in which a will or a reconnect of the device is attributed to the broker's outage.
    reconnecting: Duration,
}

impl Presence {
    /// Records a new reading, whatever its timestamp. If `ends_will`, the reading also cancels the device's will or
    /// offline notice. Returns whether the device has come back online.
    pub(super) fn hear(&mut self, ends_will: bool) -> bool {
        let was_offline = self.is_offline();
        self.quiet = Duration::ZERO;
        self.is_heard = true;
        self.is_stale = false;
        self.will.take_if(|_| ends_will);
        was_offline && !self.is_offline()
    }

    /// Records an availability notice. Returns whether the device has come back online or restarted, or `None` if the
    /// notice is stale.
    pub(super) fn take_notice(&mut self, is_online: bool, delivery: Delivery) -> Option<bool> {
        let has_left = self.has_left();
        if delivery == Delivery::Retained && (self.notice == Some(is_online) || is_online && has_left) {
            return None;
        }
        self.notice = Some(is_online);
        if !is_online {
            if delivery == Delivery::Live && self.will.is_none() {
                self.reconnecting = Duration::ZERO;
            }
            self.will.get_or_insert(self.reconnecting.max(MQTT_WILL_HOLD));
            return Some(false);
        }
        self.will = None;
        if has_left {
            self.quiet = Duration::ZERO;
        }
        // A device with its own connection sends an online notice after each restart. A bridge repeats its notices, so
        // they do not indicate a restart.
        let is_birth = delivery != Delivery::Retained
            && std::mem::take(&mut self.reconnecting).is_zero()
            && self.settings.bridge.is_none()
            && !self.settings.sleeps;
        Some(has_left || is_birth)
    }

    /// Records that the agent has lost its connection to the broker, as the device probably has too.
    pub(super) fn lose_broker(&mut self) {
        if self.settings.bridge.is_none() && self.will != Some(Duration::ZERO) {
            self.reconnecting = MQTT_RECONNECT;
            self.will = self.will.and(Some(MQTT_RECONNECT));
        }
    }

    /// Advances the device's timers by `time`. Returns whether the silence duration is still counting towards the
    /// `expect` timeout, and so should be saved.
    pub(super) fn listen(&mut self, time: Duration) -> bool {
        let is_counting = self.settings.expect.ms().is_some() && !self.is_silent();
        self.quiet = self.quiet.saturating_add(time);
        self.reconnecting = self.reconnecting.saturating_sub(time);
        self.will = self.will.map(|left| left.saturating_sub(time));
        is_counting
    }

    /// Returns whether this state must be saved immediately, given that the saved state is `before`. An outdated
    /// silence duration would wrongly mark the device offline after a crash.
    pub(super) fn needs_saving(&self, before: &Self) -> bool {
        (self.is_heard, self.notice, self.will.is_some()) != (before.is_heard, before.notice, before.will.is_some())
            || self.quiet < before.quiet && before.quiet > self.within() / 2
    }

    /// Returns the availability to declare. `outage` is set during an outage of the broker or the bridge.
    pub(super) fn availability(&self, outage: Option<&Availability>) -> Availability {
        let has_will = self.will.is_some() && !self.settings.sleeps;
        if has_will && self.will == Some(Duration::ZERO) {
            Availability::offline(match self.settings.bridge {
                Some(_) => "its bridge reports the device as offline",
                None => "the device has disconnected from the MQTT broker, which has published its will",
            })
        } else if self.is_silent() && self.is_stale {
            Availability::offline(&self.settings.expect.stale_reason())
        } else if self.is_silent() {
            Availability::offline(&self.settings.expect.offline_reason())
        } else if let Some(outage) = outage {
            outage.clone()
        } else if has_will && !self.reconnecting.is_zero() {
            Availability::offline_behind(BROKER, "the device has not reconnected since the broker's outage")
        } else if self.is_heard || self.notice == Some(true) {
            Availability::online()
        } else {
            Availability::default()
        }
    }

    /// Returns whether a will has arrived but has not taken effect yet.
    pub(super) fn is_leaving(&self) -> bool {
        self.will.is_some_and(|left| !left.is_zero()) && !self.settings.sleeps
    }

    /// Returns whether the device is offline by a fault of its own.
    fn is_offline(&self) -> bool {
        self.has_left() || self.is_silent()
    }

    fn has_left(&self) -> bool {
        self.will.is_some() && self.reconnecting.is_zero() && !self.settings.sleeps
    }

    fn is_silent(&self) -> bool {
        self.quiet > self.within()
    }

    fn within(&self) -> Duration {
        self.settings.expect.ms().map_or(Duration::MAX, Duration::from_millis)
    }
}
