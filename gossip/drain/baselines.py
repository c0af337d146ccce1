"""Baselines: what the previous release has made of ``--check``. `gossip.deploy.page_rules` fills them.

A deploy stores the baseline of each service in a tag, because the previous release may be gone when a retry
or a rollback needs it::

    baseline.shop = +9f04c1 3b7a20

Each word is a digest, because a path can be long or secret. A word with ``+`` stands for a check whose
redirects have worked, and lasts only as long as a deploy holds the service. The other words stand for faults.
A service without faults therefore has no tag between its deploys.
"""

from collections.abc import Mapping
from zlib import crc32

from msgspec import Struct

from gossip.drain.holds import Kind, Target, holds_in

BASELINE = "baseline."
"""The prefix of the tag. `Target.service` follows."""
WORKING_MARK = "+"
MAX_WORDS = 16
"""Digests in one tag. All tags of a member share 512 bytes."""


class Baseline(Struct, frozen=True):
    """The results of one release, as `digest` values. An empty baseline stands for an unknown release."""

    working: frozenset[str] = frozenset()  # the checks whose redirects have led to a page or another host
    faults: frozenset[str] = frozenset()

    def __or__(self, other: "Baseline") -> "Baseline":
        return Baseline(self.working | other.working, self.faults | other.faults)


NO_BASELINE = Baseline()


def digest(*texts: str) -> str:
    """Return six hex digits that stand for `texts`."""
    return f"{crc32(' '.join(texts).encode(errors='replace')):08x}"[:6]


def baseline_tags(tags: Mapping[str, str]) -> dict[str, str]:
    """Return the tags that store a baseline."""
    return {tag: value for tag, value in tags.items() if tag.startswith(BASELINE)}


def baseline_in(tags: Mapping[str, str], target: Target) -> Baseline:
    """Return the baseline that a member's `tags` have for the service of `target`."""
    words = frozenset(tags.get(BASELINE + target.service, "").split())
    marked = {word for word in words if word.startswith(WORKING_MARK)}
    return Baseline(frozenset(word.removeprefix(WORKING_MARK) for word in marked), words - marked)


def with_baselines(tags: Mapping[str, str], new: Mapping[Target, Baseline]) -> dict[str, str]:
    """Return `tags` with the `new` baselines, and without the parts that have outlasted their deploy."""
    stored = baseline_tags(tags)
    targets = (Target(tag.removeprefix(BASELINE)) for tag in stored)
    baselines = {target.service: baseline_in(tags, target) for target in targets}
    baselines |= {target.service: baseline for target, baseline in new.items()}
    deployed = {
        target.service for hold in holds_in(tags) if hold.kind is Kind.DEPLOY for target in hold.targets
    }
    result = {tag: value for tag, value in tags.items() if tag not in stored}
    for service, baseline in baselines.items():
        working = sorted(baseline.working) if service in deployed else []
        words = [*(WORKING_MARK + each for each in working), *sorted(baseline.faults)]
        if words:
            result[BASELINE + service] = " ".join(words[:MAX_WORDS])
    return result
