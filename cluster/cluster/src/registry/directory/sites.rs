//! The settings of a site that operators choose.

use serde::{Deserialize, Serialize};
use twin_core::ids::GatewayName;

/// The rule for which devices may have a twin in a site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EnrolmentPolicy {
    /// Only devices that were registered over REST, or that a template admits.
    #[default]
    Registered,
    /// Any device: the first attach registers it.
    Open,
    /// Devices that were registered over REST, and devices whose ids are on the site's list. A listed device is
    /// registered by its first attach.
    List,
}

/// The policy for two gateways that connect with the same credentials, and so have the same name but different
/// outboxes. A gateway that reconnects with its own outbox always replaces its older session immediately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConflictPolicy {
    /// The newer gateway is admitted, and the older session is closed, so a replacement box works immediately.
    #[default]
    Replace,
    /// The newer gateway is refused while the older has a session, so a stolen credential cannot displace its owner.
    DenyNew,
}

/// A change to a site's settings. A field that is `None` keeps its current value, or takes the default in a new site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteChange {
    /// The rule for which devices may have a twin in the site.
    pub enrolment: Option<EnrolmentPolicy>,
    /// The policy for two gateways with the same credentials.
    pub conflict: Option<ConflictPolicy>,
    /// Whether one gateway holds the uplink for all of the site's gateways. If `false`, each gateway has its own
    /// uplink.
    pub one_uplink: Option<bool>,
    /// The preferred gateway, which holds the uplink whenever it can; `Some(None)` clears the preference.
    pub pinned: Option<Option<GatewayName>>,
    /// The site's display title; empty to show its id.
    pub title: Option<String>,
    /// Whether offline gateways, offline devices and box faults open alarms automatically, without a rule.
    pub has_system_alarms: Option<bool>,
    /// Whether an alarm has reported that a recovery emptied the site.
    pub is_loss_reported: bool,
}

/// The outcome of a change to a site, which was either applied now or replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteChangeOutcome {
    /// Whether the change created the site.
    pub created: bool,
    /// The change was made earlier, and this request had no effect.
    pub replayed: bool,
}

impl From<EnrolmentPolicy> for SiteChange {
    fn from(enrolment: EnrolmentPolicy) -> Self {
        Self { enrolment: Some(enrolment), ..Self::default() }
    }
}
