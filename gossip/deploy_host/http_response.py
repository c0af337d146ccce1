"""Parses the response to a request of ``--check``. This module does no I/O."""

import zlib
from codecs import BOM_UTF8
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field

import h11

from gossip.system.http_check import MAX_HEAD_BYTES

MAX_PAGE_BYTES = 2 * 2**20
"""Bytes of a page that are read, both before and after its decompression."""
_PAGE_TYPES = "text/html", "application/xhtml+xml"
_GZIP_OR_ZLIB = zlib.MAX_WBITS | 32


@dataclass
class Response:
    """A response. Header names are in lower case."""

    status: int  # 0 after a `failure`
    headers: list[tuple[str, str]] = field(default_factory=list)
    html: str = ""  # the body, if it may be HTML and was wanted
    is_complete: bool = False  # whether `html` is the whole body
    failure: str = ""  # why there is no response, such as "fails: Connection reset by peer"

    def header(self, name: str) -> str:
        """Return the first value of a header, or ""."""
        return next((value for each, value in self.headers if each == name), "")

    @property
    def is_success(self) -> bool:
        """Whether the status is 2xx."""
        return 200 <= self.status < 300

    @property
    def outcome(self) -> str:
        """The result in a sentence about the request, such as "returns 404"."""
        return self.failure or f"returns {self.status}"

    @property
    def media_type(self) -> str:
        """The content type without its parameters, in lower case. Of several types, browsers use the last."""
        values = ",".join(value for name, value in self.headers if name == "content-type")
        types = (each.partition(";")[0].strip().lower() for each in reversed(values.split(",")))
        return next((each for each in types if "/" in each), "")

    @property
    def is_html(self) -> bool:
        """Whether the response is a page. Without a content type, a browser decides by the body."""
        if not self.media_type:
            return self.html.lstrip().startswith("<")
        return self.media_type in _PAGE_TYPES


def parse_response(status: int, chunks: Iterable[bytes], *, wants_html: bool) -> Response:
    """Return the response in `chunks`, of which it takes no more than it needs. An empty chunk is the end.

    A malformed response keeps its `status` and what precedes the fault, because HAProxy may accept it.
    """
    response, body = Response(status), bytearray()
    for event in _events(chunks):
        if isinstance(event, h11.Response):
            response.headers = [(name.decode(), value.decode("latin-1")) for name, value in event.headers]
            may_be_html = response.media_type in ("", *_PAGE_TYPES)
            if not (wants_html and response.is_success and may_be_html):
                return response
        elif isinstance(event, h11.Data):
            body += event.data
        response.is_complete = isinstance(event, h11.EndOfMessage)
        if response.is_complete or len(body) > MAX_PAGE_BYTES:
            break
    content = bytes(body[:MAX_PAGE_BYTES])
    if response.header("content-encoding").lower() not in ("", "identity"):
        content, response.is_complete = _decompress(content)
    response.html = _decode(content, response.header("content-type")) if content else ""
    return response


def _events(chunks: Iterable[bytes]) -> Iterator[h11.Event]:
    parser = h11.Connection(h11.CLIENT, MAX_HEAD_BYTES)
    parser.send(h11.Request(method="GET", target="/", headers=[("Host", "")]))  # h11 needs only the method
    with suppress(h11.RemoteProtocolError):
        for chunk in chunks:
            parser.receive_data(chunk)
            while isinstance(event := parser.next_event(), h11.Event):
                yield event


def _decompress(body: bytes) -> tuple[bytes, bool]:
    """Return the content of `body`, and whether it is complete. Some servers compress without being asked."""
    decompressor = zlib.decompressobj(_GZIP_OR_ZLIB)
    try:
        return decompressor.decompress(body, MAX_PAGE_BYTES), decompressor.eof
    except zlib.error:
        return b"", False


def _decode(content: bytes, content_type: str) -> str:
    """Decode a page by the charset of its content type, or else as UTF-8."""
    from email.message import Message  # only ``--check-assets`` pays for this import

    headers = Message()
    headers["Content-Type"] = content_type
    with suppress(LookupError, ValueError):
        if not content.startswith(BOM_UTF8):
            return content.decode(headers.get_content_charset("utf-8"), "replace")
    return content.decode("utf-8-sig", "replace")
