"""Drivers for further protocols, as programs beside twin-agent. Subclass `Driver`, supply `read` and `write`, and call `run`.

The package takes the map from the box's twin, and owns polling, leases, unknown values, deadbands and the decision when to write.
"""

from ._driver import Driver, Rejected
from ._map import Device, Point, Unknown, Value
from ._runtime import run

__all__ = ["Device", "Driver", "Point", "Rejected", "Unknown", "Value", "run"]
