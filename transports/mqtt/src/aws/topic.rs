//! `$aws/things/{thing}/shadow/...`

use twin_core::ids::TwinId;

/// The kinds of shadow requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShadowRequestKind {
    Get,
    Update,
    Delete,
}

impl ShadowRequestKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

/// The topics after `shadow/` that a client can subscribe to.
const HEARD: [&str; 8] = [
    "get/accepted",
    "get/rejected",
    "update/accepted",
    "update/rejected",
    "update/delta",
    "update/documents",
    "delete/accepted",
    "delete/rejected",
];

/// The thing, and what stands behind `shadow/`. Named shadows have `name/...` there, which nothing here knows.
pub(crate) fn split(topic: &str) -> Option<(TwinId, &str)> {
    let (thing, rest) = topic.strip_prefix("$aws/things/")?.split_once('/')?;
    // Both may stand in a twin's id, but in a filter they are wildcards.
    let thing = Some(thing).filter(|thing| !thing.contains(['+', '#']))?;
    Some((TwinId::new(thing).ok()?, rest.strip_prefix("shadow/")?))
}

/// Parses a topic into its thing and request; `None` if a client may not publish to it.
pub(crate) fn request(topic: &str) -> Option<(TwinId, ShadowRequestKind)> {
    let (thing, rest) = split(topic)?;
    let request = [ShadowRequestKind::Get, ShadowRequestKind::Update, ShadowRequestKind::Delete]
        .into_iter()
        .find(|request| request.name() == rest)?;
    Some((thing, request))
}

/// Builds the topic on which a client receives `heard` for this thing.
pub(crate) fn of(thing: &TwinId, heard: &str) -> String {
    format!("$aws/things/{thing}/shadow/{heard}")
}

/// Is there anything to hear for a filter, given by what stands behind `shadow/`?
pub(crate) fn is_filter(filter: &str) -> bool {
    HEARD.iter().any(|heard| covers(filter, heard))
}

/// Does a filter cover a topic? Both without wildcards at their beginnings.
pub(crate) fn covers(filter: &str, topic: &str) -> bool {
    let mut filter = filter.split('/');
    let mut topic = topic.split('/');
    loop {
        match (filter.next(), topic.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some("+"), Some(_)) => {}
            (Some(wanted), Some(level)) if wanted == level => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_told_from_all_else() {
        let lamp = TwinId::new("lamp-8").unwrap();
        assert_eq!(request("$aws/things/lamp-8/shadow/update"), Some((lamp, ShadowRequestKind::Update)));
        for other in [
            "$aws/things/lamp-8/shadow/update/accepted",
            "$aws/things/lamp-8/shadow/name/x/update",
            "$aws/things//shadow/get",
            "$aws/things/a b/shadow/get",
            "dt/lamp-8",
        ] {
            assert_eq!(request(other), None, "{other}");
        }
    }

    #[test]
    fn filters_cover_what_mqtt_says_that_they_do() {
        for (filter, topic, is_covered) in [
            ("get/+", "get/accepted", true),
            ("get/+", "update/accepted", false),
            ("#", "update/delta", true),
            ("update/#", "update/delta", true),
            ("+/accepted", "delete/accepted", true),
            ("update/accepted", "update/accepted", true),
            ("update", "update/accepted", false),
            ("update/accepted/+", "update/accepted", false),
        ] {
            assert_eq!(covers(filter, topic), is_covered, "{filter} {topic}");
        }
        assert!(split("$aws/things/+/shadow/get/accepted").is_none() && split("$aws/things/#").is_none());
        assert!(is_filter("get/+") && is_filter("#") && !is_filter("get") && !is_filter("name/x/get/accepted"));
    }
}
