//! Checks the output of `twinctl doctor` against the faults that were injected into the cluster.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde::Deserialize;
use twin_wires::PartitionKind;

use crate::cluster::{NodeFault, name};
use crate::output::say;
use crate::planted_disk::DiskCondition;

/// Timeout for a correct diagnosis. The doctor may run during an election, or before a failed node has been silent for
/// long enough to be detected. A debug build on a busy machine needs the longer timeout.
const PATIENCE: Duration = Duration::from_secs(if cfg!(debug_assertions) { 180 } else { 30 });
/// Maximum number of wrong diagnoses that are described. Further ones are only counted.
const FINDINGS_MAX: usize = 10;

#[derive(Debug, Deserialize)]
struct DoctorFinding {
    level: String,
    check: String,
    found: String,
    remedy: String,
}

/// Runs the doctor, and counts its wrong diagnoses.
#[derive(Clone, Debug, Default)]
pub(crate) struct DoctorChecker {
    /// `None` if `twinctl` is not built, which skips the checks.
    program: Option<PathBuf>,
    urls: String,
    token_file: PathBuf,
    pub(crate) asked: u32,
    pub(crate) wrong: u32,
    pub(crate) findings: Vec<String>,
}

impl DoctorChecker {
    /// Creates a checker for the nodes at these URLs. It uses the `twinctl` beside this executable.
    pub(super) fn new(urls: String, token_file: PathBuf) -> anyhow::Result<Self> {
        let program = Some(std::env::current_exe()?.with_file_name("twinctl")).filter(|program| program.exists());
        if program.is_none() {
            say("the doctor is not asked, as there is no twinctl beside this program: `cargo build --bin twinctl`");
        }
        Ok(Self { program, urls, token_file, ..Self::default() })
    }

    /// Runs the doctor until it diagnoses the injected fault or, if there is none, reports a healthy cluster.
    pub(super) fn ask(&mut self, struck: Option<(NodeFault, usize)>) -> anyhow::Result<()> {
        let Some(program) = self.program.clone() else { return Ok(()) };
        self.asked += 1;
        let begun = Instant::now();
        loop {
            let findings = self.findings_now(&program)?;
            let Err(why) = judge(struck, &findings) else { return Ok(()) };
            // Destructive advice counts as a wrong diagnosis without a retry, except in a debug build, whose nodes may
            // exceed the doctor's timeout and look dead.
            let destroys = !cfg!(debug_assertions) && findings.iter().any(advises_recovery);
            if begun.elapsed() > PATIENCE || destroys {
                self.wrong += 1;
                if self.findings.len() < FINDINGS_MAX {
                    let was = struck
                        .map_or_else(|| "all was well".to_owned(), |(fault, at)| format!("{} was {fault}", name(at)));
                    self.findings
                        .push(format!("{was}, and the doctor's answer is not right: {why}; it said {findings:?}"));
                }
                return Ok(());
            }
        }
    }

    fn findings_now(&self, program: &Path) -> anyhow::Result<Vec<DoctorFinding>> {
        let mut command = Command::new(program);
        command.args(["doctor", "--json", "--url", &self.urls, "--token-file"]).arg(&self.token_file);
        let said = command.output().context("cannot run twinctl")?;
        let lines = String::from_utf8_lossy(&said.stdout).into_owned();
        lines.lines().map(|line| serde_json::from_str(line).with_context(|| format!("not a finding: {line}"))).collect()
    }
}

fn advises_recovery(finding: &DoctorFinding) -> bool {
    finding.remedy.contains("twind recover")
}

/// Checks the doctor's findings against the injected fault. The error describes the mistake.
fn judge(struck: Option<(NodeFault, usize)>, findings: &[DoctorFinding]) -> Result<(), String> {
    if let Some(finding) = findings.iter().find(|finding| advises_recovery(finding)) {
        return Err(format!("it advises to recover a cluster that works: {}", finding.found));
    }

    let of_cluster = || findings.iter().filter(|finding| finding.check == "cluster" && finding.level != "ok");
    let Some((fault, at)) = struck.filter(|(fault, _)| *fault != NodeFault::Unread) else {
        return of_cluster()
            .next()
            .map_or(Ok(()), |finding| Err(format!("nothing is wrong with it, and it says {:?}", finding.found)));
    };

    let node = name(at);
    let says = |text: &str| of_cluster().any(|finding| finding.found.contains(text));
    let is_named = match fault {
        NodeFault::Disk(DiskCondition::Full) => says(&format!("node {node} has a full disk")),
        NodeFault::Disk(_) => says(&format!("node {node} has a hung disk write")),
        NodeFault::Pause => says(&format!("node {node} ")),
        // The doctor must report a partitioned node as running, since a restart would not help.
        NodeFault::Cut(PartitionKind::BothWays | PartitionKind::Deaf | PartitionKind::Mute) => {
            says(&format!("node {node} is running, but not responding"))
        }
        _ => true,
    };

    let other = (0..crate::cluster::NODES).map(name).find(|other| *other != node && says(&format!("node {other} ")));
    match (is_named, other) {
        (false, _) => Err(format!("{node} is not named")),
        (true, Some(other)) => Err(format!("it also names {other}, which is well")),
        (true, None) => Ok(()),
    }
}

/// The path of the first node's admin token.
pub(super) fn token_file(dir: &Path) -> PathBuf {
    dir.join(name(0)).join("admin.token")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(found: &str, remedy: &str) -> DoctorFinding {
        DoctorFinding { level: "warn".into(), check: "cluster".into(), found: found.into(), remedy: remedy.into() }
    }

    #[test]
    fn diagnosis_must_name_the_fault_and_only_the_faulty_node() {
        let full = Some((NodeFault::Disk(DiskCondition::Full), 1));
        let says = [finding("node n2 has a full disk", "make room"), finding("writes stop with one more", "")];
        assert_eq!(judge(full, &says), Ok(()));
        assert!(judge(Some((NodeFault::Disk(DiskCondition::Full), 2)), &says).is_err() && judge(None, &says).is_err());
        assert!(judge(full, &[]).is_err() && judge(None, &[]).is_ok());
        let recovers = [finding("node n2 has a full disk", "make a cluster of one by `twind recover`")];
        assert!(judge(full, &recovers).unwrap_err().contains("a cluster that works"));
    }
}
