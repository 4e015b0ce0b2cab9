"""Server-sent event streams that reconnect and resume."""

import json
import math
import time
from collections import deque
from dataclasses import dataclass, replace
from typing import Any

import httpx

from ._errors import InvalidResponse
from ._transport import PAUSE_FIRST_SECONDS, Request, Transport, log

# A whole section as operations, with headroom.
EVENT_BYTES_MAX = 1024 * 1024


@dataclass(frozen=True)
class Event:
    """An event, whose `type` is such as `reported` or `alarm`."""

    type: str
    data: dict[str, Any]


@dataclass(frozen=True)
class Gap:
    """Events may be missing here: reread the twins that you follow.

    `reason` is restarted, too-old, unknown, lagged or no-position. If `events_follow`, the missed events of the types `event` and `alarm`
    come next, and some of them may be repeats.
    """

    reason: str
    events_follow: bool


def parse(message: bytes) -> dict[bytes, bytes]:
    """Returns a message's fields. httpx's own line reader would also split at U+2028 within a JSON string."""
    # Nodes and agents end lines with LF, and send a message's data on one line.
    return {name: value.removeprefix(b" ") for name, _, value in (line.partition(b":") for line in message.split(b"\n"))}


class AsyncEventStream:
    """An asynchronous iterator of `Event` and `Gap` for one task. It is connected once it exists, and ends only when it is closed.

    If reconnecting fails for `retry_for` seconds, the error is raised, and the next read tries again. `last_id` is the position after the
    last returned item: store it to resume after a restart. After a cancelled read, the stream reconnects.
    """

    def __init__(self, transport: Transport, request: Request, after: str | None) -> None:
        self.last_id = after
        self._transport = transport
        self._request = request
        self._is_closed = False

    async def _connect(self) -> "AsyncEventStream":
        headers = {"accept": "text/event-stream"} | ({"last-event-id": self.last_id} if self.last_id else {})
        self._response = await self._transport.send(replace(self._request, headers=headers, stream=True))
        if not self._response.headers.get("content-type", "").startswith("text/event-stream"):
            await self._transport.io.discard(self._response)
            raise InvalidResponse(f"the response from {self._response.url} is not an event stream")
        self._chunks = self._transport.io.chunks(self._response)
        self._messages: deque[bytes] = deque()
        self._rest = b""
        return self

    async def _next_message(self) -> dict[bytes, bytes]:
        while not self._messages:
            if len(self._rest) > EVENT_BYTES_MAX:
                await self._transport.io.discard(self._response)
                raise InvalidResponse(f"an event exceeds the limit of {EVENT_BYTES_MAX} bytes")
            *messages, self._rest = (self._rest + await anext(self._chunks)).split(b"\n\n")
            self._messages.extend(messages)
        return parse(self._messages.popleft())

    async def get(self, timeout: float = math.inf) -> Event | Gap | None:
        """Returns the next item, or None if the stream is closed or at the first keep-alive after `timeout` seconds."""
        deadline = time.monotonic() + timeout
        while not self._is_closed:
            if self._response.is_closed:
                await self._transport.io.sleep(PAUSE_FIRST_SECONDS)
                await self._connect()
                if not self.last_id:
                    return Gap("no-position", False)
            try:
                fields = await self._next_message()
            except (StopAsyncIteration, httpx.RequestError) as error:
                log.info("reconnecting the event stream: %r", error)
                await self._transport.io.discard(self._response)
                self._transport.responded_at = -math.inf
                fields = {}
            if b"id" in fields:
                self.last_id = fields[b"id"].decode()
            if b"data" in fields:
                kind = fields.get(b"event", b"").decode()
                data = json.loads(fields[b"data"], parse_float=self._transport.parse_float)
                if kind == "reset":
                    return Gap(data["reason"], data.get("eventsFollow", False))
                return Gap("lagged", True) if kind == "lagged" else Event(kind, data)
            if time.monotonic() >= deadline:
                break
        return None

    async def close(self) -> None:
        """Disconnects, and ends the iteration."""
        self._is_closed = True
        await self._transport.io.discard(self._response)

    def __aiter__(self) -> "AsyncEventStream":
        return self

    async def __anext__(self) -> Event | Gap:
        item = await self.get()
        if item is None:
            raise StopAsyncIteration
        return item

    async def __aenter__(self) -> "AsyncEventStream":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
