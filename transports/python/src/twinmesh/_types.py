"""The bodies of the REST API. They are plain dicts with the API's own member names, and a node may add members. Times are RFC 3339 strings."""

from typing import Any, Literal, TypedDict

Severity = Literal["info", "warning", "major", "critical"]


class _ConvergenceState(TypedDict):
    state: str
    version: int


class Convergence(_ConvergenceState, total=False):
    """How far the device has followed a desired property, and its reason if it rejected the property."""

    reason: str | None


class Properties(TypedDict):
    """A twin's properties. Both sections also have `$version` and `$metadata`."""

    desired: dict[str, Any]
    reported: dict[str, Any]


class _TwinMembers(TypedDict):
    deviceId: str
    site: str
    etag: str
    version: int
    incarnation: int
    connectionState: str
    lastActivityTime: str | None
    tags: dict[str, Any]
    properties: Properties
    convergence: dict[str, Convergence]


class Twin(_TwinMembers, total=False):
    """A twin as the REST API returns it: deviceId, site, etag, tags, properties (desired and reported), convergence and more."""

    availability: dict[str, Any] | None


class AlarmStamp(TypedDict):
    """When an alarm was acknowledged or cleared, and by whom. `by` is None if the alarm's source cleared it."""

    at: str
    by: str | None


class AlarmNote(TypedDict):
    """A person's note on an alarm."""

    at: str
    by: str
    text: str


class _AlarmMembers(TypedDict):
    site: str
    deviceId: str | None
    name: str
    source: str
    number: int
    severity: Severity
    state: Literal["open", "cleared"]
    openedAt: str
    late: bool
    count: int
    details: Any
    detailsCut: bool
    acknowledged: AlarmStamp | None
    cleared: AlarmStamp | None


class Alarm(_AlarmMembers, total=False):
    """One occurrence of an alarm. `deviceId` is None for an alarm of the site itself. Only the `ending` recovered is an all-clear."""

    approximate: bool
    ending: str
    notes: list[AlarmNote]


class SiteSettings(TypedDict, total=False):
    """The settings of a site. An omitted member keeps its value, and None removes a title or time zone. `tags` replaces all tags."""

    title: str | None
    tags: dict[str, Any]
    timeZone: str | None
    calendar: dict[str, Any]
    enrolment: Literal["registered", "open", "list"]
    credentialConflict: Literal["replace", "deny-new"]
    systemAlarms: Literal["on", "off"]
    uplink: dict[str, Any]
    place: dict[str, Any]


class _SiteMembers(TypedDict):
    id: str
    title: str | None
    enrolment: str
    credentialConflict: str
    systemAlarms: str
    deleting: bool
    uplink: dict[str, Any]
    gateways: list[dict[str, Any]]


class Site(_SiteMembers, total=False):
    """A site with its settings and gateways."""

    tags: dict[str, Any]
    timeZone: str
    calendar: dict[str, Any]
    place: dict[str, Any]


class SiteProblem(TypedDict):
    """A problem of a site, whose `kind` is such as offline, alarms or unwatched."""

    kind: str
    count: int
    since: str | None
    deviceId: str | None
    severity: str | None
    message: str
    remedy: str


class SiteSummary(TypedDict):
    """The health of a site. It is healthy only if it has no `problems` and its `twins` have been counted, so are not None."""

    id: str
    title: str | None
    gateways: int
    connected: int
    backlogMessages: int
    twins: dict[str, Any] | None
    problems: list[SiteProblem]


class _SeriesMembers(TypedDict):
    name: str
    path: str
    step: str
    points: list[tuple[str, float, float]]


class Series(_SeriesMembers, total=False):
    """A twin's time series. Each point has the start, minimum and maximum of a step, oldest first. A step without a reading has no point."""

    keep: str
    approximate: list[str]
    swaps: list[dict[str, str]]


class _ChangeId(TypedDict):
    id: str


class ChangePlan(_ChangeId, total=False):
    """A change of many twins, which `where` selects or, with `list`, `put_change_twins` names. Durations are in ISO 8601, such as PT30M."""

    where: str
    desired: dict[str, Any]
    tags: dict[str, Any]
    method: dict[str, Any]
    startAt: str
    waves: list[dict[str, Any]]
    next: dict[str, Any]
    halt: dict[str, Any]
    atLeast: int
    settle: str
    soak: str
    approve: bool
    prefetch: str
    appliedIf: str
    failedIf: str
    list: bool


class ChangeLine(_ChangeId, total=False):
    """A twin's id, and its own merge patches within a change."""

    desired: dict[str, Any]
    tags: dict[str, Any]


class _ChangeCountsMembers(TypedDict):
    waiting: int
    pending: int
    delivered: int
    applied: int
    rejected: int
    superseded: int
    gone: int
    away: int


class ChangeCounts(_ChangeCountsMembers, total=False):
    """A change's twins by state. `away` is a subset of `pending` and `delivered`. Only method calls have `failed` and `unknown`."""

    failed: int
    unknown: int


class _ChangeMembers(TypedDict):
    id: str
    state: str
    by: str
    madeAt: str | None
    begunAt: str | None
    endedAt: str | None
    wave: int
    waves: list[dict[str, Any]]
    twins: int


class Change(_ChangeMembers, total=False):
    """A change and its progress. `state` is listing, scheduled, preparing, running, paused, completed or cancelled; `why` explains a pause."""

    why: str
    where: str
    reverts: str
    desired: dict[str, Any]
    tags: dict[str, Any]
    awaitingApproval: bool
    counts: ChangeCounts
    sites: list[dict[str, Any]]
    late: list[dict[str, Any]]


class ChangeListed(TypedDict):
    """The result of uploading a change's twins. If any line is `refused`, the change has not started; `faults` has the first 100."""

    change: Change
    refused: int
    faults: list[dict[str, Any]]


class _ChangePreviewMembers(TypedDict):
    twins: int
    sites: int
    waves: list[dict[str, int]]
    unchanged: int
    refused: int
    refusals: list[dict[str, str]]
    examples: list[dict[str, Any]]
    largest: list[dict[str, Any]]


class ChangePreview(_ChangePreviewMembers, total=False):
    """The twins that a change would select, with examples of their old and new values."""

    warnings: list[str]
