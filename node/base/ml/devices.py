"""What `lepton doctor` learns about the devices that a member trains on."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class DeviceTest:
    """The result of training a small model on one device, or with two ranks."""

    name: str
    difference: float | None = None
    """The distance from the CPU's update, relative to that update's norm."""
    error: str | None = None


@dataclass(frozen=True, slots=True)
class DeviceReport:
    """The field names are JSON keys."""

    device: str | None = None
    """Describes the device that jobs get. None if there is an `error`."""
    error: str | None = None
    unused_because: str | None = None
    """Why jobs train on the CPU although the machine has a GPU."""
    tests: tuple[DeviceTest, ...] = ()
    """One for each GPU, followed by one with two ranks."""
