"""Helpers that test_supervision.py shares with other test modules."""

from tests.e2e.containers.engine import Container


def is_ready(container: Container, service: str) -> bool:
    return container.execute("s6-svstat", "-o", "up,ready", f"/run/service/{service}") == "true true"
