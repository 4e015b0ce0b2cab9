//! Answers the requests of a store's boxes: syncs, edits, deletions, and the code of behaviours.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use twin_automation::limits::{CODE_RESPONSE_BYTES_MAX, EDIT_BYTES_MAX, WATCH_MS};
use twin_automation::store::{
    Assignment, BoxRequest, BoxResponse, Edit, EditAuthor, EditPolicy, EditToken, Outcome, Overruling, SiteTerms,
    SubmittedEdit, SyncResponse, TwinPresence, Verdict,
};
use twin_automation::{Definitions, TwinFields, TwinRequest, TwinResponse, twin_request};
use twin_cluster::feature::response_to;
use twin_cluster::feature::{Devices, Tokens};
use twin_cluster::security::SecurityEvent;
use twin_cluster::tokens::EditTokenRow;
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::json::to_compact;
use twin_core::numbers::Version;
use twin_core::refusal::Refusal;
use twin_core::view::StoredTwin;
use twin_storage::families::Family;

use crate::feature::Automation;
use crate::jobs::Leader;
use crate::keys::broken;
use crate::limits::{EDIT_TOKENS_FRESH, SITE_EDIT_TOKENS_MAX};
use crate::zone::SiteZone;

/// The cached `edit`-scope tokens of all sites, with the monotonic time at which their read began.
pub(crate) type CachedEditTokens = Option<(Duration, Arc<Vec<EditTokenRow>>)>;

/// Returns whether a rule or a series reads the twin's values; `None` if the site has no such twin. Reads the stored
/// rows, to avoid activating the twin. Does blocking I/O.
fn is_monitored(leader: &Leader, site: &SiteId, twin: &TwinId) -> Result<Option<bool>, Refusal> {
    let read = |family| leader.cell.reader().get(family, twin.as_str().as_bytes()).map_err(broken);
    let head = read(Family::TwinHead)?;
    let hot = read(Family::TwinHot)?;
    let stored = StoredTwin { head: head.as_deref(), hot: hot.as_deref(), desired: None };
    let is_unknown =
        stored.availability().is_ok_and(|stored| stored.is_some_and(|stored| !stored.declared.unknown.is_empty()));
    let is_monitored = || leader.runtime.definitions().monitors(TwinFields::Stored(twin.as_str(), stored), is_unknown);
    Ok((stored.site() == Ok(site.as_str())).then(is_monitored))
}

/// Determines from the twins' stored rows which of their values are read by rules and series. Does blocking I/O.
fn monitored_values(leader: &Leader, site: &SiteId, twins: &[TwinId]) -> Result<BoxResponse, Refusal> {
    let definitions = leader.runtime.definitions();
    let mut distinct = Vec::new();
    let mut indexes = Vec::new();
    for twin in twins {
        let head = leader.cell.reader().get(Family::TwinHead, twin.as_str().as_bytes()).map_err(broken)?;
        let hot = leader.cell.reader().get(Family::TwinHot, twin.as_str().as_bytes()).map_err(broken)?;
        let stored = StoredTwin { head: head.as_deref(), hot: hot.as_deref(), desired: None };
        indexes.push((stored.site() == Ok(site.as_str())).then(|| {
            let values = definitions.monitored_values(twin, TwinFields::Stored(twin.as_str(), stored));
            distinct.iter().position(|known| *known == values).unwrap_or_else(|| {
                distinct.push(values);
                distinct.len() - 1
            })
        }));
    }
    Ok(BoxResponse::MonitoredValues { distinct, indexes })
}

/// The revisions that a box watches: the revisions of the definitions that run on boxes, and the last revision that may
/// have changed which values are monitored.
fn watched_revisions(definitions: &Definitions) -> Vec<u64> {
    let monitoring = definitions.has_monitoring().then_some(definitions.sweep_revision);
    definitions.store_revisions().into_iter().chain(monitoring).collect()
}

