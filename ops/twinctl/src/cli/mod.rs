//! The definition of the command line: [`top`] has the top-level command, and each group of commands has its own file.

mod audit;
mod automation;
mod aws;
mod azure;
mod backup;
mod behaviour;
mod bulk;
mod change;
mod config;
mod content;
mod device;
mod gateway;
mod help;
mod people;
mod readings;
mod site;
mod time;
mod token;
mod top;
mod twin;
mod verbs;

pub(crate) use audit::{AuditArgs, AuditKind};
pub(crate) use automation::{
    AlarmArgs, AlarmCommand, DefinitionCommand, PointsArgs, ReminderCommand, RuleCommand, SeriesCommand, SinkCommand,
};
pub(crate) use aws::AwsCommand;
pub(crate) use azure::{AzureCommand, GroupCommand};
pub(crate) use backup::{BackupArgs, BackupFetchArgs};
pub(crate) use behaviour::{BehaviourCommand, BehaviourTestArgs};
pub(crate) use bulk::{BulkCommand, ExportArgs};
pub(crate) use change::{ChangeCommand, ChangeStartArgs, DecimalMark};
pub(crate) use config::{ConfigApplyArgs, ConfigCommand, Discard};
pub(crate) use content::{ContentCommand, ContentPutArgs};
pub(crate) use device::{DeviceArgs, DeviceCommand, DeviceSwapCommand};
pub(crate) use gateway::{AcceptArgs, GatewayCertificate, GatewayCommand};
pub(crate) use people::{MuteCommand, MuteOwner, PersonCommand, SignInCommand};
pub(crate) use readings::{CoverageArgs, CoverageCommand, MessagesCommand};
pub(crate) use site::{
    CalendarArgs, ContentRate, EditPolicyArgs, EnrolmentMode, GatewayConflictPolicy, ReportArgs, SiteCommand,
    SiteMoveArgs, UplinkMode,
};
pub(crate) use time::seconds;
pub(crate) use token::{TokenCommand, TokenScope};
pub(crate) use top::{CellCommand, Cli, ClusterCommand, Command, ConnectionArgs, NodeCommand};
pub(crate) use twin::{PreconditionArgs, TwinCommand, TwinPathArgs, TwinWriteArgs, WaitCondition};
pub(crate) use verbs::{command, parse};
