"""The connection to a cluster's REST API, and its methods for twins, queries, events and contents."""

import hashlib
import ipaddress
import os
import re
import ssl
import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, cast
from urllib.parse import urlsplit

from ._base import AsyncBase, FilePath, fill, given
from ._errors import InvalidResponse, NotConverged
from ._events import AsyncEventStream
from ._transport import InFlight, Request, Transport, encode
from ._types import Convergence, Twin

NODES_MAX = 16
# httpx's cost for each request grows with its connections.
IN_FLIGHT = InFlight(ordinary=16, slow=100, downloads=8)
PAGE_ITEMS = 1000
CHUNK_BYTES = 256 * 1024
# A query may scan millions of twins.
QUERY_SECONDS = 120
KEEP_ALIVE_SECONDS = 2
POLL_FIRST_SECONDS = 0.02
POLL_MAX_SECONDS = 1


def base_url(url: str) -> str:
    """Validates a node's URL, and returns the URL of its API."""
    parts = urlsplit(url.strip())
    if "@" in parts.netloc:
        raise ValueError("a node's URL must not contain a user name or password")
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.port == 0 or parts.path.strip("/") or parts.query or parts.fragment:
        raise ValueError(f"{url!r} is not a node's URL, such as https://n1.example:8080")
    try:
        is_loopback = ipaddress.ip_address(parts.hostname).is_loopback
    except ValueError:
        is_loopback = parts.hostname == "localhost"
    if parts.scheme == "http" and not is_loopback:
        raise ValueError(f"{url!r} would send the token unencrypted: plain http is allowed only on loopback")
    return f"{parts.scheme}://{parts.netloc}/api/v1"


def chunks(path: Path) -> Iterator[bytes]:
    """Reads a file piece by piece."""
    with path.open("rb") as file:
        while chunk := file.read(CHUNK_BYTES):
            yield chunk


def digest_and_size(path: Path) -> tuple[str, int]:
    """Returns a file's SHA-256 and its size in bytes."""
    digest = hashlib.sha256()
    size = 0
    for chunk in chunks(path):
        digest.update(chunk)
        size += len(chunk)
    return digest.hexdigest(), size


