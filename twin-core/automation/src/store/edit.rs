//! Edits, the checks on them that the box and the cell share, and the conflict rule.
//!
//! An edit carries the version of the twin's tags, rather than a keyed hash of the tags. A version needs no key, and
//! also changes when the twin is recreated.

use std::fmt;
use std::mem::discriminant;

use serde::{Deserialize, Serialize};
use twin_core::alarm::Severity;
use twin_core::content::names_in_value;
use twin_core::ids::{DefinitionName, GatewayName, TokenName, TwinId};
use twin_core::merge::merge_patch;
use twin_core::merge::ops_of_patch;
use twin_core::numbers::{Version, WallTime};
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::record;
use twin_core::rules::check_ops;
use twin_core::section::SectionKind;
use twin_core::value::Value;

use super::EditPolicy;
use crate::limits::{EDIT_BYTES_MAX, EDIT_PROPERTIES_MAX, OVERRULING_CHARS_MAX};
use crate::request::encode;

record! {
    /// Identifies an edit among those of its box.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct EditId {
        /// A random id, chosen at each start of the box, so that edit ids are not reused after a disk rollback.
        pub run: u64,
        /// Sequence number, increasing within one `run`.
        pub number: u64,
    }
}

impl fmt::Display for EditId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{}", self.run, self.number)
    }
}

record! {
    /// The edit of one desired property. Null stands for an absent property.
    #[derive(Clone, Debug, PartialEq)]
    pub struct PropertyEdit {
        /// The property.
        pub path: Path,
        /// The value on the box before the edit.
        pub from: Value,
        /// The new value.
        pub to: Value,
    }
}

record! {
    /// The start or end of a store rule, or a change in whether it is flapping.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Firing {
        /// The rule.
        pub name: DefinitionName,
        /// The revision of the rule that the box ran.
        pub revision: u64,
        /// True if the rule is active after this firing.
        pub is_active: bool,
        /// The severity of the rule's alarm.
        pub severity: Option<Severity>,
        /// The values that the rule read.
        pub details: Value,
        /// Whether the rule is flapping.
        pub is_flapping: bool = false,
    }
}

record! {
    /// A turn of a store behaviour, apart from its changes of `desired`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BehaviourTurn {
        /// The behaviour.
        pub name: DefinitionName,
        /// The revision of the behaviour that the box ran.
        pub revision: u64,
        /// The output's `alarm`, `clear`, `event` and `send`, as a JSON object that the cell validates again.
        pub effects: Option<String>,
        /// Why the turn failed.
        pub error: Option<String>,
    }
}

impl BehaviourTurn {
    /// Does the turn do more than change `desired`?
    pub const fn has_effects(&self) -> bool {
        self.effects.is_some() || self.error.is_some()
    }
}

/// The author of an edit, as reported by the box.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum EditAuthor {
    /// A program on the box.
    Program,
    /// The holder of a token of scope `edit`.
    Token {
        /// The token's name.
        name: TokenName,
        /// The token's hash, since a name can be reused.
        hash: [u8; 32],
    },
    /// A store rule.
    Rule(Firing),
    /// A store behaviour.
    Behaviour(BehaviourTurn),
}

impl fmt::Display for EditAuthor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Program => f.write_str("local program"),
            Self::Token { name, .. } => write!(f, "{name}"),
            Self::Rule(firing) => write!(f, "rule {}", firing.name),
            Self::Behaviour(turn) => write!(f, "behaviour {}", turn.name),
        }
    }
}

record! {
    /// A change of one twin's `desired`, made in the store. It takes effect atomically.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Edit {
        /// The edit's id.
        pub id: EditId,
        /// The author.
        pub author: EditAuthor,
        /// The changed properties. A firing or a behaviour's turn may have none.
        pub changes: Vec<PropertyEdit>,
        /// The values of the site's guard properties on the box when the edit was made. Empty for a firing.
        pub guards: Vec<(Path, Value)>,
        /// The version of the twin's tags that the box knew. The version also changes when the twin is recreated.
        pub tags_version: Version,
        /// Whether the box has stayed connected since it made the edit. If not, the cell treats the edit as older than
        /// every change that is being rolled out.
        pub is_live: bool,
        /// The version of `desired` that the box knew. 0 for a rule or a behaviour, and from an agent of 0.4.0.
        pub desired_version: Version = Version::new(0),
    }
}

