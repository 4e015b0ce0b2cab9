"""Real nodes and agents from PATH, and a proxy that breaks connections."""

import contextlib
import os
import socket
import socketserver
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

from twinmesh import Client, Event, EventStream, Gap

T = TypeVar("T")
# Bounds every wait. Only a failing test reaches it.
WAIT_SECONDS = 120
ROOT = Path(__file__).parents[3]
PORT_FIRST = 10_000
BLOCK_PORTS = 100
PORT_BLOCKS = 220
block_locks: list[socket.socket] = []


def until(condition: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + WAIT_SECONDS
    while not (value := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)
    return value


def take(stream: EventStream) -> Event | Gap:
    item = stream.get(WAIT_SECONDS)
    assert item is not None, "timed out"
    return item


def take_event(stream: EventStream, kind: str) -> dict[str, Any]:
    return until(lambda: item.data if isinstance(item := take(stream), Event) and item.type == kind else None)


def reserve_ports() -> Iterator[int]:
    """Yields free ports below the ephemeral range, so that they stay free while their node restarts.

    As in the crate `twin-ports`, a process owns a block of ports by listening on its first port, so concurrent test runs never share one.
    """
    for block in range(PORT_BLOCKS):
        first = PORT_FIRST + (os.getpid() + block) % PORT_BLOCKS * BLOCK_PORTS
        try:
            lock = socket.create_server(("127.0.0.1", first))
        except OSError:
            continue
        block_locks.append(lock)
        yield from filter(is_free, range(first + 1, first + BLOCK_PORTS))


def is_free(port: int) -> bool:
    with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp, contextlib.suppress(OSError):
        tcp.bind(("127.0.0.1", port))
        udp.bind(("127.0.0.1", port))
        return True
    return False


reserved_ports = reserve_ports()


def free_address() -> str:
    """Returns a loopback address that no other test gets."""
    return f"127.0.0.1:{next(reserved_ports)}"


class Program:
    """A node or an agent, which can be killed and started again."""

    def __init__(self, log: Path, *command: object, env: dict[str, str] | None = None) -> None:
        self.log, self.command = log, [str(word) for word in command]
        self.env = os.environ | (env or {})
        self.start()

    def start(self) -> None:
        with self.log.open("w") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log, env=self.env)

    def wait_ready(self) -> None:
        until(lambda: '"event":"ready"' in self.log.read_text() or self.process.poll() is not None)
        assert self.process.poll() is None, self.log.read_text()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Cluster:
    """Three voters."""

    def __init__(self, folder: Path, cleanup: contextlib.ExitStack) -> None:
        self.folder = folder
        self.urls = {name: f"http://{free_address()}" for name in ("n1", "n2", "n3")}
        self.quic = {name: free_address() for name in self.urls}
        self.token_file, self.tls_address, seed = folder / "n1/admin.token", free_address(), free_address()
        self.env = os.environ | {"TWINMESH_URL": ",".join(self.urls.values()), "TWINMESH_TOKEN_FILE": str(self.token_file)}
        self.nodes: dict[str, Program] = {}
        for name, url in self.urls.items():
            flags: list[object] = ["--node-name", name, "--data-dir", folder / name, "--http", url.removeprefix("http://"), "--quic", self.quic[name]]
            if name == "n1":
                flags += ["--peer", seed, "--mqtt", free_address(), "--mqtt-https", self.tls_address]
            else:
                self.twinctl("node", "invite", "--out", f"{name}.token")
                flags += ["--peer", free_address(), "--join", seed, "--join-token-file", folder / f"{name}.token"]
            self.nodes[name] = Program(folder / f"{name}.log", "twind", "serve", *flags)
            cleanup.callback(self.nodes[name].kill)
            self.nodes[name].wait_ready()

    def twinctl(self, *arguments: str) -> None:
        subprocess.run(["twinctl", *arguments], env=self.env, cwd=self.folder, check=True, timeout=WAIT_SECONDS)

    def client(self, first: str = "n1", timeout: float = 15, retry_for: float = WAIT_SECONDS) -> Client:
        urls = sorted(self.urls.values(), key=lambda url: url != self.urls[first])
        return Client(urls, token_file=self.token_file, timeout=timeout, retry_for=retry_for)

    def active(self) -> str:
        """Waits until the cluster can lose a node, and returns the name of the active one."""
        with self.client() as client:
            return str(until(lambda: (nodes := client.request("GET", "/nodes").json())["lossesSurvived"] == 1 and nodes["active"]))

    @contextlib.contextmanager
    def killed(self, name: str) -> Iterator[None]:
        self.nodes[name].kill()
        try:
            yield
        finally:
            self.nodes[name].start()
            self.nodes[name].wait_ready()


class Proxy(socketserver.ThreadingTCPServer):
    """Forwards to a node. `edit` may change each piece of a response, or return None to close the connection."""

    daemon_threads = True

    def __init__(self, url: str) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.target = ("127.0.0.1", int(url.rpartition(":")[2]))
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.edit: Callable[[bytes], bytes | None] = lambda piece: piece
        self.sent = bytearray()
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def cut_once(self, condition: Callable[[bytes], bool] = lambda _: True) -> None:
        def edit(piece: bytes) -> bytes | None:
            if not condition(piece):
                return piece
            self.edit = lambda piece: piece
            return None

        self.edit = edit

    def finish_request(self, request: Any, client_address: Any) -> None:
        def forward() -> None:
            with contextlib.suppress(OSError):
                while piece := request.recv(65536):
                    self.sent += piece
                    node.sendall(piece)
                node.shutdown(socket.SHUT_RDWR)

        with contextlib.suppress(OSError), socket.create_connection(self.target) as node:
            threading.Thread(target=forward, daemon=True).start()
            while piece := self.edit(node.recv(65536)):
                request.sendall(piece)
