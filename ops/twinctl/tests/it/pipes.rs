//! Pipes in place of files: a command that waits for a pipe prints a notice.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _};
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};

use twin_node_harness::Process;

use crate::server::{Server, json, lines};
use crate::twinctl::{Operator, TOKEN, command};

fn make_pipe(operator: &Operator, name: &str) {
    assert!(Command::new("mkfifo").arg(operator.path(name)).status().unwrap().success());
}

/// A command that waits for a pipe's writer.
struct PipeBlockedCommand {
    child: Process,
    stderr: BufReader<std::process::ChildStderr>,
}

impl PipeBlockedCommand {
    fn start(operator: &Operator, url: &str, arguments: &[&str]) -> Self {
        let mut command = command(&operator.path(""));
        command.args(["--url", url, "--token-file", "admin.token"]).args(arguments);
        let mut child = Process::start(command.stderr(Stdio::piped()));
        let stderr = BufReader::new(child.stderr.take().unwrap());
        Self { child, stderr }
    }

    /// The next line of standard error.
    fn says(&mut self) -> String {
        let mut line = String::new();
        self.stderr.read_line(&mut line).unwrap();
        line
    }

    fn done(mut self) -> String {
        let mut said = String::new();
        self.child.stdout.take().unwrap().read_to_string(&mut said).unwrap();
        assert!(self.child.wait().unwrap().success());
        said
    }
}

#[test]
fn bulk_input_may_be_a_pipe_and_waiting_prints_a_notice() {
    for command in ["import", "apply"] {
        let server = Server::start([lines("{\"id\":\"a\",\"status\":201}\n")]);
        let operator = Operator::new();
        make_pipe(&operator, "twins");
        let mut waiting = PipeBlockedCommand::start(&operator, &server.url(), &["twin", command, "twins"]);
        assert_eq!(waiting.says(), "twinctl: waiting for a writer on the pipe twins\n");
        fs::write(operator.path("twins"), "{\"id\":\"a\"}\n").unwrap();
        let said = waiting.done();
        assert!(said.starts_with("1 of 1 twins"), "{said}");
    }
}

#[test]
fn body_and_id_list_may_be_pipes_and_waiting_prints_a_notice() {
    let server =
        Server::start([json("200 OK", r#"{"added":1,"removed":0,"total":1}"#), json("200 OK", r#"{"deviceId":"a"}"#)]);
    let operator = Operator::new();
    make_pipe(&operator, "pipe");
    for (arguments, written) in
        [(&["site", "devices", "s", "--add", "pipe"][..], "a\n"), (&["twin", "patch", "a", "@pipe"], "{\"tags\":{}}")]
    {
        let mut waiting = PipeBlockedCommand::start(&operator, &server.url(), arguments);
        assert!(waiting.says().contains("waiting for a writer on the pipe pipe"), "{arguments:?}");
        fs::write(operator.path("pipe"), written).unwrap();
        waiting.done();
    }
}

#[test]
fn named_pipe_is_refused_for_token_ca_and_certificate() {
    let operator = Operator::new();
    make_pipe(&operator, "pipe");
    let url = "http://127.0.0.1:9";
    let add = ["gateway", "add", "--site", "s", "--name", "g", "--out", "g.json", "--certificate", "pipe"];
    for arguments in [&["site", "ls", "--token-file", "pipe"][..], &["site", "ls", "--ca", "pipe"], &add] {
        let ran = operator.run(url, arguments);
        assert_eq!((ran.code, ran.stdout.as_str()), (2, ""), "{ran:?}");
        assert!(ran.stderr.contains("pipe: the path is a named pipe"), "{ran:?}");
    }
    assert!(!operator.path("g.json").exists());
}

/// The token is read from a pipe, as with the shell's `<(...)`, so that it need not be stored on disk.
#[test]
fn a_token_may_come_through_a_pipe_that_the_shell_makes() {
    let server = Server::start([json("200 OK", r#"{"sites":[]}"#)]);
    let operator = Operator::new();
    let token = File::open(operator.path("admin.token")).unwrap();
    let mut shown = Command::new("cat").stdin(token).stdout(Stdio::piped()).spawn().unwrap();
    let pipe = OwnedFd::from(shown.stdout.take().unwrap());
    let ran = command(&operator.path(""))
        .args(["--url", &server.url(), "--token-file", "/dev/fd/0", "site", "ls"])
        .stdin(Stdio::from(pipe))
        .output()
        .unwrap();
    shown.wait().unwrap();
    assert!(ran.status.success(), "{ran:?}");
    assert_eq!(server.asked().header("authorization"), format!("Bearer {TOKEN}"));
}