impl Automation {
    /// **Invariant:** a box can access only the twins, tokens and policy of the site that its session is authenticated
    /// for.
    #[boxed_future]
    pub(crate) async fn answer_box(&self, gateway: &GatewayId, request: BoxRequest) -> Result<BoxResponse, Refusal> {
        // Boxes poll for deletions every few seconds, and constantly watch the definitions, so skip reading the edit
        // policy for those two requests.
        let is_poll = matches!(request, BoxRequest::Deletions | BoxRequest::Watch(_));
        let stored = if is_poll { None } else { self.stored_edit_policy(&gateway.site).await? };
        let leader = self.leader()?;
        let definitions = leader.runtime.definitions();
        // Enable edits only if there is a stored policy, or a rule or behaviour that runs in a store. Otherwise a node
        // may run a release that cannot read edit rows.
        let is_used = stored.is_some()
            || definitions.rules.iter().any(|rule| rule.runs_in_store)
            || definitions.behaviours.iter().any(|behaviour| behaviour.runs_in_store);
        let policy = is_used.then(|| stored.unwrap_or_default());

        match (request, policy) {
            (BoxRequest::Sync { .. }, None) => Ok(BoxResponse::Sync(SyncResponse::default())),
            (BoxRequest::Sync { twins, known }, Some(policy)) => {
                self.sync(&leader, gateway, policy, twins, &known).await.map(BoxResponse::Sync)
            }
            (BoxRequest::Code { twin, revision, offset }, _) => {
                let (_, assignment) = self.assignment(gateway, &twin).await?;
                let is_assigned = assignment.definitions.iter().any(|(own, _)| *own == revision);

                let behaviour = definitions.behaviours.iter().find(|own| is_assigned && own.revision == revision);
                let unknown = || Refusal::Invalid {
                    message: format!(
                        "cannot send behaviour (user script) code to the gateway: revision {revision} is not assigned to twin {twin}"
                    ),
                };
                let code = leader.code_of(behaviour.ok_or_else(unknown)?).await?;

                let length = code.bytes().len();
                let start = offset.min(length as u64) as usize;
                let end = length.min(start + CODE_RESPONSE_BYTES_MAX);
                Ok(BoxResponse::Code { part: code.bytes().slice(start..end), is_last: end == length })
            }
            (BoxRequest::ServedBy(twin), _) => {
                let answer = self.cell.call(&twin, TwinCommand::Read, 0, Some(&gateway.site)).await?;
                let CommandAnswer::Document { document, .. } = answer else { return Err(owner_changed()) };
                Ok(BoxResponse::ServedBy(document.gateway.map(|serving| serving.name)))
            }
            (BoxRequest::Deletions, _) => Ok(BoxResponse::Deletions {
                deleted: Devices(&self.cell).take_deleted_twins(gateway),
                creations: Devices(&self.cell).twins_created(&gateway.site),
            }),
            (BoxRequest::Watch(known), _) => {
                let mut current = leader.runtime.definitions.subscribe();
                // Do not keep the leader's runtime alive while waiting, in case the leadership ends.
                drop(leader);
                let changed = current.wait_for(|definitions| watched_revisions(definitions) != known);
                let waited = timeout(Duration::from_millis(WATCH_MS), changed).await;
                let revisions =
                    waited.map_or_else(|_| Ok(known.clone()), |found| found.map(|all| watched_revisions(&all)));
                revisions.map(BoxResponse::Watch).map_err(|_| owner_changed())
            }
            (BoxRequest::FormerReadings { twin, reports }, _) => {
                crate::departures::take_from_box(&leader, (&gateway.site, &twin), reports)
                    .await
                    .map(BoxResponse::FormerReadings)
            }
            (BoxRequest::Presence(twins), _) => {
                let found = join_all(twins.into_iter().map(|twin| self.presence(gateway, twin))).await;
                Ok(BoxResponse::Presence(found.into_iter().flatten().collect()))
            }
            (BoxRequest::Monitored(twins), _) if !definitions.has_monitoring() => {
                Ok(BoxResponse::Monitored(vec![Some(false); twins.len()]))
            }
            (BoxRequest::Monitored(twins), _) => {
                let site = gateway.site.clone();
                let read = move |leader: &Leader| twins.iter().map(|twin| is_monitored(leader, &site, twin)).collect();
                leader.blocking(read).await.map(BoxResponse::Monitored)
            }
            (BoxRequest::MonitoredValues(twins), _) if !definitions.has_monitoring() => {
                Ok(BoxResponse::MonitoredValues { distinct: vec![<_>::default()], indexes: vec![Some(0); twins.len()] })
            }
            (BoxRequest::MonitoredValues(twins), _) => {
                let site = gateway.site.clone();
                leader.blocking(move |leader| monitored_values(leader, &site, &twins)).await
            }
            (BoxRequest::Edits(edits), mut policy) => {
                // A restore can lose the policy. Fall back to the default policy, which overrules each edit in its
                // twin's turn, so that the edit is recorded. While automation is unused, the edit cannot be recorded.
                if policy.is_none() && definitions.revision > 0 {
                    policy = Some(EditPolicy::default());
                }

                // Bring this node's copy of the registry up to date, so that a token that was just revoked or created
                // takes effect.
                if edits.iter().any(|(_, edit)| matches!(edit.author, EditAuthor::Token { .. })) {
                    self.cell.confirm_registry().await?;
                }

                let judged = edits.iter().map(|(twin, edit)| self.judge(gateway, policy.as_ref(), twin, edit));
                Ok(BoxResponse::Edits(join_all(judged).await.into_iter().map(Result::ok).collect()))
            }
        }
    }

