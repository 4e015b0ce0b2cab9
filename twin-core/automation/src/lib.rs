//! The logic of twin automation: rules, filters, series, reminders, alarms, behaviours and sink items. It uses no I/O
//! and no clock.
//!
//! [`DefinitionSet`] holds the users' definitions, and compiles to [`Definitions`]. [`TwinAutomation::take_turn`] runs
//! them around a twin's command. It keeps the twin's state in an [`Agenda`], and returns the [`Effects`] to commit with
//! the twin's rows. `twin-automation-engine` stores the effects, wakes twins and feeds sinks. [`store`] has the edits
//! and rules of a store's box.
//!
//! `twin-automation-engine` describes the paths of an alarm and of a behaviour's turn, and `twin-agent` the path of an
//! edit.
//!
//! # The path of a new device
//!
//! 1. The device's attach finds no twin. A hook names a template that admits the id, and the cell checks other sites'
//!    claims to the id and the template's `admit` limit (`cell::session_backend::new_devices` in `twin-cluster`).
//! 2. The attach is repeated with the right to create the twin. The same turn adds the templates' values
//!    (`turn::templates`).
//!
//! # Invariants
//!
//! - **Each cause of a behaviour takes effect once.** The output and the removal of the mailbox item share one log
//!   entry, and no user code runs under a grain's lock (`turn::behaviour`).
//! - **A call's effect and its stored reply share one log entry**, and a call without an effect is a read
//!   (`turn::calls`). An invoked method is sent only by the leader that committed its turn (`turn::invocations`).
//! - **An unknown value neither resets a rule's timer nor ends the rule** (`phase`).
//! - **No recovery is reported falsely.** A rule's alarm ends as recovered only under the limits under which the rule's
//!   condition last held (`evaluator::limits`).
//! - **A write of tags weakens no binding limit unasked** (`turn::write_checks`), and a twin remembers the limits that
//!   it has had (`turn::marks`).
//! - **Coverage learns what must raise an alarm from a template's limits**, and never from the rules that it checks
//!   (`coverage::limits`). A watch is compiled into ordinary rules, so there is one evaluator
//!   (`definitions::template::watch`).
//! - **History is immutable.** A deletion, replacement or retag stores a departure in the same log entry (`departures`
//!   in `twin-automation-engine`), and at any time a twin id belongs to one place (`places`).

mod agenda;
mod alarm;
mod behaviour;
mod block;
mod body;
mod coverage;
mod definitions;
mod departure;
mod ending;
mod evaluator;
mod fields;
mod item;
pub mod limits;
mod phase;
mod places;
mod points;
mod record;
mod request;
mod series_read;
pub mod store;
mod time;
mod turn;

pub use agenda::Agenda;
pub use alarm::{
    Alarm, AlarmAction, AlarmChange, AlarmSelector, AlarmSource, Audience, STILL_OUTSIDE_CODE, Stamp,
    UNKNOWN_DEVICES_ALARM, open_device_alarms,
};
pub use behaviour::{
    Activation, BehaviourCause, BehaviourOutput, Call, CallCompletion, CallerKind, CauseKind, Completion, Invocation,
    KeptCall, LocalTime, MailItem, Message, MessageOrigin, MethodOutcome, MethodReply, OutputAlarm, OutputMessage,
    TwinSnapshot,
};
pub use block::{BlockLayout, SeriesBlock};
pub use body::{Body, beyond, invalid};
pub use coverage::{AuditClock, CoverageFacts, CoveragePair, DeviceLink, Lapse, LapseCause, LimitPair, coverage};
pub use definitions::{
    APPLIED_TAG, Admission, AlarmWords, Behaviour, DefinitionKind, DefinitionSet, Definitions, DeviceKind,
    FILTER_CODE_PREFIX, InitialValues, LimitChange, LimitHistory, LimitLoss, LimitTag, MessageMap, OwnLimits,
    PAUSED_BY_BACKUP, PAUSED_BY_RESTORE, Rule, SITE_TAG_PREFIX, Schedule, Side, Sink, SinkFormat, SinkOAuth,
    SinkTarget, SinkTls, StoredDefinition, SwappedTwin, TemplateWords, TwinDescription, TwinUnder,
};
pub use departure::{Departure, FormerEffects, FormerReading, Predecessor};
pub use ending::Ending;
pub use fields::{LocalFields, Selector, SiteCondition, SiteLookup, TwinFields, TwinIds};
pub use item::{Item, ItemContent, ItemOrigin};
pub use places::{Place, Tenure, Timeline, places};
pub use points::{Point, SeriesPoints};
pub use record::{Note, RecordEntry};
pub use request::{
    BehaviourView, HOOK_NAME, Ingested, MessagesView, NewReminder, ReminderView, SeriesView, TwinRequest, TwinResponse,
    twin_request,
};
pub use series_read::SeriesRange;
pub use time::SiteTime;
pub use turn::{
    Effects, Environment, GatewayConnection, HeldValue, LaterDepartures, MailBytes, OFFLINE_ALARM, OfflineGateway,
    OutageChange, SENSOR_ALARM, TurnCounts, TwinAutomation,
};
