//! Passes reported values to series and sinks, dated by the time of measurement.
//!
//! A series stores a completed step at the next report, not on a timer, so a silent twin costs nothing. Only the series
//! stored in blocks ("kept series") of polled devices have a timer. They store the value again in each step, because it
//! cannot be determined afterwards whether a gateway was still polling the device at that time.

use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::section::SectionKind;
use twin_core::time_text::{epoch_time, parse_zoned_time};
use twin_core::view::Scalar;

use super::availability::{is_polled, polled_age_ms};
use super::cause::Report;
use super::rules::Rules;
use super::tracked::Tracked;
use super::turn::Turn;
use crate::alarm::AlarmSource;
use crate::definitions::{Rule, Series, Sink};
use crate::departure::Departure;
use crate::fields::{TwinFields, dotted, section_name};
use crate::item::{Item, ItemContent};
use crate::limits::{GATEWAY_SETTLE_MS, READING_AHEAD_MAX, READING_BYTES_MAX, READING_TIME_MIN};
use crate::points::{Point, number, step_of, withdraw_confirmation};
use crate::request::SeriesView;

/// The current steps of a twin's series, and the tenure to which its readings belong.
pub(super) struct Readings<'t> {
    pub(super) steps: Tracked<'t, Vec<(u64, Point)>>,
    unconfirmed: Tracked<'t, Vec<u64>>,
    /// A time after which the twin is known to have no departure.
    pub(super) in_tenure_at: Option<WallTime>,
}

/// A kept series of a polled device, with the device's current valid value for that series.
struct PolledValue<'t> {
    series: &'t Series,
    value: f64,
}

impl<'t> Readings<'t> {
    pub(super) const fn new(
        steps: &'t mut Vec<(u64, Point)>,
        unconfirmed: &'t mut Vec<u64>,
        in_tenure_at: Option<WallTime>,
    ) -> Self {
        Self { steps: Tracked::new(steps), unconfirmed: Tracked::new(unconfirmed), in_tenure_at }
    }

    pub(super) fn series(&self, turn: &Turn<'_, '_>) -> Vec<SeriesView> {
        let view = |at: &usize| {
            let series = &turn.definitions.series[*at];
            let current = self.steps.iter().filter(|(number, _)| *number == series.number);
            SeriesView {
                name: series.name.clone(),
                number: series.number,
                path: format!("{}.{}", section_name(SectionKind::Reported), dotted(&series.path)),
                step_ms: series.step_ms,
                points: current.map(|(_, point)| *point).collect(),
                blocks: series.blocks,
                site: turn.site.clone(),
                replaces: TwinFields::Live(turn.hooked.twin()).replaces(),
                swaps: Vec::new(),
            }
        };
        turn.selection.series.iter().map(view).collect()
    }

    /// Ends the series that were removed or no longer select the twin. Only a series that still exists and is stored in
    /// blocks retains its points.
    pub(super) fn drop_unselected_series(&mut self, turn: &mut Turn<'_, '_>) {
        let definitions = turn.definitions;
        let selection = turn.selection;
        let is_selected = |number: u64| selection.series.iter().any(|at| definitions.series[*at].number == number);
        while let Some(at) = self.steps.iter().position(|(number, _)| !is_selected(*number)) {
            let (number, current) = self.steps.edit(turn).remove(at);
            if definitions.block_layouts().any(|(kept, _)| kept == number) {
                let mut departure = turn.effects.departure.take().unwrap_or_else(|| self.describe_twin(turn));
                departure.series.push(number);
                turn.effects.departure = Some(departure);
                turn.effects.points.push((number, Some(current)));
            }
            self.unconfirmed.edit(turn).retain(|other| *other != number);
            turn.effects.points.push((number, None));
        }
    }

    /// Takes a snapshot of the twin, for the end of its tenure.
    fn describe_twin(&self, turn: &Turn<'_, '_>) -> Box<Departure> {
        let has_step = |series| step_of(&self.steps, series).is_some();
        let has_open_alarm = |rule: &Rule| turn.open_alarm_at(AlarmSource::Rule, rule.name.as_str()).is_some();
        Box::new(Departure::of_live(turn.hooked.twin(), has_step, has_open_alarm, turn.definitions, turn.hooked.now()))
    }

    /// Marks all of the twin's series as unconfirmed; see [`withdraw_confirmation`]. Leaves the agenda unchanged if the
    /// twin has no current steps.
    pub(super) fn withdraw_confirmation(&mut self, turn: &mut Turn<'_, '_>) {
        if !self.steps.is_empty() {
            withdraw_confirmation(&self.steps, self.unconfirmed.edit(turn));
        }
    }

    /// Adds a report's values to the twin's series, and queues them for its sinks.
    pub(super) fn record(&mut self, turn: &mut Turn<'_, '_>, report: &Report) {
        let measured_at = turn.hooked.now().minus_ms(report.age_ms);
        let definitions = turn.definitions;
        let selection = turn.selection;
        let is_of_former_tenure = self.pass_to_former_tenure(turn, report);

        for series in selection.series.iter().map(|at| &definitions.series[*at]) {
            let value =
                reported(turn, report, &series.path).filter(|_| !is_of_former_tenure || series.blocks.is_none());
            let value = value.filter(|value| series.is_plausible(*value, TwinFields::Live(turn.hooked.twin())));
            let point = value.and_then(|value| Point::of(value, measured_at, series.step_ms, turn.is_approximate));
            let Some(point @ Point { start_s, .. }) = point else { continue };
            if report.past.is_none() && self.unconfirmed.contains(&series.number) {
                self.unconfirmed.edit(turn).retain(|number| *number != series.number);
            }
            // A late reading from an earlier step is stored directly, and does not replace the current step.
            if report.past.is_some() && step_of(&self.steps, series.number).is_some_and(|step| start_s < step.start_s) {
                turn.effects.points.push((series.number, Some(point)));
            } else {
                self.add_point(turn, series.number, point);
            }
        }

        for sink in selection.sinks.iter().map(|at| &definitions.sinks[*at]) {
            if let Some(item) = reading_for(turn, sink, report, measured_at) {
                turn.effects.items.push((item, vec![sink.number]));
            }
        }
    }

