"""Generates the manual's reference pages from the code, and builds the manual as a site. Run by `scripts/docs`."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
