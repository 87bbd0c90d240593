"""Copies of a program on loopback. Each copy is a process with a node inside."""

import contextlib
import json
import os
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from cluster import TIMEOUT, free_address, wait_for


class ServerError(Exception):
    """An answer with a status from 500. A write with this answer may or may not have happened."""


@dataclass
class Answer:
    body: Any
    cookie: str


def request(address: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> Answer:
    """Sends a GET, or a POST if there is a body."""
    method, content = ("GET", None) if body is None else ("POST", json.dumps(body))
    with contextlib.closing(HTTPConnection(address, timeout=TIMEOUT)) as connection:
        connection.request(method, path, content, {"Content-Type": "application/json", **(headers or {})})
        response = connection.getresponse()
        text = response.read().decode()
    if response.status >= 500:
        raise ServerError(f"{response.status} {text}")
    assert response.status < 300, f"{method} {path}: {response.status} {text}"
    return Answer(json.loads(text or "null"), response.getheader("Set-Cookie", "").split(";")[0])


class Copy:
    process: subprocess.Popen[bytes]

    def __init__(self, folder: Path, command: str, peer: str, seeds: list[str]) -> None:
        folder.mkdir()
        self.folder = folder
        self.name = folder.name
        self.command = command.split()
        self.address = free_address()
        self.inspection = free_address()
        # The program gets no other variables, so it sees neither a proxy nor the settings of the user.
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "HTTP_ADDR": self.address,
            "INSPECTION_ADDR": self.inspection,
            "SLIMCLUSTER_CLUSTER": "sqlite-programs",
            "SLIMCLUSTER_NAME": self.name,
            "SLIMCLUSTER_DATA": str(folder / "data"),
            "SLIMCLUSTER_NODES": str(len(seeds)),
            "SLIMCLUSTER_PORT": peer.split(":")[1],
            "SLIMCLUSTER_SEEDS": ",".join(seeds),
        }

    def start(self) -> None:
        with open(self.folder / "log", "a") as log:
            self.process = subprocess.Popen(self.command, cwd=self.folder, env=self.environment, stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def assert_running(self) -> None:
        assert self.process.poll() is None, f"{self.name} ended: {(self.folder / 'log').read_text()[-500:]}"

    def listens(self) -> bool:
        self.assert_running()
        host, port = self.address.split(":")
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    def inspect(self, path: str, body: object = None) -> Any:
        return request(self.inspection, path, body).body


@contextlib.contextmanager
def started_together(folder: Path, commands: list[str]) -> Iterator[list[Copy]]:
    """Starts all copies at once on empty folders, so all of them run the migrations."""
    peers = [free_address() for _ in commands]
    copies = [Copy(folder / f"n{n}", command, peers[n], peers) for n, command in enumerate(commands)]
    with contextlib.ExitStack() as running:
        for copy in copies:
            copy.start()
            running.callback(copy.kill)
        wait_for("the start of all copies", lambda: all([copy.listens() for copy in copies]))
        yield copies


def leader(copies: list[Copy]) -> Copy:
    """Waits until all copies name the same one as the leader."""

    def agreed() -> Copy | None:
        names = {copy.inspect("/leader") for copy in copies}
        return next((copy for copy in copies if names == {copy.name}), None)

    return wait_for("a leader", agreed)
