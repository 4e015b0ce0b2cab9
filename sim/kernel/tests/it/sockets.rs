//! Each of these tests runs on the real system and in a simulation, so that the two cannot differ unnoticed.

use std::assert_matches;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

macro_rules! on_both_systems {
    ($($name:ident),* $(,)?) => {
        mod real {
            $(#[test] fn $name() { super::$name() })*
        }
        mod simulated {
            $(#[twin_sim_kernel::test] fn $name() { super::$name() })*
        }
    };
}

on_both_systems!(
    datagrams_keep_their_bounds_and_name_their_sender,
    a_port_is_bound_once_and_a_closed_one_refuses,
    a_stream_ends_in_each_direction_by_itself,
    closing_with_unread_bytes_resets_the_peer,
    writing_to_a_closed_peer_fails,
    a_read_times_out,
    a_writer_blocks_until_the_reader_reads,
    the_user_timeout_ends_a_stream_that_is_not_read,
    a_unix_socket_has_a_file_that_outlives_it,
    tokio_echoes_more_than_the_buffers_hold,
);

const ANY: &str = "127.0.0.1:0";

fn connected() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind(ANY).unwrap();
    let client = TcpStream::connect_timeout(&listener.local_addr().unwrap(), Duration::from_secs(60)).unwrap();
    let (server, from) = listener.accept().unwrap();
    assert_eq!(from, client.local_addr().unwrap());
    assert_eq!(client.peer_addr().unwrap(), server.local_addr().unwrap());
    (client, server)
}

fn write_until_error(stream: &mut TcpStream) -> (usize, ErrorKind) {
    let mut written = 0;
    loop {
        match stream.write(&[7; 4096]) {
            Ok(count) => written += count,
            Err(error) => return (written, error.kind()),
        }
    }
}

fn datagrams_keep_their_bounds_and_name_their_sender() {
    let [sender, receiver, stranger] = [(); 3].map(|()| UdpSocket::bind(ANY).unwrap());
    let to = receiver.local_addr().unwrap();
    receiver.connect(sender.local_addr().unwrap()).unwrap();
    stranger.send_to(b"ignored", to).unwrap();
    sender.send_to(b"truncated", to).unwrap();
    sender.send_to(b"next", to).unwrap();
    let mut buffer = [0; 5];
    assert_eq!(receiver.recv_from(&mut buffer).unwrap(), (5, sender.local_addr().unwrap()));
    assert_eq!(&buffer, b"trunc");
    assert_eq!(receiver.peek(&mut buffer).unwrap(), 4);
    assert_eq!(receiver.recv(&mut buffer).unwrap(), 4);
    receiver.set_nonblocking(true).unwrap();
    assert_eq!(receiver.recv(&mut buffer).unwrap_err().kind(), ErrorKind::WouldBlock);
}

fn a_port_is_bound_once_and_a_closed_one_refuses() {
    let listener = TcpListener::bind(ANY).unwrap();
    assert_eq!(TcpListener::bind(listener.local_addr().unwrap()).unwrap_err().kind(), ErrorKind::AddrInUse);
    // The client's local port is in use, so no other process can be listening on it.
    let (client, _server) = connected();
    assert_eq!(TcpStream::connect(client.local_addr().unwrap()).unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

fn a_stream_ends_in_each_direction_by_itself() {
    let (mut client, mut server) = connected();
    client.write_all(b"request").unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    assert_eq!(client.write(b"more").unwrap_err().kind(), ErrorKind::BrokenPipe);
    assert_eq!(std::io::read_to_string(&server).unwrap(), "request");
    server.write_all(b"response").unwrap();
    drop(server);
    assert_eq!(std::io::read_to_string(&client).unwrap(), "response");
}

fn closing_with_unread_bytes_resets_the_peer() {
    let (mut client, server) = connected();
    client.write_all(b"unread").unwrap();
    assert_eq!(server.peek(&mut [0; 1]).unwrap(), 1);
    drop(server);
    assert_eq!(client.read(&mut [0; 1]).unwrap_err().kind(), ErrorKind::ConnectionReset);
}

fn writing_to_a_closed_peer_fails() {
    let (mut client, server) = connected();
    drop(server);
    assert_eq!(client.read(&mut [0; 1]).unwrap(), 0);
    assert_matches!(write_until_error(&mut client).1, ErrorKind::BrokenPipe | ErrorKind::ConnectionReset);
}

fn a_read_times_out() {
    let (mut client, _server) = connected();
    client.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
    assert_eq!(client.read(&mut [0; 1]).unwrap_err().kind(), ErrorKind::WouldBlock);
}

fn a_writer_blocks_until_the_reader_reads() {
    let (mut client, mut server) = connected();
    client.set_nonblocking(true).unwrap();
    let (written, error) = write_until_error(&mut client);
    assert_eq!(error, ErrorKind::WouldBlock);
    client.set_nonblocking(false).unwrap();
    let writer = std::thread::spawn(move || client.write_all(&vec![7; written]).unwrap());
    assert_eq!(std::io::copy(&mut server, &mut std::io::sink()).unwrap(), 2 * written as u64);
    writer.join().unwrap();
}

fn the_user_timeout_ends_a_stream_that_is_not_read() {
    let (mut client, _server) = connected();
    SockRef::from(&client).set_tcp_user_timeout(Some(Duration::from_millis(100))).unwrap();
    assert_eq!(write_until_error(&mut client).1, ErrorKind::TimedOut);
}

fn a_unix_socket_has_a_file_that_outlives_it() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    assert_eq!(UnixStream::connect(&path).unwrap_err().kind(), ErrorKind::NotFound);
    let listener = UnixListener::bind(&path).unwrap();
    UnixStream::connect(&path).unwrap().write_all(b"hello").unwrap();
    assert_eq!(std::io::read_to_string(listener.accept().unwrap().0).unwrap(), "hello");
    drop(listener);
    assert!(path.metadata().unwrap().file_type().is_socket());
    assert_eq!(UnixListener::bind(&path).unwrap_err().kind(), ErrorKind::AddrInUse);
}

#[tokio::main(worker_threads = 2)]
async fn tokio_echoes_more_than_the_buffers_hold() {
    let listener = tokio::net::TcpListener::bind(ANY).await.unwrap();
    let mut client = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    tokio::spawn(async move {
        let (mut input, mut output) = listener.accept().await.unwrap().0.into_split();
        tokio::io::copy(&mut input, &mut output).await.unwrap();
    });
    let sent = b"a pattern of 23 bytes. ".repeat(400_000);
    let (mut input, mut output) = client.split();
    let mut echoed = Vec::new();
    let write = async {
        output.write_all(&sent).await?;
        output.shutdown().await
    };
    tokio::try_join!(write, input.read_to_end(&mut echoed)).unwrap();
    assert!(echoed == sent);
}
