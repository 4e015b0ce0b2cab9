#!/usr/bin/env python3
"""Writes a release's fixtures beside this script: make.py COMMIT FOLDER_WITH_ITS_PROGRAMS. Needs `openssl`.

`COMMIT-node.zip` has an encrypted node, and a box with a secret. `COMMIT-cluster.zip` has three nodes, and a box with a certificate.
Each archive also has a backup, and `fixture.json` with the release's responses. All keys are generated here, and protect nothing.
"""

import base64
import hashlib
import hmac
import http.client
import json
import os
import posixpath
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import zipfile
from collections.abc import Callable
from contextlib import ExitStack
from datetime import date, timedelta
from functools import partial
from pathlib import Path
from typing import Any

# The releases, oldest first. A commit that is not listed gets every step.
RELEASES = FIRST, CELLS, AGENT, V2, V3, V4 = "56b42b77", "d45e8361", "d63ce038", "c448f35e", "645a0f67", "90d9d928"
COMMIT, PROGRAMS = sys.argv[1], Path(sys.argv[2]).resolve()
HERE = Path(__file__).resolve().parent

SENT = [4, 9, 5, 10]
UNSENT = list(range(11, 31))
CONTENT = b'{"playlist": ["spring", "summer"]}'
HASH = hashlib.sha256(CONTENT).hexdigest()
GROUP_KEY, RETIRED_KEY = b"g" * 32, b"r" * 32
YESTERDAY, TOMORROW, NEXT_WEEK = (date.today() + timedelta(days) for days in (-1, 1, 7))
FRIDGES, LABELS, SHELVES = (f"tags.kind = '{kind}'" for kind in ("fridge", "label", "shelf"))

# A request, with the first release that accepts it.
Step = tuple[str, str, Any]


def has(release: str) -> bool:
    return COMMIT not in RELEASES or RELEASES.index(release) <= RELEASES.index(COMMIT)


def encoded(key: bytes) -> str:
    return base64.b64encode(key).decode()


def derived(key: bytes, device: str) -> str:
    return encoded(hmac.digest(key, device.encode(), "sha256"))


def imported(device: str, key: bytes) -> bytes:
    keys = dict.fromkeys(["primaryKey", "secondaryKey"], derived(key, device))
    return json.dumps({"id": device, "site": "store", "status": "enabled", "authentication": {"type": "sas", "symmetricKey": keys}}).encode()


