//! The step function: a command on a twin gives an answer, changed rows and events.
//!
//! Pure and deterministic: the same commands with the same contexts give the same bytes.
//!
//! **Invariant:** a refused command changes nothing; a command whose step names no changed row, no credentials and no
//! will, changed nothing.

mod alarm;
mod attach;
mod both;
mod calls;
mod device;
mod fleet_step;
mod in_site;
mod life;
mod once;
mod read;
mod steer;
mod store;
mod will;

use crate::command::{Answer, Command};
use crate::credentials::{Credentials, Registered};
use crate::event::{Outbound, OutboundKind};
use crate::fleet_change::FleetStepDone;
use crate::history::{Author, HistoryEntry, NewEntry};
use crate::ids::{GatewayId, SiteId, TwinId};
use crate::numbers::{Floor, WallTime};
use crate::refusal::Refusal;
use crate::rows::{ChangedRows, RowKind};
use crate::view::Audience;
use crate::will::KeptWill;
use attach::Attaching;
use both::BothChanges;
use device::Said;
use life::Life;

/// Everything known about one id, whether its twin exists or not.
#[derive(Clone, Debug, PartialEq)]
pub struct Twin {
    id: TwinId,
    /// Boxed: most ids that are asked about and absent should cost nothing, and grains are many.
    life: Option<Box<Life>>,
}

/// The inputs that a step needs from outside the twin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepContext {
    /// The node's wall clock: data only.
    pub now: WallTime,
    /// Everything that is created now starts above this.
    pub floor: Floor,
    /// An observer gets reports. If there is none, [`OutboundKind::Reported`] is not made.
    pub observed: bool,
    /// The gateway that serves the device has had no session for [`TAKEOVER_AFTER`](crate::limits::TAKEOVER_AFTER). Asked for an
    /// attach only.
    pub gateway_away: bool,
}

/// The result of a step: the answer, the changed rows and the events.
#[derive(Debug, PartialEq)]
pub struct Step {
    /// For the caller, once what changed is committed.
    pub answer: Result<Answer, Refusal>,
    /// Rows to be committed: [`Twin::encode`] makes them.
    pub changed: ChangedRows,
    /// For observers and gateways, once it is committed.
    pub events: Vec<Outbound>,
    /// After a delete: what the home slot's floor must be raised to in the same commit.
    pub delete_floor: Option<Floor>,
    /// The device's new credentials, to be committed with the rows.
    pub registered: Option<Box<Registered>>,
    /// Record of a change of many twins, likewise.
    pub fleet_step: Option<Box<FleetStepDone>>,
    /// New state of the device's kept will; `None`: as it is.
    pub will: Option<KeptWill>,
    /// Entry for the twin's history, to be committed with the rows, where `tags` or `desired` changed.
    pub history: Option<Box<NewEntry>>,
}

impl Step {
    /// Names the author in the step's entry for the history.
    pub(crate) fn by(mut self, author: &Author) -> Self {
        if let Some(new) = &mut self.history {
            new.entry.by = author.clone();
        }
        self
    }
}

/// The effect of a command, before it is turned into a [`Step`].
struct Effect {
    answer: Answer,
    changed: ChangedRows,
    events: Vec<OutboundKind>,
    credentials: Option<Box<Credentials>>,
    will: Option<KeptWill>,
    /// Changed sections; the rest of the entry is filled in with the step.
    history: Option<Box<HistoryEntry>>,
}

impl Effect {
    fn unchanged(answer: Answer) -> Self {
        Self { answer, changed: ChangedRows::NONE, events: Vec::new(), credentials: None, will: None, history: None }
    }

    fn done(changed: impl Into<ChangedRows>) -> Self {
        Self { changed: changed.into(), ..Self::unchanged(Answer::Done) }
    }

    fn event(mut self, event: OutboundKind) -> Self {
        self.events.push(event);
        self
    }
}

