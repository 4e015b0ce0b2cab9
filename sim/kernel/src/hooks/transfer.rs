//! Hooks for reading from and writing to descriptors.

use std::os::fd::RawFd;

use libc::{c_int, c_uint, iovec, mmsghdr, msghdr, socklen_t, timespec};
use twin_sim_kernel_macros::intercept;

use super::descriptors::{is_socket, with_socket};
use super::files::before_write;
use super::memory::{address_bytes, first_buffer, gather, input, output, parse_address, store};
use crate::kernel::Kernel;
use crate::network::{Checked, Kind, SocketId};
use crate::scheduler::Wait;
use crate::turn::{block_until, maybe_preempt};

/// Calls `attempt`. On a blocking socket, retries while it fails with `EAGAIN`, until the timeout set in the socket
/// option `timeout_name`.
pub(super) fn when_ready<T>(
    fd: RawFd,
    flags: c_int,
    timeout_name: c_int,
    mut attempt: impl FnMut(&mut Kernel, SocketId) -> Checked<T>,
) -> Checked<T> {
    let (id, blocks, deadline) = with_socket(fd, |kernel, id| {
        let socket = &kernel.network.sockets[id];
        Ok((
            id,
            !socket.is_nonblocking && flags & libc::MSG_DONTWAIT == 0,
            kernel.deadline(socket.timeout(timeout_name)),
        ))
    })?;
    let result = block_until(Wait::Socket(id), deadline, |kernel| match attempt(kernel, id) {
        Err(libc::EAGAIN) if blocks => None,
        result => Some(result),
    });
    result.unwrap_or(Err(libc::EAGAIN))
}

/// Sends `bytes` on a socket. `to` is the raw destination address, or empty if the caller gave none.
fn send_bytes(fd: RawFd, bytes: &[u8], flags: c_int, to: &[u8]) -> Checked<isize> {
    let to = (!to.is_empty()).then(|| parse_address(to)).transpose()?;
    let mut is_wake_up = false;
    let count = when_ready(fd, flags, libc::SO_SNDTIMEO, |kernel, id| {
        let count = kernel.network.send(id, bytes, to.as_ref())?;
        kernel.trace.record(kernel.now, "send", kernel.running, &bytes[..count]);
        is_wake_up = matches!(kernel.network.sockets[id].kind, Kind::Event(_));
        Ok(count as isize)
    })?;
    if is_wake_up {
        maybe_preempt();
    }
    Ok(count)
}

/// Returns the number of bytes received, and the sender's address, which is empty if there is none.
fn receive_bytes(fd: RawFd, buffer: &mut [u8], flags: c_int) -> Checked<(isize, Vec<u8>)> {
    let peeks = flags & libc::MSG_PEEK != 0;
    let (count, from) =
        when_ready(fd, flags, libc::SO_RCVTIMEO, |kernel, id| kernel.network.receive(id, buffer, peeks))?;
    Ok((count as isize, from.as_ref().map(address_bytes).unwrap_or_default()))
}

/// Receives without control messages.
///
/// # Safety
/// The message's buffers and name are valid.
unsafe fn receive_message(fd: RawFd, message: &mut msghdr, flags: c_int) -> Checked<isize> {
    // SAFETY: guaranteed by the caller.
    let (count, from) = receive_bytes(fd, unsafe { first_buffer(message.msg_iov, message.msg_iovlen) }, flags)?;
    // SAFETY: guaranteed by the caller.
    unsafe { store(&from, message.msg_name.cast(), &raw mut message.msg_namelen) };
    message.msg_controllen = 0;
    message.msg_flags = 0;
    Ok(count)
}

#[intercept]
fn write(fd: RawFd, bytes: *const u8, length: usize) -> Checked<isize> {
    if is_socket(fd) {
        // SAFETY: the caller passes this many bytes.
        return send_bytes(fd, unsafe { input(bytes, length) }, 0, &[]);
    }
    before_write(fd, None, length)?;
    real(fd, bytes, length)
}

