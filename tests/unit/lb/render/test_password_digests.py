"""The credentials that a file admits can be read back from that file."""

from hashlib import sha256

from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.render.basic_auth import MAX_ENTRIES, auth_rules, password_digests


def test_every_user_of_a_long_list_is_found():
    users = [f"user{number}:secret" for number in range(MAX_ENTRIES)]
    content = "\n    ".join(["backend web", *auth_rules("web", users, ["/admin"])])
    proxy = parse_config(f"{content}\n".encode()).proxies["web"]
    assert password_digests(proxy) == {sha256(user.encode()).hexdigest() for user in users}
    assert password_digests(None) == set()
