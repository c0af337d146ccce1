"""Up to six load balancers on virtual time, with the real decisions and the real scheduler.

Settings, the operator's files, DNS and the authority's health change, and daemons stop and start. The checks
use only what a client or the authority could observe.
"""

import math
from collections import defaultdict
from itertools import count
from pathlib import Path

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from lb.certificates import decisions
from lb.certificates.automatic import scheduler
from lb.certificates.automatic.scheduler import DAY, HOUR, Failure, Record, Task
from lb.certificates.automatic.settings import AcmeSettings
from lb.certificates.decisions import Situation
from lb.certificates.published import Certificate, Origin, Redirects, Trust
from lb.certificates.settings import CertificateSettings
from lb.haproxy.render.https import Https, HttpsSettings, redirects_in
from tests.support.authority_limits import AuthorityLimits, RateLimitedError

HOSTS = ("api.example.com", "shop.example.com")
LIFETIME = 30 * DAY
AUTHORITIES = {"production": Trust.CHAINED, "other": Trust.CHAINED, "staging": Trust.STAGING}
SHARED_LIMIT = "certificates for this name"
"""The only limit that a load balancer cannot keep alone, because it counts the orders of all of them."""
OWN_FILES = {
    "new": (Trust.CHAINED, 0, 90),
    "soon overdue": (Trust.CHAINED, -74.5, 15.5),
    "overdue": (Trust.CHAINED, -89, 1),
    "expired": (Trust.CHAINED, -91, -1),
    "not valid yet": (Trust.CHAINED, 1, 91),
    "without chain": (Trust.NO_ISSUER, 0, 90),
    "placeholder": (Trust.SELF_SIGNED, 0, 3650),
}
"""The trust, and the first and the last day, of each kind of the operator's certificates."""

numbers = st.integers(0, 5)
authorities = st.sampled_from(("production", "production", "other", "staging", None))
targets = st.sampled_from(("each load balancer", "those that answer", "elsewhere"))


def quality(certificate: Certificate, now: float) -> tuple[bool, Trust]:
    return certificate.not_before <= now <= certificate.not_after, certificate.trust


def is_trusted(certificate: Certificate, now: float) -> bool:
    return quality(certificate, now) == (True, Trust.CHAINED)


def has_time_left(certificate: Certificate, now: float) -> bool:
    lifetime = certificate.not_after - certificate.not_before
    return is_trusted(certificate, now) and certificate.not_after - now > lifetime / 6


class Balancer:
    """What one load balancer has stored, and what its HAProxy serves."""

    def __init__(self, name: str, authority: str | None) -> None:
        self.name, self.authority, self.redirect, self.is_running = name, authority, True, True
        self.files: dict[str, Certificate] = {}
        self.records: dict[str | None, dict[str, Record]] = defaultdict(dict)  # by authority and host
        self.served: tuple[Certificate, ...] = ()
        self.automatic: tuple[str, ...] = ()
        self.redirects = Redirects()
        self.next_change = math.inf

    def offered(self, host: str) -> list[Certificate]:
        """Return the certificates that a client of `host` may get."""
        return [each for each in self.served if each.covers(host) and host not in each.exceptions]

    def serves(self, host: str, now: float) -> bool:
        offered = self.offered(host)
        return bool(offered) and all(is_trusted(each, now) for each in offered)


