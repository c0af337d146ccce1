"""Words the facts about traffic, for the status, the dashboard and ``gossip status``. No I/O."""

from collections.abc import Iterator, Sequence

from gossip.drain.health_query import percent
from gossip.system.wall_clock import MILLISECONDS
from gossip.text.phrases import duration_text
from lb.status.model import Measure, OwnResponse, ServerRow, TrafficChangeRow, TrafficRow

MIN_OWN_RESPONSES = 3
"""Fewer are not mentioned. A response that is still being sent can make two counters differ."""
MIN_FOR_CAVEAT, NEARLY_ALL = 10, 0.9
_OWN_RESPONSES: dict[str, str] = {
    OwnResponse.DENIED: "denied or rate-limited by a rule",
    OwnResponse.OTHER_4XX: "got another 4xx, as for a TCP health check, a missing password or a bad request",
    OwnResponse.REDIRECTED: "redirected",
    OwnResponse.UNROUTED: "got 404, because no route has their host and path",
    OwnResponse.NO_SERVER: "failed without reaching a server",
}


def traffic_text(row: TrafficRow) -> str:
    """Return a text such as "20 responses/s: 90% 2xx, 10% 4xx; response time 12 ms"."""
    if not row.responses:
        return "no recent responses"
    shares = (f"{percent(count / row.responses)} {name}" for name, count in row.by_class.items() if count)
    text = f"{rate_text(row.per_second)} responses/s: {', '.join(shares)}"
    if row.response_time is not None:
        text += f"; response time {time_text(row.response_time, is_upper_bound=row.is_time_upper_bound)}"
    own = [
        f"{count} {_OWN_RESPONSES[kind]}"
        for kind, count in row.from_haproxy.items()
        if count >= min(MIN_OWN_RESPONSES, row.responses)
    ]
    if own:
        text += f"; HAProxy itself answered: of the last {row.responses}, {'; '.join(own)}"
    return text


def caveat_text(rows: Sequence[TrafficRow]) -> str:
    """Return a text such as "98% of the recent responses were 4xx" if nearly all of `rows` are 3xx or 4xx."""
    total = sum(row.responses for row in rows)
    for name in (Measure.CLIENT_ERRORS, Measure.REDIRECTS):
        count = sum(row.by_class[name] for row in rows)
        if count >= max(MIN_FOR_CAVEAT, NEARLY_ALL * total):
            return f"{percent(count / total)} of the recent responses were {name}"
    return ""


def rate_text(per_second: float) -> str:
    """Return a rate with two digits, or as a whole number if it is higher."""
    return f"{per_second:.0f}" if per_second >= 10 else f"{per_second:.2g}"


def time_text(seconds: float, *, is_upper_bound: bool = False) -> str:
    """Return "12 ms", "3.1 s" or "<40 ms"."""
    milliseconds = round(seconds * MILLISECONDS)
    if not milliseconds:
        return "<1 ms"
    text = f"{milliseconds} ms" if milliseconds < MILLISECONDS else f"{rate_text(seconds)} s"
    return f"<{text}" if is_upper_bound else text


def difference_text(measure: Measure, own: float, peers: float) -> str:
    """Return a text such as "4xx: 45% here, 0% at the other servers"."""
    return f"{measure}: {_value_text(measure, own)} here, {_value_text(measure, peers)} at the other servers"


def change_text(measure: Measure, before: float, after: float) -> str:
    """Return a text such as "5xx rose from 0% to 48%"."""
    verb = "rose" if after > before else "fell"
    return f"{measure} {verb} from {_value_text(measure, before)} to {_value_text(measure, after)}"


def changes_text(changes: Sequence[TrafficChangeRow], now: float) -> Iterator[str]:
    """Yield one text for the `changes` that are not stated elsewhere. `now` is in seconds since 1970."""
    if texts := [f"{each.text} ({age_text(each.at, now)} ago)" for each in changes if not each.is_stated]:
        yield "; ".join(texts)


def differences_text(server: ServerRow) -> list[str]:
    """Return how `server` differs from its peers, unless that is stated elsewhere."""
    return [each.text for each in server.differences if not each.is_stated]


def age_text(moment: int, now: float) -> str:
    """Return how long ago `moment` (ms since 1970) was, in its largest unit. `now` is in seconds."""
    return duration_text(now - moment / MILLISECONDS)


def _value_text(measure: Measure, value: float) -> str:
    match measure:
        case Measure.TRAFFIC:
            return f"{rate_text(value)}/s"
        case Measure.SERVERS:
            return f"{value:.0f}"
        case Measure.RESPONSE_TIME:
            return time_text(value)
        case _:
            return percent(value)
