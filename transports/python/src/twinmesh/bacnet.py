"""The BACnet/IP driver, which is the program twinmesh-bacnet. It needs the extra `bacnet`, and sends only unicast requests."""

import asyncio
import ipaddress
import math
import os
import re
import socket
import struct
import sys
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Literal

from .driver import Device, Driver, Point, Rejected, Unknown, Value, run

try:
    from bacpypes3.apdu import AbortPDU, AbortReason, ErrorPDU, ErrorRejectAbortNack
    from bacpypes3.basetypes import EngineeringUnits, ErrorType
    from bacpypes3.ipv4.app import NormalApplication
    from bacpypes3.local.device import DeviceObject
    from bacpypes3.pdu import IPv4Address
    from bacpypes3.primitivedata import Null
except ImportError as error:
    raise ImportError("the BACnet driver needs bacpypes3: install twinmesh[bacnet]") from error

SOURCE = re.compile(r"(analog|binary|multi-state)-(input|output|value),(0|[1-9][0-9]{0,6})")
# 4194303 is the wildcard.
INSTANCE_MAX = 4194302
# Higher priorities protect lives and equipment.
PRIORITIES = [str(priority) for priority in range(8, 17)]
# The bits of status-flags, after in-alarm.
FLAGS = {1: "fault", 2: "overridden", 3: "out-of-service"}
# A response for this many points fits into the 480 bytes that small controllers send.
POINTS_PER_REQUEST = 12
# A request is sent twice, this far apart.
APDU_TIMEOUT_MS = 2000
# bacpypes3 never completes a request whose response it cannot decode.
REQUEST_SECONDS_MAX = 10
# Errors after which a write is retried without counting as a refusal.
TRANSIENT = {"busy", "device-busy", "timeout", "configuration-in-progress"}
# How often a controller must ignore ReadPropertyMultiple and then answer a single read. Once may be the end of an outage.
IGNORED_MAX = 2


@dataclass
class Controller:
    """The state of an address."""

    # Small controllers handle one request at a time.
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    # The latest ReadPropertyMultiple got no response, and neither has any request since.
    is_in_doubt: bool = False
    ignored: int = 0
    lacks_multiple: bool = False
    # Objects that answer with Null or another type. They get single reads, since bacpypes3 logs a warning for each one in a multiple read.
    odd_sources: set[str] = field(default_factory=set)

    def note(self, is_multiple: bool, has_responded: bool) -> None:
        """Tells an ignored ReadPropertyMultiple from an outage, by the request that follows it."""
        if is_multiple and not has_responded:
            self.is_in_doubt = True
        elif is_multiple or not has_responded:
            self.ignored = 0
        elif self.is_in_doubt:
            self.ignored += 1
            self.lacks_multiple |= self.ignored >= IGNORED_MAX
        self.is_in_doubt &= not has_responded


def parse_address(text: str, default_port: int = 47808) -> tuple[str, int]:
    match = re.fullmatch(r"([0-9.]+)(?::([0-9]{1,5}))?", text)
    if not match or int(match[2] or 0) > 65535:
        raise ValueError(f"{text!r} is not an IPv4 address with an optional port")
    return str(ipaddress.IPv4Address(match[1])), int(match[2] or default_port)


def shortest(real: float) -> float:
    """Returns the shortest decimal with the same 32 bits, so that 4.1 is not reported as 4.099999904632568."""
    if not 0 < abs(real) < 1e38:
        return float(real)
    candidates = (float(f"{real:.{digits}g}") for digits in range(1, 10))
    return next((short for short in candidates if struct.pack(">f", short) == struct.pack(">f", real)), float(real))


def failure(result: Any) -> str | None:
    """Returns BACnet's name for the error, if a result is one."""
    if isinstance(result, ErrorType):
        return str(result.errorCode)
    if isinstance(result, ErrorRejectAbortNack):
        return str(result.reason)
    if isinstance(result, Unknown):
        return result.reason
    return "no value" if result is None or isinstance(result, Null) else None


def properties(point: Point) -> list[str]:
    return ["present-value", "status-flags", *(["units"] if "units" in point.options else [])]


def units_problem(point: Point, units: Any) -> str | None:
    if "units" not in point.options or (not failure(units) and units == EngineeringUnits(point.options["units"])):
        return None
    return f"units: {failure(units)}" if failure(units) else f"the device's units are {units}, not {point.options['units']}"


