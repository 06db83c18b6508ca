"""Compares what `lepton permit list` says with what the exits do."""

from contextlib import asynccontextmanager


class Disagreement(AssertionError):
    """The list shows a permit as usable although its exit refuses, or the reverse."""


async def usable_permits(world):
    """The ids of the permits that the list shows as in force, and not as blocked."""
    async with world.client() as client:
        lines = await client.permits.list()
    return {line["id"] for line in lines if line["state"] == "active" and not line["blocked"]}


def compare(world, name, usable, *, has_sent):
    kind, is_listed = name.kind.name.lower(), name.id in usable
    if is_listed != has_sent:
        world.log("  DISAGREEMENT on", kind, name.subject)
        raise Disagreement(f"{kind} {name.subject}: listed as usable: {is_listed}; something was sent: {has_sent}")
    world.reached[f"{'usable' if is_listed else 'unusable'} {kind}"] += 1


@asynccontextmanager
async def compared(world, name):
    """For a block that tries to use a study or linkage."""
    usable, before = await usable_permits(world), world.oracle.inputs[name.id]
    yield
    compare(world, name, usable, has_sent=world.oracle.inputs[name.id] > before)
