use clap::FromArgMatches as _;

use super::*;
use crate::cli::{Cli, command};

/// Splits a line into words as a shell does, for single and double quotes.
fn words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    for character in line.chars() {
        match (quote, character) {
            (None, ' ') => words.push(String::new()),
            (None, '\'' | '"') => quote = Some(character),
            (Some(open), _) if open == character => quote = None,
            _ => words.last_mut().unwrap().push(character),
        }
    }
    assert_eq!(quote, None, "{line}");
    words
}

/// The output of `twinctl COMMAND --help`.
fn help(command_line: &str) -> String {
    command().try_get_matches_from(words(&format!("{command_line} --help"))).unwrap_err().to_string()
}

/// The command lines of all subcommands that are not hidden, at any depth.
fn shown_commands(parent: &Command, parent_line: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let line = format!("{parent_line} {}", command.get_name());
        lines.extend(shown_commands(command, &line));
        lines.push(line);
    }
    lines
}

#[test]
fn every_example_parses_and_has_valid_json() {
    let mut program = command();
    for line in EXAMPLES.lines() {
        let matches = program.try_get_matches_from_mut(words(line)).unwrap_or_else(|error| panic!("{line}: {error}"));
        Cli::from_arg_matches(&matches).unwrap_or_else(|error| panic!("{line}: {error}"));
        for body in words(line).iter().filter(|word| word.starts_with('{')) {
            assert!(serde_json::from_str::<serde_json::Value>(body).is_ok(), "{line}");
        }
    }
}

#[test]
fn the_help_of_every_command_has_an_example_of_that_command() {
    for line in shown_commands(&command(), "twinctl") {
        assert!(help(&line).contains(&format!("\nExamples:\n  {line}")), "{line}");
    }
    assert!(!help("twinctl backup").contains("twinctl backup-fetch s3"));
}

#[test]
fn help_lists_the_everyday_commands_first_and_hides_only_duplicates() {
    let help = help("twinctl");
    let (_, listing) = help.split_once("Commands:\n").unwrap();
    let (listing, _) = listing.split_once("Options:\n").unwrap();
    let listed: Vec<&str> = listing.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(listed[..3], ["EVERYDAY", "doctor", "console"]);

    let program = command();
    let unlisted = program.get_subcommands().filter(|command| !listed.contains(&command.get_name()));
    let unlisted: Vec<_> = unlisted.map(|command| (command.get_name(), command.is_hide_set())).collect();
    assert_eq!(unlisted, [("export", true), ("import", true), ("manual", true)]);
    for name in GROUPS.iter().flat_map(|(_, names)| *names) {
        assert!(program.find_subcommand(name).is_some(), "{name}");
    }
    assert!(!shown_commands(&program, "twinctl").contains(&"twinctl azure device".to_owned()));
}

#[test]
fn the_help_of_every_to_flag_says_whether_its_day_is_included() {
    let helps = shown_commands(&command(), "twinctl").into_iter().map(|line| (help(&line), line));
    let found: Vec<_> = helps
        .filter(|(help, _)| help.contains("--to <"))
        .map(|(help, line)| (line, help.contains("day is included"), help.contains("day is not included")))
        .collect();
    let expected = [("twinctl site report", true, false), ("twinctl series points", false, true)];
    assert_eq!(found, expected.map(|(line, includes, excludes)| (line.to_owned(), includes, excludes)));
}
