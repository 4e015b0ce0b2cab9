//! Stores the group keys and CAs that admit MQTT devices. The rows are in the registry, so every node has a copy.
//!
//! A group credential is checked at each login, and the device is not issued a credential of its own. So deleting a
//! leaked group credential locks out all devices that it has admitted.

use std::sync::Arc;

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_consensus::WriteGuard;
use twin_consensus::refusals::owner_changed;
use twin_core::credentials::{GroupCredential, GroupProof};
use twin_core::id_pattern::IdPattern;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::limits::GROUP_CREDENTIALS_MAX;
use twin_core::record;
use twin_core::refusal::{Refusal, RuleViolation};
use twin_storage::RowChange;
use twin_storage::families::{RowType, enrolment};

use super::{GroupCounts, GroupMembership};
use crate::FIRST_CELL;
use crate::blocking::run_blocking;
use crate::feature::{Feature, FeatureContext, async_trait};
use crate::limits::{GROUP_COUNT_TIMEOUT, GROUP_KEYS_MAX};
use crate::rows::{RowError, decode, encode, unreadable};

const ROW: &str = "group credential";

record! {
    /// A group credential. It has a key or a CA, or neither after a restore from a backup without keys.
    struct GroupCredentialRow {
        name: DefinitionName,
        ids: String,
        sites: Vec<SiteId>,
        key: Option<Bytes>,
        authority: Option<Bytes>,
    }
}

impl GroupCredentialRow {
    fn into_credential(self) -> Option<GroupCredential> {
        let Self { name, ids, sites, key, authority } = self;
        let key = key.map(|key| GroupProof::Key(key.into()));
        let proof = key.or(authority.map(|authority| GroupProof::Authority(authority.into())))?;
        Some(GroupCredential { name, proof, ids: IdPattern::parse(&ids).ok()?, sites })
    }

    /// Whether replacing this credential with `next` retires its key. That is the case if `next` is `None`, has a
    /// different key or id pattern, or no longer covers all of this credential's sites. Always `false` for a credential
    /// without a key.
    fn is_retired_by(&self, next: Option<&Self>) -> bool {
        let has_sites = |sites: &[SiteId]| {
            sites.is_empty() || !self.sites.is_empty() && self.sites.iter().all(|site| sites.contains(site))
        };
        let is_kept = next.is_some_and(|next| next.key == self.key && next.ids == self.ids && has_sites(&next.sites));
        self.key.is_some() && !is_kept
    }
}

/// A request about group credentials, sent to a cell's leader.
#[derive(Serialize, Deserialize)]
pub enum GroupRequest {
    /// Records that a device's certificate thumbprints are valid only while a group credential admits the device; the
    /// thumbprints are then said to follow the group. Sent to the first cell.
    Follow { device: TwinId, thumbprints: Vec<Vec<u8>> },
    /// Counts the twins that the group `name` covers in the next page of the cell's twins, and adds them to the totals
    /// in `page`.
    Count { name: DefinitionName, page: GroupPage },
}

/// The progress of a paged count of a group's twins.
#[derive(Default, Serialize, Deserialize)]
pub struct GroupPage {
    counts: GroupCounts,
    after: Option<TwinId>,
}

/// The cluster's group credentials. Must be accessed through the first cell's handle, and written on that cell's
/// leader.
#[derive(Clone)]
pub struct GroupCredentials {
    context: FeatureContext,
    writing: Arc<tokio::sync::Mutex<()>>,
}

#[async_trait]
impl Feature for GroupCredentials {
    const REQUEST_NAME: &'static str = "GroupCredentials";

    type State = tokio::sync::Mutex<()>;
    type Request = GroupRequest;
    type Response = GroupPage;

    fn new(context: FeatureContext, writing: Arc<Self::State>) -> Self {
        Self { context, writing }
    }

    async fn answer(self, request: GroupRequest) -> Result<GroupPage, Refusal> {
        match request {
            GroupRequest::Follow { device, thumbprints } => {
                let key = |thumbprint: &Vec<u8>| enrolment::group_thumbprint(&device, thumbprint);
                let rows = thumbprints.iter().map(|one| RowChange::put(enrolment::FAMILY, key(one), Bytes::new()));
                self.context.lead()?.commit_rows(rows.collect()).await?;
                Ok(GroupPage::default())
            }
            GroupRequest::Count { name, page: GroupPage { mut counts, after } } => {
                self.context.confirm_registry().await?;
                run_blocking(move || {
                    let membership = self.membership()?;
                    let group = membership.present.iter().find(|group| group.name == name).ok_or_else(owner_changed)?;
                    let after = membership.count_page(&self.context, group, after.as_ref(), &mut counts)?;
                    Ok(GroupPage { counts, after })
                })
                .await
            }
        }
    }

