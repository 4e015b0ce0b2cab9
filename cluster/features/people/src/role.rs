//! Parses a role, and finds the sites of each of its members.

use std::collections::{BTreeSet, HashMap};

use twin_automation::{Body, SiteCondition, beyond};
use twin_cluster::tokens::TokenScope;
use twin_core::ids::{DefinitionName, SiteId};
use twin_core::json::to_compact;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::site::{SiteProfile, SiteReach};
use twin_core::value::Value;
use twin_sinks::mail_address;

use crate::limits::{PATTERNS_MAX, TEXT_BYTES_MAX};
use crate::person::Identity;

/// The claim name under which roles match the verified e-mail address.
const ADDRESS: &str = "email";

/// A role, applied to the current sites.
#[derive(Debug)]
pub(crate) struct Role {
    pub(crate) name: DefinitionName,
    pub(crate) scope: TokenScope,
    /// The sites that the role's `sites` setting selects.
    group: SiteReach,
    /// The sites to which each claim value grants access, by claim and value.
    members: HashMap<String, HashMap<String, SiteReach>>,
    /// The patterns that expand to no member for any site.
    idle_patterns: Vec<String>,
}

/// A part of a member pattern: literal text, or a placeholder for the site's id or a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part<'a> {
    Text(&'a str),
    Site,
    Tag(&'a str),
}

impl Role {
    pub(crate) fn parse(name: &DefinitionName, body: &Value, sites: &[(SiteId, SiteProfile)]) -> Result<Self, Refusal> {
        let body = Body::new(body, Path::root(), "a role", &["scope", "sites", "members", "claims"])?;
        let scope = body.read("scope", "read, steer or operate", |scope| {
            TokenScope::from_text(scope.as_str()?).filter(|scope| *scope >= TokenScope::Read)
        })?;
        let scope = scope.ok_or_else(|| body.missing("scope"))?;

        let members = members(&body)?;
        let patterns = members.iter().filter(|(.., parts)| is_pattern(parts)).count();
        if patterns > PATTERNS_MAX {
            return Err(beyond("/members", PATTERNS_MAX, format!("a role can have at most {PATTERNS_MAX} patterns")));
        }

        let group = match body.text("sites")? {
            None if patterns == members.len() && patterns > 0 => SiteReach::All,
            None => {
                return Err(body.invalid(
                    "sites",
                    "sites is required: \"all\", or a condition such as site.tags.region = 'north'",
                ));
            }
            Some("all") => SiteReach::All,
            Some(condition) => group(&SiteCondition::parse(condition)?, sites),
        };
        if scope == TokenScope::Operate && (group != SiteReach::All || patterns > 0) {
            return Err(body
                .invalid("scope", "scope operate cannot be limited to sites: use \"sites\": \"all\", and no pattern"));
        }

        let mut role = Self { name: name.clone(), scope, group, members: HashMap::new(), idle_patterns: Vec::new() };
        for (claim, text, parts) in members {
            role.add(claim, text, &parts, sites);
        }
        Ok(role)
    }

    fn add(&mut self, claim: &str, text: &str, parts: &[Part<'_>], sites: &[(SiteId, SiteProfile)]) {
        let normalised = |value: String| if claim == ADDRESS { mail_address(&value) } else { Some(value) };
        let mut found: HashMap<String, SiteReach> = HashMap::new();
        if is_pattern(parts) {
            let mut sites_of: HashMap<String, BTreeSet<SiteId>> = HashMap::new();
            for (site, profile) in sites.iter().filter(|(site, _)| self.group.contains(site)) {
                if let Some(value) = expand(parts, site, profile).and_then(normalised) {
                    sites_of.entry(value).or_default().insert(site.clone());
                }
            }
            self.idle_patterns.extend(sites_of.is_empty().then(|| text.to_owned()));
            found.extend(sites_of.into_iter().map(|(value, sites)| (value, sites.into_iter().collect())));
        } else if !self.group.is_empty() {
            found.extend(normalised(text.to_owned()).map(|value| (value, self.group.clone())));
        }
        let known = self.members.entry(claim.to_owned()).or_default();
        for (value, reach) in found {
            known.entry(value).and_modify(|known| *known = SiteReach::union(&[known, &reach])).or_insert(reach);
        }
    }

    /// Returns the sites granted by each of a person's memberships in this role.
    pub(crate) fn reach_of<'a>(&'a self, person: &'a Identity) -> impl Iterator<Item = &'a SiteReach> {
        self.members.iter().flat_map(|(claim, known)| {
            let values = if claim == ADDRESS {
                person.address.as_slice()
            } else {
                person.claims.get(claim).map_or(&[][..], Vec::as_slice)
            };
            values.iter().filter_map(|value| known.get(value))
        })
    }

    /// The listed addresses, each with its sites.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = (&String, &SiteReach)> {
        self.members.get(ADDRESS).into_iter().flatten()
    }

    /// The claims that the role reads, apart from the address.
    pub(crate) fn claims(&self) -> impl Iterator<Item = &str> {
        self.members.keys().map(String::as_str).filter(|claim| *claim != ADDRESS)
    }

    /// Returns warnings about likely mistakes in the role.
    pub(crate) fn warnings(&self) -> Vec<String> {
        if self.group.is_empty() {
            return vec!["`sites` matches no site, so the role gives no rights".to_owned()];
        }
        let idle = self
            .idle_patterns
            .iter()
            .map(|pattern| format!("the pattern {pattern} matches no site: check the sites' tags"));
        idle.chain(self.members.is_empty().then(|| "the role has no members".to_owned())).collect()
    }
}

/// Converts numbers and booleans in a role's `claims` to strings, the form in which they are matched.
pub(crate) fn write_claims_as_text(body: &mut Value) {
    let Value::Object(members) = body else { return };
    let Some(Value::Object(claims)) = members.get_mut("claims") else { return };
    for values in claims.values_mut() {
        let Value::Array(values) = values else { continue };
        for value in values.iter_mut().filter(|value| matches!(value, Value::Number(_) | Value::Bool(_))) {
            *value = to_compact(value).as_str().into();
        }
    }
}

/// The sites for which a condition holds.
pub(crate) fn group(condition: &SiteCondition, sites: &[(SiteId, SiteProfile)]) -> SiteReach {
    sites.iter().filter(|(site, profile)| condition.holds(site, profile)).map(|(site, _)| site.clone()).collect()
}

/// A member entry of a role: its claim name, its pattern text, and the pattern's parsed parts.
type Member<'a> = (&'a str, &'a str, Vec<Part<'a>>);

