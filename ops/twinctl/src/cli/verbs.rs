//! The subcommand verbs that all resource commands (nouns) share, and their synonyms.
//!
//! **Invariant:** help shows `list`, `get`, `put` and `delete`, and never a synonym. The only other standard verb is
//! `add`, for a creation that is refused if the resource already exists.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, CommandFactory as _, FromArgMatches as _};

use super::{Cli, help};

/// Each verb with its hidden synonyms. A synonym is skipped for a noun that already has a subcommand of that name.
/// `create` is never a synonym of `put`, because `put` overwrites.
const VERBS: [(&str, &[&str]); 5] =
    [("list", &["ls"]), ("get", &["show"]), ("add", &["create"]), ("put", &["set"]), ("delete", &["rm", "remove"])];

/// Parses a command line, and exits on a usage error.
pub(crate) fn parse(arguments: Vec<OsString>) -> Cli {
    let matches = command().try_get_matches_from(&arguments).map_err(|error| explain(error, &arguments));
    matches.and_then(|matches| Cli::from_arg_matches(&matches)).unwrap_or_else(|error| error.exit())
}

/// Replaces clap's error for `twinctl apply`, and for `twinctl device` without one of its verbs, by an error that names
/// the command to use.
fn explain(error: clap::Error, arguments: &[OsString]) -> clap::Error {
    if !matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument) {
        return error;
    }
    let Ok(partial) = command().ignore_errors(true).try_get_matches_from(arguments) else { return error };

    let advice = match (partial.subcommand(), error.get(ContextKind::InvalidSubcommand)) {
        (None, Some(ContextValue::String(word))) if word == "apply" => {
            "use `twinctl twin apply FILE` to patch twins, or `twinctl config apply FOLDER` to apply a folder\n"
        }
        (Some(("device", device)), _) if device.subcommand().is_none() => {
            "expected `put`, `replace`, `move` or `release`: `twinctl device put ID` registers a device, and \
             `twinctl twin` lists, shows and deletes devices\n"
        }
        _ => return error,
    };
    clap::Error::raw(ErrorKind::InvalidSubcommand, advice)
}

/// Builds the complete command-line definition, with its synonyms and its help.
pub(crate) fn command() -> Command {
    help::arrange(Cli::command().mut_subcommands(with_synonyms).mut_subcommands(with_store_flag))
}

/// Accepts `--store` for each `--site` of a command and its subcommands.
fn with_store_flag(command: Command) -> Command {
    command
        .mut_args(|flag| if flag.get_long() == Some("site") { flag.alias("store") } else { flag })
        .mut_subcommands(with_store_flag)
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
