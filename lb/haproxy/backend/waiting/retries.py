"""Lets only one pass of a waiting request resend it, because the attempts of both passes would multiply.

    the operator restricts retries   the first pass has tried a server   first pass   second pass
    no                               no                                  no retry     retries
    no                               yes                                 retries      no retry
    yes                              either                              retries      no retry

The first pass recognizes the first row by ``lb_will_wait``. The listener recognizes it by ``lb_untried``,
which the script sets if the request has an ID, and no "!" says that an earlier pass retries (see `script`).
If a request first arrives from an old worker, its unknown ID could be forged, and so neither pass retries.
"""

from collections.abc import Iterator, Sequence

from lb.haproxy.backend.defaults import IDEMPOTENT
from lb.haproxy.backend.rule_kinds import RETRY_GUARD, is_retry_guard
from lb.haproxy.backend.waiting.script import WILL_WAIT
from lb.haproxy.config.proxy import Proxy


def first_pass_rules(proxy: Proxy, frontends: Sequence[Proxy]) -> Iterator[str]:
    """Yield the backend's rule that turns off the retries of the first pass."""
    if _can_second_pass_retry(proxy, frontends):
        yield "# If a request waits at once, only its second pass resends it, so attempts do not multiply."
        yield f"http-request disable-l7-retry if {WILL_WAIT}"


def second_pass_rules(proxy: Proxy, frontends: Sequence[Proxy], is_backend: str) -> Iterator[str]:
    """Yield the listener's rules that turn off the retries of the second pass."""
    if _can_second_pass_retry(proxy, frontends):
        yield "# Only one pass may resend a request. The script sets lb_untried if the first pass has tried"
        yield "# no real server, and then the second pass may. Otherwise, the first pass is already retrying."
        yield f"http-request disable-l7-retry if {is_backend} !{{ var(txn.lb_untried) -m found }}"
    else:
        yield "# Only the first pass retries, because the second pass would skip your own rules."
        yield f"http-request disable-l7-retry if {is_backend}"
    if proxy.find(*RETRY_GUARD):  # the second pass skips this rule, so repeat it here
        yield "# A request such as a POST must not run twice."
        yield f"http-request disable-l7-retry if {is_backend} !{{ {IDEMPOTENT} }}"


def _can_second_pass_retry(proxy: Proxy, frontends: Sequence[Proxy]) -> bool:
    """Return whether no rule of the operator restricts retries. The second pass would skip such a rule."""
    lines = (line for each in (proxy, *frontends) for line in each.effective_lines)
    rules = (
        line for line in lines if "disable-l7-retry" in line.words or line.words[:2] == ("acl", "idempotent")
    )
    return all(map(is_retry_guard, rules)) and not proxy.find("use_backend")
