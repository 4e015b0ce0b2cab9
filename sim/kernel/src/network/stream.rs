//! Data transfer on TCP connections and Unix streams, with bounded buffers. A transfer stalls while its link is cut.

use std::collections::VecDeque;

use libc::{EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT, EPOLLRDHUP, SO_RCVBUF, SO_SNDBUF, c_int};

use super::network::Event;
use super::{Checked, Kind, Network, SocketId};
use crate::limits::{MILLISECOND, RETRANSMISSION, SEGMENT_BYTES, UNACKNOWLEDGED_TIMEOUT};

/// One end of a connection. Positions are offsets in its outgoing byte stream. As with TCP's FIN, the end of the stream
/// occupies one position.
#[derive(Default)]
pub(crate) struct Stream {
    pub(super) peer: Option<SocketId>,
    inbox: VecDeque<u8>,
    /// Bytes in flight, and bytes that wait for room in the peer's inbox.
    outbox: VecDeque<u8>,
    written: u64,
    arrived: u64,
    delivered: u64,
    is_write_closed: bool,
    is_read_closed: bool,
    is_broken: bool,
    /// The pending error, which is reported only once.
    error: Option<c_int>,
    stalled_since: Option<u64>,
    is_retransmitting: bool,
}

impl Stream {
    pub(super) fn readiness(&self, send_buffer_bytes: usize) -> i32 {
        [
            (!self.inbox.is_empty(), EPOLLIN),
            (self.peer.is_some() && self.outbox.len() <= send_buffer_bytes / 2, EPOLLOUT),
            (self.is_read_closed, EPOLLIN | EPOLLRDHUP),
            (self.is_broken, EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLHUP),
            (self.error.is_some(), EPOLLERR),
        ]
        .into_iter()
        .fold(0, |all, (holds, flags)| if holds { all | flags } else { all })
    }
}

impl Network {
    pub(super) fn stream(&mut self, id: SocketId) -> &mut Stream {
        let Kind::Stream(stream) = &mut self.sockets[id].kind else { unreachable!("socket {id} is not a stream") };
        stream
    }

    /// Returns and clears the socket's pending error.
    pub(crate) fn take_error(&mut self, id: SocketId) -> Checked<()> {
        let Kind::Stream(stream) = &mut self.sockets[id].kind else { return Ok(()) };
        stream.error.take().map_or(Ok(()), Err)
    }

    pub(crate) fn is_connected(&self, id: SocketId) -> bool {
        match &self.sockets[id].kind {
            Kind::Stream(stream) => stream.peer.is_some() && !stream.is_broken,
            _ => self.sockets[id].remote.is_some(),
        }
    }

    pub(super) fn write_stream(&mut self, id: SocketId, bytes: &[u8]) -> Checked<usize> {
        self.take_error(id)?;
        let capacity = self.sockets[id].buffer_bytes(SO_SNDBUF);
        let stream = self.stream(id);
        if stream.is_broken || stream.is_write_closed {
            return Err(libc::EPIPE);
        }
        let count = bytes.len().min(capacity.saturating_sub(stream.outbox.len()));
        if stream.peer.is_none() || (count == 0 && !bytes.is_empty()) {
            return Err(libc::EAGAIN);
        }
        stream.outbox.extend(&bytes[..count]);
        for segment in bytes[..count].chunks(SEGMENT_BYTES) {
            self.send_segment(id, segment.len());
        }
        Ok(count)
    }

    fn send_segment(&mut self, id: SocketId, length: usize) {
        let stream = self.stream(id);
        stream.written += length as u64;
        let position = stream.written;
        let Some(peer) = stream.peer else { return };
        let arrival = self.transmit(self.sockets[id].host, self.sockets[peer].host, length);
        self.schedule(arrival, Event::Segment { socket: id, position });
    }

    /// Reads from a stream. As on Linux, bytes that have already arrived are returned before a pending error.
    pub(super) fn read_stream(&mut self, id: SocketId, buffer: &mut [u8], peeks: bool) -> Checked<usize> {
        let stream = self.stream(id);
        if stream.inbox.is_empty() && !stream.is_read_closed {
            return stream.error.take().or((!stream.is_broken).then_some(libc::EAGAIN)).map_or(Ok(0), Err);
        }
        let count = buffer.len().min(stream.inbox.len());
        buffer[..count].copy_from_slice(&stream.inbox.make_contiguous()[..count]);
        if let Some(peer) = stream.peer.filter(|_| !peeks) {
            stream.inbox.drain(..count);
            self.deliver_segment(peer, 0);
        }
        Ok(count)
    }

