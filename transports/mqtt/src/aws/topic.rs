//! The topics below `$aws/things/{thing}/`. A *subtopic* is the part after that prefix.

use twin_core::ids::TwinId;

use crate::limits::SHADOW_NAME_BYTES_MAX;

/// The kinds of shadow requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShadowRequestKind {
    Get,
    Update,
    Delete,
}

/// A request about a thing's job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobRequest<'a> {
    ListPending,
    StartNext,
    /// Reads the job with this id, or the pending job if the id is `$next`.
    Describe(&'a str),
    Update(&'a str),
}

/// A request that a client can publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ThingRequest<'a> {
    /// A request to the named shadow, or to the classic shadow if the name is `None`.
    Shadow(Option<&'a str>, ShadowRequestKind),
    Job(JobRequest<'a>),
}

/// A placeholder for any shadow name or job id in the subtopics below.
const ANY: &str = "*";
/// The topics of a shadow on which changes by other writers are published.
const SHADOW_CHANGES: [&str; 4] = ["update/accepted", "update/delta", "update/documents", "delete/accepted"];
/// The topics of a shadow that carry only responses.
const SHADOW_RESPONSES: [&str; 4] = ["get/accepted", "get/rejected", "update/rejected", "delete/rejected"];
pub(crate) const NOTIFY: &str = "jobs/notify";
pub(crate) const NOTIFY_NEXT: &str = "jobs/notify-next";
const JOB_REQUESTS: [&str; 4] = ["get", "start-next", "*/get", "*/update"];

/// Splits a topic or filter into its thing and its subtopic.
pub(crate) fn split(topic: &str) -> Option<(TwinId, &str)> {
    let (thing, subtopic) = topic.strip_prefix("$aws/things/")?.split_once('/')?;
    // A twin's id may contain `+` and `#`, but in a filter they are wildcards.
    let thing = Some(thing).filter(|thing| !thing.contains(['+', '#']))?;
    Some((TwinId::new(thing).ok()?, subtopic))
}

/// Parses the subtopic of a request. Returns `None` if clients may not publish to that subtopic.
pub(crate) fn request(subtopic: &str) -> Option<ThingRequest<'_>> {
    let shadow = |name, kind| {
        let kind = match kind {
            "get" => ShadowRequestKind::Get,
            "update" => ShadowRequestKind::Update,
            "delete" => ShadowRequestKind::Delete,
            _ => return None,
        };
        Some(ThingRequest::Shadow(name, kind))
    };
    let levels: Vec<&str> = subtopic.splitn(5, '/').collect();
    match levels[..] {
        ["shadow", kind] => shadow(None, kind),
        ["shadow", "name", name, kind] => shadow(Some(name), kind),
        ["jobs", "get"] => Some(ThingRequest::Job(JobRequest::ListPending)),
        ["jobs", "start-next"] => Some(ThingRequest::Job(JobRequest::StartNext)),
        ["jobs", id, "get"] => Some(ThingRequest::Job(JobRequest::Describe(id))),
        ["jobs", id, "update"] => Some(ThingRequest::Job(JobRequest::Update(id))),
        _ => None,
    }
}

/// Returns whether `name` is a valid shadow name. AWS's reserved shadows, such as `$package`, are not supported.
pub(crate) fn is_shadow_name(name: &str) -> bool {
    (1..=SHADOW_NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":_-".contains(&byte))
}

/// Builds the full topic from a thing and a subtopic.
pub(crate) fn of(thing: &TwinId, subtopic: &str) -> String {
    format!("$aws/things/{thing}/{subtopic}")
}

/// Builds the subtopic that ends in `suffix` for the named shadow, or for the classic shadow if `name` is `None`.
pub(crate) fn of_shadow(name: Option<&str>, suffix: &str) -> String {
    match name {
        Some(name) => format!("shadow/name/{name}/{suffix}"),
        None => format!("shadow/{suffix}"),
    }
}

fn matches_shadow(filter: &str, name: Option<&str>, suffixes: [&str; 4]) -> bool {
    suffixes.iter().any(|suffix| matches_levels(filter, &of_shadow(name, suffix), Some(ANY)))
}

/// Returns whether the filter matches a topic on which changes of this shadow are published.
pub(crate) fn follows_shadow(filter: &str, name: Option<&str>) -> bool {
    matches_shadow(filter, name, SHADOW_CHANGES)
}

/// Returns whether the filter matches a topic on which changes to any of the thing's shadows or to its job are
/// published.
pub(crate) fn follows_changes(filter: &str) -> bool {
    follows_shadow(filter, None)
        || follows_shadow(filter, Some(ANY))
        || matches(filter, NOTIFY)
        || matches(filter, NOTIFY_NEXT)
}

/// Returns whether the filter matches any subtopic on which the node publishes.
pub(crate) fn is_filter(filter: &str) -> bool {
    let matches_response = |request| {
        ["accepted", "rejected"].iter().any(|end| matches_levels(filter, &format!("jobs/{request}/{end}"), Some(ANY)))
    };
    follows_changes(filter)
        || [None, Some(ANY)].into_iter().any(|name| matches_shadow(filter, name, SHADOW_RESPONSES))
        || JOB_REQUESTS.into_iter().any(matches_response)
}

/// Returns whether an MQTT filter matches a topic. The special rule for topics that begin with `$` is left to the
/// caller.
pub(crate) fn matches(filter: &str, topic: &str) -> bool {
    matches_levels(filter, topic, None)
}

/// Matches like [`matches()`], except that a level of `topic` that equals `placeholder` matches any level of the
/// filter.
fn matches_levels(filter: &str, topic: &str, placeholder: Option<&str>) -> bool {
    let mut filter = filter.split('/');
    let mut topic = topic.split('/');
    loop {
        match (filter.next(), topic.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some(wanted), Some(level)) if wanted == "+" || wanted == level || Some(level) == placeholder => {}
            _ => return false,
        }
    }
}

