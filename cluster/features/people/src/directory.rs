//! A snapshot of the roles, sites and people, and the rights that follow from them.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use twin_automation::{DefinitionKind, DefinitionSet, SiteCondition};
use twin_cluster::tokens::TokenScope;
use twin_core::ids::{DefinitionName, SiteId};
use twin_core::refusal::Refusal;
use twin_core::site::{SiteProfile, SiteReach};

use crate::limits::CACHED_GROUPS_MAX;
use crate::person::Identity;
use crate::role::{Role, group};
use crate::sessions::KnownPerson;
use crate::settings::SignIn;

/// The sites in which a caller has each scope. Roles are combined per site: `read` everywhere plus `steer` in one store
/// does not grant `steer` everywhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rights {
    /// The highest scope in any site.
    pub scope: TokenScope,
    read: SiteReach,
    /// The sites in which the caller has `scope`.
    highest: SiteReach,
}

impl Rights {
    /// Creates rights that grant `scope` in the sites of `reach`.
    pub fn new(scope: TokenScope, reach: SiteReach) -> Self {
        Self { scope, read: reach.clone(), highest: reach }
    }

    /// Returns the sites that the caller may access on a route that requires `needed`. Whether the caller has that
    /// scope at all is a separate check.
    pub const fn reach(&self, needed: TokenScope) -> &SiteReach {
        if matches!(needed, TokenScope::Edit | TokenScope::Read) { &self.read } else { &self.highest }
    }

    /// Returns true if these rights allow everything that `earlier` allowed on a route that requires `needed`.
    pub fn include(&self, earlier: &Self, needed: TokenScope) -> bool {
        let reach = self.reach(needed);
        let has_sites = |sites: Vec<SiteId>| sites.iter().all(|site| reach.contains(site));
        self.scope >= needed && (*reach == SiteReach::All || earlier.reach(needed).sites().is_some_and(has_sites))
    }
}

/// An immutable snapshot of the roles, sites and sign-in settings. Caches the values computed from them.
#[derive(Default)]
pub struct PeopleDirectory {
    /// The sign-in settings, if configured.
    pub sign_in: Option<SignIn>,
    pub(crate) roles: Vec<Role>,
    sites: Vec<(SiteId, SiteProfile)>,
    groups: Mutex<HashMap<String, SiteReach>>,
    /// A cache of the people who have made a request, each with the row from which they were decoded.
    pub(crate) known: Mutex<HashMap<String, (Bytes, Arc<KnownPerson>)>>,
}

impl PeopleDirectory {
    pub(crate) fn new(set: &DefinitionSet, sites: Vec<(SiteId, SiteProfile)>) -> Result<Self, Refusal> {
        let of_kind = |kind| set.all.iter().filter(move |definition| definition.kind == kind);
        let roles = of_kind(DefinitionKind::Role)
            .map(|role| Role::parse(&role.name, &role.body, &sites))
            .collect::<Result<_, _>>()?;
        let sign_in = of_kind(DefinitionKind::SignIn)
            .next()
            .map(|stored| SignIn::parse(&stored.body, stored.target.as_ref()))
            .transpose()?;
        Ok(Self { sign_in, roles, sites, ..Self::default() })
    }

    /// All sites in order, with their profiles.
    pub fn sites(&self) -> &[(SiteId, SiteProfile)] {
        &self.sites
    }

    /// Returns the sites that match a token's site condition.
    pub fn group(&self, condition: &str) -> Result<SiteReach, Refusal> {
        if let Some(reach) = self.groups.lock().get(condition) {
            return Ok(reach.clone());
        }
        let reach = group(&SiteCondition::parse(condition)?, &self.sites);
        let mut groups = self.groups.lock();
        if groups.len() >= CACHED_GROUPS_MAX {
            groups.clear();
        }
        groups.insert(condition.to_owned(), reach.clone());
        Ok(reach)
    }

    /// Returns true if a role with this name exists.
    pub fn has_role(&self, name: &DefinitionName) -> bool {
        self.roles.iter().any(|role| role.name == *name)
    }

    /// Returns whether any role selects its members by claims.
    pub(crate) fn reads_claims(&self) -> bool {
        self.roles.iter().any(|role| role.claims().next().is_some())
    }

    /// Returns warnings about likely mistakes in a role.
    pub fn warnings(&self, name: &DefinitionName) -> Vec<String> {
        self.roles.iter().filter(|role| role.name == *name).flat_map(Role::warnings).collect()
    }

    /// Returns a person's rights, or `None` if no role gives them access to any site.
    pub(crate) fn rights_of(&self, person: &Identity) -> Option<Rights> {
        let held: Vec<_> =
            self.roles.iter().flat_map(|role| role.reach_of(person).map(|reach| (role.scope, reach))).collect();
        let scope = held.iter().map(|(scope, _)| *scope).max()?;
        let reach = |least| {
            SiteReach::union(&held.iter().filter(|(own, _)| *own >= least).map(|(_, reach)| *reach).collect::<Vec<_>>())
        };
        Some(Rights { scope, read: reach(TokenScope::Read), highest: reach(scope) })
    }