fn members<'a>(body: &Body<'a>) -> Result<Vec<Member<'a>>, Refusal> {
    let mut lists = vec![("members", ADDRESS, body.texts("members")?.unwrap_or_default())];
    for (claim, values) in body.read("claims", "an object", Value::as_object)?.into_iter().flatten() {
        let texts = if let Value::Array(values) = values { values.iter().map(Value::as_str).collect() } else { None };
        let texts = texts.ok_or_else(|| {
            body.invalid("claims", "claims must list the values of each claim, as in {\"groups\": [\"store-{site}\"]}")
        })?;
        if &**claim == ADDRESS {
            return Err(
                body.invalid("claims", "list addresses in `members`, where they count only if they are verified")
            );
        }
        lists.push(("claims", claim, texts));
    }

    let mut members = Vec::new();
    for (member, claim, texts) in lists {
        for text in texts {
            let parts = parts(text).filter(|parts| !parts.is_empty() && text.len() <= TEXT_BYTES_MAX);
            let parts = parts.ok_or_else(|| {
                body.invalid(member, format!("a member has 1 to {TEXT_BYTES_MAX} bytes, and its placeholders are {{site}} and {{site.tags.NAME}}"))
            })?;
            let can_be_address = |part: &Part<'_>| {
                matches!(part, Part::Tag(_)) || matches!(part, Part::Text(text) if text.contains('@'))
            };
            let is_address =
                if is_pattern(&parts) { parts.iter().any(can_be_address) } else { mail_address(text).is_some() };
            if claim == ADDRESS && (!is_address || text.contains('*')) {
                return Err(body.invalid(
                    member,
                    format!("{text:?} is not an e-mail address; put a provider's groups into `claims`"),
                ));
            }
            members.push((claim, text, parts));
        }
    }

    Ok(members)
}

fn parts(mut text: &str) -> Option<Vec<Part<'_>>> {
    let mut parts = Vec::new();
    while let Some((before, after)) = text.split_once('{') {
        let (placeholder, after) = after.split_once('}')?;
        parts.extend((!before.is_empty()).then_some(Part::Text(before)));
        parts.push(if placeholder == "site" { Part::Site } else { Part::Tag(placeholder.strip_prefix("site.tags.")?) });
        text = after;
    }
    parts.extend((!text.is_empty()).then_some(Part::Text(text)));
    Some(parts)
}

fn is_pattern(parts: &[Part<'_>]) -> bool {
    parts.iter().any(|part| !matches!(part, Part::Text(_)))
}

/// Expands a member pattern for a site. Returns `None` if a tag that the pattern uses is missing or empty in that site.
fn expand(parts: &[Part<'_>], site: &SiteId, profile: &SiteProfile) -> Option<String> {
    let text = |part: &Part<'_>| match *part {
        Part::Text(text) => Some(text.to_owned()),
        Part::Site => Some(site.to_string()),
        Part::Tag(name) => {
            let value = profile.tags.get(name)?;
            Some(value.as_str().map_or_else(|| to_compact(value), str::to_owned)).filter(|text| !text.is_empty())
        }
    };
    parts.iter().map(text).collect()
}

#[cfg(test)]
mod tests {
    use twin_testkit::generated::assert_folder_keys;

    use super::Role;
    use crate::SignIn;

    #[test]
    fn the_manual_has_the_keys_of_roles_and_sign_in() {
        let unknown = twin_core::json::parse(br#"{"x": 1}"#, "the definition").unwrap();
        let role = Role::parse(&"a".parse().unwrap(), &unknown, &[]).map(drop).unwrap_err();
        assert_folder_keys("Role", &[("", &role.to_string())]);

        let sign_in = SignIn::parse(&unknown, None).map(drop).unwrap_err();
        assert_folder_keys("Sign-in", &[("", &sign_in.to_string())]);
    }
}
