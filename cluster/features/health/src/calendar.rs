//! Adds the states planned, closed and archived to a site's verdict, so that such a site never looks healthy. No I/O.

use twin_automation_engine::SiteZone;
use twin_core::numbers::WallTime;
use twin_core::site::SiteProfile;

use crate::verdict::{Problem, ProblemKind};

/// Adds the site's calendar states to `problems`. They are appended, except that a closure which silences all alarms is
/// inserted first, since the site then needs no attention.
pub(crate) fn add_states(problems: &mut Vec<Problem>, profile: &SiteProfile, now: WallTime) {
    if profile.calendar.settings.contains_key("archived") {
        let remedy = "Its report stays until the readings expire.";
        problems.push(Problem::new(ProblemKind::Archived, 1, "The store is archived.".to_owned(), remedy));
    }

    for closure in profile.calendar.closures.iter().filter(|closure| closure.time.contains(&now)) {
        let (kind, state) = if closure.is_planned {
            (ProblemKind::Planned, "being installed")
        } else {
            (ProblemKind::Closed, "closed")
        };
        let effect = match &closure.off {
            None => "All devices are still watched.".to_owned(),
            Some(_) if closure.silences_all() => "Its alarms notify nobody.".to_owned(),
            Some(off) => format!("Alarms of devices with {off} notify nobody."),
        };

        let message =
            format!("The store is {state} until {}. {effect}", SiteZone::of(profile).for_people(closure.time.end));
        let problem = Problem::new(kind, 1, message, "Silenced alarms that are still open then are notified.");
        problems.insert(
            if closure.silences_all() { 0 } else { problems.len() },
            Problem { since: Some(closure.time.start), ..problem },
        );
    }
}
