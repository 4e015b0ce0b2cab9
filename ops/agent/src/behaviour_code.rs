//! Fetches the code of behaviours from the cell, and keeps it in memory and on disk.
//!
//! **Invariant:** a behaviour's code is on disk before a twin is assigned to it. So if the connection fails during a
//! download, the previous version keeps running.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::{bail, ensure};
use parking_lot::Mutex;
use twin_automation::Behaviour;
use twin_automation::store::{StoreDefinition, SyncResponse, box_request};
use twin_gateway::TwinId;
use twin_runner::Code;
use twin_runner::limits::CODE_BYTES_MAX;
use twin_transports::auth::hex;

use crate::agent::Agent;
use crate::cell_link::ask;
use crate::twin_file::TwinFile;

/// The behaviour code stored in `twins.redb`, by hash and script name.
pub(crate) struct CodeCache(Mutex<HashMap<String, Code>>);

fn key_of(behaviour: &Behaviour) -> String {
    format!("{} {}", behaviour.sha256, behaviour.script)
}

/// Checks the bytes against the hash in their key.
fn verified(key: &str, bytes: Vec<u8>) -> Option<Code> {
    let (sha256, script) = key.split_once(' ')?;
    Code::new(script, bytes.into()).ok().filter(|code| hex(&code.sha256()) == sha256)
}

impl CodeCache {
    /// Loads the code from the file. Corrupt code is skipped, and so is fetched again.
    pub(crate) fn load(file: &TwinFile) -> anyhow::Result<Self> {
        let all = file.code()?.into_iter().filter_map(|(key, bytes)| verified(&key, bytes).map(|code| (key, code)));
        Ok(Self(Mutex::new(all.collect())))
    }

    pub(crate) fn get(&self, behaviour: &Behaviour) -> Option<Code> {
        self.0.lock().get(&key_of(behaviour)).cloned()
    }
}

/// Fetches and saves any missing code that a sync's assignments need. Each save also deletes unused code.
pub(crate) async fn fetch_assigned(agent: &Agent, response: &SyncResponse) -> anyhow::Result<()> {
    let cache = &agent.behaviours.code;
    let mut behaviours = agent.twins.lock().site.behaviours().to_vec();
    behaviours.extend(response.definitions.iter().filter_map(StoreDefinition::behaviour));

    for behaviour in &behaviours {
        let assigned = response
            .assignments
            .iter()
            .find(|(_, assignment)| assignment.definitions.iter().any(|(own, _)| *own == behaviour.revision));
        let Some((twin, _)) = assigned.filter(|_| cache.get(behaviour).is_none()) else { continue };

        let key = key_of(behaviour);
        let bytes = download(agent, twin, behaviour).await?;
        let Some(code) = verified(&key, bytes) else {
            bail!("the downloaded code of behaviour {} does not match its SHA-256", behaviour.name)
        };

        let mut all: HashMap<String, Code> =
            behaviours.iter().filter_map(|used| Some((key_of(used), cache.get(used)?))).collect();
        all.insert(key, code);
        let file = Arc::clone(&agent.file);
        let saved = all.clone();
        tokio::task::spawn_blocking(move || file.save_code(&saved)).await??;
        *cache.0.lock() = all;
    }
    Ok(())
}

async fn download(agent: &Agent, twin: &TwinId, behaviour: &Behaviour) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    loop {
        let request =
            box_request::Code { twin: twin.clone(), revision: behaviour.revision, offset: bytes.len() as u64 };
        let (part, is_last) = ask(agent, request).await?;
        bytes.extend_from_slice(&part);
        if is_last {
            return Ok(bytes);
        }
        ensure!(
            !part.is_empty() && bytes.len() < CODE_BYTES_MAX,
            "the downloaded code of behaviour {} is incomplete or too large",
            behaviour.name
        );
    }
}
