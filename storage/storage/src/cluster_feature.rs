//! Named cluster features: capabilities that a cluster may use only if all of its nodes support them.

use crate::open::{FORMAT_CELLS, FORMAT_NAMED_FEATURES};

/// A capability that an earlier release would mishandle.
///
/// Nodes announce the newest state format that they can read, and the names of the features that they support. The
/// features of format 5 predate named features: the format number implies them, and they need no row in the registry.
///
/// Later features have names, because a number would impose an order on independent features. The first use of a named
/// feature raises the format to 6, which locks out releases that do not read feature names.
///
/// Data without a feature declared here is not protected from earlier releases. An earlier release replicates unknown
/// rows, and drops unknown fields when it rewrites a row. Depending on its age, it also aborts a backup that contains
/// stored events, refuses to restore MQTT credentials or changes, and omits or refuses twins' histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterFeature {
    name: &'static str,
    format: u32,
}

impl ClusterFeature {
    /// Cells beyond the first, with claims on twin ids and moves of sites between cells.
    pub const CELLS: Self = Self { name: "cells", format: FORMAT_CELLS };
    /// Bulk changes, which update many twins.
    pub const CHANGES: Self = Self { name: "changes", format: FORMAT_CELLS };
    /// Zones of nodes.
    pub const ZONES: Self = Self { name: "zones", format: FORMAT_CELLS };
    /// Rotation of the key that the keys of MQTT devices are derived from.
    pub const DEVICE_KEY_ROTATION: Self = Self { name: "device-key-rotation", format: FORMAT_CELLS };

    /// Rules, filters, series, reminders and sinks.
    ///
    /// History entries gain the author `rule`.
    pub const AUTOMATION: Self = Self::named("automation");
    /// Series with `keep` or `decimals`, and the tasks that copy these series' blocks during a site move.
    pub const SERIES_BLOCKS: Self = Self::named("series-blocks");
    /// Edits of `desired` on a store's boxes, with the tokens and rules that make them.
    ///
    /// Agendas (the twins' automation rows) gain markers that deduplicate edits, and history entries gain the author
    /// `gateway`.
    pub const STORE_EDITS: Self = Self::named("store-edits");
    /// Rate limits on the delivery of contents to a site.
    pub const CONTENT_RATES: Self = Self::named("content-rates");
    /// Behaviours and their messages.
    ///
    /// Agendas (the twins' automation rows) gain the behaviour's state, and alarms and history entries gain the source
    /// `behaviour`.
    pub const BEHAVIOURS: Self = Self::named("behaviours");
    /// Changes with `prefetch`, `appliedIf` or `failedIf`.
    ///
    /// The change's row gains these options and a prefetch stage.
    pub const ROLLOUT_OPTIONS: Self = Self::named("rollout-options");
    /// Changes with `soak` or `approve`.
    ///
    /// The change's row gains these options, their two stages, and approval as a reason for a pause.
    pub const WAVE_GATES: Self = Self::named("wave-gates");
    /// Changes and definitions with a condition that uses `VERSION()`.
    ///
    /// An agent of an earlier release skips a store rule that uses `VERSION()` in `when` or `until`.
    pub const VERSION_COMPARISON: Self = Self::named("version-comparison");
    /// Price lists that resolve their twins by tags when the change starts, not when the list is uploaded.
    ///
    /// The rows of a change's twins gain the tags that must still match.
    pub const LIST_KEYS: Self = Self::named("list-keys");
    /// Invitations and accepted serial numbers of boxes.
    pub const BOX_ENROLMENT: Self = Self::named("box-enrolment");
    /// Cells whose replicas must all stay within one zone.
    pub const CELL_WITHIN: Self = Self::named("cell-within");
    /// Moving replicas off nodes that stay in the cluster. A replica may later move back.
    ///
    /// A cell's row may list a fourth voter, and names the replica that is leaving.
    pub const REPLICA_MOVES: Self = Self::named("replica-moves");
    /// Nodes that hand over their replicas and votes before they are removed.
    ///
    /// A node's row gains a mark that the node is leaving.
    pub const NODE_LEAVING: Self = Self::named("node-leaving");
    /// AWS things whose shadows each have their own version.
    ///
    /// A twin's head row gains these versions.
    pub const SHADOW_VERSIONS: Self = Self::named("shadow-versions");
    /// Method jobs whose payload is stored only as text, for example because it contains a number beyond 64 bits.
    pub const JOB_PAYLOADS: Self = Self::named("job-payloads");
    /// Contents: files that are stored outside Raft.
    pub const CONTENT: Self = Self::named("content");

