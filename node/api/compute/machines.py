"""Checks that a machine which a task may use can run its items."""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from node.api.errors import InvalidArgument
from node.api.session import Session
from node.app.text.units import counted
from node.base.messages import Message
from node.edge.rpc import topics
from node.ledger.contracts.resources import Amount


async def require_machine(session: Session, needs: Amount, lenders: Sequence[str] | None) -> None:
    """Raise `InvalidArgument`, listing each provider's capacity, if no machine can run one item."""
    org = session.settings.org
    status = await session.client.status()
    members = {org, *(peer["org"] for peer in status["peers"])}
    if unknown := [name for name in lenders or () if name not in members]:
        raise InvalidArgument(f"`lenders` has {unknown[0]!r}, but the members are {', '.join(sorted(members))}")
    own = status["machines"] if status["cluster"] is None else status["cluster"]["item_max"]
    lending = await session.client.query(topics.RESOURCES)
    capacities: dict[str, Mapping[str, Any]] = {org: own}
    capacities |= {offer["org"]: offer["total"] for offer in lending["offers"] if offer["org"] != org}
    wanted = {"cpu": needs.cpu, "memory_mb": needs.memory_mb, "gpu": needs.gpu}
    able = {provider for provider, has in capacities.items() if all(has[name] >= wanted[name] for name in wanted)}
    if not able:
        sizes = {provider: f"has {_machine(capacity)}" for provider, capacity in capacities.items()}
        if status["cluster"] is not None:
            sizes[org] += " on its smallest Dask worker"
        if status["compute_error"] is not None:
            sizes[org] = f"cannot run items: {status['compute_error']}"
        available = "; ".join(f"{provider} {size}" for provider, size in sizes.items())
        raise InvalidArgument(f"no member can run this task: an item needs {_machine(wanted)}, and {available}")
    if lenders is not None:
        if able.isdisjoint([org, *lenders]):
            raise InvalidArgument(
                f"an item needs {_machine(wanted)}, which only {', '.join(sorted(able))} can provide. To send the "
                f"task and its files there, put this into the task file: lenders = {json.dumps(sorted(able))}"
            )
        able &= {org, *lenders}
    if able <= {peer["org"] for peer in status["peers"] if not peer["connected"]}:
        session.say(f"The task will wait: no member that can run it is connected ({', '.join(sorted(able))}).")


async def require_sandbox_for_others(session: Session) -> None:
    """Raise `InvalidArgument` unless the daemon has a sandbox. Only a command on the server can do without one."""
    if await session.client.sandbox_failure() is not None:
        raise InvalidArgument(
            Message.of(
                "nothing was changed, because this machine has no sandbox for other members' programs. The operator "
                "can find the cause on the server with: {lepton doctor}"
            )
        )


def _machine(amount: Mapping[str, Any]) -> str:
    gpus = f" and {counted(amount['gpu'], 'GPU')}" if amount["gpu"] else ""
    return f"{counted(amount['cpu'], 'core')}, {amount['memory_mb']} MB of memory{gpus}"
