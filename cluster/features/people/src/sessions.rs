//! One-time codes and sessions. A code has the form `<person's id>.<secret>`, and a session token adds a prefix. The
//! person's row stores only their hashes.

use std::sync::Arc;

use twin_automation_engine::each_row;
use twin_cluster::rows::{decode, encode, unreadable};
use twin_cluster::run_blocking;
use twin_consensus::WriteGuard;
use twin_core::ids::DefinitionName;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::person::FAMILY;

use crate::directory::Rights;
use crate::feature::People;
use crate::limits::{CODES_MAX, PAGE, PEOPLE_MAX, PERSON_LIFE, SESSION_LIFE, SESSIONS_MAX};
use crate::person::{Identity, Person, Secret};

/// The prefix of every session token. No admin token starts with it.
pub const SESSION_PREFIX: &str = "twp.";

/// A person who is signed in.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Session {
    /// The name for histories, alarms and the audit log.
    pub name: Arc<str>,
    /// The person's current rights.
    pub rights: Rights,
    /// When the session ends.
    pub until: WallTime,
}

/// Why a session or a code was refused.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SessionError {
    /// The session or code is unknown, already used, or expired.
    #[error("the session or sign-in link has ended: sign in again")]
    Unknown,
    /// The person has no role any more.
    #[error("{name} has no role in Twinmesh: ask {}", contact.as_deref().unwrap_or("an operator"))]
    NoRole {
        /// The person's name.
        name: Arc<str>,
        /// Whom the person should ask for a role.
        contact: Option<String>,
    },
    /// The registry cannot be read or written.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// A person, as operators see them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PersonView {
    /// The person's id, derived from the issuer and subject.
    pub id: String,
    /// The name in histories and alarms.
    pub name: String,
    /// The e-mail address, if it is verified or trusted.
    pub address: Option<String>,
    /// The identity provider's issuer, or `None` if the person signs in by e-mail.
    pub issuer: Option<String>,
    /// The time of the last sign-in.
    pub signed_in_at: WallTime,
    /// The number of open sessions.
    pub sessions: usize,
    /// The roles that the person has now.
    pub roles: Vec<DefinitionName>,
}

/// A person's row, decoded and with its rights.
pub(crate) struct KnownPerson {
    name: Arc<str>,
    rights: Option<Rights>,
    /// The person's sessions. Empty if the sign-in settings no longer accept the person's sign-in method.
    sessions: Vec<Secret>,
}

pub(crate) fn parse(row: &[u8]) -> Result<Person, Refusal> {
    decode("person", row).map_err(|error| unreadable("people", error))
}

fn id_in(text: &str) -> Option<&str> {
    let (id, _) = text.trim_prefix(SESSION_PREFIX).split_once('.')?;
    Some(id).filter(|id| id.len() == 32)
}

impl People {
    /// Authenticates a session against this node's copy of the registry. Does blocking I/O.
    pub fn admit(&self, text: &str) -> Result<Session, SessionError> {
        let id = id_in(text).ok_or(SessionError::Unknown)?;
        let row = self.row(id)?.ok_or(SessionError::Unknown)?;
        let directory = self.directory()?;

        let cached = directory.known.lock().get(id).filter(|(own, _)| *own == row).map(|(_, known)| known.clone());
        let known = if let Some(known) = cached {
            known
        } else {
            let Person { identity, mut sessions, .. } = parse(&row)?;
            sessions.retain(|_| directory.accepts(&identity));
            let known = Arc::new(KnownPerson {
                name: identity.name().into(),
                rights: directory.rights_of(&identity),
                sessions,
            });
            let mut all = directory.known.lock();
            // Bound the cache, since entries of deleted people are never removed individually.
            if all.len() > PEOPLE_MAX {
                all.clear();
            }
            all.insert(id.to_owned(), (row, known.clone()));
            known
        };

        let until = Secret::find(&known.sessions, text).map(|at| known.sessions[at].until);
        let until = until.filter(|until| self.cell.clock().wall() < *until).ok_or(SessionError::Unknown)?;

        let name = known.name.clone();
        let Some(rights) = known.rights.clone() else {
            return Err(SessionError::NoRole {
                name,
                contact: directory.sign_in.as_ref().and_then(|settings| settings.contact.clone()),
            });
        };
        Ok(Session { name, rights, until })
    }

    /// Stores a person with a new one-time code, and returns the code. If the person already has [`CODES_MAX`] codes,
    /// replaces one that expires before `replaces_before`, or returns `None` if there is no such code.
    pub(crate) async fn issue_code(
        &self,
        identity: Identity,
        until: WallTime,
        replaces_before: WallTime,
    ) -> Result<Option<String>, Refusal> {
        let id = identity.id();
        let code = format!("{id}.{}", self.random_text()?);
        let now = self.cell.clock().wall();
        let directory = self.directory()?;
        self.change(&id, |stored| {
            let person = stored.get_or_insert_with(|| Person { signed_in_at: now, ..Person::default() });
            // A session that is currently refused must not become valid again under the new identity.
            person.drop_refused(&directory, false);
            person.identity = identity;
            person.codes.retain(|code| now < code.until);
            if person.codes.len() >= CODES_MAX {
                person.codes.remove(person.codes.iter().position(|code| code.until < replaces_before)?);
            }
            person.codes.push(Secret::new(&code, until));
            Some(code)
        })
        .await
    }

