//! The local times at which a rule may start, or a policy's step applies.

use twin_core::refusal::Refusal;
use twin_core::value::Value;

use crate::body::{Body, beyond};
use crate::limits::PERIODS_MAX;

const DAY_S: i64 = 86_400;
const WEEK_S: i64 = 7 * DAY_S;
const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];

/// The parsed `during` member. Times are local wall-clock times, so an hour that daylight saving time skips or repeats
/// is skipped or repeated here.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// Each period's start in seconds since Monday 00:00, and its length.
    periods: Vec<(i64, i64)>,
}

impl Schedule {
    /// Parses the member `during`: a period, or an array of periods.
    pub fn parse(rule: &Body<'_>) -> Result<Option<Self>, Refusal> {
        let at = rule.path("during");
        let given: Vec<_> = match rule.get("during") {
            None => return Ok(None),
            Some(Value::Array(items)) => {
                items.iter().zip(0..).map(|(item, index)| (item, at.child(&index.to_string()))).collect()
            }
            Some(one) => vec![(one, at)],
        };

        if given.is_empty() || given.len() > PERIODS_MAX {
            return Err(beyond(
                rule.path("during").to_string(),
                PERIODS_MAX,
                format!("during must have 1 to {PERIODS_MAX} periods"),
            ));
        }

        let mut periods = Vec::new();
        for (value, at) in given {
            let body = Body::new(value, at, "a period", &["days", "from", "to"])?;
            let time = |member| {
                body.read(member, "a local time from \"00:00\" to \"24:00\"", |value| seconds(value.as_str()?))
            };
            let from_s = time("from")?.unwrap_or(0);
            let to_s = time("to")?.unwrap_or(DAY_S);

            if from_s == to_s || from_s == DAY_S {
                return Err(
                    body.invalid("from", "from must differ from `to`, and be before 24:00; omit both for whole days")
                );
            }
            let length_s = if from_s < to_s { to_s - from_s } else { to_s + DAY_S - from_s };

            let days = body.texts("days")?.unwrap_or_else(|| DAYS.to_vec());
            if days.is_empty() || days.len() > DAYS.len() || !days.iter().all(|day| DAYS.contains(day)) {
                return Err(body.invalid("days", format!("days must list some of {}", DAYS.join(", "))));
            }

            let chosen = DAYS.iter().zip(0..).filter(|(day, _)| days.contains(day));
            periods.extend(chosen.map(|(_, index)| (index * DAY_S + from_s, length_s)));
        }

        Ok(Some(Self { periods }))
    }

    /// Returns true if a local time, in seconds since 1970, is within one of the periods.
    pub fn contains(&self, local_s: i64) -> bool {
        self.periods.iter().any(|(start_s, length_s)| since(*start_s, local_s) < *length_s)
    }

    /// The seconds until the next period starts or ends.
    pub(crate) fn until_boundary_s(&self, local_s: i64) -> i64 {
        let boundaries = self.periods.iter().flat_map(|(start_s, length_s)| [*start_s, start_s + length_s]);
        boundaries.map(|boundary_s| WEEK_S - since(boundary_s, local_s)).min().unwrap_or(WEEK_S)
    }
}

/// The seconds from the last occurrence of `week_s` (seconds since Monday 00:00) to `local_s`. The offset of three days
/// is needed because 1970 began on a Thursday.
const fn since(week_s: i64, local_s: i64) -> i64 {
    (local_s + 3 * DAY_S - week_s).rem_euclid(WEEK_S)
}

fn seconds(time: &str) -> Option<i64> {
    let number =
        |digits: &str| digits.parse::<i64>().ok().filter(|_| digits.len() == 2 && !digits.starts_with(['+', '-']));
    let (hours, minutes) = time.split_once(':')?;
    let minutes = number(minutes).filter(|minutes| *minutes < 60)?;
    Some((number(hours)? * 60 + minutes) * 60).filter(|seconds| *seconds <= DAY_S)
}