    /// Reads whether the gateway's site has a twin. Returns `None` if the read failed, in which case the box retries.
    async fn presence(&self, gateway: &GatewayId, twin: TwinId) -> Option<(TwinId, TwinPresence)> {
        let presence = match self.cell.call(&twin, TwinCommand::Read, 0, Some(&gateway.site)).await {
            Ok(CommandAnswer::Document { document, .. }) => TwinPresence::Present {
                version: document.desired_version,
                is_served: document.gateway.as_ref() == Some(gateway),
            },
            Err(Refusal::NotFound { .. }) => TwinPresence::Absent,
            _ => return None,
        };
        Some((twin, presence))
    }

    async fn assignment(&self, gateway: &GatewayId, twin: &TwinId) -> Result<(u64, Assignment), Refusal> {
        self.ask_twin(twin, Some(&gateway.site), twin_request::Assignment(gateway.name.clone())).await
    }

    async fn sync(
        &self,
        leader: &Leader,
        gateway: &GatewayId,
        policy: EditPolicy,
        twins: Vec<TwinId>,
        known: &[u64],
    ) -> Result<SyncResponse, Refusal> {
        let definitions = leader.runtime.definitions();
        let tokens =
            if policy.editable.is_empty() { Vec::new() } else { self.edit_tokens(leader, &gateway.site).await? };
        let answers = join_all(twins.iter().map(|twin| self.assignment(gateway, twin))).await;

        let now = self.cell.clock().wall();
        let offsets = SiteZone::own(&self.cell.site_profiles().of(&gateway.site)?).map(|zone| zone.offsets(now));
        let mut response = SyncResponse {
            terms: SiteTerms {
                revision: definitions.revision,
                policy,
                tokens,
                sent_at: Some(now),
                offsets: offsets.unwrap_or_default(),
            },
            ..SyncResponse::default()
        };

        for (twin, answer) in twins.into_iter().zip(answers) {
            match answer {
                Ok((revision, assignment)) if revision == definitions.revision => {
                    response.assignments.push((twin, assignment));
                }
                Err(Refusal::NotFound { .. }) => response.assignments.push((twin, <_>::default())),
                // After any other result, the box retries.
                _ => {}
            }
        }

        let is_lacking = |revision: u64| {
            let mut assigned = response.assignments.iter().flat_map(|(_, assignment)| &assignment.definitions);
            !known.contains(&revision) && assigned.any(|(own, _)| *own == revision)
        };
        let lacking = definitions.store_definitions().filter(|definition| is_lacking(definition.revision));
        response.definitions = lacking.cloned().collect();
        Ok(response)
    }

