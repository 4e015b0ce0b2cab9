//! Templates with `create`, which let the first call or message to an id create the twin.

use std::cmp::Reverse;

use twin_core::ids::{SiteId, TwinId};
use twin_core::value::Members;

use super::{Admission, Definitions, draft};
use crate::behaviour::BehaviourCause;

impl Definitions {
    /// The sites, existing or not, in which a twin id matches a template with `create`. The longest site id comes
    /// first, since the twin belongs to the existing site with the longest matching id.
    pub fn sites_to_create_in(&self, id: &TwinId) -> Vec<SiteId> {
        let patterns = self.templates.iter().filter(|template| template.creates).flat_map(|template| &template.pattern);
        let mut sites: Vec<SiteId> = patterns.flat_map(|pattern| pattern.sites_of(id)).collect();
        sites.sort_by_key(|site| Reverse(site.as_str().len()));
        sites
    }

    /// The terms on which a call or message creates its twin. Returns `None` if no template allows that, or if the new
    /// twin's behaviour would not accept the cause from its sender.
    pub fn creation(&self, id: &TwinId, site: &SiteId, cause: &BehaviourCause) -> Option<Admission> {
        let admission = self.admission_by(id, site, |template| template.creates)?;
        let twin = draft(id, site, &self.initial_values(id, site, &Members::new()).tags);
        let behaviour = &self.behaviours[self.behaviour_of(&twin)?];
        let is_taken = match cause {
            BehaviourCause::Call(call) => behaviour.check_call(call).is_ok(),
            BehaviourCause::Message(_) => behaviour.takes(cause, site),
            _ => false,
        };
        is_taken.then_some(admission)
    }
}
