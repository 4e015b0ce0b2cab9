use super::*;

/// The shared verbs that each noun deliberately omits.
const OMITTED: [(&str, &[&str]); 15] = [
    // An operator cannot open an alarm, and a cleared alarm is kept.
    ("alarm", &["get", "put", "delete"]),
    // These commands name protocols, not resources.
    ("aws", &["list", "get", "put", "delete"]),
    ("azure", &["list", "get", "put", "delete"]),
    // A cell cannot be changed once it is added.
    ("cell", &["put"]),
    // A change is started and cancelled, and its record is kept.
    ("change", &["put", "delete"]),
    // A cluster's parts are managed with `node` and `cell`, which have these verbs.
    ("cluster", &["list", "get", "put", "delete"]),
    // A configuration folder is applied as a whole.
    ("config", &["list", "get", "put", "delete"]),
    // `twinctl coverage` lists the coverage without a verb, and its only write is the one-time `enable`.
    ("coverage", &["list", "get", "put", "delete"]),
    // Messages come from devices, and only their errors are stored.
    ("messages", &["list", "get", "put", "delete"]),
    // `twinctl twin` lists, gets and deletes devices.
    ("device", &["list", "get", "delete"]),
    // A twin or a site has at most one mute, which `list` shows.
    ("mute", &["get"]),
    // A person is created by signing in.
    ("person", &["get", "put"]),
    // The cluster has only one sign-in configuration.
    ("sign-in", &["list"]),
    // A node joins by itself.
    ("node", &["put"]),
    // A token's secret is shown only once, so creating a token cannot be repeated like a `put`.
    ("token", &["put"]),
];

/// Resolves a verb or synonym to the subcommand name that the help shows.
fn meaning<'a>(noun: &'a Command, word: &str) -> Option<&'a str> {
    noun.find_subcommand(word).map(Command::get_name)
}

#[test]
fn the_command_line_is_consistent() {
    command().debug_assert();
}

#[test]
fn every_noun_has_the_four_verbs_unless_it_omits_them_on_purpose() {
    for noun in command().get_subcommands().filter(|noun| noun.has_subcommands()) {
        let name = noun.get_name();
        let missing: Vec<_> =
            ["list", "get", "put", "delete"].into_iter().filter(|verb| meaning(noun, verb) != Some(*verb)).collect();
        let omitted = OMITTED.iter().find(|(noun, _)| *noun == name).map_or(&[][..], |(_, verbs)| *verbs);
        assert_eq!(missing, omitted, "{name}");
    }
}

#[test]
fn help_shows_one_spelling() {
    for noun in command().get_subcommands() {
        for verb in noun.get_subcommands().chain([noun]) {
            let words = format!("{} {}", noun.get_name(), verb.get_name());
            assert_eq!(verb.get_visible_aliases().next(), None, "{words}");
            assert!(!["ls", "show", "set", "create", "rm", "remove"].contains(&verb.get_name()), "{words}");
        }
    }
}

#[test]
fn the_usual_guesses_work_on_every_noun_that_has_the_verb() {
    for noun in command().get_subcommands() {
        let name = noun.get_name();
        let shows = if name == "series" { "points" } else { "get" };
        for (guess, verb) in
            [("ls", "list"), ("show", shows), ("set", "put"), ("create", "add"), ("rm", "delete"), ("remove", "delete")]
        {
            let expected = meaning(noun, verb).filter(|_| (name, verb) != ("twin", "put"));
            assert_eq!(meaning(noun, guess), expected, "{name} {guess}");
        }
    }
}
