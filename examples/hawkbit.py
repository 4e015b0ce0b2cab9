"""Serves hawkBit's device API on a box, so that SWUpdate installs the content in its twin's `desired.firmware`."""

import argparse
import hashlib
import hmac
import json
import os
import re
import threading
from contextlib import closing
from functools import lru_cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from twinmesh import Agent, TwinmeshError

ROUTE = re.compile(r"(/[\w.-]+/controller/v1/([\w.:-]+))(?:/deploymentBase/([0-9]{1,10})(/feedback)?)?", re.ASCII)
BODY_BYTES_MAX = 64 * 1024

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--listen", required=True, help="HOST:PORT, as the devices reach this program")
parser.add_argument("--content-url", required=True, help="the agent's content server, as the devices reach it, such as http://192.0.2.1:8090")
parser.add_argument("--tokens", required=True, type=Path, help="a JSON object with each twin's target token")
parser.add_argument("--state", required=True, type=Path, help="the file that keeps the actions")
parser.add_argument("--poll", default="00:01:00", help="the interval of the devices' polls, as HH:MM:SS")
settings = parser.parse_args()
tokens: dict[str, str] = json.loads(settings.tokens.read_text())
# Each twin's latest action. SWUpdate reports success for whichever action is offered after its reboot, so a started action is never replaced.
actions: dict[str, dict[str, Any]] = json.loads(settings.state.read_text()) if settings.state.exists() else {}
lock = threading.Lock()
agent = Agent()


def store(twin: str, action: dict[str, Any]) -> None:
    unfinished = settings.state.with_suffix(".part")
    with unfinished.open("w") as file:
        json.dump(actions | {twin: action}, file)
        file.flush()
        os.fsync(file.fileno())
    unfinished.replace(settings.state)
    actions[twin] = action


@lru_cache(maxsize=64)
def artifact(sha256: str) -> dict[str, Any]:
    """Describes a content. SWUpdate needs its SHA-1, and skips a file whose name does not end in .swu."""
    sha1 = hashlib.sha1()
    size = 0
    with closing(agent.request("GET", "/content/{}", sha256, stream=True)) as response:
        for chunk in response.iter_bytes():
            sha1.update(chunk)
            size += len(chunk)
    link = {"href": f"{settings.content_url}/content/{sha256}"}
    return {"filename": f"{sha256}.swu", "size": size, "hashes": {"sha1": sha1.hexdigest(), "sha256": sha256}, "_links": {"download-http": link}}


@lru_cache(maxsize=1024)
def reject(twin: str, revision: int, reason: str) -> None:
    """Rejects the firmware, once for each revision."""
    agent.reject(twin, revision, "/firmware", reason)


def read_reported(twin: str, action: dict[str, Any]) -> dict[str, Any]:
    """Reads `reported` from the cluster, since another box may have served the device. Adds the last action's outcome until that has arrived."""
    reported: dict[str, Any] = agent.request("GET", "/twins/{}", twin, params={"fresh": True}).json()["reported"]
    outcome: dict[str, Any] = action.get("outcome", {})
    if outcome and all(reported.get(name) == value for name, value in outcome.items()):
        store(twin, action | {"outcome": {}})
    return reported | outcome


def open_action(twin: str, is_poll: bool) -> dict[str, Any] | None:
    """Returns the action that a device should work on. A poll opens one for a firmware that the twin neither reports nor has rejected."""
    action = actions.get(twin, {"id": 0, "firmware": None, "stage": "closed"})
    if action["stage"] in ("started", "written"):
        return action

    local = agent.get_twin(twin)
    firmware = (local["desired"] or {}).get("firmware")
    if firmware is None:
        return None
    match = re.search(r"content/([0-9a-f]{64})", firmware) if isinstance(firmware, str) else None
    if not match:
        reject(twin, local["revision"], "not a reference to a content")
        return None

    is_same = firmware == action["firmware"]
    is_offered = is_same and action["stage"] == "offered"
    # A stored action without an outcome has reported no failure.
    if not is_poll or (is_same and not is_offered and "outcome" not in action):
        return action if is_offered else None

    reported = read_reported(twin, action)
    if reported.get("firmware") == firmware:
        return None
    if reported.get("rejectedFirmware") == firmware:
        reject(twin, local["revision"], reported.get("rejectedFirmwareReason") or "the installation failed")
        return None

    if not is_offered:
        store(twin, actions.get(twin, {}) | {"id": action["id"] + 1, "firmware": firmware, "sha256": match[1], "stage": "offered"})
    return actions[twin]