    /// Tags and time zones of sites, conditions that read them, and rules with `during`.
    pub const SITE_PROFILES: Self = Self::named("site-profiles");
    /// A site's record of past alarms and notes.
    pub const RECORD: Self = Self::named("record");
    /// Roles, sign-in, and tokens for groups of sites.
    ///
    /// Tokens gain their group of sites, and history entries gain the author `person`.
    pub const PEOPLE: Self = Self::named("people");
    /// Notification policies, mutes, and the sinks that only policies use.
    pub const NOTIFICATION: Self = Self::named("notification");
    /// Sinks of the format `heartbeat`.
    pub const HEARTBEAT: Self = Self::named("heartbeat");
    /// E-mail sinks that sign in by XOAUTH2.
    pub const MAIL_OAUTH: Self = Self::named("mail-oauth");
    /// Templates, and their names in twins' history entries.
    pub const TEMPLATES: Self = Self::named("templates");
    /// Templates with `messages`, and tokens of scope `report`.
    ///
    /// Agendas (the twins' automation rows) gain the state of a device's messages.
    pub const MESSAGES: Self = Self::named("messages");
    /// The expiry of values, and alarms for lapses, late readings and directly connected devices.
    ///
    /// The definitions gain the setting that enables coverage, agendas (the twins' automation rows) gain the rules'
    /// states for late readings, and alarms gain their audience (additional receivers).
    pub const COVERAGE: Self = Self::named("coverage");
    /// Behaviours that take calls, invoke methods, or are ES modules.
    ///
    /// Agendas (the twins' automation rows) gain the count and size of stored call responses, and the open method
    /// invocations. Mailboxes gain the cause `method`. An agent of an earlier release skips the definition of such a
    /// behaviour, and fails the turns of an ES module.
    pub const CALLS: Self = Self::named("calls");
    /// Twins with more reminders than fit in the log entry of one turn.
    pub const MANY_REMINDERS: Self = Self::named("many-reminders");
    /// Templates with `create`.
    pub const TEMPLATE_CREATE: Self = Self::named("template-create");
    /// Templates that refer to site tags or to a device's own limit (`minTag`, `maxTag`), and sites with `opens`,
    /// `closed` or `archived`.
    pub const CHAIN_EXCEPTIONS: Self = Self::named("chain-exceptions");
    /// Alarms with a custom `title`, `instruction` or `actions`, translations, and acknowledgements by link.
    pub const MANAGERS: Self = Self::named("managers");
    /// Watches, alarms for binding limits, the definition members `maxAge` and `pages`, and `during` in a policy's
    /// steps.
    pub const LIMITS: Self = Self::named("limits");
    /// Templates whose `messages` have `history`.
    pub const STORED_READINGS: Self = Self::named("stored-readings");
    /// Policies with `except`.
    pub const POLICY_EXCEPT: Self = Self::named("policy-except");
    /// Group keys and CAs that admit MQTT devices.
    pub const GROUP_CREDENTIALS: Self = Self::named("group-credentials");
    /// Imported device keys and certificate thumbprints that are tied to a group credential.
    pub const GROUP_MEMBERS: Self = Self::named("group-members");

    /// Declares a feature that nodes announce by name, and that the registry records at its first use. The name is
    /// stored: never change it.
    pub const fn named(name: &'static str) -> Self {
        Self { name, format: FORMAT_NAMED_FEATURES }
    }

    /// The feature's name.
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// Whether the feature is announced and recorded by name, rather than implied by a format number.
    pub const fn is_named(self) -> bool {
        self.format >= FORMAT_NAMED_FEATURES
    }

    /// Whether a node that announces this state format and these feature names supports the feature.
    pub fn is_supported_by(self, state_format: u32, names: &[String]) -> bool {
        state_format >= self.format && (!self.is_named() || names.iter().any(|name| name == self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_number_implies_only_the_features_that_predate_names() {
        let rules = ClusterFeature::named("rules");
        assert!(!ClusterFeature::CHANGES.is_supported_by(4, &[]));
        for format in [5, 6] {
            assert!(ClusterFeature::CHANGES.is_supported_by(format, &[]));
            assert!(!rules.is_supported_by(format, &[]));
        }
        assert!(!rules.is_supported_by(6, &["sinks".to_owned()]));
        assert!(rules.is_supported_by(6, &["sinks".to_owned(), "rules".to_owned()]));
    }
}
