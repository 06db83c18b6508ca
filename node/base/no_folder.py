"""What stands for the member's folder on a remote user's machine."""

from pathlib import Path
from typing import Final

NO_FOLDER: Final = Path("/nonexistent/lepton")
"""Code that can work without a member, such as drafting, finds no settings, data sets or programs here."""