def take_feedback(twin: str, action: dict[str, Any], status: dict[str, Any]) -> None:
    """Only `closed` ends an action, and success counts only after the whole image was written."""
    progress = status["result"].get("progress", {})
    if status["execution"] != "closed":
        if progress.get("of"):
            store(twin, action | {"stage": "written" if progress["cnt"] == progress["of"] else "started"})
        return
    if action["stage"] == "offered":
        # The verdict is about an earlier image.
        return

    if status["result"]["finished"] == "success" and action["stage"] == "written":
        outcome = {"firmware": action["firmware"], "rejectedFirmware": None, "rejectedFirmwareReason": None}
    else:
        details = " ".join(map(str, status.get("details", []))) if status["result"]["finished"] == "failure" else "the installation was interrupted"
        reason = details[:200] or "the installation failed"
        # The agent does not show a twin's rejections, so the next box needs a report.
        outcome = action.get("outcome", {}) | {"rejectedFirmware": action["firmware"], "rejectedFirmwareReason": reason}
        local = agent.get_twin(twin)
        if (local["desired"] or {}).get("firmware") == action["firmware"]:
            reject(twin, local["revision"], reason)
    agent.report(twin, outcome)
    store(twin, action | {"stage": "closed", "outcome": outcome})


class Handler(BaseHTTPRequestHandler):
    timeout = 30

    def route(self) -> tuple[int, dict[str, Any]]:
        match = ROUTE.fullmatch(self.path.partition("?")[0])
        if not match or bool(match[4]) != (self.command == "POST"):
            return 404, {"message": "only the poll, deploymentBase and its feedback are supported"}
        base, twin, action_id, is_feedback = match.groups()
        if not tokens.get(twin) or not hmac.compare_digest(self.headers.get("authorization", "").encode(), f"TargetToken {tokens[twin]}".encode()):
            return 401, {"message": "wrong target token"}
        size = int(self.headers.get("content-length", 0))
        if not 0 <= size <= BODY_BYTES_MAX:
            return 413, {"message": f"the body exceeds {BODY_BYTES_MAX} bytes"}
        body = self.rfile.read(size)
        with lock:
            action = open_action(twin, action_id is None)
            if action_id is None:
                links = {"deploymentBase": {"href": f"http://{settings.listen}{base}/deploymentBase/{action['id']}"}} if action else {}
                return 200, {"config": {"polling": {"sleep": settings.poll}}, "_links": links}
            if action is None or action["id"] != int(action_id):
                return 410, {"message": "the action is not open"}
            if is_feedback:
                take_feedback(twin, action, json.loads(body)["status"])
                return 200, {}
        chunk = {"part": "os", "name": "firmware", "version": action["sha256"][:12], "artifacts": [artifact(action["sha256"])]}
        return 200, {"id": str(action["id"]), "deployment": {"download": "forced", "update": "forced", "chunks": [chunk]}}

    def respond(self) -> None:
        try:
            status, body = self.route()
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            status, body = 400, {"message": f"malformed request: {error!r}"}
        except TwinmeshError as error:
            status, body = 503, {"message": str(error)}
        if status != 200:
            self.log_error("%s", body["message"])
        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_POST = respond


for twin_id in tokens:
    agent.serve(twin_id)
host, _, port = settings.listen.rpartition(":")
with ThreadingHTTPServer((host, int(port)), Handler) as server:
    print(json.dumps({"event": "ready"}, separators=(",", ":")), flush=True)
    server.serve_forever()
