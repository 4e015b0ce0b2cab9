//! Reads and edits the definitions, on the first cell's leader.

use std::sync::Arc;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::timeout;
use twin_automation::{
    DefinitionKind, DefinitionSet, Definitions, Environment as _, Item, ItemContent, SinkTarget, StoredDefinition,
};
use twin_cluster::FIRST_CELL;
use twin_cluster::rows::encode;
use twin_consensus::WriteGuard;
use twin_core::command::Precondition;
use twin_core::grain::TurnHook as _;
use twin_core::ids::{DefinitionName, SiteId};
use twin_core::refusal::Refusal;
use twin_core::request::TypedRequest;
use twin_core::value::Value;
use twin_runner::Code;
use twin_sinks::{Delivery, SendError, SinkClient};
use twin_storage::RowChange;
use twin_storage::families::RowType;

use crate::feature::{Automation, Request, Response, request};
use crate::keys::{self, FAMILY};
use crate::limits::{CELL_TIMEOUT, RETRY_PAUSE};
use crate::sink_target::take_target;

/// Where an edit of a definition goes.
#[derive(Debug)]
pub enum Destination<'a> {
    /// Only into a draft copy of the definitions.
    Draft(&'a mut DefinitionSet),
    /// Into the registry.
    Registry(EditTerms),
}

/// The conditions and circumstances of an edit of a definition.
#[derive(Clone, Debug, Default)]
pub struct EditTerms {
    /// The condition that the stored definition must meet. A definition's etag is its revision.
    pub precondition: Precondition,
    /// The revision of all definitions at which the edit was checked for losses. At any other, it is refused as busy.
    pub checked_at: Option<u64>,
    /// Whether the caller accepts a loss of coverage.
    pub discards_coverage: bool,
    /// The name of the configuration folder that makes the edit.
    pub folder: Option<String>,
}

impl EditTerms {
    /// Checks the terms against the current definitions.
    pub fn check(&self, set: &DefinitionSet, kind: DefinitionKind, name: &DefinitionName) -> Result<(), Refusal> {
        if self.checked_at.is_some_and(|revision| revision != set.revision.max(1)) {
            let what = "the definitions were edited while this edit was being checked".to_owned();
            return Err(Refusal::Busy { what, retry_after_ms: RETRY_PAUSE.as_millis() as u64 });
        }

        let message = match (&self.precondition, set.get(kind, name)) {
            (Precondition::None, _) | (Precondition::Absent, None) | (Precondition::Exists, Some(_)) => return Ok(()),
            (Precondition::AnyOf(etags), Some(stored)) if etags.contains(&stored.revision.to_string()) => return Ok(()),
            (_, Some(stored)) => format!("{kind} {name} exists, at revision {}", stored.revision),
            (_, None) => "the definition does not exist".to_owned(),
        };
        Err(Refusal::PreconditionFailed { message })
    }
}

/// The result of putting a definition.
#[derive(Debug)]
#[non_exhaustive]
pub struct PutOutcome {
    /// The definition as it is stored.
    pub definition: StoredDefinition,
    /// Whether the definition is new.
    pub is_created: bool,
    /// A webhook's signing secret, if this request has generated it. It is never shown again.
    pub new_secret: Option<String>,
}

impl Automation {
    /// Reads all definitions.
    pub async fn definitions(&self) -> Result<DefinitionSet, Refusal> {
        self.cell.confirm_committed().await?;
        self.stored_definitions()
    }

    /// Creates or replaces a definition. When this returns, all reachable cells use the definition.
    ///
    /// A sink without `url` keeps its stored URL. A different `url` discards the stored token, and generates a new
    /// signing secret for a webhook.
    pub async fn put(
        &self,
        kind: DefinitionKind,
        name: &DefinitionName,
        body: Value,
        destination: Destination<'_>,
    ) -> Result<PutOutcome, Refusal> {
        let runtime = self.leader()?.runtime;
        let take_secrets = |body: &mut Value, old: Option<&StoredDefinition>| {
            (kind == DefinitionKind::Sink).then(|| take_target(&runtime, body, old)).transpose()
        };
        self.put_with(kind, name, body, destination, take_secrets).await
    }