    /// Returns true if the person's sign-in method is still configured. This matters because another provider's groups
    /// may have the same names.
    pub(crate) fn accepts(&self, person: &Identity) -> bool {
        self.sign_in.as_ref().is_some_and(|settings| match &settings.provider {
            _ if person.issuer.is_empty() => settings.has_links,
            provider => provider.as_ref().is_some_and(|provider| {
                provider.issuer == person.issuer && (provider.trusts_addresses || person.needs_trust != Some(true))
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn value(json: &Value) -> twin_core::value::Value {
        twin_core::json::parse(json.to_string().as_bytes(), "a test").unwrap()
    }

    fn directory(roles: &[Value]) -> Result<PeopleDirectory, Refusal> {
        let site = |id: &str, tags| {
            (
                id.parse().unwrap(),
                SiteProfile { tags: value(&tags).as_object().unwrap().clone(), ..SiteProfile::default() },
            )
        };
        let sites = vec![
            site("1", json!({"region": "north", "manager": "Anna@chain.example"})),
            site("12", json!({"region": "north"})),
            site("2", json!({"region": "south", "manager": "anna@chain.example"})),
        ];
        let mut set = DefinitionSet::first();
        for (role, at) in roles.iter().zip(0..) {
            set.put(DefinitionKind::Role, format!("role-{at}").parse().unwrap(), value(role), None)?;
        }
        PeopleDirectory::new(&set, sites)
    }

    /// The sites that a person may read and steer.
    fn rights(roles: &[Value], address: Option<&str>, groups: &[&str]) -> Option<[String; 2]> {
        let claims = [("groups".to_owned(), groups.iter().map(ToString::to_string).collect())].into();
        let person = Identity { address: address.map(str::to_owned), claims, ..Identity::default() };
        let rights = directory(roles).unwrap().rights_of(&person)?;
        Some([TokenScope::Read, TokenScope::Steer].map(|scope| match rights.reach(scope).sites() {
            _ if rights.scope < scope => String::new(),
            None => "all".to_owned(),
            Some(sites) => sites.iter().map(SiteId::as_str).collect::<Vec<_>>().join(" "),
        }))
    }

    #[test]
    fn roles_add_up_for_each_site() {
        let roles = [
            json!({"scope": "steer", "claims": {"groups": ["store-{site}"]}}),
            json!({"scope": "read", "sites": "all", "claims": {"groups": ["audit"]}}),
            json!({"scope": "read", "sites": "site.tags.region = 'north'", "members": ["Ben@chain.example"]}),
            json!({"scope": "steer", "members": ["{site.tags.manager}"]}),
            json!({"scope": "steer", "sites": "site.tags.region = 'west'", "members": ["west@chain.example"]}),
        ];
        let some = |read: &str, steer: &str| Some([read.to_owned(), steer.to_owned()]);
        assert_eq!(rights(&roles, None, &["store-1"]), some("1", "1"), "a pattern matches a whole id");
        assert_eq!(rights(&roles, None, &["store-12", "audit"]), some("all", "12"));
        assert_eq!(rights(&roles, Some("ben@chain.example"), &[]), some("1 12", ""));
        assert_eq!(rights(&roles, Some("ben@chain.example"), &["store-2"]), some("1 12 2", "2"));
        assert_eq!(rights(&roles, Some("anna@chain.example"), &[]), some("1 2", "1 2"));
        assert_eq!(rights(&roles, Some("west@chain.example"), &[]), None, "an empty group reaches nothing");
        assert_eq!(rights(&roles, None, &["store-", "store-{site}", "store-3", "ben@chain.example"]), None);
        assert_eq!(directory(&roles).unwrap().warnings(&"role-4".parse().unwrap()).len(), 1);
    }

    #[test]
    fn a_further_site_withdraws_no_right_but_a_lost_site_or_scope_does() {
        let steer =
            |sites: &[&str]| Rights::new(TokenScope::Steer, sites.iter().map(|site| site.parse().unwrap()).collect());
        let later = [steer(&["a", "b", "c"]), steer(&["a", "c"]), Rights::new(TokenScope::Read, SiteReach::All)];
        assert_eq!(later.map(|now| now.include(&steer(&["a", "b"]), TokenScope::Steer)), [true, false, false]);
    }

    #[test]
    fn an_ambiguous_or_unsafe_role_is_refused() {
        for (role, why) in [
            (json!({"scope": "read", "members": ["a@chain.example"]}), "sites is required"),
            (json!({"scope": "read", "sites": "", "members": []}), "sites:"),
            (json!({"scope": "read", "sites": "tags.region = 'north'"}), "site.tags"),
            (json!({"scope": "operate", "sites": "site = '1'"}), "cannot be limited"),
            (json!({"scope": "operate", "claims": {"groups": ["{site}"]}}), "cannot be limited"),
            (json!({"scope": "edit", "sites": "all"}), "read, steer or operate"),
            (json!({"scope": "read", "sites": "all", "members": ["managers"]}), "not an e-mail address"),
            (json!({"scope": "read", "sites": "all", "members": ["*@chain.example"]}), "not an e-mail address"),
            (json!({"scope": "read", "members": ["{store}@chain.example"]}), "placeholders"),
            (json!({"scope": "read", "sites": "all", "claims": {"email": ["a@chain.example"]}}), "verified"),
        ] {
            let refusal = directory(std::slice::from_ref(&role)).err().unwrap().to_string();
            assert!(refusal.contains(why), "{role}: {refusal}");
        }
    }
}