record! {
    /// Why the box refuses an edit, or the cell overrules it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Overruling {
        /// A stable code, such as `conflict`.
        pub reason: String,
        /// A human-readable explanation.
        pub detail: String,
    }
}

impl Overruling {
    /// Creates an overruling, truncating `detail` to its maximum length.
    pub fn new(reason: &str, detail: impl fmt::Display) -> Self {
        Self { reason: reason.to_owned(), detail: detail.to_string().chars().take(OVERRULING_CHARS_MAX).collect() }
    }

    pub(crate) fn other_gateway() -> Self {
        Self::new("other-gateway", "another gateway has taken over the device")
    }
}

/// The outcome of an edit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The twin has the edit's values.
    Accepted,
    /// The edit was overruled, and the cluster's values remain.
    Overruled(Overruling),
    /// The edit was judged earlier, but its outcome is unknown: the twin stores only the outcome of a later edit.
    Settled,
}

impl Outcome {
    /// The outcome's name in JSON.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Overruled(_) => "overruled",
            Self::Settled => "settled",
        }
    }

    /// The reason, if the edit was overruled.
    pub const fn overruling(&self) -> Option<&Overruling> {
        if let Self::Overruled(overruling) = self { Some(overruling) } else { None }
    }
}

record! {
    /// The cell's answer to an edit.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Verdict {
        /// The outcome.
        pub outcome: Outcome,
        /// A version of `desired` that reflects the outcome.
        pub version: Version,
    }
}

record! {
    /// An edit on its way to its twin, with the context that the cell has looked up.
    #[derive(Clone, Debug)]
    pub struct SubmittedEdit {
        /// The authenticated gateway that sent the edit.
        pub gateway: GatewayName,
        /// The edit, which has passed [`Edit::check_shape`].
        pub edit: Edit,
        /// The site's current policy.
        pub policy: EditPolicy,
        /// Whether the edit's author is a token that the site does not have, such as a revoked token.
        pub is_token_revoked: bool,
    }
}

record! {
    /// An entry in a site's list of edits.
    #[derive(Clone, Debug, PartialEq)]
    pub struct EditRecord {
        /// When the cell judged the edit.
        pub at: WallTime,
        /// The twin.
        pub twin: TwinId,
        /// The box.
        pub gateway: GatewayName,
        /// The author's display name.
        pub by: String,
        /// The edited properties, each with its value in the cluster when the edit was judged.
        pub changes: Vec<(PropertyEdit, Value)>,
        /// The outcome.
        pub outcome: Outcome,
    }
}

/// The value at a path: null if the property is absent, and `None` if one of its ancestors is not an object.
pub(crate) fn lookup<'a>(root: &'a Value, path: &Path) -> Option<&'a Value> {
    static ABSENT: Value = Value::Null;
    path.keys().iter().try_fold(root, |value, key| match value {
        Value::Null => Some(value),
        value => Some(value.as_object()?.get(key).unwrap_or(&ABSENT)),
    })
}

impl Edit {
    /// The new values as a merge patch.
    pub fn patch(&self) -> Value {
        let mut patch = Value::empty_object();
        for change in &self.changes {
            twin_core::merge::apply_op(&mut patch, Op::Set { path: change.path.clone(), value: change.to.clone() });
        }
        patch
    }

    /// Applies the new values.
    pub(crate) fn apply(&self, desired: &mut Value) {
        merge_patch(desired, self.patch());
    }

    /// The firing, if a rule made the edit.
    pub const fn firing(&self) -> Option<&Firing> {
        if let EditAuthor::Rule(firing) = &self.author { Some(firing) } else { None }
    }

    /// The turn, if a behaviour made the edit.
    pub const fn turn(&self) -> Option<&BehaviourTurn> {
        if let EditAuthor::Behaviour(turn) = &self.author { Some(turn) } else { None }
    }

