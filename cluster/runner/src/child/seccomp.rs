//! The child's seccomp filter: an allowlist of the system calls that the child needs. Any other call fails with
//! `EPERM`.
//!
//! Each thread installs the filter through `prctl`, because in some systemd versions `@system-service` allows neither
//! the `seccomp` call nor Landlock's calls.
//!
//! The filter is built by hand because the crate `seccompiler` does not support ARMv7.

#![allow(unsafe_code, reason = "`prctl` with a pointer")]

use std::io;
use std::mem::offset_of;

use libc::{
    BPF_ABS, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, c_long, c_ulong, seccomp_data, sock_filter, sock_fprog,
};

/// The kernel's `AUDIT_ARCH_*` value for this program. System calls made through another ABI have different numbers.
const ARCHITECTURE: Option<u32> = if cfg!(target_arch = "x86_64") {
    Some(0xc000_003e)
} else if cfg!(all(target_arch = "aarch64", target_endian = "little")) {
    Some(0xc000_00b7)
} else if cfg!(all(target_arch = "arm", target_endian = "little")) {
    Some(0x4000_0028)
} else {
    None
};

/// The allowed system calls: those for the pipes, clocks, locks, memory, random numbers, signal handling, the process's
/// own ids, yielding and exiting.
const ALLOWED: &[c_long] = &[
    libc::SYS_read,
    libc::SYS_write,
    libc::SYS_clock_gettime,
    libc::SYS_futex,
    #[cfg(not(target_arch = "arm"))]
    libc::SYS_mmap,
    #[cfg(target_arch = "arm")]
    libc::SYS_mmap2,
    // `clock_gettime64` and `futex_time64`.
    #[cfg(target_arch = "arm")]
    403,
    #[cfg(target_arch = "arm")]
    422,
    libc::SYS_munmap,
    libc::SYS_mremap,
    libc::SYS_mprotect,
    libc::SYS_madvise,
    libc::SYS_brk,
    libc::SYS_gettimeofday,
    libc::SYS_getrandom,
    libc::SYS_getpid,
    libc::SYS_gettid,
    libc::SYS_sched_yield,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_sigaltstack,
    libc::SYS_restart_syscall,
    libc::SYS_close,
    libc::SYS_exit,
    libc::SYS_exit_group,
];

/// System calls that are allowed only with the process's own id, for the watchdog's signal and for `abort`.
const ALLOWED_ON_ITSELF: [c_long; 2] = [libc::SYS_kill, libc::SYS_tgkill];

/// Installs the filter for the calling thread.
pub(super) fn install() -> io::Result<()> {
    let instruction = |code: u32, k: u32, jt: u8, jf: u8| sock_filter { code: code as u16, jt, jf, k };
    let load = |offset: usize| instruction(BPF_LD | BPF_W | BPF_ABS, offset as u32, 0, 0);
    let skip_unless = |value: u32, count: u8| instruction(BPF_JMP | BPF_JEQ | BPF_K, value, 0, count);
    let skip_if = |value: u32, count: u8| instruction(BPF_JMP | BPF_JEQ | BPF_K, value, count, 0);
    let allow = instruction(BPF_RET | BPF_K, libc::SECCOMP_RET_ALLOW, 0, 0);
    let deny = instruction(BPF_RET | BPF_K, libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned(), 0, 0);

    let architecture = ARCHITECTURE.ok_or(io::ErrorKind::Unsupported)?;
    let mut filter =
        vec![load(offset_of!(seccomp_data, arch)), skip_if(architecture, 1), deny, load(offset_of!(seccomp_data, nr))];
    for call in ALLOWED {
        filter.extend([skip_unless(*call as u32, 1), allow]);
    }
    for call in ALLOWED_ON_ITSELF {
        // The kernel reads only the low half of the first argument.
        let check = [load(offset_of!(seccomp_data, args)), skip_unless(std::process::id(), 1), allow, deny];
        filter.push(skip_unless(call as u32, check.len() as u8));
        filter.extend(check);
    }
    filter.push(deny);

    rustix::thread::set_no_new_privs(true)?;
    let program = sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    // SAFETY: the kernel copies the program, which is valid during the call.
    let status =
        unsafe { libc::prctl(libc::PR_SET_SECCOMP, c_ulong::from(libc::SECCOMP_MODE_FILTER), &raw const program) };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use rustix::process::{getpid, getppid, test_kill_process};

    use super::*;

    #[test]
    fn a_filtered_thread_cannot_change_files_open_sockets_or_signal_other_processes() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("kept");
        std::fs::write(&file, "").unwrap();
        let parent = getppid().unwrap();
        let attempt = || {
            install().ok()?;
            let denied = [
                std::fs::remove_file(&file),
                std::fs::rename(&file, directory.path().join("moved")),
                std::fs::read(&file).map(drop),
                UnixDatagram::unbound().map(drop),
                test_kill_process(parent).map_err(io::Error::from),
            ];
            Some((denied.map(|result| result.map_err(|error| error.raw_os_error())), test_kill_process(getpid())))
        };
        let Some(results) = std::thread::scope(|scope| scope.spawn(attempt).join().unwrap()) else {
            return twin_visible_skip::skipped("the runner's system call filter: this kernel has no seccomp");
        };
        assert_eq!(results, ([Err(Some(libc::EPERM)); 5], Ok(())));
        assert!(file.exists());
    }
}
