"""The suffixes that deploy/compose/update gives to container names. `gossip.agent.unchecked` explains why."""

UNCHECKED_SUFFIX = ".unchecked"
PENDING_SUFFIX = ".pending"
NEW_SUFFIXES = (UNCHECKED_SUFFIX, PENDING_SUFFIX)
ALL_SUFFIXES = (*NEW_SUFFIXES, ".superseded")
