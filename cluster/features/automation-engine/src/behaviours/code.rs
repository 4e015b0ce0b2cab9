//! Stores the code of behaviours as registry rows, keyed by the code's hash.
//!
//! **Invariant:** all parts of the code are committed before the definition that references it, and deleted with the
//! last such definition.
//!
//! Each node reads the code from its own copy of the registry. Replicating it in every cell's log is unnecessary, since
//! a cell that lacks the code just waits for it.

use std::collections::BTreeSet;

use bytes::Bytes;
use parking_lot::Mutex;
use twin_automation::{Behaviour, DefinitionSet, Definitions};
use twin_cluster::rows::encode;
use twin_consensus::WriteGuard;
use twin_consensus::boxed_future;
use twin_core::refusal::Refusal;
use twin_runner::Code;
use twin_storage::RowChange;
use twin_storage::families::RowType;

use crate::jobs::Leader;
use crate::keys::{self, FAMILY};
use crate::limits::CODE_PART_BYTES;

/// A leader's cache of behaviour code. Each entry has the script's name, the hash and the code.
#[derive(Default)]
pub(super) struct CodeCache(Mutex<Vec<(String, String, Code)>>);

impl Leader {
    /// Reads a behaviour's code from this node's copy of the registry, or from the cache.
    pub(crate) async fn code_of(&self, behaviour: &Behaviour) -> Result<Code, Refusal> {
        let cache = &self.runtime.behaviours.code.0;
        let is_of = |(script, sha256, _): &(String, String, Code), behaviour: &Behaviour| {
            *script == behaviour.script && *sha256 == behaviour.sha256
        };
        let cached = cache.lock().iter().find(|entry| is_of(entry, behaviour)).map(|entry| entry.2.clone());
        if let Some(code) = cached {
            return Ok(code);
        }
        let script = behaviour.script.clone();
        let sha256 = behaviour.sha256.clone();
        let code = self.blocking(move |leader| read_code(leader, &script, &sha256)).await?;
        let definitions = self.runtime.definitions();
        let mut cache = cache.lock();
        cache.retain(|entry| !is_of(entry, behaviour) && definitions.behaviours.iter().any(|used| is_of(entry, used)));
        cache.push((behaviour.script.clone(), behaviour.sha256.clone(), code.clone()));
        Ok(code)
    }

    /// Commits new code before an edit of the definitions. Returns the row deletions for code that the edit leaves
    /// unused.
    #[boxed_future]
    pub(crate) async fn store_code(
        &self,
        writing: &WriteGuard<'_>,
        code: Option<&Code>,
        (before, after): (&DefinitionSet, &DefinitionSet),
    ) -> Result<Vec<RowChange>, Refusal> {
        let used_before = used_code(before)?;
        let used = used_code(after)?;
        if used == used_before {
            return Ok(Vec::new());
        }

        if let Some(code) = code {
            let sha256 = hex::encode(code.sha256());
            // Commit the code in parts, since it may be larger than a log entry.
            for (number, part) in code.bytes().chunks(CODE_PART_BYTES).enumerate() {
                let key = [RowType::CODE.prefix, sha256.as_bytes(), &[number as u8]].concat();
                writing
                    .commit(vec![RowChange::put(FAMILY, Bytes::from(key), encode(&Bytes::copy_from_slice(part)))])
                    .await?;
            }
        }

        // Scan the rows to find unused code, so that parts left behind by an interrupted upload are deleted too.
        self.blocking(move |leader| {
            let mut unused = Vec::new();
            keys::each(leader.cell.reader(), (FAMILY, RowType::CODE.prefix), |key, _| {
                if !used.iter().any(|sha256| key[RowType::CODE.prefix.len()..].starts_with(sha256.as_bytes())) {
                    unused.push(RowChange::delete(FAMILY, Bytes::copy_from_slice(key)));
                }
                Ok(())
            })?;
            Ok(unused)
        })
        .await
    }
}

/// The hashes of the current and the previous code of all behaviours.
fn used_code(set: &DefinitionSet) -> Result<BTreeSet<String>, Refusal> {
    let behaviours = Definitions::compile(set)?.behaviours.into_iter();
    Ok(behaviours.flat_map(|behaviour| [Some(behaviour.sha256), behaviour.previous_sha256]).flatten().collect())
}

/// Reads code from this node's copy of the registry, and verifies its hash. Does blocking I/O.
fn read_code(leader: &Leader, script: &str, sha256: &str) -> Result<Code, Refusal> {
    let prefix = [RowType::CODE.prefix, sha256.as_bytes()].concat();
    let mut bytes = Vec::new();
    keys::each(&leader.runtime.context.registry, (FAMILY, &prefix), |_, part| {
        bytes.extend_from_slice(&keys::parse::<Bytes>(part)?);
        Ok(())
    })?;
    Code::new(script, bytes.into()).ok().filter(|code| hex::encode(code.sha256()) == sha256).ok_or_else(|| {
        let message = format!("the behaviour (user script) code {script} is not available on this node yet; retry");
        Refusal::Unavailable { message, retry_after_ms: 1000 }
    })
}
