//! Hooks for randomness and machine information, and for the calls that a simulation refuses.

use std::ffi::{CStr, CString};

use libc::{addrinfo, c_char, c_int, c_uint, c_void, pid_t};
use twin_sim_kernel_macros::intercept;

use super::memory::output;
use crate::boot::fail;
use crate::host::Host;
use crate::kernel::with;

pub(super) fn fill_with_entropy(buffer: &mut [u8]) -> usize {
    with(|kernel| kernel.process().entropy.fill(buffer));
    buffer.len()
}

#[intercept]
fn getrandom(buffer: *mut u8, length: usize, flags: c_uint) -> isize {
    // SAFETY: the caller provides the buffer.
    fill_with_entropy(unsafe { output(buffer, length) }) as isize
}

#[intercept]
fn getpid() -> pid_t {
    1000 + with(|kernel| kernel.process_id()) as pid_t
}

#[intercept]
fn sched_getaffinity(pid: pid_t, length: usize, set: *mut u8) -> c_int {
    // SAFETY: the caller provides room for the set.
    let set = unsafe { output(set, length) };
    set.fill(0);
    for cpu in 0..with(|kernel| kernel.host().cpus) {
        set[cpu / 8] |= 1 << (cpu % 8);
    }
    0
}

/// Resolves a simulated host's name to its address. The C library builds the result from the numeric address, and later
/// frees it.
#[intercept(!name.is_null())]
fn getaddrinfo(
    name: *const c_char,
    service: *const c_char,
    hints: *const addrinfo,
    result: *mut *mut addrinfo,
) -> c_int {
    // SAFETY: the caller passes a C string.
    let wanted = unsafe { CStr::from_ptr(name) }.to_string_lossy();
    with(|kernel| {
        let index = kernel.hosts.iter().position(|host| host.name == wanted);
        let Some(ip) = index.map(|index| Host(index as u8 + 1).ip()).or(wanted.parse().ok()) else {
            return libc::EAI_NONAME;
        };
        real(CString::new(ip.to_string()).expect("an address has no zero byte").as_ptr(), service, hints, result)
    })
}

#[intercept]
fn fork() -> pid_t {
    fail("fork is not simulated: a simulation cannot start programs")
}

#[intercept]
fn posix_spawnp(
    pid: *mut pid_t,
    file: *const c_char,
    actions: *const c_void,
    attributes: *const c_void,
    arguments: *const c_void,
    environment: *const c_void,
) -> c_int {
    // SAFETY: the caller passes a C string.
    fail(&format!("posix_spawnp is not simulated: a simulation cannot start {:?}", unsafe { CStr::from_ptr(file) }))
}

#[intercept]
fn pthread_cond_wait(condition: *mut c_void, mutex: *mut c_void) -> c_int {
    fail("pthread_cond_wait is not simulated")
}
