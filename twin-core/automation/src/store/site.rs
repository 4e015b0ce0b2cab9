//! A box's state for its whole site: the terms, the definitions, and the handhelds' tokens.

use std::cell::Cell;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;

use super::{EditAuthor, EditId, EditPolicy, SiteTerms, StoreDefinition};
use crate::behaviour::LocalTime;
use crate::definitions::Rule;
use crate::definitions::{Behaviour, StoreCatalog};
use crate::limits::TERMS_SAVE_MS;

/// Why a box refuses a handheld's token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenRefusal {
    /// The token is unknown, revoked, expired or blocked.
    Invalid,
    /// The box has had no contact with the cell for longer than the site allows.
    OfflineTooLong,
}

/// A box's copy of its site's terms and definitions.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoreSite {
    terms: SiteTerms,
    definitions: Vec<StoreDefinition>,
    /// The hashes of the tokens that are blocked on this box.
    blocked: Vec<[u8; 32]>,
    /// The box's running time since it last received the terms.
    silent_ms: u64,
    #[serde(skip)]
    pub(super) catalog: StoreCatalog,
    /// Whether the box has a session.
    #[serde(skip)]
    pub is_connected: bool,
    /// The machine's time, if its clock is synchronised.
    #[serde(skip)]
    pub synchronised_time: Option<WallTime>,
    /// Whether the terms were received since the box last started, so that `silent_ms` is their exact age.
    #[serde(skip)]
    are_terms_current: bool,
    #[serde(skip)]
    run: u64,
    #[serde(skip)]
    edits_made: Cell<u64>,
}

impl StoreSite {
    /// Initialises the state after loading, at each start of the box. `run` must be a random id for this start.
    pub fn start(&mut self, run: u64) {
        self.run = run;
        // The time since the last save is unknown. Assume a whole save interval, so that restarts cannot extend a
        // token's validity.
        self.pass_time(TERMS_SAVE_MS);
        self.catalog = StoreCatalog::compile(&self.definitions);
    }

    /// Adds `ms` of running time to the age of the terms.
    pub fn pass_time(&mut self, ms: u64) {
        self.silent_ms = self.silent_ms.saturating_add(ms);
    }

    /// The latest terms that the box has received.
    pub const fn terms(&self) -> &SiteTerms {
        &self.terms
    }

    /// The site's policy.
    pub const fn policy(&self) -> &EditPolicy {
        &self.terms.policy
    }

    /// The revisions of the definitions that the box has.
    pub fn known(&self) -> Vec<u64> {
        self.definitions.iter().map(|definition| definition.revision).collect()
    }

    /// The behaviours that the box has.
    pub fn behaviours(&self) -> &[Behaviour] {
        &self.catalog.behaviours
    }

    /// The error of a definition that this release cannot parse, if there is one.
    pub const fn failure(&self) -> Option<&Refusal> {
        self.catalog.failure.as_ref()
    }

    /// Stores a sync's terms and new definitions. Returns whether a save is needed: there are new definitions, or the
    /// revision, policy or set of tokens has changed.
    pub fn update(&mut self, terms: SiteTerms, definitions: Vec<StoreDefinition>) -> bool {
        let hashes = |terms: &SiteTerms| terms.tokens.iter().map(|token| token.hash).collect::<Vec<_>>();
        let has_changed = !definitions.is_empty()
            || (terms.revision, &terms.policy) != (self.terms.revision, &self.terms.policy)
            || hashes(&terms) != hashes(&self.terms);
        // If no property is editable, the cell sends no tokens even if the site has tokens, so the blocked hashes must
        // be kept.
        if !terms.policy.editable.is_empty() {
            self.blocked.retain(|hash| terms.tokens.iter().any(|token| token.hash == *hash));
        }
        (self.terms, self.silent_ms) = (terms, 0);
        self.are_terms_current = true;
        if !definitions.is_empty() {
            self.definitions.extend(definitions);
            self.catalog = StoreCatalog::compile(&self.definitions);
        }
        has_changed
    }

    /// Removes the definitions that are not assigned to any twin. Returns whether any were removed.
    pub fn retain_definitions(&mut self, is_assigned: impl Fn(u64) -> bool) -> bool {
        let before = self.definitions.len();
        self.definitions.retain(|definition| is_assigned(definition.revision));
        let has_changed = self.definitions.len() != before;
        if has_changed {
            self.catalog = StoreCatalog::compile(&self.definitions);
        }
        has_changed
    }

    /// Authenticates a handheld by the hash of its token.
    pub fn admit(&self, hash: &[u8; 32]) -> Result<EditAuthor, TokenRefusal> {
        let token = self.terms.tokens.iter().find(|token| token.hash == *hash && !self.blocked.contains(hash));
        let token = token.filter(|token| token.remaining_ms.is_none_or(|remaining_ms| self.silent_ms < remaining_ms));
        let token = token.ok_or(TokenRefusal::Invalid)?;
        if self.silent_ms >= self.terms.policy.offline_for_ms {
            return Err(TokenRefusal::OfflineTooLong);
        }
        Ok(EditAuthor::Token { name: token.name.clone(), hash: token.hash })
    }

    /// Blocks or unblocks the token that currently has this name. Returns whether the box knows such a token.
    pub fn block(&mut self, name: &str, is_blocked: bool) -> bool {
        let Some(token) = self.terms.tokens.iter().find(|token| token.name.as_str() == name) else { return false };
        self.blocked.retain(|hash| *hash != token.hash);
        self.blocked.extend(is_blocked.then_some(token.hash));
        true
    }

    /// The current time: the cell's time when it sent the terms, plus the age of the terms. After a restart, until new
    /// terms arrive, falls back to the machine's time if its clock is synchronised.
    fn now(&self) -> Option<WallTime> {
        let of_cell = self.terms.sent_at.filter(|_| self.are_terms_current);
        of_cell.map(|at| at.plus(Duration::from_millis(self.silent_ms))).or(self.synchronised_time)
    }

    fn offset_s(&self, now: Option<WallTime>) -> Option<i32> {
        self.terms.offsets.iter().find(|(until, _)| now < Some(*until)).map(|(_, offset_s)| *offset_s)
    }

    pub(super) fn local_time(&self) -> Option<LocalTime> {
        self.now().zip(self.offset_s(self.now())).map(|(at, offset_s)| LocalTime { at, offset_s })
    }

    /// Returns true if the rule's `during` schedule allows the rule to start now.
    pub(super) fn is_in_force(&self, rule: &Rule) -> bool {
        let now = self.now();
        let offset_s = self.offset_s(now);
        rule.is_in_force(now.filter(|_| offset_s.is_some() || self.terms.offsets.is_empty()), offset_s)
    }

    pub(super) fn next_id(&self) -> EditId {
        self.edits_made.set(self.edits_made.get() + 1);
        EditId { run: self.run, number: self.edits_made.get() }
    }
}
