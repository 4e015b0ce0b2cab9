//! The human-readable texts of rules and templates, and their translations.

use std::collections::BTreeMap;

use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;

use super::Rule;
use crate::body::Body;
use crate::fields::dotted;
use crate::limits::{ACTIONS_MAX, INSTRUCTION_CHARS_MAX, LANGUAGES, TITLE_CHARS_MAX};

/// The human-readable texts of an alarm.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AlarmWords {
    /// The headline, in which `{device}` stands for the device's title.
    pub title: Option<String>,
    /// What to do about the alarm.
    pub instruction: Option<String>,
    /// Ready-made notes for the acknowledgement.
    pub actions: Vec<String>,
    /// The first reported property that the alarm's rule reads.
    pub property: Option<String>,
}

impl AlarmWords {
    pub(super) const MEMBERS: [&'static str; 3] = ["title", "instruction", "actions"];

    /// Parses the texts of a rule's `alarm` and `translations`, by language. The untranslated texts have the empty key.
    pub(super) fn of_rule(rule: &Body<'_>, alarm: Option<&Body<'_>>) -> Result<BTreeMap<&'static str, Self>, Refusal> {
        let mut all = translations(rule, &Self::MEMBERS, Self::parse)?;
        match alarm {
            Some(alarm) => drop(all.insert("", Self::parse(alarm)?)),
            None if all.is_empty() => {}
            None => return Err(rule.invalid("translations", "translations needs `alarm`")),
        }
        Ok(all)
    }

    pub(super) fn parse(body: &Body<'_>) -> Result<Self, Refusal> {
        let is_filled = |text: &str, chars_max| !text.trim().is_empty() && is_line(text, chars_max);
        let line = |member, chars_max| {
            body.read(member, &format!("one line of 1 to {chars_max} characters"), |value| {
                value.as_str().filter(|text| is_filled(text, chars_max)).map(str::to_owned)
            })
        };
        let title = line("title", TITLE_CHARS_MAX)?;
        if title.as_ref().is_some_and(|title| title.replacen("{device}", "", 1).contains(['{', '}'])) {
            return Err(body.invalid("title", "a title can have one {device}, and no other placeholder"));
        }
        let actions = body.texts("actions")?.unwrap_or_default();
        if actions.len() > ACTIONS_MAX || !actions.iter().all(|action| is_filled(action, TITLE_CHARS_MAX)) {
            let message = format!("actions must be up to {ACTIONS_MAX} lines of 1 to {TITLE_CHARS_MAX} characters");
            return Err(body.invalid("actions", message));
        }
        Ok(Self {
            title,
            instruction: line("instruction", INSTRUCTION_CHARS_MAX)?,
            actions: actions.into_iter().map(str::to_owned).collect(),
            property: None,
        })
    }
}

impl Rule {
    /// The texts of the rule's alarm in a language. A missing translation falls back to the untranslated text.
    pub fn words(&self, language: &str) -> AlarmWords {
        let [own, fallback] = [language, ""].map(|key| self.words.get(key).cloned().unwrap_or_default());
        AlarmWords {
            title: own.title.or(fallback.title),
            instruction: own.instruction.or(fallback.instruction),
            actions: if own.actions.is_empty() { fallback.actions } else { own.actions },
            property: self.reads().find(|(kind, _)| *kind == SectionKind::Reported).map(|(_, path)| dotted(path)),
        }
    }
}

pub(super) fn is_line(text: &str, chars_max: usize) -> bool {
    text.chars().count() <= chars_max && !text.contains(char::is_control)
}

/// Parses the member `translations`. Each translation may contain only the members listed in `known`.
pub(super) fn translations<T>(
    body: &Body<'_>,
    known: &[&str],
    parse: impl Fn(&Body<'_>) -> Result<T, Refusal>,
) -> Result<BTreeMap<&'static str, T>, Refusal> {
    let Some(all) = body.get("translations") else { return Ok(BTreeMap::new()) };
    let all = Body::new(all, body.path("translations"), "translations", &LANGUAGES)?;
    let given = LANGUAGES.into_iter().filter_map(|language| Some((language, all.get(language)?)));
    given
        .map(|(language, one)| Ok((language, parse(&Body::new(one, all.path(language), "a translation", known)?)?)))
        .collect()
}
