//! Creating, connecting and configuring sockets.

use std::collections::VecDeque;
use std::os::fd::RawFd;

use libc::{SO_ERROR, SO_RCVBUF, SO_SNDBUF, SOL_SOCKET, c_int, socklen_t};
use twin_sim_kernel_macros::intercept;

use super::descriptors::{is_socket, with_socket};
use super::memory::{address_bytes, input, parse_address, store};
use super::transfer::when_ready;
use crate::boot::fail;
use crate::kernel::with;
use crate::network::{Checked, Kind};

/// The bits of a socket's type that are not flags.
const TYPE_MASK: c_int = 0xf;

#[intercept]
fn socket(family: c_int, kind: c_int, protocol: c_int) -> Checked<RawFd> {
    let created = match (family, kind & TYPE_MASK) {
        (libc::AF_INET | libc::AF_UNIX, libc::SOCK_STREAM) => Kind::stream(),
        (libc::AF_INET, libc::SOCK_DGRAM) => Kind::Datagram(VecDeque::new()),
        (libc::AF_INET6, _) => return Err(libc::EAFNOSUPPORT),
        (_, kind) => fail(&format!("a socket of family {family} and type {kind} is not simulated")),
    };
    with(|kernel| {
        let id = kernel.new_socket(created, family == libc::AF_UNIX);
        Ok(kernel.open_socket(id, kind))
    })
}

#[intercept(kind & TYPE_MASK == libc::SOCK_STREAM)]
fn socketpair(family: c_int, kind: c_int, protocol: c_int, pair: *mut [RawFd; 2]) -> c_int {
    let fds = with(|kernel| {
        let ids = [(); 2].map(|()| kernel.new_socket(Kind::stream(), true));
        kernel.network.pair(ids[0], ids[1]);
        ids.map(|id| kernel.open_socket(id, kind))
    });
    // SAFETY: the caller provides room for two descriptors.
    unsafe { pair.write(fds) };
    0
}

#[intercept(is_socket(fd))]
fn bind(fd: RawFd, address: *const u8, length: socklen_t) -> Checked<c_int> {
    // SAFETY: the caller passes an address of this length.
    let address = parse_address(unsafe { input(address, length as usize) })?;
    with_socket(fd, |kernel, id| kernel.network.bind(id, address)).map(|()| 0)
}

#[intercept(is_socket(fd))]
fn listen(fd: RawFd, backlog: c_int) -> Checked<c_int> {
    with_socket(fd, |kernel, id| kernel.network.listen(id)).map(|()| 0)
}

#[intercept(is_socket(fd))]
fn accept4(fd: RawFd, address: *mut u8, length: *mut socklen_t, flags: c_int) -> Checked<RawFd> {
    when_ready(fd, 0, libc::SO_RCVTIMEO, |kernel, id| {
        let accepted = kernel.network.accept(id)?;
        let remote = kernel.network.sockets[accepted].remote.as_ref().expect("an accepted stream is connected");
        // SAFETY: the caller provides room for the address, or a null pointer.
        unsafe { store(&address_bytes(remote), address, length) };
        Ok(kernel.open_socket(accepted, flags))
    })
}

#[intercept(is_socket(fd))]
fn connect(fd: RawFd, address: *const u8, length: socklen_t) -> Checked<c_int> {
    // SAFETY: the caller passes an address of this length.
    let address = parse_address(unsafe { input(address, length as usize) })?;
    let result = match with_socket(fd, |kernel, id| kernel.network.connect(id, address)) {
        Err(libc::EINPROGRESS) => {
            when_ready(fd, 0, libc::SO_SNDTIMEO, |kernel, id| kernel.network.connection_result(id))
        }
        result => result,
    };
    result.map(|()| 0).map_err(|error| if error == libc::EAGAIN { libc::EINPROGRESS } else { error })
}

#[intercept(is_socket(fd))]
fn shutdown(fd: RawFd, how: c_int) -> Checked<c_int> {
    with_socket(fd, |kernel, id| kernel.network.shutdown(id, how)).map(|()| 0)
}

#[intercept(is_socket(fd))]
fn getsockname(fd: RawFd, address: *mut u8, length: *mut socklen_t) -> Checked<c_int> {
    let local = with_socket(fd, |kernel, id| Ok(address_bytes(&kernel.network.sockets[id].local)))?;
    // SAFETY: the caller provides room for the address.
    unsafe { store(&local, address, length) };
    Ok(0)
}

#[intercept(is_socket(fd))]
fn getpeername(fd: RawFd, address: *mut u8, length: *mut socklen_t) -> Checked<c_int> {
    let remote = with_socket(fd, |kernel, id| {
        let remote = kernel.network.sockets[id].remote.as_ref().filter(|_| kernel.network.is_connected(id));
        remote.map(address_bytes).ok_or(libc::ENOTCONN)
    })?;
    // SAFETY: the caller provides room for the address.
    unsafe { store(&remote, address, length) };
    Ok(0)
}

/// Stores any option, but refuses UDP-level options, so that quinn disables segmentation offload and sends single
/// packets.
#[intercept(is_socket(fd))]
fn setsockopt(fd: RawFd, level: c_int, name: c_int, value: *const u8, length: socklen_t) -> Checked<c_int> {
    if level == libc::SOL_UDP {
        return Err(libc::ENOPROTOOPT);
    }
    // SAFETY: the caller passes a value of this length.
    let value = unsafe { input(value, length as usize) }.to_vec();
    with_socket(fd, |kernel, id| Ok(kernel.network.sockets[id].options.insert((level, name), value)))?;
    Ok(0)
}

/// Reads a socket option. An option that was never set reads as zero, except for `SO_ERROR` and the buffer sizes.
#[intercept(is_socket(fd))]
fn getsockopt(fd: RawFd, level: c_int, name: c_int, value: *mut u8, length: *mut socklen_t) -> Checked<c_int> {
    let stored = with_socket(fd, |kernel, id| {
        let network = &mut kernel.network;
        Ok(match (level, name) {
            (SOL_SOCKET, SO_ERROR) => Some(network.take_error(id).err().unwrap_or(0).to_ne_bytes().to_vec()),
            (SOL_SOCKET, SO_RCVBUF | SO_SNDBUF) => {
                Some((network.sockets[id].buffer_bytes(name) as c_int).to_ne_bytes().to_vec())
            }
            key => network.sockets[id].options.get(&key).cloned(),
        })
    })?;
    // SAFETY: the caller provides room for `*length` bytes.
    unsafe { store(&stored.unwrap_or_else(|| vec![0; *length as usize]), value, length) };
    Ok(0)
}
