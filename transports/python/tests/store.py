"""A site of its own, with a box on which drivers run."""

import json
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import twinmesh
from harness import Cluster, Program, free_address, until


class Store:
    def __init__(self, cluster: Cluster, site: str, folder: Path, cleanup: ExitStack) -> None:
        self.site = site
        self.folder = folder
        self.cleanup = cleanup
        self.client = cleanup.enter_context(cluster.client())
        self.box = f"box@{site}"
        self.socket = folder / "box/agent.sock"
        self.content_address = free_address()
        self.client.put_site(site, {"enrolment": "open"})
        cluster.twinctl("gateway", "add", "--site", site, "--name", "box", "--out", str(folder / "box.json"))
        flags = ["--credentials", folder / "box.json", "--state-dir", folder / "box", "--content-listen", self.content_address]
        self.agent = self.start("agent", "twin-agent", "--nodes", ",".join(cluster.quic.values()), *flags)
        self.agent.wait_ready()
        until(lambda: self.reported(self.box).get("agent") or self.twin(self.box).get("connectionState") == "Connected")

    def start(self, name: str, *command: object, **env: str) -> Program:
        program = Program(self.folder / f"{name}.log", *command, env=env | {"TWIN_AGENT_SOCKET": str(self.socket)})
        self.cleanup.callback(program.kill)
        return program

    def start_driver(self, addresses: str, *arguments: object, **env: str) -> Program:
        return self.start("driver", sys.executable, *arguments, "--addresses", addresses, "--state-dir", self.folder / "driver", **env)

    def id(self, name: str) -> str:
        return name if "@" in name else f"{self.site}-{name}"

    def twin(self, name: str) -> dict[str, Any]:
        try:
            return dict(self.client.get_twin(self.id(name)))
        except twinmesh.NotFound:
            return {}

    def reported(self, name: str) -> dict[str, Any]:
        reported = self.twin(name).get("properties", {}).get("reported", {})
        return {key: value for key, value in reported.items() if not key.startswith("$")}

    def availability(self, name: str) -> dict[str, Any]:
        return self.twin(name).get("availability") or {}

    def desire(self, name: str, **desired: Any) -> None:
        until(lambda: self.twin(name))
        self.client.patch_twin(self.id(name), desired=desired)

    def convergence(self, name: str, path: str) -> dict[str, Any]:
        return dict(self.twin(name)["convergence"][path])

    def until_applied(self, name: str, path: str) -> None:
        until(lambda: self.convergence(name, path)["state"] == "applied")

    def until_rejected(self, name: str, path: str) -> str:
        return str(until(lambda: self.convergence(name, path).get("reason")))

    def box_failures(self) -> str:
        return json.dumps(self.reported(self.box).get("selfTest", {}).get("boxFailures"))

    def lapse(self, name: str) -> str:
        """Returns the cause for which the twin's rule would not alarm, or "watched"."""
        pairs = self.client.request("GET", "/sites/{}/coverage", self.site).json()["items"]
        return next((pair.get("cause") or "watched" for pair in pairs if pair["deviceId"] == self.id(name)), "no pair")

    def watch_temperatures(self) -> None:
        rule = {"where": f"site = '{self.site}'", "when": "properties.reported.temperature > 50", "alarm": {"severity": "warning"}}
        self.client.request("PUT", "/rules/{}", self.site, json=rule)