/// Returns the reason why a topic or filter that begins with `$` is refused. The reason names the unsupported AWS
/// service, if the topic identifies it.
pub(crate) fn unsupported(topic: &str) -> &'static str {
    let levels: Vec<&str> = topic.splitn(5, '/').collect();
    match levels[..] {
        ["$aws", "things", _, "streams", ..] => {
            "AWS's MQTT file streams are not supported: name a URL in the job's document"
        }
        ["$aws", "things", _, "defender", ..] => "AWS IoT Device Defender is not supported",
        ["$aws", "things", _, "tunnels", ..] => "AWS's secure tunneling is not supported",
        ["$aws", "certificates" | "provisioning-templates", ..] => {
            "AWS's fleet provisioning is not supported: register the thing with `twinctl aws thing`"
        }
        ["$aws", "commands", ..] => "AWS's commands are not supported: use a job, or the method `publish`",
        ["$aws", "events", ..] => "AWS's event topics are not supported: use the REST API's events",
        ["$aws", "things", ..] => "not a topic of one thing's shadows or jobs",
        _ => "the topic belongs to an AWS service that is not supported",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_request_topics_parse_as_requests() {
        assert_eq!(request("shadow/update"), Some(ThingRequest::Shadow(None, ShadowRequestKind::Update)));
        assert_eq!(request("shadow/name/x/get"), Some(ThingRequest::Shadow(Some("x"), ShadowRequestKind::Get)));
        assert_eq!(request("jobs/$next/get"), Some(ThingRequest::Job(JobRequest::Describe("$next"))));
        assert_eq!(request("jobs/get/update"), Some(ThingRequest::Job(JobRequest::Update("get"))));
        for other in ["shadow/update/accepted", "shadow/name/x/update/delta", "jobs/notify", "jobs/j/update/accepted"] {
            assert_eq!(request(other), None, "{other}");
        }
        for other in
            ["$aws/things//shadow/get", "$aws/things/a b/shadow/get", "$aws/things/+/jobs/get", "$aws/things/#", "dt/a"]
        {
            assert_eq!(split(other), None, "{other}");
        }
    }

    #[test]
    fn filters_match_by_mqtt_rules() {
        for (filter, topic, is_matched) in [
            ("get/+", "get/accepted", true),
            ("get/+", "update/accepted", false),
            ("#", "update/delta", true),
            ("update/#", "update/delta", true),
            ("+/accepted", "delete/accepted", true),
            ("update/accepted", "update/accepted", true),
            ("update", "update/accepted", false),
            ("update/accepted/+", "update/accepted", false),
            ("cmd/reboot", "cmd/*", false),
        ] {
            assert_eq!(matches(filter, topic), is_matched, "{filter} {topic}");
        }
    }

    #[test]
    fn a_filter_is_granted_if_it_can_match_a_published_topic() {
        for filter in
            ["shadow/get/+", "shadow/name/x/get/+", "jobs/get/+", "jobs/$next/get/+", "jobs/+/update/accepted"]
        {
            assert!(is_filter(filter) && !follows_changes(filter), "{filter}");
        }
        for filter in ["#", "shadow/#", "shadow/name/+/update/delta", "jobs/notify-next", "jobs/#"] {
            assert!(is_filter(filter) && follows_changes(filter), "{filter}");
        }
        for filter in ["shadow/get", "shadow/name/x/get", "jobs/j/update", "streams/+/data/json"] {
            assert!(!is_filter(filter), "{filter}");
        }
        assert!(unsupported("$aws/things/t/streams/s/get/json").contains("file streams"));
    }
}
