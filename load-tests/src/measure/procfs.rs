//! Reads process statistics and the machine's CPU time from Linux's `/proc`.

use std::fs;

use anyhow::Context as _;

/// Linux counts process times in hundredths of a second, whatever the kernel's own tick is.
const TICKS_PER_S: f64 = 100.0;

/// CPU seconds that a process has used, user and system.
pub(crate) fn cpu_s(pid: u32) -> anyhow::Result<f64> {
    stat_s(pid, 11)
}

/// CPU seconds that a process's children have used, running or ended.
pub(crate) fn children_cpu_s(pid: u32) -> anyhow::Result<f64> {
    Ok(children(pid)?.into_iter().filter_map(|child| cpu_s(child).ok()).sum::<f64>() + ended_children_cpu_s(pid)?)
}

/// CPU seconds used by the children of a process that have ended and were waited for.
pub(crate) fn ended_children_cpu_s(pid: u32) -> anyhow::Result<f64> {
    stat_s(pid, 13)
}

/// The ids of a process's children. Any of them may have exited by the time this returns.
pub(crate) fn children(pid: u32) -> anyhow::Result<Vec<u32>> {
    let mut children = Vec::new();
    for task in fs::read_dir(format!("/proc/{pid}/task"))?.flatten() {
        let listed = fs::read_to_string(task.path().join("children")).unwrap_or_default();
        children.extend(listed.split_whitespace().filter_map(|child| child.parse::<u32>().ok()));
    }
    Ok(children)
}

/// Returns user plus system time from `/proc/pid/stat`, in seconds. `user_at` is the index of the user time among the
/// fields after the process name.
fn stat_s(pid: u32, user_at: usize) -> anyhow::Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).with_context(|| format!("process {pid}"))?;
    // The name, in parentheses, may contain any character. The numeric fields follow it.
    let fields: Vec<&str> = stat.rsplit_once(')').context("odd /proc/pid/stat")?.1.split_whitespace().collect();
    let ticks = |at: usize| fields.get(at).and_then(|field| field.parse::<f64>().ok()).context("odd /proc/pid/stat");
    Ok((ticks(user_at)? + ticks(user_at + 1)?) / TICKS_PER_S)
}

/// Returns the whole machine's busy time and steal time, in CPU seconds.
pub(crate) fn machine_s() -> anyhow::Result<(f64, f64)> {
    let stat = fs::read_to_string("/proc/stat")?;
    let first = stat.lines().next().context("odd /proc/stat")?;
    let fields: Vec<f64> = first.split_whitespace().skip(1).filter_map(|field| field.parse().ok()).collect();
    // user nice system idle iowait irq softirq steal
    let busy = [0, 1, 2, 5, 6].iter().filter_map(|at| fields.get(*at)).sum::<f64>();
    Ok((busy / TICKS_PER_S, fields.get(7).unwrap_or(&0.0) / TICKS_PER_S))
}

/// Resident bytes of a process.
pub(crate) fn resident_bytes(pid: u32) -> anyhow::Result<u64> {
    status_bytes(pid, "VmRSS:")
}

/// Returns a process's anonymous resident memory, such as its heap and stacks, in bytes.
pub(crate) fn anonymous_bytes(pid: u32) -> anyhow::Result<u64> {
    status_bytes(pid, "RssAnon:")
}

fn status_bytes(pid: u32, field: &str) -> anyhow::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).with_context(|| format!("process {pid}"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field)).with_context(|| format!("no {field}"))?;
    let kib: u64 = line.trim().trim_end_matches("kB").trim().parse().with_context(|| format!("odd {field}"))?;
    Ok(kib * 1024)
}

/// Bytes that a process has written to storage since its start.
pub(crate) fn written_bytes(pid: u32) -> anyhow::Result<u64> {
    let io = fs::read_to_string(format!("/proc/{pid}/io")).with_context(|| format!("process {pid}"))?;
    write_bytes_of(&io)
}

/// Bytes that the process's threads of this name have written to storage.
pub(crate) fn written_by_thread(pid: u32, name: &str) -> anyhow::Result<u64> {
    let mut bytes = 0;
    for task in fs::read_dir(format!("/proc/{pid}/task"))?.flatten() {
        if fs::read_to_string(task.path().join("comm")).is_ok_and(|comm| comm.trim() == name) {
            bytes += write_bytes_of(&fs::read_to_string(task.path().join("io"))?)?;
        }
    }
    Ok(bytes)
}

fn write_bytes_of(io: &str) -> anyhow::Result<u64> {
    let line = io.lines().find_map(|line| line.strip_prefix("write_bytes:")).context("no write_bytes")?;
    line.trim().parse().context("odd write_bytes")
}

/// Returns the number of a process's open file descriptors.
pub(crate) fn open_files(pid: u32) -> anyhow::Result<u64> {
    let open = fs::read_dir(format!("/proc/{pid}/fd")).with_context(|| format!("process {pid}"))?;
    Ok(open.count() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_uses_time_and_memory() {
        let pid = std::process::id();
        assert!(cpu_s(pid).unwrap() >= 0.0);
        assert!(machine_s().unwrap().0 > 0.0);
        assert!(resident_bytes(pid).unwrap() > 1_000_000);
        assert!(anonymous_bytes(pid).unwrap() <= resident_bytes(pid).unwrap() + 1_000_000);
        written_bytes(pid).unwrap();
        assert!(open_files(pid).unwrap() >= 3);
    }
}