def early_steps(receiver: str, certificate: str) -> list[Step]:
    """The writes before a clean restart, which moves them into the state file."""
    watched = {"unit": "°C", "min": 2, "max": 8, "maxTag": "limit", "limitRange": [4, 10], "maxAge": "none", "watch": {"critical": 4}}
    wording = {"severity": "major", "title": "{device} is open", "instruction": "Close the door.", "actions": ["Closed"]}
    policy = {"alarms": ["warm"], "steps": [{"to": {"role": "manager"}}, {"after": "PT45M", "to": {"sink": "desk"}}], "fallback": {"sink": "desk"}}
    return [
        (FIRST, "PUT sites/store", {"enrolment": "open"}),
        (FIRST, "PUT sites/depot", {"enrolment": "list", "uplink": {"mode": "one"}}),
        (FIRST, "POST sites/depot/devices", {"add": ["scale"]}),
        (FIRST, "PUT twins/fridge", {"site": "store", "tags": {"kind": "fridge"}, "desired": {"setpoint": 4, "plan": {"days": [1, 2.5, "Sö"]}}}),
        (FIRST, "PUT twins/label", {"site": "store", "tags": {"kind": "label", "sku": "4711"}, "desired": {"price": 1.99}}),
        (FIRST, "PUT twins/shelf", {"site": "depot", "tags": {"kind": "shelf"}}),
        (FIRST, "PUT twins/deleted", {"site": "store"}),
        (FIRST, "POST sites/store/aws-things", {"id": "thing", "certificate": certificate}),
        (CELLS, "POST imports", imported("imported", b"own")),
        (AGENT, "PUT rules/warm", {"where": FRIDGES, "when": "properties.reported.temperature > 8", "desired": {"fan": True}, "alarm": {}}),
        (AGENT, "PUT rules/hot", {"where": FRIDGES, "when": "properties.reported.temperature > 25", "alarm": {}, "run": "store"}),
        (AGENT, "PUT filters/prices", {"where": LABELS, "desired": {"properties": {"price": {"type": "number", "minimum": 0}}}}),
        (AGENT, "PUT series/plain", {"where": FRIDGES, "path": "properties.reported.temperature"}),
        (AGENT, "PUT sinks/archive", {"format": "webhook", "url": f"http://{receiver}/", "token": "secret", "send": ["event"]}),
        (AGENT, "PUT behaviours/last", {"where": FRIDGES, "on": ["reported"], "code": "function turn({ change }) { return { state: change }; }"}),
        (AGENT, "PUT twins/fridge/reminders/defrost", {"in": "P1D", "every": "P1D", "payload": {"minutes": 20}}),
        (AGENT, f"PUT content/{HASH}?name=playlist.json", CONTENT),
        (AGENT, "PATCH twins/fridge", {"desired": {"playlist": f"content/{HASH}"}}),
        (AGENT, "PUT sites/store/content-rate", {"bytesPerSecond": 100_000}),
        (AGENT, "PATCH sites/store/edit-policy", {"editable": ["/note"]}),
        (AGENT, "POST gateways:invite", {}),
        (AGENT, "POST gateways:accept", {"serial": "SN-1", "site": "depot", "name": "spare"}),
        (V2, "PUT sites/store", {"tags": {"region": "north"}, "timeZone": "Europe/Berlin"}),
        (V2, "PUT series/kept", {"where": FRIDGES, "path": "properties.reported.temperature", "keep": "P400D", "decimals": 1}),
        (V2, "PUT templates/sign", {"id": "{site}-sign-*", "title": "Signs", "tags": {"kind": "sign"}, "desired": {"text": "Welcome"}, "admit": 9}),
        (V2, "PUT twins/store-sign-1", {"site": "store"}),
        (V2, "PUT sinks/mail", {"format": "email", "url": f"smtp://{receiver}", "from": "twinmesh@chain.example"}),
        (V2, "PUT sinks/desk", {"format": "chat", "url": f"http://{receiver}/", "send": []}),
        (V2, "PUT roles/manager", {"scope": "steer", "sites": "site.tags.region = 'north'", "members": ["north@chain.example"]}),
        (V2, "PUT sign-in", {"consoleUrl": "https://twinmesh.chain.example", "contact": "the service desk"}),
        (V2, "PUT policies/fridges", policy),
        (V2, "PUT behaviours/stock", {"where": SHELVES, "on": ["call"], "code": "export const add = ({ call }) => ({ state: call.payload });"}),
        (V3, "PUT sinks/monitor", {"format": "heartbeat", "url": f"http://{receiver}/"}),
        (V3, "PUT rules/door", {"where": FRIDGES, "when": "properties.reported.open = true", "required": True, "alarm": wording}),
        (V3, "PUT policies/others", {**policy, "alarms": None, "except": ["warm"]}),
        (V3, "PUT templates/probe", {"id": "{site}-probe-*", "admit": 9, "create": True, "messages": {"twin": "{/id}", "reported": {"celsius": "/t"}}}),
        (V3, "PUT twins/store-probe-1", {"site": "store", "tags": {"limit": 7}}),
        (V3, "PUT group-credentials/kept", {"ids": "member-*", "key": encoded(GROUP_KEY)}),
        (V3, "POST imports", imported("member-1", GROUP_KEY)),
        (V4, "PUT templates/cold", {"id": "{site}-probe-*", "properties": {"celsius": watched}}),
        (V4, "PUT group-credentials/retired", {"ids": "former-*", "key": encoded(RETIRED_KEY)}),
        (V4, "POST imports", imported("former-1", RETIRED_KEY)),
    ]


# The writes after the box has reported. From c448f35e on, no checkpoint follows them.
LATE_STEPS: list[Step] = [
    (FIRST, "PATCH twins/label", {"desired": {"price": 2.49}}),
    (FIRST, "PATCH twins/shelf", {"tags": {"aisle": 7}}),
    (FIRST, "DELETE twins/deleted", None),
    (FIRST, "DELETE tokens/revoked", None),
    (CELLS, "POST changes", {"id": "sale", "where": LABELS, "desired": {"sale": True}, "settle": "PT1S"}),
    (AGENT, "POST twins/fridge/alarms/warm/acknowledge", None),
    (AGENT, "POST changes", {"id": "list", "list": True}),
    (AGENT, "PUT changes/list/list", b"site,tags.sku,unit\nstore,4711,kg\n"),
    (V2, "POST twins/fridge/alarms/warm/acknowledge", {"note": "stock moved"}),
    (V2, "PUT sites/depot/mute", {"for": "P1D", "reason": "power test"}),
    (V2, "POST twins/shelf/calls/add", {"payload": {"stock": 3}}),
    (V2, "POST /sign-in/link", {"address": "north@chain.example"}),
    (V2, "POST changes", {"id": "gated", "where": SHELVES, "desired": {"firmware": 7}, "waves": [{"sites": ["depot"]}, {"percent": 100}], "soak": "PT1H"}),
    (V3, "POST templates/probe/messages", {"id": "store-probe-1", "t": 14.5}),
    (V3, "PUT sites/depot", {"calendar": {"closed": f"{TOMORROW}..{NEXT_WEEK}"}}),
    (V4, "DELETE group-credentials/retired", None),
    (FIRST, "PUT sites/late", {}),
]

