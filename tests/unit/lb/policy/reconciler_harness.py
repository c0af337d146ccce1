"""Helpers that test_reconciler.py shares with other test modules."""

import random

import pytest

from gossip.serf.config import SerfConfig
from gossip.serf.node import LocalMember, SerfNode
from gossip.swim.config import SwimConfig
from lb.policy.plan import PlanConfig, Registration
from lb.policy.reconciler import Reconciler
from lb.policy.server_set import ServerSet, SettleConfig

BACKEND = {"role": "backend", "port": "80"}
CLAIM = Registration("web", "web-1", "10.0.0.9", 80, 100)


def node(**tags):
    """Return a node that knows no other member."""
    me = LocalMember("lb-1", bytes((10, 0, 0, 1)), 7946, tags)
    return SerfNode(SerfConfig(swim=SwimConfig.lan()), me, rng=random.Random(1), now=0.0)


def reconciler(complain=pytest.fail):
    return Reconciler(ServerSet(SettleConfig()), PlanConfig(), complain)
