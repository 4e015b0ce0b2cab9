//! The list of the features that a node runs.

use twin_automation_engine::{Automation, Calls};
use twin_changes::Changes;
use twin_cluster::feature::Features;
use twin_cluster::{Fleet, GroupCredentials};
use twin_content::Contents;
use twin_content_delivery::ContentDelivery;
use twin_health::Health;
use twin_ingest::Ingest;
use twin_notification::Notification;
use twin_people::People;

/// All features of this release.
pub(crate) fn features() -> Features {
    Features::default()
        .with::<Changes>()
        .with::<Automation>()
        .with::<Calls>()
        .with::<Fleet>()
        .with::<Contents>()
        .with::<ContentDelivery>()
        .with::<Health>()
        .with::<Ingest>()
        .with::<People>()
        .with::<Notification>()
        .with::<GroupCredentials>()
}