PERIOD = f"from={YESTERDAY}T00:00:00Z&to={NEXT_WEEK}T00:00:00Z"
# The paths whose responses are recorded, by the first release that has them.
READS = {
    FIRST: "twins twins/fridge twins/label twins/deleted twins/fridge/alarms sites sites/store sites/depot sites/depot/devices tokens nodes",
    CELLS: "twins/fridge/history twins/label/history changes changes/sale cells",
    AGENT: f"""rules filters series sinks behaviours behaviours/last alarms alarms?state=cleared twins/fridge/series/plain changes/list
        twins/fridge/behaviour twins/fridge/reminders content content/{HASH} sites/store/content sites/store/edit-policy sites/store/edits""",
    V2: f"""templates roles policies sign-in people sites/depot/mutes twins/shelf/behaviour gateways:accepted twins/fridge/series/kept?{PERIOD}
        sites/store/reports/kept?from={YESTERDAY}&to={TOMORROW} changes/gated""",
    V3: "group-credentials twins/store-probe-1",
}


def until(what: str, probe: Callable[[], Any]) -> None:
    deadline = time.monotonic() + 90
    while not probe():
        if time.monotonic() > deadline:
            sys.exit(f"timed out until {what}")
        time.sleep(0.2)


def exchange(connection: http.client.HTTPConnection, method: str, path: str, body: Any, token: str = "") -> tuple[int, Any]:
    """Returns the status and the body, which is parsed if it is JSON."""
    media_type = "application/json"
    if isinstance(body, bytes):
        media_type = "application/x-ndjson" if "imports" in path else "text/csv" if "changes" in path else "application/octet-stream"
    elif body is not None:
        body = json.dumps({name: value for name, value in body.items() if value is not None})
    connection.request(method, path, body, {"Content-Type": media_type, "Authorization": f"Bearer {token}", "Connection": "close"})
    response = connection.getresponse()
    data = response.read()
    try:
        return response.status, json.loads(data)
    except ValueError:
        return response.status, data


