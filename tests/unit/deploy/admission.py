"""Runs ``gossip admit`` on a virtual host."""

from gossip.deploy.ready import ready
from gossip.drain.hold_query import Replacement

FIRST, SECOND, LAST = Replacement(), Replacement(accepted=("a",)), Replacement(accepted=("a",), is_last=True)


def admit(host, *services, replacement=FIRST, **options):
    return host.run(ready, *services, check=("/",), up_timeout=20, replacement=replacement, **options)
