"""The site of the deploy tests: Django hosts behind two load balancers with sticky cookies."""

from tests.support.site import Site

COOKIE = "SERVER"
FIRST_CONFIG = """\
global
    stats socket {folder}/a level admin
frontend www
    timeout client 5s
    bind {address}:8080
"""


def start(site: Site, hosts: int, import_time: float) -> None:
    """Start a site whose application takes `import_time` seconds to import."""
    for _ in range(2):
        site.add_balancer(
            f'[lb.haproxy]\nsticky_cookie = "{COOKIE}"\n', {"take-over": True}, config=FIRST_CONFIG
        )
    site.add_hosts(hosts, env={"IMPORT_SECONDS": str(import_time)})
    site.wait_until_idle()
