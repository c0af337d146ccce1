"""Browsers that keep their connections and cookies, and take turns to send a request."""

from itertools import cycle, pairwise

from tests.support.load import HTTPS_PORT, Http

POST_EVERY = 4
"""Every fourth browser sends POSTs, whose failures no retry hides."""
TLS_EVERY = 10
"""With HTTPS, every tenth browser uses it. The handshakes of all browsers would overload two cores."""


class Browsers:
    """Sends the requests of a `Traffic`. A browser's first request is a page, and the others are not."""

    def __init__(self, count, tls=None):
        self._histories = {}
        for number in range(count):
            method = "GET" if number % POST_EVERY else "POST"
            uses_tls = tls is not None and number % TLS_EVERY == 0
            options = {"port": HTTPS_PORT, "tls": tls} if uses_tls else {}
            self._histories[Browser(method, keep_alive=True, **options)] = []
        self._turns = cycle(self._histories.items())

    async def __call__(self, load, exchange):
        browser, history = next(self._turns)
        history.append(exchange)
        await browser(load, exchange)

    def have_first_responses(self):
        return all(history and history[0].ended for history in self._histories.values())

    def exchanges_since(self, moment):
        """Return the exchanges that have begun after `moment`, including those that have not ended."""
        return [each for history in self._histories.values() for each in history if each.sent > moment]

    def count_moved(self, healthy_servers, *, renews_cookie):
        """Count the browsers that one of `healthy_servers` has served, and another server after it.

        Without `renews_cookie`, only the first response ties a browser to a server, and only for its GETs.
        """

        def has_moved(earlier, later):
            if earlier.server not in healthy_servers:
                return False
            has_cookie = earlier.ended < later.sent
            return has_cookie and later.server != earlier.server

        histories = self._histories.values()
        if not renews_cookie:
            gets = (history for browser, history in self._histories.items() if browser.method == "GET")
            histories = [each for each in gets if each[0].server in healthy_servers]
        return sum(any(has_moved(*pair) for pair in pairwise(each)) for each in histories)


class Browser(Http):
    """One client with its own cookies, which never expire."""

    def __init__(self, method, **options):
        super().__init__(method, **options)
        self.method = method
        self._jar = {}

    def cookie_jar(self, _load):
        return self._jar

    def more_headers(self):
        return [] if self._jar else [("accept", "text/html")]
