"""The REST API's methods for alarms, sites, series and changes."""

import time
from collections.abc import AsyncIterator, Iterable
from datetime import datetime
from typing import Any, Literal, cast

from ._base import given
from ._client import PAGE_ITEMS, POLL_FIRST_SECONDS, POLL_MAX_SECONDS, QUERY_SECONDS, AsyncTwinClient
from ._errors import ChangeNotCompleted, NotFound
from ._transport import encode
from ._types import Alarm, Change, ChangeLine, ChangeListed, ChangePlan, ChangePreview, Series, Severity, Site, SiteSettings, SiteSummary

# A node responds after this time if a site's deletion is still running.
DELETION_SECONDS = 20


def series_range(start: datetime | None, end: datetime | None, step: str | None) -> dict[str, str | None]:
    """Returns the query parameters of a series."""
    if any(bound is not None and bound.utcoffset() is None for bound in (start, end)):
        raise ValueError("start and end need a time zone")
    return {"from": start.isoformat() if start else None, "to": end.isoformat() if end else None, "step": step}


def with_tuples(series: Any) -> Series:
    """Converts the points of a series from JSON's lists."""
    return cast(Series, series | {"points": [tuple(point) for point in series["points"]]})


class AsyncClient(AsyncTwinClient):
    """An asynchronous client of one cluster. Paths are relative to /api/v1.

    `url` has the nodes, as a list or separated by commas. It, `token_file` and `ca` default to TWINMESH_URL, TWINMESH_TOKEN_FILE and TWINMESH_CA;
    without a CA, the system's are trusted. `timeout` bounds each wait for a node in seconds, and a fifth of it bounds connecting and
    probing. Retries end `retry_for` seconds after the first failure. With `decimals`, the methods return fractions as `Decimal`.
    """

    async def alarms(
        self,
        *,
        state: Literal["open", "cleared"] = "open",
        site: str | None = None,
        twin_id: str | None = None,
        severity: Severity | None = None,
        acknowledged: bool | None = None,
    ) -> AsyncIterator[Alarm]:
        """Yields the alarms of at least `severity`. Each twin and site keeps its last eight cleared alarms."""
        params = {"state": state, "site": site, "twin": twin_id, "severity": severity, "acknowledged": acknowledged, "limit": PAGE_ITEMS}
        async for page in self.pages("/alarms", params=params):
            for alarm in page["items"]:
                yield alarm

    async def acknowledge_alarm(self, alarm: Alarm, note: str | None = None) -> Alarm:
        """Acknowledges an alarm, which stays open. Raises `NotFound` if this occurrence has ended, even if a later one is open."""
        return await self._act_on_alarm(alarm, "acknowledge", note)

    async def clear_alarm(self, alarm: Alarm, note: str | None = None) -> Alarm:
        """Clears an alarm, which reopens if its cause remains. Raises `NotFound` if this occurrence has ended."""
        return await self._act_on_alarm(alarm, "clear", note)

    async def _act_on_alarm(self, alarm: Alarm, action: str, note: str | None) -> Alarm:
        owner = ("sites", alarm["site"]) if alarm["deviceId"] is None else ("twins", alarm["deviceId"])
        params = {"source": alarm["source"], "number": alarm["number"]}
        return cast(Alarm, await self._json("POST", "/{}/{}/alarms/{}/{}", *owner, alarm["name"], action, params=params, json=given(note=note)))

    async def sites(self) -> AsyncIterator[Site]:
        """Yields all sites, ordered by id."""
        async for page in self.pages("/sites", params={"limit": PAGE_ITEMS}):
            for site in page["sites"]:
                yield site

    async def get_site(self, site: str) -> Site:
        """Reads a site with its gateways. Raises `NotFound` if it does not exist."""
        return cast(Site, await self._json("GET", "/sites/{}", site))

    async def put_site(self, site: str, settings: SiteSettings | None = None, *, key: str | None = None) -> Site:
        """Creates a site, or changes the given settings."""
        return cast(Site, await self._json("PUT", "/sites/{}", site, json=settings or {}, key=key))

    async def delete_site(self, site: str, *, cascade: bool = False, discard: str | None = None) -> None:
        """Deletes an empty site, or with `cascade` also its twins and gateways. Returns once the site is gone.

        A site that has a record needs `discard="readings"`.
        """
        has_begun = False
        while True:
            try:
                response = await self.request("DELETE", "/sites/{}", site, params={"cascade": cascade, "discard": discard}, extra_seconds=DELETION_SECONDS)
            except NotFound:
                if has_begun:
                    return
                raise
            if response.status_code != 202:
                return
            has_begun = True

    async def site_summaries(self, site: str | None = None) -> list[SiteSummary]:
        """Returns the problems and counts of all sites, or of one. They are about ten seconds old."""
        return list((await self._json("GET", "/sites:summary", params={"site": site}))["sites"])

    async def get_series(self, twin_id: str, name: str, *, start: datetime | None = None, end: datetime | None = None, step: str | None = None) -> Series:
        """Reads a time series from `start` until before `end`, by default its latest 288 points. A `step` such as PT1H merges points."""
        return with_tuples(await self._json("GET", "/twins/{}/series/{}", twin_id, name, params=series_range(start, end, step)))

    async def list_series(self, twin_id: str, *, start: datetime | None = None, end: datetime | None = None, step: str | None = None) -> list[Series]:
        """Like `get_series`, for all series of a twin."""
        body = await self._json("GET", "/twins/{}/series", twin_id, params=series_range(start, end, step))
        return [with_tuples(series) for series in body["items"]]

    async def list_changes(self) -> list[Change]:
        """Returns the unfinished and the recent changes, newest first."""
        return list((await self._json("GET", "/changes"))["changes"])

    async def get_change(self, change_id: str, *, by_site: bool = False) -> Change:
        """Reads a change with its counts, and with `by_site` those of each site."""
        return cast(Change, await self._json("GET", "/changes/{}", change_id, params={"by": "site" if by_site else None}))

    async def preview_change(self, plan: ChangePlan) -> ChangePreview:
        """Returns the effect that a plan with `where` would have, and changes nothing."""
        return cast(ChangePreview, await self._query("/changes:preview", plan))

    async def start_change(self, plan: ChangePlan) -> Change:
        """Starts a change, which continues in the cluster. Repeating a plan starts nothing; another plan with its id raises `Conflict`."""
        return cast(Change, await self._json("POST", "/changes", json=plan, repeatable=True))

    async def put_change_twins(self, change_id: str, lines: Iterable[ChangeLine], *, begin: bool = True) -> ChangeListed:
        """Gives a change with `list` its twins, each with its own values. It starts unless a line is refused or `begin` is False."""
        body = b"".join(encode(line) + b"\n" for line in lines)
        options = {"params": {"begin": begin}, "headers": {"content-type": "application/x-ndjson"}, "extra_seconds": QUERY_SECONDS}
        return cast(ChangeListed, await self._json("PUT", "/changes/{}/twins", change_id, content=body, repeatable=True, **options))

    async def wait_for_change(self, change_id: str, *, timeout: float = 3600) -> Change:
        """Polls until a change has completed. Its `counts` tell how many devices have applied it.

        Raises `ChangeNotCompleted` if it is paused, is cancelled or waits for a list, or after `timeout` seconds.
        """
        deadline = time.monotonic() + timeout
        pause = POLL_FIRST_SECONDS
        while True:
            change = await self.get_change(change_id)
            if change["state"] == "completed":
                return change
            left = deadline - time.monotonic()
            if change["state"] in ("paused", "cancelled", "listing") or not left > 0:
                why = change.get("why")
                raise ChangeNotCompleted(f"change {change_id} is {change['state']}" + (f": {why}" if why else ""), change)
            await self._transport.io.sleep(min(pause, left))
            pause = min(pause * 2, POLL_MAX_SECONDS)

    async def pause_change(self, change_id: str) -> Change:
        """Pauses a change. A few hundred twins in flight may still be changed."""
        return cast(Change, await self._json("POST", "/changes/{}/pause", change_id, repeatable=True))

    async def resume_change(self, change_id: str) -> Change:
        """Resumes a change, and overrides the threshold that paused it. A lost response is not retried, since that could override a later pause."""
        return cast(Change, await self._json("POST", "/changes/{}/resume", change_id))

    async def approve_change(self, change_id: str, wave: int) -> Change:
        """Approves the wave after `wave`, which is the change's current one."""
        return cast(Change, await self._json("POST", "/changes/{}/approve", change_id, params={"wave": wave}, repeatable=True))

    async def cancel_change(self, change_id: str) -> Change:
        """Ends a change. Changed twins keep their values."""
        return cast(Change, await self._json("POST", "/changes/{}/cancel", change_id, repeatable=True))

    async def revert_change(self, change_id: str) -> Change:
        """Ends a change, and returns the new change that restores the values which nobody has written since."""
        return cast(Change, await self._json("POST", "/changes/{}/revert", change_id, repeatable=True))