    fn remove_secrets(row_type: &RowType, value: Bytes) -> Result<Bytes, RowError> {
        if ![RowType::GROUP_CREDENTIAL, RowType::RETIRED_GROUP_KEY].contains(row_type) {
            return Ok(value);
        }
        Ok(encode(&GroupCredentialRow { key: None, ..decode(ROW, &value)? }))
    }
}

impl GroupCredentials {
    /// Reads all rows of `row_type`: either the current credentials or the retired keys.
    fn rows(&self, row_type: &RowType) -> Result<Vec<GroupCredentialRow>, Refusal> {
        let registry = self.context.first_cell();
        let mut rows = Vec::new();
        for row in registry.reader().rows(enrolment::FAMILY, row_type.prefix) {
            let (_, row) = row.map_err(|error| unreadable("the group credentials", error))?;
            rows.push(decode(ROW, &row).map_err(|error| unreadable("a group credential", error))?);
        }
        Ok(rows)
    }

    fn credentials(&self, row_type: &RowType) -> Result<Vec<GroupCredential>, Refusal> {
        Ok(self.rows(row_type)?.into_iter().filter_map(GroupCredentialRow::into_credential).collect())
    }

    /// The credentials in this node's copy of the registry, ordered by name.
    pub fn local(&self) -> Result<Vec<GroupCredential>, Refusal> {
        self.credentials(&RowType::GROUP_CREDENTIAL)
    }

    /// Loads the current group credentials and retired keys from this node's registry replica, for membership checks.
    pub fn membership(&self) -> Result<GroupMembership, Refusal> {
        // Read the current keys first, so that a key that is retired concurrently appears in at least one of the two
        // lists.
        let present = self.local()?;
        let retired = self.credentials(&RowType::RETIRED_GROUP_KEY)?;
        Ok(GroupMembership { registry: self.context.first_cell(), present, retired })
    }

    /// Records that a device's certificate, identified by `thumbprints`, follows group credentials from now on: it is
    /// valid only while a group credential admits the device. Works on any node.
    pub async fn follow(&self, device: TwinId, thumbprints: Vec<Vec<u8>>) -> Result<(), Refusal> {
        self.context.exchange::<Self>(FIRST_CELL, GroupRequest::Follow { device, thumbprints }).await.map(drop)
    }

    /// Counts the twins that a group covers. Also returns whether all cells were counted in time.
    pub async fn count(&self, name: &DefinitionName) -> (GroupCounts, bool) {
        let mut counts = GroupCounts::default();
        let count_all = async {
            for cell in self.context.cell_ids()? {
                let mut after = None;
                loop {
                    let request = GroupRequest::Count { name: name.clone(), page: GroupPage { counts, after } };
                    GroupPage { counts, after } = self.context.exchange::<Self>(cell, request).await?;
                    if after.is_none() {
                        break;
                    }
                }
            }
            Ok::<(), Refusal>(())
        };
        let is_complete = matches!(timeout(GROUP_COUNT_TIMEOUT, count_all).await, Ok(Ok(())));
        (counts, is_complete)
    }

    /// Lists the group credentials, including all that were committed before the call.
    pub async fn list(&self) -> Result<Vec<GroupCredential>, Refusal> {
        self.context.confirm_committed().await?;
        self.local()
    }

    /// Creates or replaces a credential. Returns whether it is new.
    pub async fn put(&self, credential: GroupCredential) -> Result<bool, Refusal> {
        let GroupCredential { name, proof, ids, sites } = credential;
        let (key, authority) = match proof {
            GroupProof::Key(key) => (Some(key.into()), None),
            GroupProof::Authority(authority) => (None, Some(authority.into())),
        };
        let row = GroupCredentialRow { name: name.clone(), ids: ids.as_str().to_owned(), sites, key, authority };
        Ok(!self.write(name, Some(row)).await?)
    }

    /// Deletes a credential. Returns whether it existed.
    pub async fn delete(&self, name: DefinitionName) -> Result<bool, Refusal> {
        self.write(name, None).await
    }

