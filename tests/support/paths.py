"""Locations in the checkout."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
APPLICATIONS = ROOT / "tests/applications"
"""The sample applications, which the tests run as programs of their own."""
