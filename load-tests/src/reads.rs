//! Linearizable reads through the SDK.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use twin_core::ids::TwinId;
use twin_core::value::{Number, Value};
use twin_gateway::{Gateway, GetError, TwinView};

use crate::document::document;
use crate::fleet::GatewayFleet;
use crate::measure::ClosedLoopClient;
use crate::plan::DOCUMENT_BYTES;
use crate::seeded::seeded_id;

/// Number of single-twin reads in flight per gateway, in a closed loop.
pub(crate) const SINGLE_IN_FLIGHT: usize = 64;
/// Batch reads in flight per gateway.
pub(crate) const CALLS_IN_FLIGHT: usize = 4;
/// Sampling interval of full checks: every Nth view is checked in full. For the others, only the version of `reported`
/// is checked.
pub(crate) const CHECK_ONE_IN: usize = 64;

/// Maximum time for which a read is retried.
const PATIENCE: Duration = Duration::from_secs(30);
/// The pause before a retry.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(5);

/// Yields the ids of cold twins in a scattered order, so that twins that are adjacent on disk are read far apart in
/// time.
#[derive(Debug)]
pub(crate) struct ColdTwinIds {
    twins: u64,
    next: AtomicU64,
}

impl ColdTwinIds {
    pub(crate) fn of(twins: u64) -> Arc<Self> {
        Arc::new(Self { twins: twins.max(1), next: AtomicU64::new(0) })
    }

    /// Returns the next id. Each id is returned once before any repeats.
    pub(crate) fn next(&self) -> anyhow::Result<TwinId> {
        /// A prime above any twin count, so that stepping by it visits every twin.
        const STEP: u128 = 2_654_435_761;
        let at = self.next.fetch_add(1, Ordering::Relaxed) % self.twins;
        let number = (u128::from(at) * STEP) % u128::from(self.twins);
        Ok(TwinId::new(&seeded_id(number as u64))?)
    }
}

/// Reads twins as an application would, retrying while there is no session or too many reads are in flight. The retries
/// count towards the read's latency. All twins must exist.
pub(crate) async fn read_all(gateway: &Gateway, twins: &[TwinId]) -> anyhow::Result<Vec<TwinView>> {
    let begun = Instant::now();
    loop {
        let read = match twins {
            // An application reads a single twin with `get`.
            [twin] => gateway.get(twin).await.map(|view| vec![Ok(view)]),
            twins => gateway.read_all(twins).await,
        };
        match read {
            Ok(views) if views.len() == twins.len() => {
                return views.into_iter().collect::<Result<_, _>>().context("a twin was not read");
            }
            Ok(views) => bail!("{} views of {} twins", views.len(), twins.len()),
            Err(GetError::NotConnected | GetError::Busy) if begun.elapsed() < PATIENCE => {
                tokio::time::sleep(ASK_AGAIN_AFTER).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Checks that views contain the reported documents, so that only correct reads are counted.
#[derive(Debug, Default)]
pub(crate) struct ReadAnswerCheck(usize);

impl ReadAnswerCheck {
    /// Checks each view's version, and a sample of the views in full.
    pub(crate) fn at(&mut self, views: &[TwinView]) -> anyhow::Result<()> {
        for view in views {
            if view.reported_version()?.get() < 2 {
                bail!("a twin has not reported: version {}", view.reported_version()?);
            }
            self.0 += 1;
            if self.0.is_multiple_of(CHECK_ONE_IN) {
                let reported = view.reported()?;
                let members = reported.as_object().context("what was reported is no object")?;
                let number = match members.get("seq") {
                    Some(Value::Number(Number::Integer(number))) => number.cast_unsigned(),
                    other => bail!("the reported number is {other:?}"),
                };
                if reported != document(DOCUMENT_BYTES, number) {
                    bail!("a view shows another document than was reported: {reported:?}");
                }
            }
        }
        Ok(())
    }
}

/// Selects the twins that a client reads next.
enum TwinSelection {
    Hot { devices: Arc<Vec<TwinId>>, next: usize },
    Cold(Arc<ColdTwinIds>),
}

/// A client that reads in a closed loop.
pub(crate) struct SdkReadClient {
    gateway: Gateway,
    which: TwinSelection,
    batch: usize,
    check: ReadAnswerCheck,
}

impl SdkReadClient {
    /// Returns clients that read each gateway's hot devices, `batch` per call.
    pub(crate) fn hot(fleet: &GatewayFleet, batch: usize) -> Vec<Self> {
        let calls = if batch == 1 { SINGLE_IN_FLIGHT } else { CALLS_IN_FLIGHT };
        let of_member = |member: &crate::fleet::FleetGateway| {
            let read = |at: usize| {
                let next = at * member.devices.len() / calls;
                let which = TwinSelection::Hot { devices: Arc::clone(&member.devices), next };
                Self { gateway: member.gateway.clone(), which, batch, check: ReadAnswerCheck::default() }
            };
            (0..calls).map(read).collect::<Vec<_>>()
        };
        fleet.members.iter().flat_map(of_member).collect()
    }

    /// Returns clients that read cold twins, `batch` per call.
    pub(crate) fn cold(fleet: &GatewayFleet, ids: &Arc<ColdTwinIds>, batch: usize) -> Vec<Self> {
        let read = |member: &crate::fleet::FleetGateway| Self {
            gateway: member.gateway.clone(),
            which: TwinSelection::Cold(Arc::clone(ids)),
            batch,
            check: ReadAnswerCheck::default(),
        };
        fleet.members.iter().flat_map(|member| (0..CALLS_IN_FLIGHT).map(move |_| read(member))).collect()
    }
}

impl ClosedLoopClient for SdkReadClient {
    async fn step(&mut self) -> anyhow::Result<u64> {
        let twins: Vec<TwinId> = match &mut self.which {
            TwinSelection::Hot { devices, next } => {
                let from = *next;
                *next = (from + self.batch) % devices.len();
                (from..from + self.batch).map(|at| devices[at % devices.len()].clone()).collect()
            }
            TwinSelection::Cold(ids) => (0..self.batch).map(|_| ids.next()).collect::<anyhow::Result<_>>()?,
        };
        let views = read_all(&self.gateway, &twins).await?;
        self.check.at(&views)?;
        Ok(twins.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cold_twin_comes_once_before_any_comes_again() {
        let ids = ColdTwinIds::of(1000);
        let mut seen: Vec<String> = (0..1000).map(|_| ids.next().unwrap().as_str().to_owned()).collect();
        assert_ne!(seen[1], seeded_id(1), "neighbours must not follow each other");
        seen.sort();
        seen.dedup();
        assert_eq!(seen.len(), 1000);
    }
}
