import hashlib
import os
import pickle
import re
import tracemalloc
from pathlib import Path
from typing import Any

import httpx
import pytest

import twinmesh
from harness import Cluster, free_address, take, take_event
from twinmesh import AsyncAgent, AsyncClient, Client, Event


@pytest.mark.parametrize("twin_id", ["50%#?'+", "a%2Fb", "%41", "*!(),:;=@$", "..."])
def test_odd_ids_address_their_own_twins(client: Client, twin_id: str) -> None:
    assert client.put_twin(twin_id, desired={"price": 1})["deviceId"] == twin_id
    with client.events(twin_id) as one, client.events(prefix=twin_id) as some:
        client.patch_twin(twin_id, desired={"text": "a\u2028b\n\nc"})
        assert take_event(one, "desired")["ops"] == take_event(some, "desired")["ops"] == [{"op": "set", "path": "/text", "value": "a\u2028b\n\nc"}]
    assert client.request("GET", "/twins/{}/desired/price", twin_id).json() == 1
    client.delete_twin(twin_id)
    with pytest.raises(twinmesh.NotFound):
        client.get_twin(twin_id)


@pytest.mark.usefixtures("box")
def test_keyed_routes_match_the_openapi_descriptions(cluster: Cluster) -> None:
    with httpx.Client(transport=httpx.HTTPTransport(uds=str(cluster.folder / "box/agent.sock"))) as local, httpx.Client(trust_env=False) as remote:
        for keyed, description in [
            (AsyncClient._KEYED, remote.get(cluster.urls["n1"] + "/openapi.json")),
            (AsyncAgent._KEYED, local.get("http://agent/openapi.json")),
        ]:
            for path, operations in description.json()["paths"].items():
                for method, operation in operations.items():
                    route = f"{method.upper()} {re.sub('^(/api)?/v1', '', path)}"
                    takes_key = any(parameter.get("name") == "Idempotency-Key" for parameter in operation.get("parameters", []))
                    assert bool(keyed.fullmatch(route)) == takes_key, route


