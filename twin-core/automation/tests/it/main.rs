//! Stories of one twin with rules, filters, series and reminders, on an injected clock.

mod alarm_contents;
mod backlog;
mod behaviours;
mod calls;
mod coverage;
mod definitions;
mod differential;
mod edit_model;
mod edits;
mod endings;
mod filters;
mod fridge;
mod health;
mod held_values;
mod late_readings;
mod messages;
mod readings;
mod reconciling;
mod reminders;
mod rules;
mod schedules;
mod sink_routing;
mod store_behaviours;
mod store_box;
mod store_rules;
mod sweeps;
