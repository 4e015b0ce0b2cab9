//! Suggestions for a condition that matches nothing because a constant has the wrong type.

use crate::token::{PositionedToken, QueryToken, tokens};

/// Maximum number of suggested conditions that change only one constant. Limited because the caller runs a scan to try
/// each suggestion.
const SINGLE_CHANGES_MAX: usize = 3;

/// Returns variants of a condition with the types of its constants changed: numbers become strings, and quoted numbers
/// and booleans lose their quotes. The first variant changes all such constants, and each other variant changes a
/// single constant.
pub fn retyped_conditions(condition: &str) -> Vec<String> {
    let characters: Vec<char> = condition.chars().collect();
    let source = |from: usize, to: usize| characters[from..to].iter().collect::<String>();

    let retyped = |token: &PositionedToken| {
        let replacement = match &token.token {
            QueryToken::Number(_) => format!("'{}'", source(token.position - 1, token.end)),
            QueryToken::Text(text) if text.parse::<f64>().is_ok() || text.parse::<bool>().is_ok() => text.clone(),
            _ => return None,
        };
        Some((token.position - 1, token.end, replacement))
    };
    let changes: Vec<_> = tokens(condition).unwrap_or_default().iter().filter_map(retyped).collect();

    let apply = |changes: &[(usize, usize, String)]| {
        let mut text = String::new();
        let mut done = 0;
        for (from, to, replacement) in changes {
            text.extend([source(done, *from).as_str(), replacement]);
            done = *to;
        }
        text + &source(done, characters.len())
    };

    let singly = changes.chunks(1).filter(|_| changes.len() > 1).take(SINGLE_CHANGES_MAX);
    let variants = changes.chunks(changes.len().max(1)).chain(singly).map(apply);
    variants.filter(|variant| crate::ParsedQuery::parse_condition(variant).is_ok()).collect()
}