    /// Like [`Self::put`]. `take_secrets` receives the body and the stored definition, and removes the secrets from the
    /// body. The caller must validate roles, policies and sign-in settings itself.
    pub async fn put_with(
        &self,
        kind: DefinitionKind,
        name: &DefinitionName,
        body: Value,
        destination: Destination<'_>,
        take_secrets: impl Fn(&mut Value, Option<&StoredDefinition>) -> Result<Option<SinkTarget>, Refusal>,
    ) -> Result<PutOutcome, Refusal> {
        let put = |set: &mut DefinitionSet| {
            let old = set.get(kind, name).cloned();
            let mut body = body.clone();
            let old_target = old.as_ref().and_then(|old| old.target.as_ref());
            let target = take_secrets(&mut body, old.as_ref())?;
            // Return only a sink's secret. The sign-in key never leaves the cluster.
            let new_secret =
                target.as_ref().filter(|_| kind == DefinitionKind::Sink).and_then(|target| target.secret.clone());
            let new_secret =
                new_secret.filter(|secret| old_target.is_none_or(|old| old.secret.as_ref() != Some(secret)));
            set.put(kind, name.clone(), body, target)?;
            let Some(definition) = set.get(kind, name).cloned() else { unreachable!("the definition was just put") };
            definition.check_new_limits(old.as_ref())?;
            Ok::<_, Refusal>(PutOutcome { definition, is_created: old.is_none(), new_secret })
        };

        let is_stored = matches!(destination, Destination::Registry(_));
        let outcome = self.edit_definition((kind, name), destination, None, put).await?;
        if is_stored && kind == DefinitionKind::Sink {
            self.tell_cells(|| request::RetrySink(outcome.definition.number)).await;
        }
        Ok(outcome)
    }

    /// Removes a definition. Returns whether it existed.
    pub async fn remove(&self, kind: DefinitionKind, name: &DefinitionName, terms: EditTerms) -> Result<bool, Refusal> {
        let remove = |set: &mut DefinitionSet| set.check_removal(kind, name).map(|()| set.remove(kind, name));
        Ok(self.definitions().await?.get(kind, name).is_some()
            && self.edit_definition((kind, name), Destination::Registry(terms), None, remove).await?)
    }

    /// Resumes a paused sink, and retries its failed deliveries at once. Returns whether the sink exists.
    pub async fn resume_sink(&self, name: &DefinitionName) -> Result<bool, Refusal> {
        match self.definitions().await?.get(DefinitionKind::Sink, name) {
            None => Ok(false),
            Some(sink) if sink.target.is_none() => {
                Err(Refusal::Invalid { message: format!("sink {name} has no URL; save the sink again with its `url`") })
            }
            Some(sink) => {
                let exists = self.edit(|set| Ok(set.pause_sink(name, None))).await?;
                self.tell_cells(|| request::RetrySink(sink.number)).await;
                Ok(exists)
            }
        }
    }

    /// Sends a sample to a sink from this node, bypassing its queues. Returns the HTTP status or the error, or `None`
    /// if there is no such sink.
    ///
    /// If the receiver accepts the sample, failed deliveries are retried at once.
    pub async fn test_sink(&self, name: &DefinitionName) -> Result<Option<Result<Option<u16>, SendError>>, Refusal> {
        self.refresh().await?;
        let runtime = self.leader()?.runtime;
        let definitions = runtime.definitions();
        let Some(sink) = definitions.sinks.iter().find(|sink| sink.name == *name) else { return Ok(None) };
        let item = Item::new(None, self.cell.clock().wall(), ItemContent::Test);
        let sample = [Delivery { site: SiteId::default_site(), stream: runtime.nonce(), sequence: 0, item }];
        let client =
            SinkClient::new(sink, &runtime.settings.sink_hosts, runtime.nonce(), runtime.context.clock.clone());
        let result = async { client?.send(&sample).await.map(|sent| sent.status) }.await;
        if result.is_ok() {
            self.tell_cells(|| request::RetrySink(sink.number)).await;
        }
        Ok(Some(result))
    }

    /// Activates automation in the cluster and in this cell, unless it is already active.
    pub async fn activate(&self) -> Result<(), Refusal> {
        if !self.leader()?.runtime.is_active() {
            self.cell.ask::<Self, _>(FIRST_CELL, request::Activate).await?;
            self.refresh().await?;
        }
        Ok(())
    }

    pub(crate) async fn pause_sink(&self, name: &DefinitionName, revision: u64, reason: String) -> Result<(), Refusal> {
        self.edit(|set| {
            if set.get(DefinitionKind::Sink, name).is_some_and(|sink| sink.revision == revision) {
                set.pause_sink(name, Some(reason));
            }
            Ok(())
        })
        .await
    }

