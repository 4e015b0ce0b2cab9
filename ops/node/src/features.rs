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

#[cfg(test)]
mod tests {
    use twin_storage::families::RowType;

    use super::*;

    #[test]
    fn every_declared_row_type_is_handled_by_the_core_or_a_listed_feature() {
        for row_type in RowType::ALL {
            assert!(features().handles(row_type), "no backup could hold rows of type {}", row_type.name);
        }
        assert!(!Features::default().handles(&RowType::CHANGE_TWIN));
    }
}
