"""Builds a reconciler, its node and that node's members."""

import random

import pytest

from gossip.serf.config import SerfConfig
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.node import LocalMember, SerfNode
from gossip.serf.tags import encode_tags
from gossip.swim.config import SwimConfig
from gossip.wire.messages import Alive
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


def member(name="web-1", addr=bytes((10, 0, 0, 9)), **tags):
    alive = Alive(1, name, addr, 7946, encode_tags(tags or BACKEND), (1, 5, 2, 2, 5, 4))
    return SerfMember(alive, MemberStatus.ALIVE, 1, 0.0)