class Run:
    """The processes of one fixture, in the current directory."""

    def __init__(self, stack: ExitStack, names: list[str]) -> None:
        self.stack = stack
        self.nodes: dict[str, subprocess.Popen[bytes]] = {}
        self.http = self.quic = ""
        # A port that is bound but refuses connections, so that the sinks' queues stay full.
        receiver = stack.enter_context(socket.socket())
        receiver.bind(("127.0.0.1", 0))
        self.receiver = f"127.0.0.1:{receiver.getsockname()[1]}"
        self.flags = {name: ["--node-name", name] + (["--sink-hosts", self.receiver] if has(AGENT) else []) for name in names}
        for name in names if len(names) > 1 else []:
            with socket.socket(type=socket.SOCK_DGRAM) as peer:
                peer.bind(("127.0.0.1", 0))
                self.flags[name] += ["--peer", f"127.0.0.1:{peer.getsockname()[1]}"]
            self.flags[name] += ["--zone", f"eu/{name}"] if has(AGENT) else []
        if len(names) == 1:
            self.flags["n1"].append("--encrypt-state")
            Path("state.key").write_text(secrets.token_hex(32))

    def spawn(self, program: str, *arguments: str) -> subprocess.Popen[bytes]:
        log = self.stack.enter_context(open("programs.log", "ab"))
        process = self.stack.enter_context(subprocess.Popen([PROGRAMS / program, *arguments], stdout=subprocess.PIPE, stderr=log, env={}))
        self.stack.callback(process.kill)
        return process

    def start_node(self, name: str, *more: str, parent: str = ".") -> None:
        key = ["--state-key-file", "state.key"] if "--encrypt-state" in self.flags[name] else []
        addresses = ["--http", self.http if name == "n1" and self.http else "127.0.0.1:0", "--quic", "127.0.0.1:0", "--mqtt", "127.0.0.1:0"]
        node = self.nodes[name] = self.spawn("twind", "serve", "--data-dir", f"{parent}/{name}", *addresses, *self.flags[name], *key, *more)
        ready = json.loads(node.stdout.readline() if node.stdout else "")
        self.http = self.http or ready["http"].removeprefix("http://")
        self.quic = f"{ready['quic']},{self.quic}".strip(",") if name != "n1" else ready["quic"]

    def ask(self, request: str, body: Any = None) -> tuple[int, Any]:
        method, path = request.split()
        token = Path("n1/admin.token").read_text().strip()
        for _ in range(100):
            status, answer = exchange(http.client.HTTPConnection(self.http), method, posixpath.join("/api/v1", path), body, token)
            if status not in (429, 503):
                break
            time.sleep(0.3)
        return status, answer

    def must(self, request: str, body: Any = None) -> Any:
        status, answer = self.ask(request, body)
        if status >= 300 or request == "POST imports" and answer["status"] >= 300:
            sys.exit(f"{request}: {status} {answer}")
        return answer

    def write(self, steps: list[Step]) -> None:
        for release, request, body in steps:
            if has(release):
                self.must(request, body)

    def keep_busy(self, stop: threading.Event) -> None:
        """Writes to a list that is not recorded, because an idle node would write a checkpoint."""
        while not stop.wait(0.2):
            self.ask("POST sites/default/devices", {"add": [secrets.token_hex(2)]})

    def ask_agent(self, request: str, body: Any = None) -> tuple[int, Any]:
        connection = http.client.HTTPConnection("localhost")
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect("box/agent.sock")
        method, path = request.split()
        return exchange(connection, method, f"/v1/{path}", body)

    def start_box(self, temperatures: list[int], note: str) -> subprocess.Popen[bytes]:
        """Starts the box, and reports the temperatures. An agent also edits the label."""
        if not has(AGENT):
            with open("fridge.csv", "a") as recording:
                recording.write("" if recording.tell() else "timestamp,temperature\n")
                recording.writelines(f"{YESTERDAY}T00:00:00Z,{temperature}\n" for temperature in temperatures)
            return self.spawn("twin-sim", "replay", "--cluster", self.quic, *"--credentials box.json --site store --state box --rate max fridge.csv".split())
        agent = self.spawn("twin-agent", "--nodes", self.quic, "--credentials", "box.json", "--state-dir", "box", "--content-listen", "")
        assert agent.stdout and b"ready" in agent.stdout.readline()
        for temperature in temperatures:
            assert self.ask_agent("PATCH twins/fridge/reported", {"temperature": temperature})[0] < 300
            time.sleep(0.3)
        assert self.ask_agent("POST twins/fridge/events/door", {"note": note})[0] < 300
        assert self.ask_agent("PATCH twins/label/reported", {"battery": 90})[0] < 300
        until("the agent takes an edit", lambda: self.ask_agent("PATCH twins/label/desired", {"note": note})[0] < 300)
        until("the agent has the content", lambda: self.ask_agent(f"GET content/{HASH}")[0] == 200)
        return agent


def make_certificate(certificate: str, key: str) -> str:
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 -subj /CN=store.example".split()
    subprocess.run([*command, "-out", certificate, "-keyout", key], check=True, capture_output=True)
    return Path(certificate).read_text()