    pub(crate) fn shutdown(&mut self, id: SocketId, how: c_int) -> Checked<()> {
        if !matches!(self.sockets[id].kind, Kind::Stream(_)) || !self.is_connected(id) {
            return Err(libc::ENOTCONN);
        }
        if how != libc::SHUT_RD && !std::mem::replace(&mut self.stream(id).is_write_closed, true) {
            self.send_segment(id, 1);
        }
        self.stream(id).is_read_closed |= how != libc::SHUT_WR;
        self.notify(id);
        Ok(())
    }

    /// Closes a stream. Unread bytes, or a zero `SO_LINGER` timeout, cause a reset. A host without power sends nothing.
    pub(super) fn close_stream(&mut self, id: SocketId) {
        let socket = &self.sockets[id];
        let is_powered = self.interfaces[socket.host.index()].is_powered;
        let linger = socket.options.get(&(libc::SOL_SOCKET, libc::SO_LINGER));
        let aborts = linger.is_some_and(|linger| *linger == [1_i32.to_ne_bytes(), [0; 4]].concat());
        let has_unread = !std::mem::take(&mut self.stream(id).inbox).is_empty();
        if !is_powered {
            self.fail(id, libc::ECONNRESET);
        } else if aborts || has_unread {
            self.abort(id);
        } else {
            // The error is ignored: `shutdown` fails only for an unconnected stream, which has no peer to notify.
            let _ = self.shutdown(id, libc::SHUT_WR);
        }
    }

    pub(super) fn fail(&mut self, id: SocketId, error: c_int) {
        let stream = self.stream(id);
        if !std::mem::replace(&mut stream.is_broken, true) {
            stream.error = Some(error);
            stream.outbox = VecDeque::new();
            self.notify(id);
        }
    }

    pub(super) fn retransmit(&mut self, id: SocketId) {
        self.stream(id).is_retransmitting = false;
        self.deliver_segment(id, 0);
    }

    /// Moves the bytes that have crossed the link into the peer's inbox, as far as they fit.
    pub(super) fn deliver_segment(&mut self, id: SocketId, position: u64) {
        let stream = self.stream(id);
        stream.arrived = stream.arrived.max(position);
        let pending = (stream.arrived - stream.delivered) as usize;
        let Some(peer) = stream.peer.filter(|_| pending > 0 && !stream.is_broken) else { return };
        let queued = stream.outbox.len();
        let [from, to] = [id, peer].map(|id| self.sockets[id].host);
        if !self.is_open(from, to) || !self.is_open(to, from) {
            return self.stall(id);
        }
        if self.stream(peer).is_broken || (self.sockets[peer].is_closed && queued > 0) {
            let arrival = self.transmit(to, from, 0);
            return self.schedule(arrival, Event::Reset { from: to, socket: id });
        }

        let room = self.sockets[peer].buffer_bytes(SO_RCVBUF).saturating_sub(self.stream(peer).inbox.len());
        let count = pending.min(queued).min(room);
        let has_ended = count == queued && pending > queued;
        let was_writable = self.readiness(id) & EPOLLOUT != 0;
        if count > 0 || has_ended {
            let stream = self.stream(id);
            stream.delivered += count as u64 + u64::from(has_ended);
            stream.stalled_since = None;
            let bytes: Vec<u8> = stream.outbox.drain(..count).collect();
            self.stream(peer).inbox.extend(bytes);
            self.stream(peer).is_read_closed |= has_ended;
            self.notify(peer);
        }
        if !was_writable && self.readiness(id) & EPOLLOUT != 0 {
            self.notify(id);
        }
        if count < pending && !has_ended {
            self.stall(id);
        }
    }

    /// Schedules a retransmission for a stream whose link is cut, or whose peer's inbox is full. Fails the connection
    /// once it has stalled for `TCP_USER_TIMEOUT`, or for the system's default timeout.
    fn stall(&mut self, id: SocketId) {
        let now = self.now;
        let user_timeout = self.sockets[id].int_option(libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT).filter(|ms| *ms > 0);
        let timeout = user_timeout.map_or(UNACKNOWLEDGED_TIMEOUT, |ms| ms as u64 * MILLISECOND);
        let stream = self.stream(id);
        if now - *stream.stalled_since.get_or_insert(now) >= timeout {
            self.fail(id, libc::ETIMEDOUT);
            self.abort(id);
        } else if !std::mem::replace(&mut stream.is_retransmitting, true) {
            self.schedule(now + RETRANSMISSION, Event::Retransmit(id));
        }
    }
}