impl Twin {
    /// A twin that does not exist.
    pub fn absent(id: TwinId) -> Self {
        Self { id, life: None }
    }

    /// The twin's id.
    pub fn id(&self) -> &TwinId {
        &self.id
    }

    /// Does it exist?
    pub fn exists(&self) -> bool {
        self.life.is_some()
    }

    /// The site that it is in, if it exists.
    pub fn site(&self) -> Option<&SiteId> {
        self.life.as_deref().map(Life::site)
    }

    /// The gateway that serves the device now, if one does.
    pub(crate) fn gateway(&self) -> Option<&GatewayId> {
        self.life.as_deref().and_then(Life::gateway)
    }

    /// Reads a little of each part of it that a report needs.
    pub(crate) fn touch(&self) -> usize {
        self.life.as_deref().map_or(0, |life| {
            let mark = life.hot.mark.as_ref().map_or(0, |mark| mark.state.get() ^ mark.attachment.get());
            (mark ^ life.hot.attachment.get() ^ life.hot.reported.version().get()) as usize
        })
    }

    /// Prefetches the bytes of `reported` into the CPU cache. The value returned means nothing.
    pub(crate) fn touch_reported(&self) -> usize {
        self.life.as_deref().map_or(0, |life| life.hot.reported.touch())
    }

    /// Carries out one command.
    pub fn step(&mut self, command: Command, context: StepContext) -> Step {
        match command {
            Command::Delete { precondition } => return self.delete(&precondition, context),
            Command::Deregister { precondition } => return self.deregister(&precondition, context),
            Command::FleetStep(step) => return self.fleet_step(*step, context),
            Command::By(authored) => return self.step(authored.command, context).by(&authored.author),
            _ => {}
        }
        let is_of_device = command.is_of_device();
        let mut effect = self.effect_of(command, context);
        if is_of_device && let (Ok(effect), Some(life)) = (&mut effect, self.life.as_deref_mut()) {
            life.heard(&mut effect.changed, context.now);
        }
        self.step_of(effect, context)
    }

    fn step_of(&self, effect: Result<Effect, Refusal>, context: StepContext) -> Step {
        match effect {
            Ok(Effect { answer, changed, events, credentials, will, history }) => {
                let events = self.dress(events, context.now);
                let life = self.life.as_deref();
                let registered = credentials.zip(life).map(|(credentials, life)| {
                    Box::new(Registered { incarnation: life.head.incarnation, credentials: *credentials })
                });
                let history = history.zip(life).map(|(entry, life)| {
                    let entry = HistoryEntry { version: life.version(), at: context.now, ..*entry };
                    let is_first = changed.contains(RowKind::Home);
                    Box::new(NewEntry { incarnation: life.head.incarnation, is_first, entry })
                });
                let (delete_floor, fleet_step) = (None, None);
                Step { answer: Ok(answer), changed, events, delete_floor, registered, fleet_step, will, history }
            }
            Err(refusal) => refused(refusal),
        }
    }

