"""The part of ``gossip-lb check`` that finds the warnings that a start would log.

It calls the same functions as a start, and turns their log records into findings. So each warning has one
condition and one text.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager

from gossip.serving.log.handlers import record_fields
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.sync.worker_record import read_record
from lb.peers.cache import read_peer_cache
from lb.peers.drain_store import DrainStore, FullError
from lb.settings.config import LbConfig
from lb.site.verify import Finding
from lb.state_files.directory import SwapError


class _Collector(logging.Handler):
    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.findings: list[Finding] = []

    def emit(self, record: logging.LogRecord) -> None:
        notes = tuple(f"{key}: {value}" for key, value in record_fields(record))
        finding = Finding(record.getMessage(), notes=notes, is_warning=True)
        if finding not in self.findings:
            self.findings.append(finding)


@contextmanager
def logged_warnings() -> Iterator[list[Finding]]:
    """Yield a list that gets a finding for each distinct warning that is logged inside the block."""
    collector = _Collector()
    logging.getLogger().addHandler(collector)
    try:
        yield collector.findings
    finally:
        logging.getLogger().removeHandler(collector)


def check_stored_state(config: LbConfig, file: ConfigFile) -> Iterator[Finding]:
    """Read the files in which the previous run has stored its state. Most readers log their own warning."""
    read_peer_cache(config.peer_cache_file)
    read_record(file)
    try:
        DrainStore(file).load()
    except (SwapError, FullError) as error:
        yield Finding("cannot read the drained servers", notes=(f"reason: {error}",), is_warning=True)
