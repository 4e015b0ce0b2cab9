//! The verbs that nouns share, and their synonyms.
//!
//! **Invariant:** help shows `list`, `get`, `put` and `delete`, and never a synonym. The exception is `add`, for a creation that is
//! refused when repeated.

use clap::{Command, CommandFactory as _, FromArgMatches as _};

use super::Cli;

/// Each verb with its hidden synonyms. A word that a noun already uses keeps its meaning. `create` never means `put`, which overwrites.
const VERBS: [(&str, &[&str]); 5] =
    [("list", &["ls"]), ("get", &["show"]), ("add", &["create"]), ("put", &["set"]), ("delete", &["rm", "remove"])];

/// Parses a command line, and exits on a usage error.
pub(crate) fn parse(arguments: Vec<std::ffi::OsString>) -> Cli {
    Cli::from_arg_matches(&command().get_matches_from(arguments)).unwrap_or_else(|error| error.exit())
}

/// Is the word a shared verb, or a synonym of one?
pub(crate) fn is_verb(word: &str) -> bool {
    VERBS.iter().any(|(verb, synonyms)| *verb == word || synonyms.contains(&word))
}

fn command() -> Command {
    Cli::command().mut_subcommands(with_synonyms)
}

fn with_synonyms(mut noun: Command) -> Command {
    for (verb, synonyms) in VERBS {
        // `twin put` replaces all tags and desired properties, which nobody would expect of `set`.
        if (noun.get_name(), verb) == ("twin", "put") {
            continue;
        }
        let unused: Vec<_> = synonyms.iter().filter(|synonym| noun.find_subcommand(synonym).is_none()).collect();
        noun = noun.mut_subcommands(
            |command| if command.get_name() == verb { command.aliases(unused.clone()) } else { command },
        );
    }
    noun
}

#[cfg(test)]
mod tests;