    /// Writes or deletes a row, and returns whether it existed before. Runs in its own task, so that a cancelled caller
    /// does not release the lock while the commit is in flight.
    async fn write(&self, name: DefinitionName, row: Option<GroupCredentialRow>) -> Result<bool, Refusal> {
        let this = self.clone();
        let write = async move {
            let lock = this.writing.lock().await;
            let writing = WriteGuard::new(this.context.lead()?, lock)?;
            let key = |name: &DefinitionName| enrolment::group_credential(name.as_str());
            let (present, emptied): (Vec<_>, Vec<_>) = this
                .rows(&RowType::GROUP_CREDENTIAL)?
                .into_iter()
                .partition(|row| row.key.is_some() || row.authority.is_some());
            let before = present.iter().find(|row| row.name == name);
            if before.is_none() && (row.is_none() || present.len() >= GROUP_CREDENTIALS_MAX) {
                writing.confirm().await?;
                return if row.is_none() { Ok(false) } else { Err(too_many()) };
            }

            // A key counts towards `GROUP_KEYS_MAX` as soon as it is added, so that retiring it never exceeds the
            // limit.
            let retired = before.filter(|before| before.is_retired_by(row.as_ref()));
            let adds_key = row.as_ref().is_some_and(|row| row.key.is_some())
                && (retired.is_some() || before.is_none_or(|before| before.key.is_none()));
            let all = this.rows(&RowType::RETIRED_GROUP_KEY)?;
            if adds_key && all.iter().chain(&present).filter(|row| row.key.is_some()).count() >= GROUP_KEYS_MAX {
                writing.confirm().await?;
                return Err(too_many_keys());
            }

            let emptied = emptied.iter().filter(|row| row.name != name);
            let mut changes: Vec<_> = emptied.map(|row| RowChange::delete(enrolment::FAMILY, key(&row.name))).collect();
            if let Some(retired) = retired.map(encode) {
                let key = enrolment::retired_group_key(digest(&SHA256, &retired).as_ref());
                changes.push(RowChange::put(enrolment::FAMILY, key, retired));
            }
            changes.push(match row {
                Some(row) => RowChange::put(enrolment::FAMILY, key(&name), encode(&row)),
                None => RowChange::delete(enrolment::FAMILY, key(&name)),
            });
            writing.commit(changes).await.map(|()| before.is_some())
        };
        self.context.spawn(write).await.ok().flatten().unwrap_or_else(|| Err(owner_changed()))
    }
}

fn too_many_keys() -> Refusal {
    Refusal::Rule(RuleViolation {
        code: "too-many-group-keys".to_owned(),
        pointer: "/key".to_owned(),
        message: format!(
            "a cluster remembers {GROUP_KEYS_MAX} group keys, including revoked ones: use a CA, or keys for each device"
        ),
        limit: Some(GROUP_KEYS_MAX as u64),
    })
}

fn too_many() -> Refusal {
    Refusal::Rule(RuleViolation {
        code: "too-many-group-credentials".to_owned(),
        pointer: String::new(),
        message: format!("a cluster can have {GROUP_CREDENTIALS_MAX} group credentials: delete one first"),
        limit: Some(GROUP_CREDENTIALS_MAX as u64),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(key: &'static [u8], ids: &str, sites: &[&str]) -> GroupCredentialRow {
        GroupCredentialRow {
            name: DefinitionName::new("fridges").unwrap(),
            ids: ids.to_owned(),
            sites: sites.iter().map(|site| SiteId::new(site).unwrap()).collect(),
            key: Some(Bytes::from_static(key)),
            authority: None,
        }
    }

    #[test]
    fn a_key_is_retired_unless_its_replacement_covers_the_same_devices() {
        let before = row(b"a", "f-*", &["s", "t"]);
        for kept in [row(b"a", "f-*", &["t", "s"]), row(b"a", "f-*", &["s", "t", "u"]), row(b"a", "f-*", &[])] {
            assert!(!before.is_retired_by(Some(&kept)));
        }
        for other in [row(b"b", "f-*", &["s", "t"]), row(b"a", "f-1*", &["s", "t"]), row(b"a", "f-*", &["s"])] {
            assert!(before.is_retired_by(Some(&other)));
        }
        assert!(before.is_retired_by(None) && row(b"a", "f-*", &[]).is_retired_by(Some(&before)));
        assert!(!GroupCredentialRow { key: None, ..before }.is_retired_by(None));
    }

    /// 0.4.0 sends the fields by position.
    #[test]
    fn named_fields_are_encoded_like_tuples() {
        twin_core::assert_encoded_as_tuples! {
            GroupRequest::Follow { device: "a".parse().unwrap(), thumbprints: Vec::new() },
            GroupRequest::Count { name: "group".parse().unwrap(), page: GroupPage::default() },
        }
    }
}
