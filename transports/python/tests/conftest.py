import itertools
import os
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from harness import WAIT_SECONDS, Cluster, Program, Proxy, until
from store import Store
from twinmesh import Agent, Client

for variable in [name for name in os.environ if name.startswith(("TWIND_", "TWINMESH_", "TWIN_AGENT_"))]:
    del os.environ[variable]

site_numbers = itertools.count(1)

COUNTER = """
export function add({ call, state }) {
  if (call.payload < 0) return { error: { code: "negative", message: "only counts up" } };
  const count = (state?.count ?? 0) + call.payload;
  return { state: { count }, reply: count };
}
"""


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with ExitStack() as cleanup:
        cluster = Cluster(tmp_path_factory.mktemp("cluster"), cleanup)
        (cluster.folder / "counter.js").write_text(COUNTER)
        cluster.twinctl("site", "put", "store-1", "--enrolment", "open")
        cluster.twinctl("behaviour", "put", "counter", "counter.js", "--where", "STARTSWITH(deviceId, 'counter-')", "--on", "call", "--from-gateways")
        yield cluster


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    with cluster.client() as client:
        yield client


@pytest.fixture(scope="session")
def box(cluster: Cluster) -> Iterator[Program]:
    cluster.twinctl("gateway", "add", "--site", "store-1", "--name", "box", "--out", "box.json")
    flags = ["--credentials", cluster.folder / "box.json", "--state-dir", cluster.folder / "box", "--content-listen", ""]
    box = Program(cluster.folder / "box.log", "twin-agent", "--nodes", ",".join(cluster.quic.values()), *flags)
    try:
        box.wait_ready()
        yield box
    finally:
        box.kill()


@pytest.fixture
def agent(cluster: Cluster, box: Program) -> Iterator[Agent]:
    with Agent(cluster.folder / "box/agent.sock", retry_for=WAIT_SECONDS) as agent:
        until(lambda: agent.request("GET", "/status").json()["connected"])
        yield agent


@pytest.fixture
def proxy(cluster: Cluster) -> Iterator[Proxy]:
    with Proxy(cluster.urls[cluster.active()]) as proxy:
        yield proxy
        proxy.shutdown()


@pytest.fixture
def proxied(cluster: Cluster, proxy: Proxy) -> Iterator[Client]:
    with Client(proxy.url, token_file=cluster.token_file, retry_for=WAIT_SECONDS) as client:
        yield client


@pytest.fixture
def store(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    with ExitStack() as cleanup:
        # A socket's path must be short.
        yield Store(cluster, f"s{next(site_numbers)}", tmp_path_factory.mktemp("store"), cleanup)
