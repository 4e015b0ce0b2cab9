//! Generates docs/configuration.md from the programs' `--help`.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use twin_testkit::generated::{assert_page, markdown};

use crate::process::program;
use crate::simulator::built;

const HEAD: &str = "# Commands and flags

*Generated from the programs' `--help` by `TWINMESH_UPDATE_DOCS=1 cargo test --test twind the_manual_has`. Do not edit.*

[The command line](command-line.md) has the conventions, and the variables that have no flag.
";

/// A flag or a positional argument.
#[derive(Clone, PartialEq)]
struct Argument {
    /// The name as the help shows it, such as `--http <ADDR>`.
    name: String,
    text: String,
    variable: String,
    default: String,
}

/// Removes `[LABEL: VALUE]` from the text, and returns the value.
fn take_bracket(text: &mut String, label: &str) -> String {
    let Some((before, rest)) = text.split_once(&format!("[{label}: ")) else { return String::new() };
    let (value, after) = rest.split_once(']').unwrap();
    let value = value.to_owned();
    *text = format!("{}{after}", before.trim_end());
    value
}

/// The non-empty lines of the help section under `heading`.
fn section<'a>(help: &'a str, heading: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = help.lines().skip_while(move |line| *line != heading).skip(1);
    lines.take_while(|line| line.is_empty() || line.starts_with(' ')).filter(|line| !line.trim().is_empty())
}

fn help(program: &Path, words: &[&str]) -> String {
    let output = Command::new(program).args(words).arg("--help").env_clear().output().unwrap();
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn arguments(help: &str) -> Vec<Argument> {
    let mut found: Vec<(&str, String)> = Vec::new();
    for line in section(help, "Arguments:").chain(section(help, "Options:")) {
        let words = line.trim();
        // A line indented by less than 8 columns starts an argument. Its description follows after two spaces, or on
        // more deeply indented lines.
        if line.len() - line.trim_start().len() < 8 {
            let (name, text) = words.split_once("  ").unwrap_or((words, ""));
            found.push((name, text.trim().to_owned()));
        } else {
            let text = &mut found.last_mut().unwrap().1;
            match words.strip_prefix("- ").and_then(|value| value.split_once(':')) {
                Some((value, meaning)) => write!(text, " `{value}`: {}.", meaning.trim()).unwrap(),
                None if words == "Possible values:" => *text = format!("{}.", text.trim_end_matches('.')),
                None => write!(text, " {words}").unwrap(),
            }
        }
    }
    found.retain(|(name, _)| !name.ends_with("--help") && !name.ends_with("--version"));
    let argument = |(name, mut text): (&str, String)| {
        let variable = take_bracket(&mut text, "env").trim_end_matches('=').to_owned();
        let default = take_bracket(&mut text, "default");
        Argument { name: name.to_owned(), text: text.trim().to_owned(), variable, default }
    };
    found.into_iter().map(argument).collect()
}

/// Appends the help of a command and its subcommands. `inherited` are the program's global flags, which every command
/// shows.
fn describe(program: &Path, words: &[&str], inherited: &[Argument], page: &mut String) {
    let help = help(program, words);
    let name = [&[program.file_name().unwrap().to_str().unwrap()], words].concat().join(" ");
    let (about, rest) = help.split_once("Usage: ").unwrap();
    let usage: Vec<&str> = rest.lines().take_while(|line| !line.is_empty()).map(str::trim).collect();
    // Indented paragraphs are examples, which Markdown shows as code.
    let about: Vec<String> = about
        .trim()
        .lines()
        .map(|line| if line.starts_with(' ') { format!("    {}", line.trim()) } else { markdown(line) })
        .collect();
    let level = if words.is_empty() { "##" } else { "###" };
    write!(page, "\n{level} `{name}`\n\n{}\n\n`{}`\n", about.join("\n"), usage.join("` or `")).unwrap();
    let all = arguments(&help);
    let own: Vec<&Argument> = all.iter().filter(|argument| !inherited.contains(argument)).collect();
    if !own.is_empty() {
        page.push_str("\n| argument | meaning |\n|---|---|\n");
    }
    for Argument { name, text, variable, default } in own {
        write!(page, "| `{}` | {}.", name.replace('|', "\\|"), markdown(text.trim_end_matches('.'))).unwrap();
        for (label, value) in [("Variable", variable), ("Default", default)] {
            match value.as_str() {
                "" => {}
                prose if prose.contains(' ') => write!(page, " {label}: {}.", markdown(prose)).unwrap(),
                literal => write!(page, " {label}: `{literal}`.").unwrap(),
            }
        }
        page.push_str(" |\n");
    }
    let inherited = if words.is_empty() { &all } else { inherited };
    for line in section(&help, "Commands:").filter(|line| !line.starts_with("   ")) {
        let command = line.split_whitespace().next().unwrap();
        if command != "help" {
            describe(program, &[words, &[command]].concat(), inherited, page);
        }
    }
}

#[test]
fn the_manual_has_the_help_of_every_command() {
    let mut page = HEAD.to_owned();
    for program in [program(), &built("twin-agent"), &built("twinctl"), &built("twin-sim")] {
        describe(program, &[], &[], &mut page);
    }
    assert_page("configuration.md", &page);
}

#[test]
fn node_and_agent_flags_have_env_variables_except_one_time_flags() {
    let flags = [arguments(&help(program(), &["serve"])), arguments(&help(&built("twin-agent"), &[]))].concat();
    let without: Vec<&str> = flags.iter().filter(|flag| flag.variable.is_empty()).map(|flag| &*flag.name).collect();
    assert_eq!(without, ["--begin-empty", "--new-ca"], "only one-time flags lack a variable");
}
