//! Uploads and rolls back behaviours, on the first cell's leader.

use twin_automation::{DefinitionKind, DefinitionSet, StoredDefinition, invalid};
use twin_core::ids::DefinitionName;
use twin_core::refusal::Refusal;
use twin_core::value::{Members, Value};
use twin_runner::{Code, Failure, FailureKind, Language};

use crate::editing::{Destination, PutOutcome};
use crate::feature::Automation;
use crate::limits::RUNNER_RETRY_PAUSE;

/// The members of a stored behaviour that describe its code.
const CODE_MEMBERS: [&str; 3] = ["script", "language", "sha256"];

impl Automation {
    /// Creates or replaces a behaviour. `members` holds the definition's `where`, `on`, `fromSites`, `fromGateways` and
    /// `run`. `script` holds the script's name and code. An existing behaviour keeps its code if `script` is `None`. It
    /// also keeps an omitted `where`, or it would take over the twins of other behaviours, and erase their state. The
    /// code is compiled first, and a syntax error is refused with its line number.
    pub async fn put_behaviour(
        &self,
        name: &DefinitionName,
        members: Members,
        script: Option<(String, Code)>,
        destination: Destination<'_>,
    ) -> Result<PutOutcome, Refusal> {
        let put = |set: &mut DefinitionSet| -> Result<PutOutcome, Refusal> {
            let old = set.get(DefinitionKind::Behaviour, name);
            let mut members = members.clone();
            let is_created = old.is_none();
            let described = match (&script, old.and_then(|old| old.body.as_object())) {
                (Some((script, code)), _) => describe(script, code),
                (None, Some(old)) => CODE_MEMBERS.map(|member| old.get(member).cloned().unwrap_or_default()),
                (None, None) => {
                    return Err(invalid(
                        "/code",
                        "a new behaviour needs `code` (JavaScript) or `module` (WebAssembly)",
                    ));
                }
            };
            if let Some(selector) = old.and_then(|old| old.body.as_object()?.get("where"))
                && !members.contains_key("where")
            {
                members.insert("where".into(), selector.clone());
            }
            members.extend(CODE_MEMBERS.into_iter().map(Box::<str>::from).zip(described));
            set.put_behaviour(name, Value::Object(members))?;
            let Some(definition) = set.get(DefinitionKind::Behaviour, name).cloned() else {
                unreachable!("the definition was just put")
            };
            Ok(PutOutcome { definition, is_created, new_secret: None })
        };

        // Validate the members before the more expensive compilation.
        put(&mut self.definitions().await?)?;

        let code = script.as_ref().map(|(_, code)| code);
        if let Some(code) = code {
            let runtime = self.leader()?.runtime;
            let mut runner = runtime.settings.runners.lock_any().await;
            runner.check(code).await.map_err(refusal_of)?;
        }
        self.edit_definition((DefinitionKind::Behaviour, name), destination, code, put).await
    }

    /// Restores the version that a behaviour had before its last edit. The twins keep their state. Returns `None` if
    /// there is no such behaviour.
    pub async fn roll_back_behaviour(&self, name: &DefinitionName) -> Result<Option<StoredDefinition>, Refusal> {
        if self.definitions().await?.get(DefinitionKind::Behaviour, name).is_none() {
            return Ok(None);
        }
        self.edit(|set| {
            set.roll_back_behaviour(name)?;
            Ok(set.get(DefinitionKind::Behaviour, name).cloned())
        })
        .await
    }
}

/// The values of [`CODE_MEMBERS`].
fn describe(script: &str, code: &Code) -> [Value; 3] {
    let language = match code.language() {
        Language::JavaScript => "javascript",
        Language::Wasm => "wasm",
    };
    [script.into(), language.into(), hex::encode(code.sha256()).as_str().into()]
}

pub(super) fn refusal_of(failure: Failure) -> Refusal {
    if failure.kind == FailureKind::Unavailable {
        Refusal::Unavailable { message: failure.message, retry_after_ms: RUNNER_RETRY_PAUSE.as_millis() as u64 }
    } else {
        invalid("/code", failure.to_string())
    }
}
