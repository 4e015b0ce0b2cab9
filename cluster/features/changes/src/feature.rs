//! The handle to changes, and their hooks into a cell.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use twin_cluster::FIRST_CELL;
use twin_cluster::feature::{Feature, FeatureContext, async_trait};
use twin_cluster::rows::{RowError, decode, encode};
use twin_consensus::LeaderHandle;
use twin_core::ids::SiteId;
use twin_core::recovery::CounterRaise;
use twin_core::refusal::Refusal;
use twin_storage::families::RowType;

use crate::driver::ChangeDriver;
use crate::limits::CHANGE_TASK_TIMEOUT;
use crate::model::{ChangeProgressTimeline, ChangeRow, ChangeTwinRow};
use crate::stored::ChangesState;
use crate::tasks::{ChangeTask, ChangeTaskDone};

/// The handle to bulk changes of twins, in one cell. Callers use the handle of the first cell. Cheap to clone.
#[derive(Clone)]
pub struct Changes {
    pub(crate) cell: FeatureContext,
    pub(crate) state: Arc<ChangesState>,
}

#[async_trait]
impl Feature for Changes {
    const REQUEST_NAME: &'static str = "ChangeTask";
    const REQUEST_TIMEOUT: Duration = CHANGE_TASK_TIMEOUT;

    type State = ChangesState;
    type Request = ChangeTask;
    type Response = ChangeTaskDone;

    fn new(cell: FeatureContext, state: Arc<ChangesState>) -> Self {
        Self { cell, state }
    }

    async fn lead(self, lead: LeaderHandle) {
        if self.cell.id() == FIRST_CELL {
            // Forget the cached wave counts: another leader may have advanced the waves since this node counted them.
            self.state.timelines.lock().values_mut().for_each(ChangeProgressTimeline::forget_waves);
            self.state.unconfirmed.lock().clear();
            let drivers = self.cell.supervise(ChangeDriver { changes: self.clone(), lead }, &self.state.woken);
            futures_util::future::join(drivers, self.keep_pins()).await;
        }
    }

    async fn answer(self, task: ChangeTask) -> Result<ChangeTaskDone, Refusal> {
        self.run_task(task).await
    }

    async fn settle_site(self, _: SiteId) {
        drop(self.state.writing_twins.lock().await);
    }

    async fn prepare_cell_recovery(self) -> Result<(), Refusal> {
        self.pause_all_for_recovery().await
    }

    fn restore_row(row_type: &RowType, value: Bytes, raise: CounterRaise) -> Result<Bytes, RowError> {
        Ok(if *row_type == RowType::CHANGE {
            encode(&decode::<ChangeRow>("change", &value)?.restored())
        } else if *row_type == RowType::CHANGE_TWIN {
            encode(&decode::<ChangeTwinRow>("change's twin", &value)?.raised(raise))
        } else {
            value
        })
    }
}

#[cfg(test)]
mod tests {
    use twin_cluster::feature::Features;
    use twin_cluster::recovery::LineageRecovery;
    use twin_core::fleet_change::{FleetChangedProperty, PropertyAfterChange};
    use twin_core::numbers::Version;
    use twin_core::path::Path;
    use twin_storage::families::{Family, cluster};

    use super::*;
    use crate::PauseReason;
    use crate::model::ChangeStage;

    #[test]
    fn a_restored_change_is_paused_and_its_recorded_versions_are_raised() {
        let mut recovery = LineageRecovery::new(1, 2, Features::default().with::<Changes>()).expect("a valid lineage");
        let id = twin_core::ids::ChangeId::new("prices").expect("a valid id");
        let row = ChangeRow::for_tests(ChangeStage::Changing);
        let mut restored = |row: &ChangeRow| {
            let row = recovery.row(Family::Cluster, &cluster::change(&id), encode(row)).expect("a valid row");
            decode::<ChangeRow>("change", &row).expect("a valid row")
        };
        assert_eq!(restored(&row), ChangeRow { hold: Some(PauseReason::Restored), is_restored: true, ..row.clone() });
        let mut calls = row.clone();
        calls.plan.method = Some(crate::ChangeMethod { name: "reboot".to_owned(), payload: None, timeout_ms: 1 });
        assert_eq!(restored(&calls).stage, ChangeStage::Cancelled);
        let mut job = row.clone();
        job.plan.desired = twin_core::json::parse(br#"{"aws:job": {"id": "a", "document": "{}"}}"#, "test").ok();
        assert_eq!(restored(&job).stage, ChangeStage::Cancelled);
        assert!(crate::checks::check_line(None, job.plan.desired.as_ref()).is_err());
        let over = ChangeRow { stage: ChangeStage::Completed, ..row };
        assert_eq!(restored(&over), over);
        let (site, twin) = (SiteId::default_site(), twin_core::ids::TwinId::new("t").expect("a valid id"));
        let touched = |version| FleetChangedProperty {
            path: Path::from_keys(["price"]),
            left: PropertyAfterChange::Desired(Version::new(version)),
            before: None,
        };
        let row = encode(&ChangeTwinRow::Changed(vec![touched(7)]));
        let row = recovery.row(Family::Cluster, &cluster::change_twin(1, &site, &twin), row).expect("a valid row");
        let row: ChangeTwinRow = decode("change's twin", &row).expect("a valid row");
        assert_eq!(row, ChangeTwinRow::Changed(vec![touched((1 << 32) + 7)]));
    }
}