#[intercept]
fn writev(fd: RawFd, parts: *const iovec, count: c_int) -> Checked<isize> {
    // SAFETY: the caller passes this many buffers.
    let bytes = unsafe { gather(parts, count as usize) };
    if is_socket(fd) {
        return send_bytes(fd, &bytes, 0, &[]);
    }
    before_write(fd, None, bytes.len())?;
    real(fd, parts, count)
}

#[intercept(is_socket(fd))]
fn send(fd: RawFd, bytes: *const u8, length: usize, flags: c_int) -> Checked<isize> {
    // SAFETY: the caller passes this many bytes.
    send_bytes(fd, unsafe { input(bytes, length) }, flags, &[])
}

#[intercept(is_socket(fd))]
fn sendto(
    fd: RawFd,
    bytes: *const u8,
    length: usize,
    flags: c_int,
    to: *const u8,
    to_length: socklen_t,
) -> Checked<isize> {
    // SAFETY: the caller passes bytes and an address of these lengths.
    unsafe { send_bytes(fd, input(bytes, length), flags, input(to, to_length as usize)) }
}

/// Sends a message, ignoring its control messages (ancillary data).
#[intercept(is_socket(fd))]
fn sendmsg(fd: RawFd, message: *const msghdr, flags: c_int) -> Checked<isize> {
    // SAFETY: the caller passes a message with valid buffers, and `msg_name` is valid if `msg_namelen` is not zero.
    unsafe {
        let message = &*message;
        let to = input(message.msg_name.cast(), message.msg_namelen as usize);
        send_bytes(fd, &gather(message.msg_iov, message.msg_iovlen), flags, to)
    }
}

#[intercept(is_socket(fd))]
fn read(fd: RawFd, buffer: *mut u8, length: usize) -> Checked<isize> {
    // SAFETY: the caller provides the buffer.
    Ok(receive_bytes(fd, unsafe { output(buffer, length) }, 0)?.0)
}

#[intercept(is_socket(fd))]
fn readv(fd: RawFd, parts: *const iovec, count: c_int) -> Checked<isize> {
    // SAFETY: the caller provides this many buffers.
    Ok(receive_bytes(fd, unsafe { first_buffer(parts, count as usize) }, 0)?.0)
}

#[intercept(is_socket(fd))]
fn recv(fd: RawFd, buffer: *mut u8, length: usize, flags: c_int) -> Checked<isize> {
    // SAFETY: the caller provides the buffer.
    Ok(receive_bytes(fd, unsafe { output(buffer, length) }, flags)?.0)
}

#[intercept(is_socket(fd))]
fn recvfrom(
    fd: RawFd,
    buffer: *mut u8,
    length: usize,
    flags: c_int,
    from: *mut u8,
    from_length: *mut socklen_t,
) -> Checked<isize> {
    // SAFETY: the caller provides the buffer.
    let (count, sender) = receive_bytes(fd, unsafe { output(buffer, length) }, flags)?;
    // SAFETY: the caller provides room for the address, or a null pointer.
    unsafe { store(&sender, from, from_length) };
    Ok(count)
}

#[intercept(is_socket(fd))]
fn recvmsg(fd: RawFd, message: *mut msghdr, flags: c_int) -> Checked<isize> {
    // SAFETY: the caller passes a valid message.
    unsafe { receive_message(fd, &mut *message, flags) }
}

#[intercept(is_socket(fd))]
fn recvmmsg(fd: RawFd, messages: *mut mmsghdr, count: c_uint, flags: c_int, timeout: *mut timespec) -> Checked<c_int> {
    for index in 0..count as usize {
        let flags = if index == 0 { flags } else { flags | libc::MSG_DONTWAIT };
        // SAFETY: the caller passes this many valid messages.
        let message = unsafe { &mut *messages.add(index) };
        // SAFETY: as above.
        match unsafe { receive_message(fd, &mut message.msg_hdr, flags) } {
            Ok(length) => message.msg_len = length as c_uint,
            Err(error) if index == 0 => return Err(error),
            Err(_) => return Ok(index as c_int),
        }
    }
    Ok(count as c_int)
}