    /// Redeems a code, and returns a new session with its token. Must run on the first cell's leader.
    pub async fn exchange(&self, code: &str) -> Result<(String, Session), SessionError> {
        let id = id_in(code).ok_or(SessionError::Unknown)?;
        // Check the code before taking the write lock, so that an unauthenticated guess takes no lock.
        self.cell.confirm_committed().await?;
        Secret::find(&parse(&self.row(id)?.ok_or(SessionError::Unknown)?)?.codes, code).ok_or(SessionError::Unknown)?;
        let text = format!("{SESSION_PREFIX}{id}.{}", self.random_text()?);
        let now = self.cell.clock().wall();
        let start = |stored: &mut Option<Person>| {
            let person = stored.as_mut()?;
            let at = Secret::find(&person.codes, code).filter(|at| now < person.codes[*at].until)?;
            person.codes.remove(at);
            person.sessions.retain(|session| now < session.until);
            person.sessions.drain(..person.sessions.len().saturating_sub(SESSIONS_MAX - 1));
            person.sessions.push(Secret::new(&text, now.plus(SESSION_LIFE)));
            person.signed_in_at = now;
            Some(())
        };
        self.change(id, start).await?.ok_or(SessionError::Unknown)?;
        let session = self.admit(&text)?;
        Ok((text, session))
    }

    /// Ends a session.
    pub async fn sign_out(&self, text: &str) -> Result<(), Refusal> {
        let end = |stored: &mut Option<Person>| {
            let sessions = &mut stored.as_mut()?.sessions;
            Some(sessions.remove(Secret::find(sessions, text)?))
        };
        self.change(id_in(text).unwrap_or_default(), end).await.map(drop)
    }

    /// Ends a person's sessions and forgets their claims. Returns the person's name, or `None` if there is no such
    /// person.
    pub async fn forget(&self, id: &str) -> Result<Option<String>, Refusal> {
        self.change(id, |stored| stored.take().map(|person| person.identity.name())).await
    }

    /// Returns a page of people, ordered by id, and whether more pages follow.
    pub async fn list(&self, after: Option<String>) -> Result<(Vec<PersonView>, bool), Refusal> {
        self.cell.confirm_committed().await?;
        let this = self.clone();
        run_blocking(move || {
            let directory = this.directory()?;
            let now = this.cell.clock().wall();
            let page = this.cell.reader().scan(FAMILY, &[], after.as_deref().map(str::as_bytes), PAGE);
            let page = page.map_err(|error| unreadable("people", error))?;

            let view = |Person { identity, signed_in_at, sessions, .. }| PersonView {
                id: identity.id(),
                name: identity.name(),
                signed_in_at,
                sessions: sessions.iter().filter(|session| now < session.until && directory.accepts(&identity)).count(),
                roles: directory
                    .roles
                    .iter()
                    .filter(|role| role.reach_of(&identity).next().is_some())
                    .map(|role| role.name.clone())
                    .collect(),
                issuer: Some(identity.issuer).filter(|issuer| !issuer.is_empty()),
                address: identity.address,
            };
            Ok((page.rows.iter().map(|(_, row)| parse(row).map(view)).collect::<Result<_, _>>()?, page.more))
        })
        .await
    }

    pub(crate) async fn forget_absent_people(&self) -> Result<(), Refusal> {
        let is_absent = {
            let now = self.cell.clock().wall();
            move |person: &Person| person.signed_in_at.plus(PERSON_LIFE) < now
        };
        let this = self.clone();
        let find = move || {
            let mut absent = Vec::new();
            this.each_person(|id, person| absent.extend(is_absent(&person).then(|| id.to_owned()))).map(|()| absent)
        };
        for id in run_blocking(find).await? {
            self.change(&id, |stored| drop(stored.take_if(|person| is_absent(person)))).await?;
        }
        Ok(())
    }

    /// Visits all people. Does blocking I/O.
    pub(crate) fn each_person(&self, mut visit: impl FnMut(&str, Person)) -> Result<(), Refusal> {
        each_row(self.cell.reader(), (FAMILY, &[]), |key, row| {
            parse(row).map(|person| visit(&String::from_utf8_lossy(key), person))
        })
    }

    fn row(&self, id: &str) -> Result<Option<bytes::Bytes>, Refusal> {
        self.cell.reader().get(FAMILY, id.as_bytes()).map_err(|error| unreadable("people", error))
    }

    /// Changes, creates or deletes a person's row.
    async fn change<T>(&self, id: &str, change: impl FnOnce(&mut Option<Person>) -> T) -> Result<T, Refusal> {
        let writing = WriteGuard::new(self.cell.lead()?, self.state.writing.lock().await)?;
        writing.confirm().await?;

        let stored = self.row(id)?.map(|row| parse(&row)).transpose()?;
        let mut person = stored.clone();
        let result = change(&mut person);
        if person == stored {
            return Ok(result);
        }

        // Take the count out of the cache during the commit, since the commit's outcome may be unknown.
        let counted = self.state.count.lock().take().filter(|(epoch, _)| *epoch == writing.lead().epoch);
        let before = match counted {
            Some((_, count)) => count,
            None => self.count_people().await?,
        };
        let after = (before + usize::from(person.is_some())).saturating_sub(usize::from(stored.is_some()));
        if after > before.max(PEOPLE_MAX) {
            return Err(Refusal::Invalid {
                message: format!("at most {PEOPLE_MAX} people can sign in: delete people who have left"),
            });
        }

        let row = RowChange { family: FAMILY, key: id.as_bytes().to_vec().into(), value: person.as_ref().map(encode) };
        writing.commit(vec![row]).await?;
        *self.state.count.lock() = Some((writing.lead().epoch, after));
        Ok(result)
    }

    async fn count_people(&self) -> Result<usize, Refusal> {
        let this = self.clone();
        run_blocking(move || {
            let mut count = 0;
            this.each_person(|_, _| count += 1).map(|()| count)
        })
        .await
    }
}
