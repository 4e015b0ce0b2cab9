//! Sockets, their descriptors and their options.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::RawFd;
use std::path::PathBuf;

use libc::c_int;

use super::address::{Address, Binding};
use super::readiness::Watcher;
use super::stream::Stream;
use super::{Checked, Network};
use crate::host::Host;
use crate::limits::{DESCRIPTOR_FIRST, MICROSECOND, SECOND, STREAM_BUFFER_BYTES};
use crate::scheduler::ProcessId;

pub(crate) type SocketId = usize;

/// A socket, an epoll instance or an eventfd.
pub(crate) struct Socket {
    pub(crate) kind: Kind,
    pub(super) host: Host,
    pub(crate) is_nonblocking: bool,
    /// The socket options that the program has set, by level and name.
    pub(crate) options: BTreeMap<(c_int, c_int), Vec<u8>>,
    pub(crate) local: Address,
    pub(crate) remote: Option<Address>,
    pub(super) binding: Option<Binding>,
    pub(super) watchers: Vec<Watcher>,
    descriptors: usize,
    pub(super) is_closed: bool,
}

pub(crate) enum Kind {
    Datagram(VecDeque<(SocketAddrV4, Vec<u8>)>),
    Stream(Stream),
    /// A listening socket, with its queue of connections that are not yet accepted.
    Listener(VecDeque<SocketId>),
    /// An epoll instance, with its queue of watched descriptors whose readiness has changed.
    Epoll(VecDeque<RawFd>),
    /// An eventfd and its counter.
    Event(u64),
}

#[derive(Clone, Copy)]
pub(super) struct Descriptor {
    socket: SocketId,
    process: ProcessId,
}

impl Kind {
    pub(crate) fn stream() -> Self {
        Self::Stream(Stream::default())
    }
}

impl Socket {
    pub(super) fn int_option(&self, level: c_int, name: c_int) -> Option<c_int> {
        Some(c_int::from_ne_bytes(*self.options.get(&(level, name))?.first_chunk()?))
    }

    /// The size of `SO_SNDBUF` or `SO_RCVBUF`. Linux doubles the requested size.
    pub(crate) fn buffer_bytes(&self, name: c_int) -> usize {
        self.int_option(libc::SOL_SOCKET, name).map_or(STREAM_BUFFER_BYTES, |bytes| 2 * bytes.max(1024) as usize)
    }

    /// The value of `SO_SNDTIMEO` or `SO_RCVTIMEO`, in nanoseconds. `None` if the option is unset or zero.
    pub(crate) fn timeout(&self, name: c_int) -> Option<u64> {
        let timeval = self.options.get(&(libc::SOL_SOCKET, name))?;
        let seconds = u64::from_ne_bytes(*timeval.first_chunk()?);
        let micros = u64::from_ne_bytes(*timeval.last_chunk()?);
        Some(seconds.saturating_mul(SECOND).saturating_add(micros * MICROSECOND)).filter(|timeout| *timeout > 0)
    }
}

impl Network {
    pub(crate) fn create(&mut self, host: Host, kind: Kind, is_unix: bool) -> SocketId {
        self.sockets.push(Socket {
            kind,
            host,
            is_nonblocking: false,
            options: BTreeMap::new(),
            local: if is_unix {
                Address::Unix(PathBuf::new())
            } else {
                Address::Inet(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0))
            },
            remote: None,
            binding: None,
            watchers: Vec::new(),
            descriptors: 0,
            is_closed: false,
        });
        self.sockets.len() - 1
    }

    /// Returns a new descriptor of a socket. Numbers are never reused.
    pub(crate) fn open(&mut self, socket: SocketId, process: ProcessId) -> RawFd {
        self.sockets[socket].descriptors += 1;
        self.descriptors.push(Some(Descriptor { socket, process }));
        DESCRIPTOR_FIRST + self.descriptors.len() as RawFd - 1
    }

    pub(crate) fn lookup(&self, fd: RawFd) -> Checked<SocketId> {
        let descriptor = self.descriptors.get(fd.wrapping_sub(DESCRIPTOR_FIRST) as usize).copied().flatten();
        descriptor.map(|descriptor| descriptor.socket).ok_or(libc::EBADF)
    }

    pub(crate) fn close(&mut self, fd: RawFd) -> Checked<()> {
        let id = self.lookup(fd)?;
        self.descriptors[(fd - DESCRIPTOR_FIRST) as usize] = None;
        let socket = &mut self.sockets[id];
        socket.watchers.retain(|watcher| watcher.fd != fd);
        socket.descriptors -= 1;
        if socket.descriptors > 0 {
            return Ok(());
        }
        socket.is_closed = true;
        if let Some(binding) = socket.binding.take().filter(|binding| self.bindings.get(binding) == Some(&id)) {
            self.bindings.remove(&binding);
        }
        match &mut socket.kind {
            Kind::Datagram(queue) => *queue = VecDeque::new(),
            Kind::Stream(_) => self.close_stream(id),
            Kind::Listener(queue) => std::mem::take(queue).into_iter().for_each(|waiting| self.abort(waiting)),
            Kind::Epoll(_) | Kind::Event(_) => {}
        }
        Ok(())
    }

    /// Closes a killed process's descriptors. Its eventfds stay open, because another process may still write to them
    /// when it sends on a shared channel.
    pub(crate) fn close_all(&mut self, process: ProcessId) {
        for index in 0..self.descriptors.len() {
            if let Some(descriptor) = self.descriptors[index]
                && descriptor.process == process
                && !matches!(self.sockets[descriptor.socket].kind, Kind::Event(_))
            {
                self.close(DESCRIPTOR_FIRST + index as RawFd).expect("the descriptor is open");
            }
        }
    }

    /// Sends or writes bytes, and returns the number of bytes accepted.
    pub(crate) fn send(&mut self, id: SocketId, bytes: &[u8], to: Option<&Address>) -> Checked<usize> {
        match &mut self.sockets[id].kind {
            Kind::Datagram(_) => self.send_datagram(id, bytes, to),
            Kind::Stream(_) => self.write_stream(id, bytes),
            Kind::Event(counter) => {
                *counter += u64::from_ne_bytes(*bytes.first_chunk().ok_or(libc::EINVAL)?);
                self.notify(id);
                Ok(size_of::<u64>())
            }
            Kind::Listener(_) | Kind::Epoll(_) => Err(libc::EINVAL),
        }
    }

    /// Receives or reads bytes. Returns their count and, for a datagram, its sender.
    pub(crate) fn receive(
        &mut self,
        id: SocketId,
        buffer: &mut [u8],
        peeks: bool,
    ) -> Checked<(usize, Option<Address>)> {
        match &mut self.sockets[id].kind {
            Kind::Datagram(queue) => {
                let (from, bytes) =
                    if peeks { queue.front().cloned() } else { queue.pop_front() }.ok_or(libc::EAGAIN)?;
                let count = bytes.len().min(buffer.len());
                buffer[..count].copy_from_slice(&bytes[..count]);
                Ok((count, Some(Address::Inet(from))))
            }
            Kind::Stream(_) => Ok((self.read_stream(id, buffer, peeks)?, None)),
            Kind::Event(0) => Err(libc::EAGAIN),
            Kind::Event(counter) => {
                *buffer.first_chunk_mut().ok_or(libc::EINVAL)? = std::mem::take(counter).to_ne_bytes();
                Ok((size_of::<u64>(), None))
            }
            Kind::Listener(_) | Kind::Epoll(_) => Err(libc::EINVAL),
        }
    }
}