class Site(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.now, self.balancers = 1.8e9, list[Balancer]()
        self.dns, self.is_authority_up = dict.fromkeys(HOSTS, "each load balancer"), True
        self.limits = {authority: AuthorityLimits() for authority in AUTHORITIES}
        self.retry_after: dict[tuple[str, str, str], float] = defaultdict(float)
        self.certificates: dict[str, Certificate] = {}  # all that exist, by path
        self.serials = count()
        self.forbids_gaps = False

    @property
    def running(self) -> list[Balancer]:
        return [each for each in self.balancers if each.is_running]

    def pick(self, number: int) -> Balancer:
        return self.balancers[number % len(self.balancers)]

    def issue(self, **fields) -> Certificate:
        certificate = Certificate(path=Path(f"/{next(self.serials)}"), **fields)
        self.certificates[str(certificate.path)] = certificate
        return certificate

    @initialize(first=st.just(["production"] * 6) | st.lists(authorities, min_size=1, max_size=6), to=targets)
    def start(self, first, to) -> None:
        self.balancers = [Balancer(f"lb-{number}", each) for number, each in enumerate(first)]
        self.dns = dict(zip(HOSTS, (to, "those that answer"), strict=True))
        self.run(0)

    @rule(authority=authorities)
    def add_balancer(self, authority) -> None:
        if len(self.balancers) < 6:
            self.balancers.append(Balancer(f"lb-{len(self.balancers)}", authority))
        self.run(0)

    @rule(number=numbers, authority=authorities, redirect=st.sampled_from((True, True, True, False)))
    def change_settings(self, number, authority, redirect) -> None:
        balancer = self.pick(number)
        if authority and not balancer.authority:
            for peer in self.running:
                self.retry(peer)
        balancer.authority, balancer.redirect = authority, redirect
        self.retry(balancer)
        self.run(0)

    @rule(times=st.sampled_from((1, 8)))
    def reload_all(self, times) -> None:
        for _ in range(times):
            for balancer in self.running:
                self.retry(balancer)
            self.run(1)

    @rule(
        number=numbers,
        name=st.sampled_from((*HOSTS, "*.example.com")),
        kind=st.sampled_from(list(OWN_FILES)),
        key_type=st.sampled_from(("ECDSA", "RSA")),
    )
    def write_file(self, number, name, kind, key_type) -> None:
        trust, first, last = OWN_FILES[kind]
        validity = {"not_before": self.now + first * DAY, "not_after": self.now + last * DAY}
        certificate = self.issue(names=(name,), trust=trust, key_type=key_type, source=name, **validity)
        self.pick(number).files[name] = certificate
        self.run(0)

    @rule(number=numbers, kind=st.sampled_from(list(OWN_FILES)), key_type=st.sampled_from(("ECDSA", "RSA")))
    def move_to_own_files(self, number, kind, key_type) -> None:
        self.change_settings(number, None, True)
        self.write_file(number, HOSTS[1], kind, key_type)

    @rule(number=numbers)
    def delete_files(self, number) -> None:
        self.pick(number).files.clear()
        self.run(0)

    @rule(host=st.sampled_from(HOSTS), to=targets)
    def change_dns(self, host, to) -> None:
        self.dns[host] = to

    @rule()
    def toggle_authority(self) -> None:
        self.is_authority_up = not self.is_authority_up

    @rule(number=numbers)
    def stop(self, number) -> None:
        self.pick(number).is_running = False
        self.run(0)

    @rule(number=numbers)
    def restart(self, number) -> None:
        """Keep only what the files have. The first decision comes before the daemon knows its peers."""
        balancer = self.pick(number)
        https = Https(HttpsSettings(), "/list", redirects=balancer.redirects)
        stored = redirects_in("\n".join(https.rules()).encode())
        assert all(stored.covers(host) == balancer.redirects.covers(host) for host in HOSTS)
        balancer.redirects, balancer.is_running = stored, True
        self.decide(balancer, knows_peers=False)
        self.run(0)

    @rule(seconds=st.sampled_from((20, HOUR, 2 * DAY, 2 * DAY, 31 * DAY)))
    def wait(self, seconds) -> None:
        self.run(seconds)

    @invariant()
    def the_authoritys_limits_hold(self) -> None:
        assert {error.limit for each in self.limits.values() for error in each.rejections} <= {SHARED_LIMIT}

    def teardown(self) -> None:
        """End the faults. Every name must then be served everywhere, also while old certificates expire."""
        self.dns, self.is_authority_up = dict.fromkeys(HOSTS, "each load balancer"), True
        for balancer in self.balancers:
            balancer.authority, balancer.redirect, balancer.is_running = "production", True, True
        self.run(10 * DAY)
        self.forbids_gaps = True
        self.run(LIFETIME)
        assert all(each.redirects.covers(host) for each in self.balancers for host in HOSTS)
        self.the_authoritys_limits_hold()

    def run(self, seconds: float) -> None:
        """Let the running load balancers work for `seconds`."""
        end = self.now + seconds
        self.decide_all(self.running)
        while True:
            wake_at = min((self.work(each) for each in self.running), default=math.inf)
            # A scan comes a moment after a certificate's validity has changed.
            change_at = min((each.next_change + 1 for each in self.running), default=math.inf)
            if min(wake_at, change_at) > end:
                break
            self.now = max(self.now, min(wake_at, change_at))
            if self.forbids_gaps:
                assert all(each.serves(host, self.now) for each in self.balancers for host in HOSTS), "a gap"
            if self.now >= change_at:
                self.decide_all([each for each in self.running if each.next_change < self.now])
        self.now = end

    def decide_all(self, changed: list[Balancer]) -> None:
        """Let the `changed` load balancers decide, and then those whose redirect may have waited for them."""
        for balancer in changed:
            self.decide(balancer)
        for balancer in self.running:
            if not all(map(balancer.redirects.covers, HOSTS)):
                self.decide(balancer)

    def decide(self, balancer: Balancer, *, knows_peers: bool = True) -> None:
        acme = AcmeSettings("ops@example.com", balancer.authority) if balancer.authority else None
        stored = (record.certificate for record in balancer.records[balancer.authority].values())
        peers = {
            peer.name: frozenset(n for c in peer.served if c.is_trusted_at(self.now) for n in c.names)
            for peer in self.running
            if peer is not balancer
        }
        situation = Situation(
            settings=CertificateSettings(acme=acme, hosts=HOSTS, redirect=balancer.redirect),
            now=self.now,
            found=(*balancer.files.values(), *(self.certificates[each.chain] for each in stored if each)),
            previous=tuple(self.certificates[str(each.path)] for each in balancer.served),
            redirected=balancer.redirects,
            peers=peers if knows_peers else None,
        )
        before = {host: balancer.offered(host) for host in HOSTS}
        balancer.served = decisions.certificates_to_serve(situation)
        balancer.automatic = decisions.hosts_to_order(situation)
        balancer.redirects = decisions.redirects(situation)
        balancer.next_change = decisions.next_change(situation)
        temporary = decisions.temporary_hosts(situation)
        for host in HOSTS:
            assert (host in temporary) == (acme is not None and not balancer.offered(host))
            self.check_certificates(balancer, host, before[host])
            self.check_redirect(balancer, host, was_redirected=situation.redirected.covers(host))

    def check_certificates(self, balancer: Balancer, host: str, before: list[Certificate]) -> None:
        now, offered = self.now, balancer.offered(host)
        for old in before:
            is_trial = old.origin is Origin.ORDERED and old.trust is Trust.STAGING
            if quality(old, now)[0] and not is_trial:
                assert offered, "a valid certificate was dropped"
                assert min(quality(each, now) for each in offered) >= quality(old, now), "a worse certificate"
            if old.origin is Origin.ORDERED and has_time_left(old, now):
                assert any(has_time_left(each, now) for each in offered), "an overdue certificate"
        current = {each.origin for each in offered if has_time_left(each, now) and not each.is_kept}
        for kept in (each for each in offered if each.is_kept and "*" not in each.names[0]):
            assert current <= {kept.origin}, "a certificate without a source has outlived its successor"

    def check_redirect(self, balancer: Balancer, host: str, *, was_redirected: bool) -> None:
        now, offered = self.now, balancer.offered(host)
        if not balancer.redirects.covers(host):
            assert not (was_redirected and balancer.redirect and balancer.serves(host, now)), "it has ended"
            return
        assert balancer.redirect
        assert offered
        if balancer.authority is None:
            is_operators_choice = any(each.origin is Origin.OPERATOR for each in offered)
        else:
            is_operators_choice = any(
                c.covers(host) and has_time_left(c, now) for c in balancer.files.values()
            )
        if not (was_redirected or is_operators_choice):
            assert all(each.serves(host, now) for each in self.running), "a redirect has begun too early"
        if all(each.origin is Origin.ORDERED for each in offered):
            assert balancer.serves(host, now), "a redirect to an untrusted certificate"

    def retry(self, balancer: Balancer) -> None:
        records = balancer.records[balancer.authority]
        records.update({host: scheduler.retry_now(record, self.now) for host, record in records.items()})

    def work(self, balancer: Balancer) -> float:
        """Run the tasks that are due, and return when to call this method again."""
        records = balancer.records[balancer.authority]
        start, wake_at = scheduler.plan(records, balancer.automatic, (), self.now)
        for host, task in start.items():
            before = records.get(host, Record())
            if task is Task.CHECK_RENEWAL:
                records[host] = scheduler.renewal_checked(before, None, DAY, self.now)
                continue
            records[host] = self.attempt(balancer, host, before)
            if records[host].certificate != before.certificate:
                self.decide_all([balancer])
        return self.now + 1 if start else wake_at

    def attempt(self, balancer: Balancer, host: str, record: Record) -> Record:
        now, account, limits = self.now, balancer.name, self.limits[balancer.authority]
        key = balancer.authority, account, host
        assert now >= self.retry_after[key], "Retry-After was ignored"
        record = scheduler.attempt_started(record, "key", now)
        if not self.is_authority_up:
            return scheduler.attempt_failed(record, Failure("unreachable", ""), 0, now)
        try:
            limits.new_order(account, host, now, is_replacement=record.certificate is not None)
        except RateLimitedError as error:
            self.retry_after[key] = now + error.retry_after
            return scheduler.attempt_failed(record, Failure("rateLimited", ""), error.retry_after, now)
        record = scheduler.validation_started(scheduler.order_created(record, "url", now), now)
        all_answer = all(each.authority and each.is_running for each in self.balancers)
        if self.dns[host] == "elsewhere" or (self.dns[host] == "each load balancer" and not all_answer):
            limits.validation_failed(account, host, now)
            return scheduler.attempt_failed(record, Failure("connection", ""), 0, now)
        limits.validation_passed(account, host)
        limits.certificate_issued(host, now)
        certificate = self.issue(
            names=(host,),
            not_before=now,
            not_after=now + LIFETIME,
            key_type="ECDSA",
            trust=AUTHORITIES[balancer.authority],
            origin=Origin.ORDERED,
            source=f"{balancer.authority}/{host}",
        )
        record = scheduler.validation_passed(record, now)
        return scheduler.certificate_issued(record, str(certificate.path), (now, now + LIFETIME), 0.5)


TestSite = Site.TestCase
TestSite.settings = settings(stateful_step_count=30, deadline=None)
