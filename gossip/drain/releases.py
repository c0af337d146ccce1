"""Releases: the name that ``gossip deploy --release`` gives to what a host's services run.

The name travels in two places. It is a part of the deploy's ID (`gossip.drain.holds.Hold.release`). Once
the deploy has changed a service, the name is also the value of a tag::

    rel.shop = v42

A deploy without a name removes that tag, because the service may then run anything.
"""

import re
from collections import Counter
from collections.abc import Iterable, Mapping

from gossip.drain.holds import RELEASE_SEPARATOR, Hold, Phase, Target, holds_in
from gossip.drain.weights import override_tags
from gossip.errors import ConfigError

RELEASE = "rel."
"""The prefix of the tag with a service's release. `Target.service` follows."""
MAX_NAME = 64
_NAME = re.compile(rf"[A-Za-z0-9][A-Za-z0-9._+:/@-]{{0,{MAX_NAME - 1}}}")


def deploy_id(unique: str, release: str | None) -> str:
    """Return the ID of a deploy of `release`.

    Raises:
        ConfigError: `release` is not a valid name.
    """
    if release is None:
        return unique
    if not _NAME.fullmatch(release):
        raise ConfigError(
            f"--release {release[: MAX_NAME + 6]!r} is not a release name: "
            f"write 1 to {MAX_NAME} letters, digits and ._+:/@- with a letter or digit first, such as v42"
        )
    return unique + RELEASE_SEPARATOR + release


def releases_in(tags: Mapping[str, str]) -> dict[str, str]:
    """Return the release that was last installed for each of a member's services, by `Target.service`.

    A deploy that has failed counts, even if its process died before it could set the tag.
    """
    names = {tag.removeprefix(RELEASE): name for tag, name in release_tags(tags).items()}
    for hold in holds_in(tags):
        if hold.phase is Phase.FAILED:
            names |= {target.service: hold.release for target in hold.targets}
    return {service: name for service, name in names.items() if _NAME.fullmatch(name)}


DeployState = tuple[Iterable[Hold], Mapping[str, str]]
"""What deploys have left on one member: its holds, and its releases as `releases_in` returns them."""


def deploy_state(tags: Mapping[str, str]) -> DeployState:
    """Return the holds and the releases in a member's `tags`."""
    return holds_in(tags), releases_in(tags)


def rollback_release(failed: Hold, members: Iterable[DeployState]) -> str:
    """Return the release that most members run instead of the `failed` deploy's, or "" if there is none.

    A member does not count if a deploy has failed on its host.
    """
    services = {target.service for target in failed.targets}
    counts: Counter[str] = Counter()
    for holds, releases in members:
        if all(hold.phase is not Phase.FAILED for hold in holds):
            counts.update({name for service, name in releases.items() if service in services})
    del counts[failed.release]
    return min(counts, key=lambda name: (-counts[name], name), default="")


def rollback_advice(release: str) -> str:
    """Return the next step after a failed deploy. `release` is the release to return to, or ""."""
    return f"roll back by deploying {release or 'the previous release'} again, or deploy a fix"


def release_tags(tags: Mapping[str, str]) -> dict[str, str]:
    """Return the tags that name a release."""
    return {tag: name for tag, name in tags.items() if tag.startswith(RELEASE)}


def with_release(tags: Mapping[str, str], targets: Iterable[Target], name: str) -> dict[str, str]:
    """Return `tags` with `name` as the release of `targets`. The name "" removes their tags."""
    changed = {RELEASE + target.service: name for target in targets}
    others = {tag: value for tag, value in tags.items() if tag not in changed}
    return others | changed if name else others


def lasting_tags(tags: Mapping[str, str]) -> dict[str, str]:
    """Return the tags of deploys, drains and ``gossip weight``. They outlast reloads and restarts."""
    hold_tags = {tag: value for hold in holds_in(tags) for tag, value in hold.tags.items()}
    return release_tags(tags) | override_tags(tags) | hold_tags