class AsyncTwinClient(AsyncBase):
    """The part of `AsyncClient` that connects, and that handles twins."""

    _KEYED = re.compile(
        r"(PUT|PATCH) /twins/[^/]+|(PUT|PATCH|DELETE) /twins/[^/]+/(desired|tags)(/.+)?|POST /twins/[^/]+/(calls|messages|methods)/[^/]+"
        r"|POST /twins:transact|PUT /sites/[^/]+|POST /sites/[^/]+/gateways(/[^/]+/keys)?|POST /tokens"
    )

    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        token_file: FilePath | None = None,
        ca: FilePath | None = None,
        timeout: float = 15,
        retry_for: float = 30,
        decimals: bool = False,
    ) -> None:
        url = os.environ.get("TWINMESH_URL") if url is None else url
        if not url:
            raise ValueError("no node given: pass url, or set TWINMESH_URL")
        urls = [base_url(node) for node in (url.split(",") if isinstance(url, str) else url)]
        if len(urls) > NODES_MAX:
            raise ValueError(f"{len(urls)} URLs given, which exceeds the limit of {NODES_MAX}")
        if token is None:
            token_file = os.environ.get("TWINMESH_TOKEN_FILE") if token_file is None else token_file
            if not token_file:
                raise ValueError("no token given: pass token or token_file, or set TWINMESH_TOKEN_FILE")
            with open(token_file, encoding="latin-1") as file:
                token = file.read(64 * 1024)
        elif token_file is not None:
            raise ValueError("pass either token or token_file")
        if not re.fullmatch(r"[!-~]+", token.strip()):
            raise ValueError("the token must be one line of visible ASCII")
        ca = ca or os.environ.get("TWINMESH_CA") or None
        try:
            tls = ssl.create_default_context(cafile=ca)
        except OSError as error:
            raise ValueError(f"failed to read CA certificates from {ca}: {error}") from error
        # Ignores HTTP_PROXY, which would get the token of a loopback node unencrypted.
        io = self._IO(None, headers={"authorization": f"Bearer {token.strip()}"}, verify=tls, trust_env=False)
        self._transport = Transport(io, urls, None, timeout, retry_for, decimals, IN_FLIGHT)

    async def get_twin(self, twin_id: str) -> Twin:
        """Reads a twin. Raises `NotFound` if it does not exist."""
        return cast(Twin, await self._json("GET", "/twins/{}", twin_id))

    async def put_twin(
        self,
        twin_id: str,
        *,
        site: str | None = None,
        desired: Mapping[str, Any] | None = None,
        tags: Mapping[str, Any] | None = None,
        if_match: str | None = None,
        key: str | None = None,
    ) -> Twin:
        """Registers a twin, or replaces its `desired`, its `tags` or both: an omitted one stays. `if_match` is the twin's `etag`."""
        body, headers = given(site=site, desired=desired, tags=tags), given(**{"if-match": if_match})
        return cast(Twin, await self._json("PUT", "/twins/{}", twin_id, json=body, headers=headers, key=key))

    async def patch_twin(
        self,
        twin_id: str,
        *,
        desired: Mapping[str, Any] | None = None,
        tags: Mapping[str, Any] | None = None,
        if_match: str | None = None,
        key: str | None = None,
    ) -> Twin:
        """Merges patches into an existing twin (RFC 7396): a value of None removes its property."""
        body, headers = given(desired=desired, tags=tags), given(**{"if-match": if_match})
        return cast(Twin, await self._json("PATCH", "/twins/{}", twin_id, json=body, headers=headers, key=key))

    async def delete_twin(self, twin_id: str) -> None:
        """Deletes a twin. The route takes no key, so a lost response raises `OutcomeUnknown`."""
        await self.request("DELETE", "/twins/{}", twin_id)

    async def wait_until_applied(self, twin: Twin, *paths: str, timeout: float = 30) -> Twin:
        """Polls until the device has applied the desired values that `twin` shows at these JSON pointers, by default all of them.

        Returns the current twin. Raises `NotConverged` if one of them is rejected or superseded, or is not applied within `timeout` seconds.
        """
        if not isinstance(twin, dict):
            raise TypeError("pass the twin that get_twin, put_twin or patch_twin returned, not its id")
        awaited = {path: entry["version"] for path, entry in twin["convergence"].items() if not paths or any(is_within(path, root) for root in paths)}
        for root in paths:
            if not any(is_within(path, root) for path in awaited):
                raise ValueError(f"twin {twin['deviceId']} has no desired property at {root!r}; a path is a JSON pointer, such as /price")
        deadline, pause = time.monotonic() + timeout, POLL_FIRST_SECONDS
        while True:
            current = await self.get_twin(twin["deviceId"])
            is_applied = True
            left = deadline - time.monotonic()
            for path, version in awaited.items():
                entry = current["convergence"].get(path)
                if entry is None or entry["version"] != version or current["incarnation"] != twin["incarnation"]:
                    entry = Convergence(state="superseded", version=version)
                state, reason = entry["state"], entry.get("reason")
                is_applied &= state == "applied"
                if state in ("rejected", "superseded") or (state != "applied" and not left > 0):
                    raise NotConverged(f"{path} of twin {twin['deviceId']} is {state}" + (f": {reason}" if reason else ""), path, state, reason)
            if is_applied:
                return current
            await self._transport.io.sleep(min(pause, left))
            pause = min(pause * 2, POLL_MAX_SECONDS)

    async def invoke_method(self, twin_id: str, name: str, payload: Any = None, *, timeout: float = 30, key: str | None = None) -> dict[str, Any]:
        """Calls a method of the device at most once. Returns its `status` and `payload`; after a retry, `payloadCut` replaces a payload over 1 KiB."""
        body = {"payload": payload, "timeoutSeconds": timeout}
        return dict(await self._json("POST", "/twins/{}/methods/{}", twin_id, name, json=body, key=key, extra_seconds=timeout))

    async def pages(self, path: str, *names: str, params: Mapping[str, Any] | None = None) -> AsyncIterator[dict[str, Any]]:
        """Yields each page of a list, such as /sites, /alarms or /audit."""
        params = dict(params or {})
        member, parameter = "next", "after" if path.endswith("/devices") else "cursor"
        if path == "/audit":
            member, parameter = ("cursor", "cursor") if params.get("node") == "all" else ("next", "before")
        while True:
            page = await self._json("GET", path, *names, params=params, extra_seconds=QUERY_SECONDS if params.get("where") else 0)
            yield page
            if not advance(params, parameter, page.get(member)):
                return

    async def twins(self, *, site: str | None = None, where: str | None = None) -> AsyncIterator[Twin]:
        """Yields all twins, or those of a site or that match a query condition."""
        async for page in self.pages("/twins", params={"site": site, "where": where, "limit": PAGE_ITEMS}):
            for twin in page["twins"]:
                yield twin

    async def query(self, query: str) -> AsyncIterator[dict[str, Any]]:
        """Yields all rows of a query. If its node is lost, the query is not retried, since it may be the cause."""
        body = {"query": query, "limit": PAGE_ITEMS}
        while True:
            page = await self._query("/query", body)
            for row in page["items"]:
                yield row
            if not advance(body, "cursor", page.get("next")):
                return

    async def _query(self, path: str, body: object) -> Any:
        content = encode(body)
        request = Request("POST", path, "query", {}, {"content-type": "application/json"}, lambda: content, extra_seconds=QUERY_SECONDS)
        return self._transport.decode(await self._transport.send(request))

    async def events(
        self,
        twin_id: str | None = None,
        *,
        site: str | None = None,
        prefix: str | None = None,
        where: str | None = None,
        path: str | None = None,
        reports: bool | None = None,
        after: str | None = None,
    ) -> AsyncEventStream:
        """Streams the events of one twin, or all that pass the filters. `after` is the `last_id` of an earlier stream with the same filters.

        `path` begins with the section, as in "/reported/battery". A change has `deviceId` and `ops`, whose paths are within the section.
        """
        route = "/events" if twin_id is None else fill("/twins/{}/events", twin_id)
        params = {"site": site, "prefix": prefix, "where": where, "path": path, "reports": reports}
        return await AsyncEventStream(self._transport, Request("GET", route, "read", params, extra_seconds=KEEP_ALIVE_SECONDS), after)._connect()

    async def upload(self, source: FilePath, *, name: str | None = None, keep: bool | None = None, public: bool | None = None) -> str:
        """Streams a file to the cluster, by default under its own name. Returns the reference by which a twin names the content."""
        path = Path(source)
        if path.exists() and not path.is_file():
            raise ValueError(f"{path} is not a regular file")
        digest, size = await self._transport.io.on_disk(lambda: digest_and_size(path))
        params = {"name": path.name if name is None else name, "keep": keep, "public": public}
        headers = {"content-type": "application/octet-stream", "content-length": str(size)}
        # The time that a node allows for replicating the file.
        seconds = 300 + 4 * size / 1e6
        request = Request("PUT", f"/content/{digest}", "repeatable", params, headers, lambda: chunks(path), extra_seconds=seconds)
        return str(self._transport.decode(await self._transport.send(request))["reference"])


def is_within(path: str, root: str) -> bool:
    """Tells whether a JSON pointer is `root` or below it."""
    return path == root or path.startswith(root + "/")


def advance(arguments: dict[str, Any], name: str, cursor: object) -> bool:
    """Sets the cursor of the next page. Returns False after the last page."""
    if cursor is not None and cursor == arguments.get(name):
        raise InvalidResponse("the cursor of the next page points to the same page")
    arguments[name] = cursor
    return cursor is not None
