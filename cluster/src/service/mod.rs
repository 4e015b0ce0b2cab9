//! The service that REST and gateway sessions call: [`Cluster`], built from all other modules.

mod address_conflict;
mod all_cells;
mod aws_sessions;
mod backend;
mod call;
mod cell_recovery;
mod cell_removal;
mod cell_voters;
mod cell_zones;
mod cells;
mod changes;
mod claims;
mod cluster;
mod copy;
mod device_cells;
mod devices;
mod export;
mod gateway_keys;
mod gateway_removal;
mod history;
mod hosts;
mod listing;
mod moves;
mod mqtt_devices;
pub(crate) mod nearness;
mod node;
mod nodes;
mod old_directory;
mod options;
mod query;
mod questions;
mod removals;
mod replica;
mod site_counts;
mod site_limit;
mod site_release;
mod site_removal;
mod sites;
mod start;
mod stats;
mod tokens;
mod twins;
mod uplinks;
mod watching;
mod wills;

pub use address_conflict::AddressConflict;
pub use call::MethodCall;
pub use cells::CellView;
pub use changes::{
    ChangeCounts, ChangeError, ChangeList, ChangeState, ChangeView, DeviceJobsPage, DeviceOutcome, LateTwin, ListFault,
    ListedTwin,
};
pub use cluster::Cluster;
pub use device_cells::DeviceCells;
pub use devices::DevicesChanged;
pub use export::{ExportPage, ExportPlace, ExportQuery};
pub use listing::{TwinPage, TwinQuery};
pub use moves::MovePoint;
pub use mqtt_devices::MqttDevice;
pub use options::{ClusterOptions, StartError};
pub use query::{Answer, AnswerRow, Ask, AskError, MergedAnswer, MergedRow, PartialAnswer};
pub use removals::Removal;
pub use site_counts::{SiteAlarm, SiteCounts};
pub use sites::{GatewayView, NewGateway, PlaceView, SitePage, SiteView};
pub use stats::ClusterStats;
pub use uplinks::{UplinkLack, UplinkView};
