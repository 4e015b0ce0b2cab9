//! Expands `{site.tags.NAME}` placeholders in the strings of a template's values.

use twin_core::ids::SiteId;
use twin_core::json::to_compact;
use twin_core::value::{Members, Value};

use super::Definitions;

/// The beginning of a placeholder for a site's tag.
pub const SITE_TAG_PREFIX: &str = "{site.tags.";

pub(super) fn are_in(value: &Value) -> bool {
    to_compact(value).contains(SITE_TAG_PREFIX)
}

impl Definitions {
    /// Replaces the placeholders with the site's tags. Returns the name of a tag that the site lacks, if any.
    pub(super) fn insert_site_tags<'a>(
        &self,
        site: &SiteId,
        values: impl Iterator<Item = &'a mut Value>,
    ) -> Option<String> {
        let tags = self.sites.as_ref().map_or_default(|lookup| lookup.0(site.as_str()).tags);
        let mut missing = None;
        values.for_each(|value| expand(value, &tags, &mut missing));
        missing
    }
}

fn expand(value: &mut Value, tags: &Members, missing: &mut Option<String>) {
    match value {
        Value::Object(members) => members.values_mut().for_each(|member| expand(member, tags, missing)),
        Value::Array(items) => items.iter_mut().for_each(|item| expand(item, tags, missing)),
        Value::String(text) if text.contains(SITE_TAG_PREFIX) => {
            let mut parts = text.split(SITE_TAG_PREFIX);
            let mut expanded = parts.next().unwrap_or_default().to_owned();
            for part in parts {
                match part.split_once('}').and_then(|(name, rest)| Some((tags.get(name)?, rest))) {
                    Some((Value::String(tag), rest)) => expanded.extend([&**tag, rest]),
                    Some((tag, rest)) => expanded.extend([&*to_compact(tag), rest]),
                    None => {
                        *missing = part.split('}').next().map(str::to_owned);
                        expanded.extend([SITE_TAG_PREFIX, part]);
                    }
                }
            }
            *text = expanded.into();
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_inserted_once_and_a_missing_one_is_named() {
        let tags = Members::from([("host".into(), "{site.tags.port}".into()), ("port".into(), 502_i64.into())]);
        let mut value = Value::from("{site}/{site.tags.host}:{site.tags.port}/{site.tags.unit}");
        let mut missing = None;
        expand(&mut value, &tags, &mut missing);
        assert_eq!(value.as_str(), Some("{site}/{site.tags.port}:502/{site.tags.unit}"));
        assert_eq!(missing.as_deref(), Some("unit"));
    }
}
