//! The definition of a behaviour. Its code is stored separately, under its hash.

use twin_core::ids::{DefinitionName, SiteId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use super::{DefinitionKind, DefinitionSet, StoredDefinition};
use crate::behaviour::{BehaviourCause, Call, CallerKind, CauseKind};
use crate::body::{Body, invalid};
use crate::fields::Selector;

const MEMBERS: [&str; 9] =
    ["where", "on", "fromSites", "fromGateways", "run", "script", "language", "sha256", PREVIOUS];
/// The body's member that holds the behaviour's version from before the last edit.
const PREVIOUS: &str = "previous";
/// The entry of `fromSites` that allows all sites.
const ALL_SITES: &str = "*";

/// A behaviour: a definition that runs the user's code for each twin that it selects.
#[derive(Clone, Debug)]
pub struct Behaviour {
    /// The behaviour's name.
    pub name: DefinitionName,
    /// Identifies the state that the behaviour keeps in twins. Stays the same across edits.
    pub number: u64,
    /// The revision of the last edit.
    pub revision: u64,
    /// The code runs on the box that serves a twin, and never in the cluster.
    pub runs_in_store: bool,
    /// The name of the code's file, for errors.
    pub script: String,
    /// The SHA-256 of the code, in hexadecimal.
    pub sha256: String,
    /// The SHA-256 of the code that a rollback restores.
    pub previous_sha256: Option<String>,
    pub(crate) selector: Selector,
    /// The causes that run the code in the cluster.
    pub(crate) on: Vec<CauseKind>,
    /// The causes that run the code on a box.
    pub(crate) on_box: Vec<CauseKind>,
    /// The other sites whose messages are accepted. `None` accepts messages from all sites.
    from_sites: Option<Vec<SiteId>>,
    /// Whether the gateways of a twin's site may call the behaviour.
    from_gateways: bool,
}

impl Behaviour {
    pub(super) fn parse(stored: &StoredDefinition) -> Result<Self, Refusal> {
        let body = Body::new(&stored.body, Path::root(), "a behaviour", &MEMBERS)?;
        let required = |member: &str| body.text(member)?.map(str::to_owned).ok_or_else(|| body.missing(member));

        let kind = |name: &str| {
            CauseKind::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(|| {
                let valid = CauseKind::ALL.map(CauseKind::name).join(", ");
                body.invalid("on", format!("unknown trigger {name:?} in `on`; valid triggers are {valid}"))
            })
        };
        body.read("run", "cluster or store", |run| run.as_str().filter(|run| ["cluster", "store"].contains(run)))?;
        let runs_in_store = stored.runs_in_store();
        let on = match body.texts("on")? {
            None if runs_in_store => vec![CauseKind::Reported],
            None => vec![CauseKind::Reported, CauseKind::Message, CauseKind::Reminder],
            Some(names) if names.is_empty() => return Err(body.invalid("on", "`on` must list at least one trigger")),
            Some(names) => names.into_iter().map(kind).collect::<Result<_, _>>()?,
        };

        let sites = body.texts("fromSites")?.unwrap_or_default();
        if runs_in_store
            && on.iter().any(|kind| {
                !matches!(kind, CauseKind::Reported | CauseKind::Event | CauseKind::Call | CauseKind::Method)
            })
        {
            return Err(body.invalid(
                "on",
                "a behaviour that runs in the store (on a gateway) can have only `reported`, `event`, `call` and `method` in `on`",
            ));
        }
        if runs_in_store && !sites.is_empty() {
            return Err(
                body.invalid("fromSites", "a behaviour that runs in the store (on a gateway) cannot receive messages")
            );
        }

        let from_gateways = body.read("fromGateways", "true or false", |value| match value {
            Value::Bool(is_allowed) => Some(*is_allowed),
            _ => None,
        })?;
        let from_gateways = from_gateways.unwrap_or(false);
        if from_gateways && !on.contains(&CauseKind::Call) {
            return Err(body.invalid("fromGateways", "`fromGateways` needs `call` in `on`"));
        }

        let (on, on_box) = if runs_in_store { (Vec::new(), on) } else { (on, Vec::new()) };
        let site = |site: &&str| SiteId::new(site).map_err(|error| body.invalid("fromSites", error.to_string()));
        let from_sites =
            if sites == [ALL_SITES] { None } else { Some(sites.iter().map(site).collect::<Result<Vec<_>, _>>()?) };
        let previous_sha256 = body.get(PREVIOUS).and_then(|previous| previous.as_object()?.get("sha256")?.as_str());

        Ok(Self {
            name: stored.name.clone(),
            number: stored.number,
            revision: stored.revision,
            runs_in_store,
            script: required("script")?,
            sha256: required("sha256")?,
            previous_sha256: previous_sha256.map(str::to_owned),
            selector: Selector::parse(&body)?,
            on,
            on_box,
            from_sites,
            from_gateways,
        })
    }

    /// Checks that the behaviour accepts a call in the cluster. The error is the reason why it does not.
    pub fn check_call(&self, call: &Call) -> Result<(), String> {
        let why = if self.on_box.contains(&CauseKind::Call) {
            "runs in the store: only the box that serves the twin can call it, a few seconds after it has begun to"
        } else if !self.on.contains(&CauseKind::Call) {
            "takes no calls: add `call` to its `on`"
        } else if call.caller.0 == CallerKind::Gateway && !self.from_gateways {
            "takes no calls from gateways: set its `fromGateways`"
        } else {
            return Ok(());
        };
        Err(format!("the twin's behaviour {} {why}", self.name))
    }

    /// Returns true if `call` is the only trigger. In that case, reminders that the code has set are delivered to the
    /// module's `turn` function. A behaviour with other triggers gets reminders only if `on` lists `reminder`, since
    /// `turn` might mistake a reminder for one of those triggers.
    pub fn takes_only_calls(&self) -> bool {
        self.on == [CauseKind::Call]
    }

    /// Returns true if a reminder set by the behaviour's own code triggers a turn.
    pub fn takes_own_reminders(&self) -> bool {
        self.takes_only_calls() || self.on.contains(&CauseKind::Reminder)
    }

    /// Returns true if this cause triggers the behaviour for a twin in `site`.
    pub(crate) fn takes(&self, cause: &BehaviourCause, site: &SiteId) -> bool {
        let is_allowed = |from: &SiteId| from == site || self.from_sites.as_ref().is_none_or(|all| all.contains(from));
        match cause {
            BehaviourCause::Message(message) => {
                self.on.contains(&CauseKind::Message) && message.from.as_ref().is_none_or(|from| is_allowed(&from.site))
            }
            BehaviourCause::Undeliverable(_) => !self.runs_in_store,
            BehaviourCause::Reminder { .. } => self.takes_own_reminders(),
            _ => cause.kind().is_some_and(|kind| self.on.contains(&kind)),
        }
    }
}

impl DefinitionSet {
    /// Creates or replaces a behaviour, and keeps the replaced version for a rollback. Putting the same version again
    /// changes nothing.
    ///
    /// # Errors
    /// The body is invalid, or exceeds a limit.
    pub fn put_behaviour(&mut self, name: &DefinitionName, mut body: Value) -> Result<(), Refusal> {
        take_previous(&mut body);
        if let Some(mut old) = self.get(DefinitionKind::Behaviour, name).map(|old| old.body.clone()) {
            take_previous(&mut old);
            if old == body {
                return Ok(());
            }
            if let Value::Object(members) = &mut body {
                members.insert(PREVIOUS.into(), old);
            }
        }
        self.put(DefinitionKind::Behaviour, name.clone(), body, None)
    }

    /// Restores the version before a behaviour's last edit, and discards the current version. Returns whether the
    /// behaviour exists.
    ///
    /// # Errors
    /// Fails if there is no previous version, so a repeated request cannot bring the faulty version back.
    pub fn roll_back_behaviour(&mut self, name: &DefinitionName) -> Result<bool, Refusal> {
        let Some(mut body) = self.get(DefinitionKind::Behaviour, name).map(|old| old.body.clone()) else {
            return Ok(false);
        };
        let previous =
            take_previous(&mut body).ok_or_else(|| invalid("", format!("behaviour {name} has no previous version")))?;
        self.put(DefinitionKind::Behaviour, name.clone(), previous, None).map(|()| true)
    }
}

fn take_previous(body: &mut Value) -> Option<Value> {
    if let Value::Object(members) = body { members.remove(PREVIOUS) } else { None }
}
