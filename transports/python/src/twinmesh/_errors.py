"""The package's exceptions. Invalid arguments raise ValueError or TypeError instead, before anything is sent."""

from typing import Any

from ._types import Change


class TwinmeshError(Exception):
    """The base class of the package's exceptions."""

    def __str__(self) -> str:
        # `args` holds all constructor arguments, so that an exception can be pickled.
        return str(self.args[0])


class Unreachable(TwinmeshError):
    """No node or agent responded in time. The request changed nothing."""


class InvalidResponse(TwinmeshError):
    """A response is malformed, or a download does not match its hash."""


class OutcomeUnknown(TwinmeshError):
    """A write may or may not have taken effect. If `key` is not None, a retry with it is safe within five minutes of the first attempt."""

    def __init__(self, message: str, key: str | None) -> None:
        super().__init__(message, key)
        self.key = key


class NotConverged(TwinmeshError):
    """The desired property at `path` was not applied. `state` is pending, delivered, rejected or superseded; `reason` is the device's."""

    def __init__(self, message: str, path: str, state: str, reason: str | None) -> None:
        super().__init__(message, path, state, reason)
        self.path, self.state, self.reason = path, state, reason


class ChangeNotCompleted(TwinmeshError):
    """A change is paused or cancelled, or has not completed in time. `change` is its latest state."""

    def __init__(self, message: str, change: Change) -> None:
        super().__init__(message, change)
        self.change = change


class Refused(TwinmeshError):
    """A node or agent refused the request. `problem` is the whole body (RFC 9457); `code` is stable, and empty in a proxy's response."""

    def __init__(self, status: int, problem: dict[str, Any]) -> None:
        super().__init__(status, problem)
        self.status, self.problem = status, problem
        self.code: str = problem.get("code", "")
        self.detail: str = problem.get("detail", "")
        self.pointer: str | None = problem.get("pointer")
        self.rule: str | None = problem.get("rule")

    def __str__(self) -> str:
        return f"{self.status} {self.code}" + (f" ({self.rule})" if self.rule else "") + (f" at {self.pointer}" if self.pointer else "") + f": {self.detail}"


class Unauthorized(Refused):
    """401: the token is unknown, revoked or expired."""


class Forbidden(Refused):
    """403: the token lacks the scope, or is limited to other sites."""


class NotFound(Refused):
    """404: the twin, site or other resource does not exist, or the token cannot see it."""


class Conflict(Refused):
    """409: the request conflicts with the current state."""


class PreconditionFailed(Refused):
    """412: `if_match` is no longer current."""


class CallRefused(Refused):
    """A behaviour refused a call. `rule` is the behaviour's own error code."""


def refusal(status: int, problem: dict[str, Any]) -> Refused:
    """Returns the most specific exception for a problem body."""
    by_status: dict[int, type[Refused]] = {401: Unauthorized, 403: Forbidden, 404: NotFound, 409: Conflict, 412: PreconditionFailed}
    return (CallRefused if problem.get("code") == "call-refused" else by_status.get(status, Refused))(status, problem)