    /// Loads the registry's current definitions into this cell.
    pub(crate) async fn refresh(&self) -> Result<(), Refusal> {
        self.cell.confirm_registry().await?;
        self.leader()?.runtime.refresh()
    }

    /// Changes the definitions, and notifies all cells.
    pub(crate) async fn edit<T>(
        &self,
        change: impl FnOnce(&mut DefinitionSet) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.edit_with_rows(None, |set, _| change(set)).await
    }

    /// Changes one definition in a draft or in the registry. `code` is the behaviour code that `change` refers to.
    pub(crate) async fn edit_definition<T>(
        &self,
        (kind, name): (DefinitionKind, &DefinitionName),
        destination: Destination<'_>,
        code: Option<&Code>,
        change: impl FnOnce(&mut DefinitionSet) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let terms = match destination {
            Destination::Draft(set) => return change(set),
            Destination::Registry(terms) => terms,
        };
        // An earlier release would drop the folder and the consent when it rewrites the definitions.
        let is_recorded = self.leader()?.runtime.keeps_marks();

        self.edit_with_rows(code, |set, _| {
            terms.check(set, kind, name)?;
            let before = set.revision;
            let result = change(set)?;

            if is_recorded && terms.discards_coverage && set.revision != before {
                set.consent();
            }
            if is_recorded && set.set_folder(kind, name, terms.folder) && set.revision == before {
                set.revision += 1;
            }
            Ok(result)
        })
        .await
    }

    /// Like [`Self::edit`], but also stores `code`, and `change` may add other rows to the same log entry.
    pub(crate) async fn edit_with_rows<T>(
        &self,
        code: Option<&Code>,
        change: impl FnOnce(&mut DefinitionSet, &mut Vec<RowChange>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let writing = WriteGuard::new(self.cell.lead()?, self.editing.lock().await)?;
        writing.confirm().await?;

        let stored = self.stored_definitions()?;
        let mut set = if stored.revision == 0 { DefinitionSet::first() } else { stored.clone() };
        let mut rows = Vec::new();
        let result = change(&mut set, &mut rows)?;

        if set.revision != stored.revision {
            set.keep_former_limits(&stored, self.cell.clock().wall());
            let leader = self.leader()?;
            rows.extend(leader.store_code(&writing, code, (&stored, &set)).await?);
            let put = |row_type, value| RowChange::put(FAMILY, keys::single(row_type), value);
            rows.extend([
                put(&RowType::DEFINITIONS, encode(&set)),
                put(&RowType::DEFINITIONS_REVISION, encode(&set.revision)),
            ]);
            writing.commit(rows).await?;
        }
        drop(writing);

        // A cell that misses this notification finds the definitions by polling.
        self.tell_cells(|| request::Refresh).await;
        Ok(result)
    }

    /// Sends a request to all cells that can be reached.
    async fn tell_cells<R>(&self, request: impl Fn() -> R)
    where
        R: TypedRequest<Wire = Request, WireResponse = Response, Response = ()>,
    {
        let tell = |cell| timeout(CELL_TIMEOUT, self.cell.ask::<Self, _>(cell, request()));
        join_all(self.cell.cell_ids().into_iter().flatten().map(tell)).await;
    }

    /// Reads the definitions in this node's copy of the registry. Does blocking I/O.
    pub fn stored_definitions(&self) -> Result<DefinitionSet, Refusal> {
        Ok(keys::read(self.cell.site_profiles().0, RowType::DEFINITIONS.prefix)?.unwrap_or_default())
    }

    /// Reads only the revision of the stored definitions, which is cheaper than reading them. Does blocking I/O.
    pub fn stored_revision(&self) -> Result<u64, Refusal> {
        Ok(keys::read(self.cell.site_profiles().0, RowType::DEFINITIONS_REVISION.prefix)?.unwrap_or(0))
    }

    /// The definitions in this node's copy of the registry, compiled without the sites' profiles.
    pub fn compiled_definitions(&self) -> Result<Arc<Definitions>, Refusal> {
        let cache = self.cell.cache::<Mutex<Arc<Definitions>>>();
        let mut cached = cache.lock();
        if cached.revision != self.stored_revision()? {
            *cached = Arc::new(Definitions::compile(&self.stored_definitions()?)?);
        }
        Ok(Arc::clone(&cached))
    }
}
