//! Each leader of the first cell goes on with the changes that there are.

use std::collections::HashMap;
use std::time::Duration;

use tokio::task::JoinSet;
use twin_consensus::LeaderHandle;
use twin_consensus::limits::RETRY_UNAVAILABLE_MS;
use twin_core::ids::ChangeId;

use super::super::cluster::Cluster;

impl Cluster {
    /// Goes on with changes whenever this node leads, until it stops.
    pub(crate) async fn go_on_with_changes(self) {
        let mut leads = self.inner.directory.readiness();
        loop {
            leads.mark_unchanged();
            let Ok(lead) = self.inner.directory.lead() else {
                tokio::select! {
                    () = self.inner.node.stop.cancelled() => return,
                    changed = leads.changed() => if changed.is_err() { return },
                }
                continue;
            };
            tokio::select! {
                () = self.inner.node.stop.cancelled() => return,
                () = self.inner.directory.is_over(&lead) => {}
                () = self.keep_changes(&lead) => {}
            }
            self.inner.changes.driven.lock().clear();
            self.inner
                .changes
                .timelines
                .lock()
                .values_mut()
                .for_each(crate::changes::ChangeProgressTimeline::forget_waves);
        }
    }

    /// Has a task for each change that can go on. All of them end with this future.
    async fn keep_changes(&self, lead: &LeaderHandle) {
        let (changes, mut drivers, mut names) = (&self.inner.changes, JoinSet::new(), HashMap::new());
        loop {
            match self.changes_to_drive().await {
                Ok(due) => {
                    for id in due {
                        if changes.driven.lock().insert(id.clone()) {
                            let driver = drivers.spawn(self.clone().drive_change(lead.clone(), id.clone()));
                            names.insert(driver.id(), id);
                        }
                    }
                }
                Err(refusal) => {
                    tracing::warn!(%refusal, "changes cannot be read; trying again");
                    self.pause(Duration::from_millis(RETRY_UNAVAILABLE_MS)).await;
                    changes.woken.notify_one();
                }
            }
            tokio::select! {
                () = changes.woken.notified() => {}
                Some(ended) = drivers.join_next_with_id(), if !drivers.is_empty() => {
                    let task = match ended {
                        Ok((task, ())) => task,
                        Err(error) => {
                            tracing::error!(%error, "a change stopped by a fault of the node; going on with it");
                            self.pause(Duration::from_millis(RETRY_UNAVAILABLE_MS)).await;
                            error.id()
                        }
                    };
                    if let Some(id) = names.remove(&task) {
                        changes.driven.lock().remove(&id);
                    }
                }
            }
        }
    }

    async fn changes_to_drive(&self) -> Result<Vec<ChangeId>, twin_core::refusal::Refusal> {
        let cluster = self.clone();
        let read = move || {
            let rows = cluster.change_rows()?;
            let to_put_away = super::retention::due(&rows, cluster.inner.node.clock.wall());
            let goes_on = |(id, row): (ChangeId, crate::changes::ChangeRow)| {
                (super::driver::goes_on(&row) || to_put_away.contains(&id)).then_some(id)
            };
            Ok(rows.into_iter().filter_map(goes_on).collect())
        };
        tokio::task::spawn_blocking(read).await.unwrap_or_else(|_| Err(twin_consensus::refusals::owner_changed()))
    }
}
