//! The child process: its confinement, and what happens when it ends.

use std::pin::{Pin, pin};
use std::process::{Command, Stdio};
use std::task::Poll;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde_json::json;
use twin_runner::{FailureKind, Runner, RunnerCommand, SUBCOMMAND};

use crate::{PROGRAM, output, runner, turn_with};

/// Starts the runner's child and returns its process id. Each test has its own thread, and this process is that
/// thread's only child.
async fn child_of(runner: &mut Runner) -> Pid {
    runner.check(&turn_with("return input")).await.unwrap();
    let thread = std::fs::read_link("/proc/thread-self").unwrap();
    let children = std::fs::read_to_string(format!("/proc/{}/children", thread.display())).unwrap();
    Pid::from_raw(children.split_whitespace().last().unwrap().parse().unwrap()).unwrap()
}

/// Waits until the child has exited or stopped, without reaping it.
fn wait_until(child: Pid, state: WaitIdOptions) {
    // An error means that the runtime has already reaped the child.
    let _ = waitid(WaitId::Pid(child), state | WaitIdOptions::NOWAIT);
}

fn stop(child: Pid) {
    kill_process(child, Signal::STOP).unwrap();
    wait_until(child, WaitIdOptions::STOPPED);
}

async fn poll_once<F: Future + Unpin>(future: &mut F) {
    let poll = std::future::poll_fn(|context| Poll::Ready(Pin::new(&mut *future).poll(context))).await;
    assert!(poll.is_pending());
}

#[tokio::test]
async fn the_child_is_confined_and_is_killed_on_drop() {
    let mut runner = runner();
    let child = child_of(&mut runner).await;
    let read = |file: &str| std::fs::read_to_string(format!("/proc/{}/{file}", child.as_raw_pid())).unwrap();
    assert_eq!(read("environ"), "");
    if runner.check_confinement().await.is_ok() {
        for thread in std::fs::read_dir(format!("/proc/{}/task", child.as_raw_pid())).unwrap() {
            let status = std::fs::read_to_string(thread.unwrap().path().join("status")).unwrap();
            assert!(status.contains("Seccomp:\t2"), "{status}");
        }
    } else {
        assert!(!read("status").contains("Seccomp_filters:"), "the kernel has seccomp");
    }
    let limits = read("limits");
    for name in ["Max open files", "Max processes", "Max file size", "Max core file size"] {
        let line = limits.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        assert!(line.split_whitespace().take(2).eq(["0", "0"]), "{name}{line}");
    }
    // A stopped child cannot exit on end of input, so only a kill can end it.
    stop(child);
    drop(runner);
    wait_until(child, WaitIdOptions::EXITED);
}

#[test]
fn the_child_exits_when_its_input_ends() {
    assert!(Command::new(PROGRAM).arg(SUBCOMMAND).stdin(Stdio::null()).output().unwrap().status.success());
}

#[tokio::test]
async fn a_killed_child_is_logged_and_fails_only_a_turn_in_progress() {
    // Install a global subscriber, because a thread-local one may miss an event that another test has emitted first.
    let log = tempfile::NamedTempFile::new().unwrap();
    tracing_subscriber::fmt().json().with_writer(log.reopen().unwrap()).init();
    tracing::callsite::rebuild_interest_cache();
    let is_logged = |child: Pid| {
        let pid = format!("\"pid\":{},", child.as_raw_pid());
        let text = std::fs::read_to_string(log.path()).unwrap();
        text.lines().any(|line| line.contains(&pid) && line.contains("SIGKILL"))
    };

    let (mut runner, echo) = (runner(), turn_with("return input"));
    let child = child_of(&mut runner).await;
    kill_process(child, Signal::KILL).unwrap();
    wait_until(child, WaitIdOptions::EXITED);
    assert_eq!(output(&mut runner, &echo, json!(1)).await, 1);
    assert!(is_logged(child));

    let child = child_of(&mut runner).await;
    stop(child);
    {
        let mut turn = pin!(runner.run(&echo, b"2"));
        poll_once(&mut turn).await;
        kill_process(child, Signal::KILL).unwrap();
        assert_eq!(turn.await.output.unwrap_err().kind, FailureKind::Crashed);
    }
    assert_eq!(output(&mut runner, &echo, json!(3)).await, 3);
    assert!(is_logged(child));
}

#[tokio::test]
async fn the_reply_to_a_cancelled_turn_reaches_no_other_turn() {
    let (mut runner, echo) = (runner(), turn_with("return input"));
    let child = child_of(&mut runner).await;
    stop(child);
    poll_once(&mut pin!(runner.run(&echo, b"1"))).await;
    assert_eq!(output(&mut runner, &echo, json!(2)).await, 2);
}

#[tokio::test]
async fn time_without_the_cpu_does_not_count_towards_the_deadline() {
    let mut runner = runner();
    let code = turn_with("for (const end = Date.now() + 300; Date.now() < end; ); return 1");
    // Starve the child, so that it runs for about 2 ms out of every 50 ms. If the test itself is delayed, the child may
    // get too much CPU time, so retry.
    for _ in 0..10 {
        let child = child_of(&mut runner).await;
        let mut turn = pin!(runner.run(&code, b"{}"));
        let turn = loop {
            if let Ok(turn) = tokio::time::timeout(Duration::from_millis(1), &mut turn).await {
                break turn;
            }
            let _ = kill_process(child, Signal::STOP);
            std::thread::sleep(Duration::from_millis(50));
            let _ = kill_process(child, Signal::CONT);
        };
        if turn.output.is_ok() {
            assert!(!turn.cost.is_zero() && turn.cost < Duration::from_millis(300), "{:?}", turn.cost);
            return;
        }
    }
    panic!("a starved turn missed its deadline");
}

#[tokio::test]
async fn a_program_that_is_no_runner_is_unavailable() {
    let directory = tempfile::tempdir().unwrap();
    for program in [directory.path().join("missing"), "/bin/true".into(), "/bin/echo".into()] {
        let failed = Runner::new(RunnerCommand::new(&program)).check(&turn_with("")).await.unwrap_err();
        assert_eq!(failed.kind, FailureKind::Unavailable, "{failed}");
        assert!(failed.message.contains(program.to_str().unwrap()), "{failed}");
    }
    Runner::new(RunnerCommand::beside_test_binary()).check(&turn_with("")).await.unwrap();
}

#[tokio::test]
async fn the_child_does_not_depend_on_the_runtime_that_started_it() {
    let (mut runner, code) = (runner(), turn_with("return input"));
    let start = move || {
        let other = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        other.block_on(runner.check(&turn_with("return input"))).unwrap();
        runner
    };
    let mut runner = tokio::task::spawn_blocking(start).await.unwrap();
    assert_eq!(output(&mut runner, &code, json!(1)).await, 1);
}
