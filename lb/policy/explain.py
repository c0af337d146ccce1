"""The text and the remedy of each `Cause`. Every display takes them from here. This module does no I/O."""

from collections.abc import Iterable
from typing import NamedTuple

from gossip.text.shell import command_line, operands
from lb.policy.rotation import Cause, Exclusion
from lb.policy.traffic import ejection_text

ALSO = "; also, "


class Explanation(NamedTuple):
    """What operators read about a cause. The server is "it".

    A remedy may contain ``{undrain}`` for the command that ends the host's hold, and ``{lb_undrain}`` for the
    command that ends an operator's drain.
    """

    phrase: str  # follows "drained"
    statement: str  # stands alone
    remedy: str = ""  # "" if the cause ends by itself


EXPLANATIONS = {
    Cause.UNRESPONSIVE: Explanation(
        "because it does not respond to requests", "it does not respond to requests", "check its host"
    ),
    Cause.STALLED: Explanation(
        "because it has just stopped responding",
        "it has just stopped responding, and keeps its sticky clients",
    ),
    Cause.EJECTED: Explanation(ejection_text.PHRASE, ejection_text.STATEMENT, ejection_text.REMEDY),
    Cause.GONE: Explanation(
        "because its member has left",
        "its member has left or no longer offers the service",
        "start the agent and the service",
    ),
    Cause.AGENT_FAILED: Explanation(
        "because its agent has failed", "its agent has failed", "start the agent, or replace the host"
    ),
    Cause.UNVERIFIED: Explanation(
        "until its agent responds again",
        "it has stopped together with its agent, so another application may get its address",
        "start the agent",
    ),
    Cause.LEAVING: Explanation("because its member is leaving", "its member is leaving"),
    Cause.FAILED_DEPLOY: Explanation(
        "by a failed deploy",
        "a deploy has failed on its host",
        "roll back or deploy a fix; if this release works after all, run '{undrain}' there",
    ),
    Cause.DEPLOY: Explanation(
        "by a deploy", "a deploy is running on its host, and puts it back when it has finished"
    ),
    Cause.HOST_DRAIN: Explanation(
        "by gossip drain", "'gossip drain' has drained it", "run '{undrain}' on its host"
    ),
    Cause.OUTDATED: Explanation("by an update", "an update is testing a new container with its clients"),
    Cause.OPERATOR_DRAIN: Explanation(
        "by an operator", "an operator has drained it", "run '{lb_undrain}' on a load balancer"
    ),
}


def statements(exclusions: Iterable[Exclusion], member: str) -> str:
    """Return a text such as "it does not respond to requests; check its host; also, an operator has ..."."""
    texts = []
    for exclusion in exclusions:
        statement, remedy = EXPLANATIONS[exclusion.cause].statement, _remedy(exclusion, member)
        texts.append(f"{statement}; {remedy}" if remedy else statement)
    return ALSO.join(dict.fromkeys(texts))


def phrases(exclusions: Iterable[Exclusion], member: str) -> str:
    """Return a text that follows "drained", such as "by a deploy and by an operator (run ...)"."""
    texts = []
    for exclusion in exclusions:
        phrase, remedy = EXPLANATIONS[exclusion.cause].phrase, _remedy(exclusion, member)
        texts.append(f"{phrase} ({remedy})" if remedy else phrase)
    return " and ".join(dict.fromkeys(texts))


def _remedy(exclusion: Exclusion, member: str) -> str:
    """Return the remedy. Names are quoted: they come from the network, and are pasted into a shell."""
    undrain = "gossip undrain" if exclusion.hold is None else exclusion.hold.end_command
    template = EXPLANATIONS[exclusion.cause].remedy
    return template.format(
        undrain=undrain, lb_undrain=command_line("gossip-lb", "undrain", *operands(member))
    )
