"""Runs `gossip` as another Unix user. This needs root."""

import os
from functools import partial

from tests.support import forked
from tests.support.agents import OURS
from tests.support.waiting import TIMEOUT

WWW_DATA = 33


def become(uid, gid, groups):
    os.setgroups(groups)
    os.setgid(gid)
    os.setuid(uid)


def gossip_as(uid, agent, command, *words, groups=()):
    line = [*OURS, command, f"--rpc-addr={agent.rpc}", *words]
    return forked.ask(line, TIMEOUT, prepare=partial(become, uid, uid, groups))
