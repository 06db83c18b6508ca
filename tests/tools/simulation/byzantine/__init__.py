"""Byzantine members: they have valid keys and run the product's own replica, but change what it sends.

Each tactic has a module or shares one with similar tactics; `adversary` combines them.
"""

from tests.tools.simulation.byzantine.adversary import TACTICS, Adversary, draw_adversary
from tests.tools.simulation.byzantine.kit import Kit

__all__ = ["TACTICS", "Adversary", "Kit", "draw_adversary"]
