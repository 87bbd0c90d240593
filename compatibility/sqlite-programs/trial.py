"""Writes through all copies while the leader is killed, and then reads every acknowledged write on every copy."""

import contextlib
import itertools
import sqlite3
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor
from http.client import HTTPException
from threading import Event
from typing import Protocol

from cluster import wait_for
from copies import Copy, ServerError, leader

KILLS = 3
WRITERS_PER_COPY = 2
# Each running copy acknowledges this many writes before a kill, and again before the restart.
WRITES_PER_PHASE = 20


class Client(Protocol):
    def write(self, address: str, number: int) -> str:
        """Makes a write that no other number makes, and returns its key."""

    def holds(self, address: str, writes: dict[int, str]) -> set[int]:
        """Returns the numbers of those writes that the copy returns with the right content."""


class Load:
    def __init__(self, client: Client, copies: list[Copy]) -> None:
        self.client = client
        self.copies = copies
        self.numbers = itertools.count()
        self.acknowledged: dict[Copy, dict[int, str]] = {copy: {} for copy in copies}
        self.errors: list[str] = []
        self.writers: list[Future[None]] = []
        self.killed: Copy | None = None

    def run(self, kill_leader: bool) -> None:
        """Writes through all copies. The other copies keep writing while the leader is killed and restarted."""
        copies, stop = self.copies, Event()
        self.killed = None
        with ThreadPoolExecutor(len(copies) * WRITERS_PER_COPY) as threads:
            self.writers = [threads.submit(self.write, copy, stop) for copy in copies * WRITERS_PER_COPY]
            try:
                self.wait_for_writes(copies)
                if kill_leader:
                    self.killed = leader(copies)
                    self.killed.kill()
                    self.wait_for_writes([copy for copy in copies if copy is not self.killed])
                    self.killed.start()
                    wait_for("the restart", self.killed.listens)
            finally:
                stop.set()
        for writer in self.writers:
            writer.result()

    def write(self, copy: Copy, stop: Event) -> None:
        while not stop.is_set():
            number = next(self.numbers)
            try:
                self.acknowledged[copy][number] = self.client.write(copy.address, number)
            except ServerError as error:
                assert self.killed, f"a write through {copy.name} failed while all copies ran: {error}"
                self.errors.append(str(error))
            except (ConnectionError, HTTPException):
                assert copy is self.killed, f"{copy.name} gave no answer"
                return

    def wait_for_writes(self, copies: list[Copy]) -> None:
        goals = {copy: len(self.acknowledged[copy]) + WRITES_PER_PHASE for copy in copies}

        def reached() -> bool:
            for writer in self.writers:
                if writer.done():
                    writer.result()
            return all(len(self.acknowledged[copy]) >= goal for copy, goal in goals.items())

        wait_for(f"{WRITES_PER_PHASE} writes through each running copy", reached)


def run_trial(copies: list[Copy], client: Client) -> None:
    load = Load(client, copies)
    for _ in range(KILLS):
        load.run(kill_leader=True)
    load.run(kill_leader=False)

    writes = {number: key for own in load.acknowledged.values() for number, key in own.items()}
    shares = [len(own) for own in load.acknowledged.values()]
    print(f"\n{len(writes)} acknowledged writes {shares}, {KILLS} kills, errors: {dict(Counter(load.errors))}")
    for copy in copies:
        missing = writes.keys() - client.holds(copy.address, writes)
        assert not missing, f"{copy.name} lacks {len(missing)} of {len(writes)} acknowledged writes"
        assert_intact(copy)


def assert_intact(copy: Copy) -> None:
    """Checks the database with the SQLite of the copy, and its export with the SQLite of Python."""
    assert (found := copy.inspect("/integrity")) == ["ok"], f"{copy.name}: {found}"
    path = copy.folder / "export.db"
    copy.inspect("/export", str(path))
    with contextlib.closing(sqlite3.connect(path)) as export:
        assert export.execute("SELECT * FROM sqlite_master").fetchall(), f"{path} is empty"
        assert (found := export.execute("PRAGMA integrity_check").fetchall()) == [("ok",)], f"{path}: {found}"
