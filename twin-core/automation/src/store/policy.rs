//! The policy on which properties a site's boxes may edit.

use twin_core::path::Path;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_core::rules::check_path;
use twin_core::section::SectionKind;
use twin_core::value::Value;

use crate::body::{Body, beyond};
use crate::limits::{OFFLINE_FOR_MS, POLICY_PATHS_MAX, POLICY_POINTER_BYTES_MAX};

record! {
    /// A site's settings for edits.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct EditPolicy {
        /// The desired properties that the store may edit, including their descendants.
        pub editable: Vec<Path>,
        /// The desired properties that identify what a device represents, such as `sku`. A person's edit is overruled
        /// if any guard has changed since the edit was made. See also [`Self::guards_all`].
        pub guards: Vec<Path>,
        /// How long a box honours handhelds' tokens without contact to the cell, counted in the box's running time.
        pub offline_for_ms: u64,
    }
}

impl Default for EditPolicy {
    fn default() -> Self {
        Self { editable: Vec::new(), guards: vec![Path::from_keys(["sku"])], offline_for_ms: *OFFLINE_FOR_MS.end() }
    }
}

impl EditPolicy {
    /// With the default guards, every property that is not editable guards a person's edit, since any of them may name
    /// the product.
    pub(crate) fn guards_all(&self) -> bool {
        self.guards == Self::default().guards
    }

    /// May the store edit this property?
    pub fn is_editable(&self, path: &Path) -> bool {
        self.editable.iter().any(|editable| editable.covers(path))
    }
}

/// A partial update of an [`EditPolicy`].
#[derive(Clone, Debug)]
pub struct PolicyChange {
    editable: Option<Vec<Path>>,
    guards: Option<Vec<Path>>,
    offline_for_ms: Option<u64>,
}

impl PolicyChange {
    /// Parses the body `{"editable", "guards", "offlineFor"}`.
    pub fn parse(body: &Value) -> Result<Self, Refusal> {
        let body = Body::new(body, Path::root(), "an edit policy", &["editable", "guards", "offlineFor"])?;
        Ok(Self {
            editable: paths(&body, "editable")?,
            guards: paths(&body, "guards")?,
            offline_for_ms: body.duration_ms("offlineFor", OFFLINE_FOR_MS)?,
        })
    }

    /// Returns `policy` with this update applied.
    pub fn apply(self, policy: EditPolicy) -> EditPolicy {
        EditPolicy {
            editable: self.editable.unwrap_or(policy.editable),
            guards: self.guards.unwrap_or(policy.guards),
            offline_for_ms: self.offline_for_ms.unwrap_or(policy.offline_for_ms),
        }
    }
}

fn paths(body: &Body<'_>, member: &str) -> Result<Option<Vec<Path>>, Refusal> {
    let Some(pointers) = body.texts(member)? else { return Ok(None) };
    if pointers.len() > POLICY_PATHS_MAX {
        let message = format!("{member} can list at most {POLICY_PATHS_MAX} properties");
        return Err(beyond(format!("/{member}"), POLICY_PATHS_MAX, message));
    }
    let parse = |pointer: &str| {
        let is_valid = |path: &Path| {
            pointer.len() <= POLICY_POINTER_BYTES_MAX
                && !path.is_root()
                && path.keys().iter().all(|key| !key.is_empty())
                && check_path(path, SectionKind::Desired).is_ok()
        };
        Path::from_pointer(pointer).ok().filter(is_valid).ok_or_else(|| {
            let message = format!(
                "{member} takes JSON pointers of up to {POLICY_POINTER_BYTES_MAX} bytes to desired properties, such as \"/price\""
            );
            body.invalid(member, message)
        })
    };
    pointers.into_iter().map(parse).collect::<Result<_, _>>().map(Some)
}