    /// Has a rule or a behaviour made the edit, rather than a person or a program?
    pub const fn is_automatic(&self) -> bool {
        matches!(self.author, EditAuthor::Rule(_) | EditAuthor::Behaviour(_))
    }

    /// Checks that the edit is within the size limits and follows the document rules.
    pub fn check_shape(&self) -> Result<(), Overruling> {
        if self.changes.len() > EDIT_PROPERTIES_MAX || encode(self).len() > EDIT_BYTES_MAX {
            let detail = format!(
                "the edit is too large: the limits are {EDIT_PROPERTIES_MAX} properties, and {EDIT_BYTES_MAX} bytes including the old values"
            );
            return Err(Overruling::new("too-large", detail));
        }
        let mut ops = Vec::new();
        for PropertyEdit { path, to, .. } in &self.changes {
            let is_alone = self.changes.iter().filter(|other| path.covers(&other.path)).count() == 1;
            if path.is_root() || !is_alone || to.as_object().is_some() {
                return Err(Overruling::new(
                    "invalid",
                    "an edit must not set the same property twice, or set a property to an object",
                ));
            }
            let path = path.clone();
            ops.push(if *to == Value::Null { Op::Remove { path } } else { Op::Set { path, value: to.clone() } });
        }
        check_ops(&ops, SectionKind::Desired).map_err(|violation| Overruling::new("invalid", violation))
    }

    /// Checks that all properties are editable, and keep their types. A rule may change a type, and the firing that
    /// ends a rule always passes, so that the rule can release its properties.
    pub(crate) fn check_policy(&self, policy: &EditPolicy) -> Result<(), Overruling> {
        if self.firing().is_some_and(|firing| !firing.is_active) {
            return Ok(());
        }
        for PropertyEdit { path, from, to } in &self.changes {
            if !policy.is_editable(path) {
                return Err(Overruling::new("not-editable", format_args!("{path} is not editable in this site")));
            }
            let changes_type = *from != Value::Null && *to != Value::Null && discriminant(from) != discriminant(to);
            if changes_type && self.firing().is_none() {
                return Err(Overruling::new("wrong-type", format_args!("an edit cannot change the type of {path}")));
            }
        }
        Ok(())
    }

    /// Adds the properties that are not editable to the guards, if the policy guards them all and as far as they fit.
    /// The box then shows the edit on no other product while it awaits the verdict.
    pub(crate) fn guard_others(&mut self, policy: &EditPolicy, desired: &Value) {
        // Keep two bytes for the longer header of the array.
        let mut room = EDIT_BYTES_MAX.saturating_sub(encode(self).len() + 2);
        for op in ops_of_patch(desired.clone()).into_iter().filter(|_| policy.guards_all()) {
            let Op::Set { path, value } = op else { continue };
            let bytes = encode(&(&path, &value)).len();
            if bytes <= room
                && !policy.is_editable(&path)
                && value.as_object().is_none()
                && names_in_value(&value).is_empty()
            {
                room -= bytes;
                self.guards.push((path, value));
            }
        }
    }

    /// Returns true if a guard's value in `desired` differs from the value that the box recorded in the edit. A guard
    /// that the box did not know counts as changed.
    pub(crate) fn is_guard_changed(&self, guard: &Path, desired: &Value) -> bool {
        let had = self.guards.iter().find(|(path, _)| path == guard);
        had.is_none_or(|(_, had)| lookup(desired, guard).unwrap_or(&Value::Null) != had)
    }

    /// The conflict rule: finds a changed property whose current value equals neither the edit's `from` nor its `to`.
    pub(crate) fn conflict(&self, desired: &Value) -> Option<&PropertyEdit> {
        self.changes.iter().find(|change| match lookup(desired, &change.path) {
            Some(now) => *now != change.from && *now != change.to,
            // An ancestor is not an object. This is a conflict, except for a rule, which overwrites the ancestor as it
            // does in the cluster.
            None => self.firing().is_none(),
        })
    }
}