    fn effect_of(&mut self, command: Command, context: StepContext) -> Result<Effect, Refusal> {
        match command {
            Command::Put { site, tags, desired, precondition } => {
                let (effect, created) = self.put(site, Some(tags), Some(desired), &precondition, context)?;
                Ok(Effect { answer: self.document_answer(created)?, ..effect })
            }
            Command::PutBriefly { site, tags, desired, precondition, credentials } => {
                let (effect, created) = self.put(site, tags, desired, &precondition, context)?;
                Ok(Effect { answer: self.life()?.steered(created), credentials, ..effect })
            }
            Command::Register(credentials) => {
                self.life()?;
                Ok(Effect { credentials: Some(credentials), ..Effect::unchanged(Answer::Done) })
            }
            Command::Steer { tags, desired, precondition } => {
                self.check_precondition(&precondition)?;
                let effect = self.life_mut()?.steer(tags, desired, context.now)?;
                Ok(Effect { answer: self.document_answer(false)?, ..effect })
            }
            Command::SteerBriefly { tags, desired, precondition } => {
                self.check_precondition(&precondition)?;
                let life = self.life_mut()?;
                let effect = life.steer(tags, desired, context.now)?;
                Ok(Effect { answer: life.steered(false), ..effect })
            }
            Command::ChangeBoth { site, may_create, desired, reported, state_version } => {
                let changes = BothChanges { desired, reported, state_version };
                let (effect, before) = self.change_both(site, may_create, changes, context)?;
                let view = self.view(&Audience::BackOffice)?;
                Ok(Effect { answer: Answer::BothChanged { view, before }, ..effect })
            }
            Command::Delete { .. }
            | Command::Deregister { .. }
            | Command::FleetStep(_)
            | Command::Once(_)
            | Command::By(_) => {
                Err(Refusal::Invalid { message: "a delete, or a change with a key, is a step of its own".to_owned() })
            }
            Command::InSite { site, command } => self.effect_of(self.unwrap_in_site(&site, *command)?, context),
            Command::Read => Ok(Effect::unchanged(self.document_answer(false)?)),
            Command::View { audience } => Ok(Effect::unchanged(self.view_answer(&audience)?)),
            Command::ReadDelta { since } => Ok(Effect::unchanged(Answer::Delta(self.life()?.desired.delta(since)))),
            Command::Attach { sender, saw, may_create, is_new } => {
                self.attach(&Attaching { sender, saw, is_new }, may_create, context)
            }
            Command::Detach { sender } => self.life_mut()?.detach(&sender),
            Command::State { sender, first, last, body } => {
                self.life_mut()?.state(&sender, first, last, body.into(), context)
            }
            Command::Report { sender, first, last, report } => {
                self.life_mut()?.state(&sender, first, last, Said::Report(report), context)
            }
            Command::Alarm { sender, first, last, alarm } => {
                self.life_mut()?.alarm(&sender, first, last, alarm, context)
            }
            Command::ReadAlarms => Ok(Effect::unchanged(Answer::Alarms(self.life()?.alarms.kept().cloned().collect()))),
            Command::Event { sender, boot, seq, name, payload } => {
                self.life_mut()?.event(sender, boot, seq, name, payload)
            }
            Command::DesiredDelivered { gateway, version } => self.life_mut()?.delivered(&gateway, version),
            Command::Listens { gateway, listens } => self.life_mut()?.listens(&gateway, listens),
            Command::Note(note) => self.life_mut()?.note(note),
            Command::Will(change) => self.life_mut()?.will(*change, context),
            Command::CallMethod { method, payload, timeout_ms: _ } => self.life_mut()?.call(method, &payload),
            Command::CloseCall { call, end } => Ok(self.life_mut()?.close_call(call, end)),
        }
    }

    fn life(&self) -> Result<&Life, Refusal> {
        self.life.as_deref().ok_or_else(|| Refusal::NotFound { twin: self.id.to_string() })
    }

    fn life_mut(&mut self) -> Result<&mut Life, Refusal> {
        self.life.as_deref_mut().ok_or_else(|| Refusal::NotFound { twin: self.id.to_string() })
    }

    fn dress(&self, kinds: Vec<OutboundKind>, at: WallTime) -> Vec<Outbound> {
        let Some(life) = &self.life else { return Vec::new() };
        kinds
            .into_iter()
            .map(|kind| Outbound {
                twin: self.id.clone(),
                site: life.head.site.clone(),
                incarnation: life.head.incarnation,
                at,
                kind,
                no: None,
            })
            .collect()
    }
}

fn refused(refusal: Refusal) -> Step {
    Step {
        answer: Err(refusal),
        changed: ChangedRows::NONE,
        events: Vec::new(),
        delete_floor: None,
        registered: None,
        fleet_step: None,
        will: None,
        history: None,
    }
}
