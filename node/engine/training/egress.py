"""The egress policy: an organisation's limits on its outgoing updates, regardless of the job.

The daemon applies it between local training and the commitment, so a training program cannot bypass it. Clipped and
rejected updates are logged.
"""

from collections.abc import Callable
from dataclasses import dataclass

from node.base.ports import LearnerError
from node.core.averaging import flat, limit_norm


@dataclass(frozen=True, slots=True)
class EgressPolicy:
    """An organisation's limits. None means unlimited."""

    norm_max: float | None = None
    """Updates are clipped to this L2 norm, in parameter units."""
    values_max: int | None = None
    """The largest allowed model size, in values. A large model can leak entire rows."""

    def check_size(self, length: int) -> None:
        """Raise `LearnerError` if the model exceeds `values_max`."""
        if self.values_max is not None and length > self.values_max:
            raise LearnerError(
                f"the model has {length} values, but this member's egress policy allows {self.values_max}: "
                "refuse such jobs, or raise egress.values_max in node.toml"
            )

    def apply(self, base: bytes, new: bytes, log: Callable[[str], None]) -> bytes:
        """Return `new` with its distance from `base` clipped. All three are flat little-endian float32."""
        if self.norm_max is None:
            return new
        limited, norm = limit_norm(flat(base), flat(new), self.norm_max)
        if norm <= self.norm_max:
            return new
        log(f"egress policy: clipped the update's norm from {norm:.4g} to {self.norm_max:g}")
        return limited.astype("<f4", copy=False).tobytes()


NO_LIMITS = EgressPolicy()