def decode(point: Point, results: dict[tuple[str, str], Any]) -> Value | Unknown:
    for name in properties(point):
        if problem := failure(results.get((point.source, name))):
            return Unknown(f"{name}: {problem}")
    if problem := units_problem(point, results.get((point.source, "units"))):
        return Unknown(problem)
    bits = results[point.source, "status-flags"]
    # A setpoint is in effect even if it is overridden, and some devices take writes only while it is out of service.
    is_setpoint = point.is_writable and "-value," in point.source
    if flags := [name for bit, name in FLAGS.items() if (bit >= len(bits) or bits[bit]) and (name == "fault" or not is_setpoint)]:
        return Unknown(f"status-flags: {', '.join(flags)}")
    value = results[point.source, "present-value"]
    if point.source.startswith("binary"):
        return bool(int(value)) if int(value) in (0, 1) else Unknown(f"present-value {int(value)} is neither active nor inactive")
    return shortest(value) if point.source.startswith("analog") else int(value)


class Bacnet(Driver):
    """Connects BACnet/IP devices to twin-agent. TWIN_BACNET_LISTEN is the local address, by default 0.0.0.0 with any free port."""

    name = "bacnet"
    options = ("units", "priority")
    address_is_bus = False

    def __init__(self, listen: str = "0.0.0.0") -> None:
        self.listen = parse_address(listen, 0)
        # bacpypes3 would retry an unusable address forever, and share a port that is in use.
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            probe.bind(self.listen)
        self.controllers: dict[str, Controller] = defaultdict(Controller)

    @cached_property
    def application(self) -> Any:
        own = DeviceObject(
            objectIdentifier=("device", INSTANCE_MAX),
            objectName="twinmesh",
            maxApduLengthAccepted=1476,
            segmentationSupported="no-segmentation",
            apduTimeout=APDU_TIMEOUT_MS,
            numberOfApduRetries=1,
        )
        application = NormalApplication(own, IPv4Address("{}:{}".format(*self.listen)))

        async def ignore(_: object) -> None:
            """The driver is only a client, so its instance number cannot clash with a device's."""

        application.indication = ignore
        return application

    def check(self, device: Device) -> None:
        host, port = parse_address(device.address)
        if port == 0 or not 0 < int(host.partition(".")[0]) < 224:
            raise ValueError(f"{device.address} is not the address of one device")
        for point in device.points:
            match = SOURCE.fullmatch(point.source)
            if not match or int(match[3]) > INSTANCE_MAX:
                problem = "expected an analog, binary or multi-state object, such as analog-input,1"
            elif "units" in point.options and (match[1] != "analog" or point.options["units"] not in EngineeringUnits._enum_map):
                problem = "units must name the units of an analog object, such as degrees-celsius"
            elif "priority" in point.options and not (point.is_writable and point.options["priority"] in PRIORITIES):
                problem = "priority needs write, and must be 8 to 16"
            elif point.is_writable and match[2] == "input":
                problem = "an input cannot be written"
            elif point.is_writable and (point.values or (point.limits is None) != (match[1] == "binary")):
                problem = "write needs min and max, except for a binary object"
            elif point.is_writable and match[1] == "analog" and "units" not in point.options:
                problem = "write needs units for an analog object"
            else:
                continue
            raise ValueError(f"{point.name}: {problem}")

    async def request(self, device: Device, send: Callable[..., Awaitable[Any]], *arguments: Any, **options: Any) -> Any:
        """Returns the result, or the device's error, reject or abort. Raises `TimeoutError` if it does not respond."""
        controller = self.controllers[device.address]

        async def attempt() -> Any:
            try:
                return await send(IPv4Address("{}:{}".format(*parse_address(device.address))), *arguments, **options)
            except ErrorRejectAbortNack as refusal:
                if isinstance(refusal, AbortPDU) and refusal.reason in (AbortReason.noResponse, AbortReason.tsmTimeout):
                    raise TimeoutError from None
                # It is no `Exception`, so it would pass all handlers.
                return refusal
            except Exception as error:
                if send == self.application.write_property:
                    raise
                # bacpypes3 has failed to decode a value, for which it has no single type of exception. Its message may begin with the object.
                return Unknown(f"unexpected type ({str(error).rpartition(': ')[2]})")

        def finish(task: asyncio.Future[Any]) -> None:
            controller.note(send == self.application.read_property_multiple, not task.cancelled() and task.exception() is None)
            controller.lock.release()

        await controller.lock.acquire()
        # bacpypes3 resends a cancelled request. That must end before the next one, or a late write could undo a relinquish.
        task = asyncio.ensure_future(asyncio.wait_for(attempt(), REQUEST_SECONDS_MAX))
        task.add_done_callback(finish)
        return await asyncio.shield(task)

    async def read_property(self, device: Device, point: Point, name: str) -> Any:
        return await self.request(device, self.application.read_property, point.source, name)

    async def read(self, device: Device) -> dict[str, Value | Unknown]:
        controller = self.controllers[device.address]
        results: dict[tuple[str, str], Any] = {}
        regular = [point for point in device.points if point.source not in controller.odd_sources]
        for first in range(0, len(regular), POINTS_PER_REQUEST):
            if controller.lacks_multiple or controller.is_in_doubt:
                break
            asked = [part for point in regular[first : first + POINTS_PER_REQUEST] for part in (point.source, properties(point))]
            with suppress(TimeoutError, asyncio.TimeoutError):
                found = await self.request(device, self.application.read_property_multiple, asked)
                if isinstance(found, list):
                    results |= {(str(source), str(name)): value for source, name, _, value in found if not isinstance(value, Exception)}
                controller.lacks_multiple |= failure(found) in ("segmentation-not-supported", "buffer-overflow", "apdu-too-long", "unrecognized-service")

        for point in device.points:
            if any((point.source, name) not in results for name in properties(point)):
                results |= {(point.source, name): await self.read_property(device, point, name) for name in properties(point)}
                controller.odd_sources.discard(point.source)
                if any(isinstance(results[point.source, name], Null | Unknown) for name in properties(point)):
                    controller.odd_sources.add(point.source)
        return {point.name: decode(point, results) for point in device.points}

    async def command(self, device: Device, point: Point, value: Any) -> None:
        result = await self.request(device, self.application.write_property, point.source, "present-value", value, priority=priority_of(point))
        if result is not None:
            problem = failure(result)
            raise ConnectionError(problem) if isinstance(result, AbortPDU) or problem in TRANSIENT else Rejected(problem)

    async def priority_array(self, device: Device, point: Point) -> list[Any]:
        """Returns the 16 commands, or none if the object is not commandable."""
        commands = await self.read_property(device, point, "priority-array")
        if isinstance(commands, ErrorPDU) and failure(commands) in ("unknown-property", "unknown-object"):
            return []
        if problem := failure(commands):
            raise ConnectionError(f"priority-array: {problem}")
        return list(commands)

    async def write(self, device: Device, point: Point, value: Value) -> None:
        if "units" in point.options and (problem := units_problem(point, await self.read_property(device, point, "units"))):
            raise Rejected(problem)
        number = float(value)
        if point.source.startswith("analog"):
            if shortest(struct.unpack(">f", struct.pack(">f", number))[0]) != number:
                raise Rejected(f"{value} has more digits than a 32-bit real")
            await self.command(device, point, number)
        elif number == math.floor(number) and number >= 0:
            await self.command(device, point, int(number))
        else:
            raise Rejected(f"{value} is not the number of a state")
        for priority, command in enumerate((await self.priority_array(device, point))[: priority_of(point) - 1], 1):
            if command.null is None:
                # The masked value would otherwise take effect later, unexpectedly.
                await self.command(device, point, Null(()))
                raise Rejected(f"a command at priority {priority} masks it")

    async def release(self, device: Device, point: Point) -> None:
        # An object that is not commandable might take a null for zero.
        if await self.priority_array(device, point):
            await self.command(device, point, Null(()))

    async def command_state(self, device: Device, point: Point) -> Literal["overridden", "lost"] | None:
        try:
            commands = (await self.priority_array(device, point))[: priority_of(point)]
        except (ConnectionError, TimeoutError, asyncio.TimeoutError):
            return None
        if any(command.null is None for command in commands[:-1]):
            return "overridden"
        return "lost" if commands and commands[-1].null is not None else None


def priority_of(point: Point) -> int:
    return int(point.options.get("priority", 16))


def main() -> None:
    try:
        driver = Bacnet(os.environ.get("TWIN_BACNET_LISTEN") or "0.0.0.0")
    except (OSError, ValueError) as error:
        sys.exit(f"error: TWIN_BACNET_LISTEN: {error}")
    run(driver)


if __name__ == "__main__":
    main()
