//! The patterns by which templates select twin ids.

use crate::ids::{SiteId, TwinId};

const SITE: &str = "{site}";

/// A twin id in which one `*` may stand for any text, and one `{site}` for the twin's own site.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IdPattern(Box<str>);

impl IdPattern {
    /// Parses a pattern. The error says what is wrong.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.matches('*').count() > 1 || text.matches(SITE).count() > 1 {
            return Err("a pattern can have one * and one {site}".to_owned());
        }
        if text.contains("*{site}") || text.contains("{site}*") {
            return Err(
                "put a separator such as - between {site} and *, or store-1 would match the ids of store-12".to_owned()
            );
        }
        TwinId::new(&text.replace(SITE, "s")).map_err(|error| format!("the pattern can match no id: {error}"))?;
        Ok(Self(text.into()))
    }

    /// The pattern as it was written.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Does the pattern have `{site}`?
    pub fn has_site(&self) -> bool {
        self.0.contains(SITE)
    }

    /// Does the pattern select the twins of boxes, whose ids have the form `NAME@SITE`?
    pub fn is_for_boxes(&self) -> bool {
        self.0.ends_with("@{site}")
    }

    /// Substitutes `site`, and returns the text before and after the `*`. Without a `*`, returns the whole id and
    /// `None`.
    pub fn in_site(&self, site: &str) -> (String, Option<String>) {
        match self.0.split_once('*') {
            Some((before, after)) => (before.replace(SITE, site), Some(after.replace(SITE, site))),
            None => (self.0.replace(SITE, site), None),
        }
    }

    /// Returns true if the pattern matches `id`, with `site` substituted for `{site}`.
    pub fn matches(&self, id: &str, site: &str) -> bool {
        let (before, after) = self.0.split_once('*').map_or((&*self.0, None), |(before, after)| (before, Some(after)));
        let Some(rest) = parts(before, site).into_iter().try_fold(id, str::strip_prefix) else { return false };

        after.map_or(rest.is_empty(), |after| {
            parts(after, site).into_iter().try_rfold(rest, str::strip_suffix).is_some()
        })
    }

    /// Returns the rivals of `site`: the other sites for which `id` also matches the pattern, and whose ids are at
    /// least as long as `site`. For example, `store-1-2` is a rival of `store-1` for the twin `store-1-2-fridge`.
    pub fn rival_sites(&self, id: &TwinId, site: &SiteId) -> Vec<SiteId> {
        let is_rival = |other: &SiteId| other != site && other.as_str().len() >= site.as_str().len();
        self.sites_of(id).into_iter().filter(is_rival).collect()
    }

    /// Returns the site ids that make the pattern match `id` when substituted for `{site}`, whether or not those sites
    /// exist. Empty if the pattern has no `{site}`.
    pub fn sites_of(&self, id: &TwinId) -> Vec<SiteId> {
        let Some((before, after)) = self.0.split_once(SITE) else { return Vec::new() };
        let id = id.as_str();
        // The `*` is on at most one side of `{site}`, so the other side has a fixed length, which anchors one end of
        // the site's id.
        let candidate = |length: usize| {
            let start = if before.contains('*') { id.len().checked_sub(after.len() + length)? } else { before.len() };
            id.get(start..start + length)
        };
        let sites = (1..=id.len()).filter_map(candidate).filter(|site| self.matches(id, site));
        sites.filter_map(|site| site.parse().ok()).collect()
    }

    /// A query condition that holds for the matching ids of one site.
    pub fn condition_in(&self, site: &SiteId) -> String {
        match self.in_site(site.as_str()) {
            (whole, None) => format!("deviceId = {}", quoted(&whole)),
            (before, Some(after)) => {
                format!("STARTSWITH(deviceId, {}) AND ENDSWITH(deviceId, {})", quoted(&before), quoted(&after))
            }
        }
    }

    /// A query condition that holds for the matching ids of all sites. It may also hold for ids that do not match.
    pub fn wide_condition(&self) -> String {
        let literals = self.0.split('*').flat_map(|part| part.split(SITE));
        format!("CONTAINS(deviceId, {})", quoted(literals.max_by_key(|literal| literal.len()).unwrap_or_default()))
    }
}

/// Splits `text` at `{site}` into three parts: the text before it, `site`, and the text after it. If `text` has no
/// `{site}`, the last two parts are empty.
fn parts<'a>(text: &'a str, site: &'a str) -> [&'a str; 3] {
    text.split_once(SITE).map_or([text, "", ""], |(before, after)| [before, site, after])
}

/// Returns true if a template with this id pattern (or without a pattern) can select the twin. Never true for the
/// placeholder of a moving device. A box's twin is selected only by a pattern for boxes, since its `desired` holds the
/// agent's configuration.
pub fn selects(pattern: Option<&IdPattern>, id: &TwinId, site: &SiteId) -> bool {
    !id.is_move_placeholder()
        && id.is_of_box_in(site) == pattern.is_some_and(IdPattern::is_for_boxes)
        && pattern.is_none_or(|pattern| pattern.matches(id.as_str(), site.as_str()))
}

/// Quotes a query string literal. Only quotes need escaping, since an id cannot contain a backslash.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "\\'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(text: &str) -> IdPattern {
        IdPattern::parse(text).unwrap()
    }

    #[test]
    fn a_pattern_matches_ids_of_the_twins_own_site() {
        for (text, id, is_selected) in [
            ("{site}-fridge-*", "store-1-fridge-3", true),
            ("{site}-fridge-*", "store-12-fridge-3", false),
            ("{site}-fridge", "store-1-fridge-3", false),
            ("ab*ba", "aba", false),
            ("*@{site}", "bs-1@store-1", true),
            ("*", "bs-1@store-1", false),
        ] {
            let found = selects(Some(&pattern(text)), &id.parse().unwrap(), &"store-1".parse().unwrap());
            assert_eq!(found, is_selected, "{text} {id}");
        }
    }

    #[test]
    fn an_ambiguous_or_impossible_pattern_is_refused() {
        for text in ["{site}*", "*{site}", "*-*", "{site}-{site}", "{store}-*", "a b", ""] {
            assert!(IdPattern::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn if_an_id_matches_two_sites_only_the_longer_site_id_is_a_rival() {
        let rivals = |text, id: &str, site: &str| {
            let rivals = pattern(text).rival_sites(&id.parse().unwrap(), &site.parse().unwrap());
            rivals.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(rivals("{site}-*", "store-1-2-fridge", "store-1"), ["store-1-2"]);
        assert_eq!(rivals("{site}-*", "store-1-2-fridge", "store-1-2"), [""; 0]);
        assert_eq!(rivals("*.{site}", "door.a.b", "b"), ["a.b"]);
    }
}
