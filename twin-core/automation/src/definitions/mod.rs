//! Definitions, such as rules, filters, series, sinks, behaviours and templates, in their stored and compiled forms.

mod behaviour;
mod compiled;
mod filter;
mod for_store;
mod messages;
mod rule;
mod schedule;
mod schema;
mod series;
mod sink;
mod stored;
mod template;
mod versions;
mod watch_series;
mod wording;

pub use behaviour::Behaviour;
pub use compiled::Definitions;
pub(crate) use compiled::{SelectedLimit, Selection};
pub use filter::FILTER_CODE_PREFIX;
pub(crate) use for_store::StoreCatalog;
pub use messages::MessageMap;
pub use rule::Rule;
pub(crate) use rule::{RuleProperty, Trigger};
pub use schedule::Schedule;
pub(crate) use series::Series;
pub(crate) use sink::ItemKind;
pub use sink::{Sink, SinkFormat, SinkOAuth, SinkTarget, SinkTls};
pub use stored::{DefinitionKind, DefinitionSet, PAUSED_BY_BACKUP, PAUSED_BY_RESTORE, StoredDefinition};
pub(crate) use template::LinkedAlarm;
pub use template::{
    APPLIED_TAG, Admission, DeviceKind, InitialValues, LimitChange, LimitHistory, LimitLoss, LimitTag, OwnLimits,
    SITE_TAG_PREFIX, Side, SwappedTwin, TemplateWords, TwinDescription, TwinUnder,
};
pub(crate) use template::{Excess, LimitedProperty, NoReading, TwinLimit, draft};
pub use wording::AlarmWords;