    /// Repeats a polled device's last value in the current step of each kept series, since polled devices report only
    /// changes.
    ///
    /// **Invariant:** a value is repeated only while the device's gateway is connected and polling the device, so an
    /// outage or a fault leaves a gap.
    pub(super) fn hold_polled_values(&mut self, turn: &mut Turn<'_, '_>, rules: &Rules<'_>) {
        let twin = turn.hooked.twin();
        let Some(connection) = twin.last_gateway().map(|gateway| turn.environment.gateway(gateway)) else { return };
        if !connection.is_connected || polled_age_ms(turn).is_none() || rules.is_in_backlog() {
            return;
        }

        for PolledValue { series, value } in polled_values(turn) {
            let step_s = (series.step_ms / 1000).cast_signed();
            let start_s = turn.hooked.now().get().div_euclid(1000 * step_s) * step_s;
            let current_s = step_of(&self.steps, series.number).map(|point| point.start_s);
            // After an outage, newer values may still be in the gateway's backlog.
            let is_settled =
                connection.for_ms >= GATEWAY_SETTLE_MS || current_s.is_none_or(|at| at >= start_s - 2 * step_s);
            if is_settled && current_s != Some(start_s) && !self.unconfirmed.contains(&series.number) {
                self.add_point(turn, series.number, Point { start_s, min: value, max: value, is_approximate: false });
            }
        }
    }

    fn add_point(&mut self, turn: &mut Turn<'_, '_>, number: u64, point: Point) {
        let Some(at) = self.steps.iter().position(|(own, _)| *own == number) else {
            return self.steps.edit(turn).push((number, point));
        };
        let current = self.steps[at].1;
        if current.start_s != point.start_s {
            turn.effects.points.push((number, Some(current)));
            self.steps.edit(turn)[at].1 = point;
        } else if current.merged(point) != current {
            self.steps.edit(turn)[at].1 = current.merged(point);
        }
    }
}

/// Schedules a wake-up so that each step of a polled device's kept series gets at least one turn.
pub(super) fn schedule_polled_values(turn: &mut Turn<'_, '_>) {
    for PolledValue { series, .. } in polled_values(turn) {
        turn.wake_at(turn.now().plus(series.step_ms - series.step_ms / 10));
    }
}

/// The kept series of a polled device, each with its current value. Skips series whose value is unknown.
fn polled_values<'t>(turn: &Turn<'t, '_>) -> Vec<PolledValue<'t>> {
    let twin = turn.hooked.twin();
    let Some(stored) = twin.availability().filter(|_| is_polled(twin)) else { return Vec::new() };
    let definitions = turn.definitions;
    let selected = turn.selection.series.iter().map(|at| &definitions.series[*at]);
    let is_valid = |series: &&Series| !stored.declared.unknown.iter().any(|value| value.path.covers(&series.path));
    let kept = selected.filter(|series| series.blocks.is_some()).filter(is_valid);
    let value = |series: &Series| {
        twin.scalar(SectionKind::Reported, &series.path)
            .filter(|value| series.is_plausible(*value, TwinFields::Live(twin)))
    };
    kept.filter_map(|series| Some(PolledValue { series, value: number(value(series)?)? })).collect()
}

fn reading_for(turn: &Turn<'_, '_>, sink: &Sink, report: &Report, measured_at: WallTime) -> Option<Item> {
    let reading = |(path, name): &(Path, String)| match reported(turn, report, path)? {
        Scalar::Text(text) if text.len() > READING_BYTES_MAX => None,
        value => Some((name.clone(), value.to_value()?)),
    };
    let values: Vec<_> = sink.readings.iter().filter_map(reading).collect();
    if values.is_empty() {
        return None;
    }
    let own_time = sink.time.as_ref().and_then(|path| timestamp(reported(turn, report, path)?, turn.hooked.now()));
    Some(Item {
        twin: Some(turn.hooked.twin().id().clone()),
        at: own_time.unwrap_or(measured_at),
        content: ItemContent::Reading(values),
        is_approximate: turn.is_approximate && own_time.is_none(),
        origin: None,
        text: None,
    })
}

/// The value of a property, if this report contains it.
fn reported<'a>(turn: &'a Turn<'_, '_>, report: &'a Report, path: &Path) -> Option<Scalar<'a>> {
    let is_carried = report.ops.as_ref().is_none_or(|ops| ops.paths().any(|written| written.covers(path)));
    let twin = report.past.as_deref().unwrap_or(turn.hooked.twin());
    is_carried.then(|| twin.scalar(SectionKind::Reported, path)).flatten()
}

/// Parses a time in ISO 8601, or as a Unix timestamp. Returns `None` for an invalid time, for a time without a zone
/// (which may be local time), and for an implausible time from a wrong clock.
fn timestamp(value: Scalar<'_>, now: WallTime) -> Option<WallTime> {
    let time = if let Scalar::Text(text) = value { parse_zoned_time(text)? } else { epoch_time(number(value)?) };
    (READING_TIME_MIN..=now.plus(READING_AHEAD_MAX)).contains(&time).then_some(time)
}
