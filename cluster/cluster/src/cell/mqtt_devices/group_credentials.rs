//! Stores the group keys and CAs that admit MQTT devices. The rows are in the registry, so every node has a copy.

use std::sync::Arc;

use bytes::Bytes;
use twin_consensus::WriteGuard;
use twin_consensus::refusals::owner_changed;
use twin_core::credentials::{GroupCredential, GroupProof};
use twin_core::id_pattern::IdPattern;
use twin_core::ids::{DefinitionName, SiteId};
use twin_core::limits::GROUP_CREDENTIALS_MAX;
use twin_core::record;
use twin_core::refusal::{Refusal, RuleViolation};
use twin_storage::families::{RowType, enrolment};
use twin_storage::{ClusterFeature, RowChange};

use crate::feature::{Feature, FeatureContext, async_trait};
use crate::registry::FeatureError;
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

/// The cluster's group credentials. Use the first cell's handle, and write on its leader.
pub struct GroupCredentials {
    context: FeatureContext,
    writing: Arc<tokio::sync::Mutex<()>>,
}

#[async_trait]
impl Feature for GroupCredentials {
    const CLUSTER_FEATURE: ClusterFeature = ClusterFeature::GROUP_CREDENTIALS;
    const REQUEST_NAME: &'static str = "GroupCredentials";

    type State = tokio::sync::Mutex<()>;
    type Request = ();
    type Response = ();

    fn new(context: FeatureContext, writing: Arc<Self::State>) -> Self {
        Self { context, writing }
    }

    async fn answer(self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }

    fn remove_secrets(_row_type: &RowType, value: Bytes) -> Result<Bytes, RowError> {
        Ok(encode(&GroupCredentialRow { key: None, ..decode(ROW, &value)? }))
    }
}

impl GroupCredentials {
    fn rows(&self) -> Result<Vec<GroupCredentialRow>, Refusal> {
        let prefix = RowType::GROUP_CREDENTIAL.prefix;
        let scan = self.context.reader().scan(enrolment::FAMILY, prefix, None, GROUP_CREDENTIALS_MAX);
        let rows = scan.map_err(|error| unreadable("the group credentials", error))?.rows;
        rows.iter().map(|(_, row)| decode(ROW, row).map_err(|error| unreadable("a group credential", error))).collect()
    }

    /// The credentials in this node's copy of the registry, ordered by name.
    pub fn local(&self) -> Result<Vec<GroupCredential>, Refusal> {
        let credential = |GroupCredentialRow { name, ids, sites, key, authority }| {
            let key = key.map(|key: Bytes| GroupProof::Key(key.into()));
            let proof = key.or(authority.map(|authority: Bytes| GroupProof::Authority(authority.into())))?;
            Some(GroupCredential { name, proof, ids: IdPattern::parse(&ids).ok()?, sites })
        };
        Ok(self.rows()?.into_iter().filter_map(credential).collect())
    }

    /// The credentials that were committed before the call.
    pub async fn list(&self) -> Result<Vec<GroupCredential>, Refusal> {
        self.context.confirm_committed().await?;
        self.local()
    }

    /// Creates or replaces a credential. Returns whether it is new.
    pub async fn put(&self, credential: GroupCredential) -> Result<bool, FeatureError> {
        self.context.require(ClusterFeature::GROUP_CREDENTIALS).await?;
        let GroupCredential { name, proof, ids, sites } = credential;
        let (key, authority) = match proof {
            GroupProof::Key(key) => (Some(key.into()), None),
            GroupProof::Authority(authority) => (None, Some(authority.into())),
        };
        let row = GroupCredentialRow { name: name.clone(), ids: ids.as_str().to_owned(), sites, key, authority };
        Ok(!self.write(name, Some(encode(&row))).await?)
    }

    /// Deletes a credential. Returns whether it existed.
    pub async fn delete(&self, name: DefinitionName) -> Result<bool, Refusal> {
        self.write(name, None).await
    }

    /// Writes or deletes a row, and returns whether there was one. Runs in its own task, so that a caller who leaves does not release the
    /// lock while the commit is in flight.
    async fn write(&self, name: DefinitionName, row: Option<Bytes>) -> Result<bool, Refusal> {
        let this: Self = self.context.feature();
        let write = async move {
            let lock = this.writing.lock().await;
            let writing = WriteGuard::new(this.context.lead()?, lock)?;
            let key = |name: &DefinitionName| enrolment::group_credential(name.as_str());
            let (present, emptied): (Vec<_>, Vec<_>) =
                this.rows()?.into_iter().partition(|row| row.key.is_some() || row.authority.is_some());
            let existed = present.iter().any(|row| row.name == name);
            if !existed && (row.is_none() || present.len() >= GROUP_CREDENTIALS_MAX) {
                writing.confirm().await?;
                return if row.is_none() { Ok(false) } else { Err(too_many()) };
            }
            let emptied = emptied.iter().filter(|row| row.name != name);
            let mut changes: Vec<_> = emptied.map(|row| RowChange::delete(enrolment::FAMILY, key(&row.name))).collect();
            changes.push(match row {
                Some(row) => RowChange::put(enrolment::FAMILY, key(&name), row),
                None => RowChange::delete(enrolment::FAMILY, key(&name)),
            });
            writing.commit(changes).await.map(|()| existed)
        };
        self.context.spawn(write).await.ok().flatten().unwrap_or_else(|| Err(owner_changed()))
    }
}

fn too_many() -> Refusal {
    Refusal::Rule(RuleViolation {
        code: "too-many-group-credentials".to_owned(),
        pointer: String::new(),
        message: format!("a cluster can have {GROUP_CREDENTIALS_MAX} group credentials: delete one first"),
        limit: Some(GROUP_CREDENTIALS_MAX as u64),
    })
}