def test_lists_and_queries_follow_their_cursors(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("twinmesh._client.PAGE_ITEMS", 2)
    client.request("PUT", "/sites/paged", json={})
    ids = [f"paged-{n}" for n in range(5)]
    for twin_id in ids:
        client.put_twin(twin_id, site="paged")
    assert [twin["deviceId"] for twin in client.twins(site="paged")] == ids
    assert [twin["deviceId"] for twin in client.twins(where="STARTSWITH(deviceId, 'paged-')")] == ids
    assert [row["deviceId"] for row in client.query("SELECT deviceId FROM devices WHERE site = 'paged'")] == ids
    client.request("POST", "/sites/paged/devices", json={"add": ids})
    assert [page["devices"] for page in client.pages("/sites/{}/devices", "paged", params={"limit": 3})] == [ids[:3], ids[3:]]
    for node in (None, "all"):
        entries = [(entry.get("node"), entry["n"]) for page in client.pages("/audit", params={"limit": 3, "node": node}) for entry in page["entries"]]
        assert len(set(entries)) == len(entries) > 3


def test_writes_continue_after_a_twins_keys_are_used_up(client: Client) -> None:
    first = client.put_twin("busy")
    for n in range(12):
        last = client.patch_twin("busy", desired={"n": n})
    assert last["version"] == first["version"] + 12


def test_own_key_is_never_dropped(cluster: Cluster, client: Client) -> None:
    for n in range(8):
        client.put_twin("keyed", desired={"n": n}, key=f"k{n}")
    assert client.put_twin("keyed", desired={"n": 0}, key="k0")["properties"]["desired"]["n"] == 7
    with cluster.client(retry_for=0) as hasty, pytest.raises(twinmesh.Refused, match="idempotency-keys-used-up"):
        hasty.put_twin("keyed", key="k8")


def test_refusals_are_typed(cluster: Cluster, client: Client) -> None:
    client.put_twin("counter-typed")
    with pytest.raises(twinmesh.PreconditionFailed):
        client.patch_twin("counter-typed", desired={"a": 1}, if_match="9-9-9")
    with pytest.raises(twinmesh.Conflict, match="not-connected"):
        client.invoke_method("counter-typed", "blink")
    with pytest.raises(twinmesh.CallRefused) as refused:
        client.call("counter-typed", "add", -1)
    assert pickle.loads(pickle.dumps(refused.value)).rule == "negative"
    with pytest.raises(twinmesh.Refused) as invalid:
        client.patch_twin("counter-typed", desired={"a.b": 1})
    assert (invalid.value.status, invalid.value.code, invalid.value.pointer) == (422, "document-rule", "/desired/a.b")
    with Client(cluster.urls["n1"], token="wrong") as stranger, pytest.raises(twinmesh.Unauthorized):
        stranger.events()
    cluster.twinctl("token", "add", "store", "--site", "store-1", "--out", "store.token")
    with Client(cluster.urls["n1"], token_file=cluster.folder / "store.token") as store:
        with pytest.raises(twinmesh.NotFound):
            store.get_twin("counter-typed")
        with pytest.raises(twinmesh.Forbidden):
            store.request("GET", "/nodes")


def test_invalid_arguments_are_refused_before_sending(tmp_path: Path) -> None:
    client = Client(f"http://{free_address()}", token="t", retry_for=0)
    for mistake in (
        lambda: client.put_twin("a", desired={"price": float("nan")}),
        lambda: client.delete_twin(".."),
        lambda: client.delete_twin(""),
        lambda: client.request("GET", "/twins?site=a"),
        lambda: client.request("GET", "/twins/{}"),
        lambda: client.request("DELETE", "/twins/a", headers={"Idempotency-Key": "k"}),
        lambda: client.upload(tmp_path),
        lambda: client.download("0" * 64, tmp_path),
        lambda: client.download("video.mp4", tmp_path / "video"),
    ):
        with pytest.raises(ValueError):
            mistake()


@pytest.mark.parametrize(
    ("url", "options", "message"),
    [
        (None, {}, "TWINMESH_URL"),
        ("http://127.0.0.1:1", {"token": None}, "TWINMESH_TOKEN_FILE"),
        ("http://127.0.0.1:1", {"token": "two\nlines"}, "one line"),
        ("http://127.0.0.1:1", {"timeout": float("nan")}, "timeout"),
        ("http://127.0.0.1:1,", {}, "not a node's URL"),
        ("http://127.0.0.1:1/api/v1", {}, "not a node's URL"),
        ("http://n1.example:8080", {}, "unencrypted"),
        ("https://n1.example:8080", {"ca": __file__}, "CA certificates"),
    ],
)
def test_invalid_settings_are_refused(url: str | None, options: dict[str, Any], message: str) -> None:
    options = {"token": "t"} | options
    with pytest.raises(ValueError, match=message):
        Client(url, **options)


def test_unreachable_names_every_node() -> None:
    urls = [f"http://{free_address()}" for _ in range(2)]
    with pytest.raises(twinmesh.Unreachable, match=f"{urls[0]}.*{urls[1]}"):
        Client(",".join(urls), token="t", retry_for=0).delete_twin("a")


def test_certificates_are_verified_against_the_given_ca(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    # On loopback, the REST API has no TLS. The port for Azure's SDKs presents the same CA, and refuses the request after the handshake.
    url = f"https://{cluster.tls_address}"
    with pytest.raises(twinmesh.Unreachable, match="CERTIFICATE_VERIFY_FAILED.*TWINMESH_CA"):
        Client(url, token="t", retry_for=0).get_twin("a")
    monkeypatch.setenv("TWINMESH_CA", str(cluster.folder / "n1/ca.pem"))
    with pytest.raises(twinmesh.Refused):
        Client(url, token="t", retry_for=0).get_twin("a")


def test_stream_resumes_from_a_stored_id(client: Client) -> None:
    with client.events(prefix="stored") as stream:
        client.put_twin("stored")
        take_event(stream, "created")
    assert list(stream) == []
    client.delete_twin("stored")
    with client.events(prefix="stored", after=stream.last_id) as resumed:
        item = take(resumed)
        assert isinstance(item, Event) and item.type == "deleted"
        assert resumed.get(0) is None


def test_contents_are_streamed(client: Client, tmp_path: Path) -> None:
    data = os.urandom(1024) * 12 * 1024
    (tmp_path / "video.mp4").write_bytes(data)
    tracemalloc.start()
    reference = client.upload(tmp_path / "video.mp4")
    client.download(reference, tmp_path / "copy")
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < len(data) / 4
    assert reference.endswith(f"content/{hashlib.sha256(data).hexdigest()}/video.mp4")
    assert (tmp_path / "copy").read_bytes() == data


def test_refused_upload_shows_the_reason(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "large").write_bytes(bytes(32 << 20))
    with Client(cluster.urls["n1"], token="wrong") as stranger, pytest.raises(twinmesh.Unauthorized):
        stranger.upload(tmp_path / "large")