def fill(run: Run) -> dict[str, Any]:
    """Runs the release, kills it, and returns the contents of `fixture.json`."""
    is_cluster = len(run.flags) > 1
    run.start_node("n1")
    for name in list(run.flags)[1:]:
        Path("join.token").write_text(run.must("POST nodes:invite", {})["token"])
        run.start_node(name, "--join", run.flags["n1"][run.flags["n1"].index("--peer") + 1], "--join-token-file", "join.token")
    until("all nodes vote", lambda: not is_cluster or run.must("GET nodes")["lossesSurvived"] == 1)

    run.write(early_steps(run.receiver, make_certificate("thing.pem", "thing.key")))
    tokens = {name: run.must("POST tokens", {"name": name, "scope": "read"})["token"] for name in ("reader", "revoked")}
    logins = [("lamp", run.must("POST sites/store/mqtt-devices", {"id": "lamp"})["key"], True)]
    logins += [("imported", derived(b"own", "imported"), True)] if has(CELLS) else []
    logins += [("member-1", derived(GROUP_KEY, "member-1"), True)] if has(V3) else []
    logins += [("former-1", derived(RETIRED_KEY, "former-1"), False)] if has(V4) else []
    credentials = run.must("POST sites/store/gateways", {"name": "box", "certificate": make_certificate("box.pem", "box.key") if is_cluster else None})
    Path("box.json").write_text(json.dumps(credentials | ({"certificateFile": "box.pem", "keyFile": "box.key"} if is_cluster else {})))
    if is_cluster and has(CELLS):
        run.must("POST cells", {"name": "second", "near": "n2"})
        place = partial(run.must, "PUT sites/store", {"place": {"cell": "second"}})
        until("the site has moved", lambda: place()["place"]["cell"] == "second" and not place()["place"].get("moving"))
    for name, node in list(run.nodes.items()):
        node.terminate()
        assert node.wait() == 0
        run.start_node(name)

    stop = threading.Event()
    busy = threading.Thread(target=run.keep_busy, args=[stop], daemon=True)
    busy.start()
    box = run.start_box(SENT, "sent")
    until("the reports arrive", lambda: run.must("GET twins/fridge/reported").get("temperature") == SENT[-1])
    time.sleep(3)
    box.kill()
    run.write(LATE_STEPS)
    # Background work, such as the changes and the sites' clocks, must settle before the responses are recorded.
    time.sleep(15)
    responses = {path: run.ask(f"GET {path}") for release, paths in READS.items() if has(release) for path in paths.split()}
    failed = {path: body for path, (status, body) in responses.items() if status != 200}
    assert list(failed) == ["twins/deleted"], failed
    stop.set()
    busy.join()
    # The first releases write a checkpoint every second even when busy, which leaves only this write in their logs.
    run.must("PUT twins/last", {"site": "store", "tags": {"in": "log"}, "desired": {"text": "last"}})
    responses["twins/last"] = run.ask("GET twins/last")
    for node in run.nodes.values():
        node.kill()

    box = run.start_box(UNSENT, "unsent")
    time.sleep(5)
    local = {path: run.ask_agent(f"GET {path}")[1] for path in ("twins/fridge", "twins/label", f"content/{HASH}")} if has(AGENT) else {}
    box.kill()

    # A backup writes a checkpoint too, so it is taken from a copy of the killed nodes.
    for name in run.flags:
        shutil.copytree(name, f"copy/{name}")
        run.start_node(name, parent="copy")
    run.must("GET twins")
    subprocess.run([PROGRAMS / "twinctl", "backup", "backup/", "--url", f"http://{run.http}", "--token-file", "n1/admin.token"], check=True, env={})

    version = responses["twins/fridge"][1]["properties"]["reported"]["$version"]
    delivered: dict[str, Any] = {"twins/fridge/reported": {"temperature": UNSENT[-1], "$version": version + len(UNSENT)}}
    if has(AGENT):
        delivered["twins/label/desired"] = {"note": "unsent", "$version": responses["twins/label"][1]["properties"]["desired"]["$version"] + 1}
        delivered["twins/fridge/behaviour"] = {"state": {"temperature": UNSENT[-1]}}
        delivered["alarms"] = {"items": [{"name": "hot"}]}
    return {
        "madeAt": int(time.time()),
        "nodes": run.flags,
        "backup": str(next(Path("backup").glob("*.twinbackup"))),
        "responses": responses,
        "tokens": [(tokens["reader"], True), (tokens["revoked"], False)],
        "logins": logins,
        "agent": local,
        "delivered": delivered,
    }


os.umask(0o077)
for kind, node_names in {"node": ["n1"], "cluster": ["n1", "n2", "n3"]}.items():
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        os.mkdir("backup")
        with ExitStack() as processes:
            try:
                fixture = fill(Run(processes, node_names))
            except BaseException:
                print(Path("programs.log").read_text()[-2000:], file=sys.stderr)
                raise
        shutil.rmtree("copy")
        Path("fixture.json").write_text(json.dumps(fixture, indent=1))
        with zipfile.ZipFile(HERE / f"{COMMIT}-{kind}.zip", "w", zipfile.ZIP_DEFLATED, compresslevel=9) as archive:
            for file in sorted(Path().rglob("*")):
                if not file.is_socket() and file.name not in ("programs.log", "join.token", "thing.pem", "thing.key"):
                    archive.write(file)