    async fn edit_tokens(&self, leader: &Leader, site: &SiteId) -> Result<Vec<EditToken>, Refusal> {
        let asked_at = self.cell.clock().monotonic();
        // Hold the lock during the scan, so that concurrent requests share one scan.
        let mut cached = leader.runtime.edit_tokens.lock().await;
        let all = if let Some((_, all)) = cached.as_ref().filter(|(read_at, _)| asked_at < *read_at + EDIT_TOKENS_FRESH)
        {
            Arc::clone(all)
        } else {
            let read_at = self.cell.clock().monotonic();
            let all = Arc::new(leader.blocking(|leader| Tokens(&leader.cell).edit_tokens()).await?);
            *cached = Some((read_at, Arc::clone(&all)));
            all
        };
        drop(cached);
        let now = self.cell.clock().wall();
        let token = |row: &EditTokenRow| EditToken {
            name: row.name.clone(),
            hash: row.hash,
            remaining_ms: row.expires_at.map(|end| end.get().saturating_sub(now.get()).max(0).cast_unsigned()),
        };
        Ok(all.iter().filter(|row| row.site == *site).take(SITE_EDIT_TOKENS_MAX).map(token).collect())
    }

    /// Submits an edit for a verdict, and writes it to the audit log unless it is malformed or was made by a rule or
    /// behaviour. An error means that the box must retry.
    async fn judge(
        &self,
        gateway: &GatewayId,
        policy: Option<&EditPolicy>,
        twin: &TwinId,
        edit: &Edit,
    ) -> Result<Verdict, Refusal> {
        let overruled = |overruling| Verdict { outcome: Outcome::Overruled(overruling), version: Version::default() };
        if let Err(overruling) = edit.check_shape() {
            return Ok(overruled(overruling));
        }

        let Some(policy) = policy.cloned() else {
            let verdict = overruled(Overruling::new(
                "not-editable",
                "local edits are not enabled for this site: enable them with `twinctl site put --editable`",
            ));
            self.audit_edit(gateway, twin, edit, &verdict);
            return Ok(verdict);
        };

        let is_token_revoked = match &edit.author {
            EditAuthor::Token { name, hash } => {
                Tokens(&self.cell).edit_token(name)?.is_none_or(|row| row.hash != *hash || row.site != gateway.site)
            }
            EditAuthor::Program | EditAuthor::Rule(_) | EditAuthor::Behaviour(_) => false,
        };

        let submitted = SubmittedEdit { gateway: gateway.name.clone(), edit: edit.clone(), policy, is_token_revoked };
        let command = TwinRequest::Edit(Box::new(submitted)).command();
        let (verdict, is_new) = match self.cell.call(twin, command, EDIT_BYTES_MAX, Some(&gateway.site)).await {
            Err(Refusal::NotFound { .. }) => (overruled(Overruling::new("twin-changed", "the twin was deleted")), true),
            // A postponed edit has no verdict, and the box retries.
            answer => response_to::<twin_request::Edit>(TwinResponse::decode(&answer?)?)?.ok_or_else(owner_changed)?,
        };

        if is_new {
            self.audit_edit(gateway, twin, edit, &verdict);
        }
        Ok(verdict)
    }

    fn audit_edit(&self, gateway: &GatewayId, twin: &TwinId, edit: &Edit, verdict: &Verdict) {
        if !edit.is_automatic() {
            let reason = verdict.outcome.overruling().map_or_default(|why| format!(" ({})", why.reason));
            let how = format!("{}{reason}: {}", verdict.outcome.name(), to_compact(&edit.patch()));
            let gateway = gateway.clone();
            let twin = twin.clone();
            let by = edit.author.to_string();
            self.cell.audit(SecurityEvent::Edit { gateway, twin, by, how });
        }
    }
}
