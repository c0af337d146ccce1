"""Makes an operator's changes at a `Balancer`, and waits until HAProxy has them."""

import re
import socket
from contextlib import contextmanager

from tests.support.certificates import issue
from tests.support.load import HOST_NAME, HTTPS_PORT
from tests.support.site import TIMEOUT
from tests.support.waiting import eventually


@contextmanager
def reloading(balancer):
    """Wait at the end of the block until HAProxy has another worker."""

    def worker():
        return re.findall(r"\nPid: (\d+)", balancer.ask_haproxy("show info"))

    before = worker()
    yield
    eventually(lambda: worker() not in ([], before), what=balancer.status)


def write_certificate(balancer, days):
    issued, folder = issue(HOST_NAME, days=(-1, days)), balancer.folder
    (folder / "certificates").mkdir(exist_ok=True)
    (folder / "new.pem").write_bytes(issued.combined)
    (folder / "new.pem").replace(folder / "certificates/shop.pem")
    return issued


def renew_certificate(balancer, tls):
    """Replace the site's certificate, and wait until a client with the context `tls` receives it."""

    def served():
        plain = socket.create_connection((balancer.address, HTTPS_PORT), TIMEOUT)
        with tls.wrap_socket(plain, server_hostname=HOST_NAME) as connection:
            return connection.getpeercert(binary_form=True)

    renewed = write_certificate(balancer, days=90)
    eventually(lambda: served() == renewed.der, what=balancer.status)
