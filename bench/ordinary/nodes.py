"""Processes of the program `ordinary` on loopback, and clients that check that no write is lost. Needs Linux."""

import argparse
import json
import os
import re
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

CLIENTS_PER_PART = 3
PATIENCE_SECONDS = 120
FAILURES = (OSError, HTTPException)


def program_path(text: str) -> Path:
    if not (os.path.isfile(text) and os.access(text, os.X_OK)):
        raise argparse.ArgumentTypeError(f"{text} is no program: give a build of the package `ordinary`")
    return Path(text)


def at_least(minimum: int) -> Callable[[str], int]:
    def number(text: str) -> int:
        if int(text) < minimum:
            raise argparse.ArgumentTypeError(f"{text} is too small: give {minimum} or more")
        return int(text)

    return number


def wait_for(subject: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        with suppress(*FAILURES):
            if condition():
                return
        time.sleep(0.1)
    raise TimeoutError(f"{subject} has not come after {PATIENCE_SECONDS} s")


class Node:
    def __init__(self, command: list[str], variables: dict[str, str]) -> None:
        self.command = command
        self.variables = variables
        self.name = variables["SLIMCLUSTER_NAME"]
        self.data = Path(variables["SLIMCLUSTER_DATA"])
        # Both count the processes that `stop` has ended.
        self.peak_kib = 0
        self.written_bytes = 0
        # Like a load balancer, the clients use a node only while this is set.
        self.gets_requests = False
        self.start()

    def start(self) -> None:
        with self.data.with_suffix(".log").open("a") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log, env=self.variables)

    def await_ready(self) -> None:
        wait_for(f"the readiness of {self.name}", lambda: self.process.poll() or self.text("GET", "/readyz"))
        self.check_running()
        self.gets_requests = True

    def check_running(self) -> None:
        if self.process.poll() is not None:
            last_lines = self.data.with_suffix(".log").read_text().splitlines()[-1:]
            raise ChildProcessError(f"{self.name} has ended with the status {self.process.returncode}: {last_lines}")

    def stop(self, how: signal.Signals) -> None:
        self.gets_requests = False
        self.check_running()
        self.peak_kib = max(self.peak_kib, self.figure("status", "VmHWM"))
        # This includes the sockets. `write_bytes` would count a whole huge page of the cache for each small write.
        self.written_bytes += self.figure("io", "wchar")
        self.process.send_signal(how)
        if self.process.wait(PATIENCE_SECONDS) != 0 and how != signal.SIGKILL:
            raise ChildProcessError(f"{self.name} has stopped with the status {self.process.returncode}")

    def restart(self, how: signal.Signals, absent_seconds: float = 0) -> None:
        self.stop(how)
        time.sleep(absent_seconds)
        self.start()
        self.await_ready()

    def figure(self, file: str, field: str) -> int:
        return int(re.findall(rf"{field}:\s+(\d+)", Path(f"/proc/{self.process.pid}/{file}").read_text())[0])

    def text(self, method: str, path: str) -> str:
        with closing(HTTPConnection(self.variables["SLIMCLUSTER_HTTP"], timeout=60)) as connection:
            connection.request(method, path, headers={"content-type": "application/json"})
            response = connection.getresponse()
            body = response.read().decode()
        if response.status != 200:
            raise HTTPException(f"{self.name} answers {response.status} to {path}: {body}")
        return body

    def ask(self, method: str, path: str) -> Any:
        return json.loads(self.text(method, path))


@contextmanager
def cluster(command: list[str], folder: Path, first_port: int, settings: list[dict[str, str]]) -> Iterator[list[Node]]:
    """Starts one node for each item of `settings`. Three of them vote."""
    nodes: list[Node] = []
    try:
        for number, own in enumerate(settings):
            variables = {
                "CLUSTER": "ordinary",
                "NAME": f"n{number}",
                "NODES": "3",
                "REQUIRE_TOKEN": "false",
                "DATA": str(folder / f"n{number}"),
                "PORT": str(first_port + 2 * number),
                "HTTP": f"127.0.0.1:{first_port + 2 * number + 1}",
                "SEEDS": ",".join(f"127.0.0.1:{first_port + 2 * other}" for other in range(3)),
            }
            prefixed = {f"SLIMCLUSTER_{name}": value for name, value in (variables | own).items()}
            of_allocator = {name: value for name, value in os.environ.items() if name.startswith("MALLOC_")}
            nodes.append(Node(command, prefixed | of_allocator | {"PATH": os.defpath}))
        for node in nodes:
            node.await_ready()
        wait_for("a healthy cluster", lambda: is_healthy(nodes))
        yield nodes
    finally:
        for node in nodes:
            node.process.kill()
            node.process.wait()


def is_healthy(nodes: list[Node]) -> bool:
    views = [node.ask("GET", "/cluster") for node in nodes]
    return all(view["tolerates"] == 1 and not view["problems"] for view in views)


class Client(threading.Thread):
    """Sends numbered writes to the nodes in turn, and repeats each one until it is acknowledged."""

    def __init__(self, nodes: list[Node], part: str, number: int, period_seconds: float) -> None:
        super().__init__(daemon=True)
        self.nodes = nodes
        self.path = f"/{part}/{number}"
        self.period_seconds = period_seconds
        self.acknowledged = 0
        self.failures: list[str] = []
        self.losses: list[str] = []
        self.longest_seconds = 0.0
        self.has_ended = threading.Event()

    def run(self) -> None:
        due = time.monotonic()
        while not self.has_ended.wait(max(0, due - time.monotonic())):
            began = time.monotonic()
            wait_for(f"a write to {self.path}", self.write)
            self.longest_seconds = max(self.longest_seconds, time.monotonic() - began)
            due = max(due + self.period_seconds, began)

    def write(self) -> bool:
        ready = [node for node in self.nodes if node.gets_requests]
        node = ready[(self.acknowledged + len(self.failures)) % len(ready)]
        try:
            stored = node.ask("POST", f"{self.path}/{self.acknowledged + 1}")
        except FAILURES as error:
            self.failures.append(f"{self.path}: {error}")
            return False
        if stored is not None and stored < self.acknowledged:
            self.losses.append(f"{self.path} has only {stored} of {self.acknowledged} writes on {node.name}")
        self.acknowledged += 1
        return True

    def finish(self) -> None:
        """Stops the client. Raises an error if it has hung, or if an acknowledged write is missing."""
        if not self.is_alive():
            raise TimeoutError(f"the writes to {self.path} have hung: {self.failures[-1:]}")
        self.has_ended.set()
        self.join()
        for _ in self.nodes:
            wait_for(f"a write to {self.path}", self.write)
        if self.path.startswith("/jobs/"):
            wait_for(f"the end of {self.path}", lambda: self.nodes[0].ask("GET", self.path) == self.acknowledged)
        if self.losses:
            raise ValueError(self.losses[0])


def start_clients(nodes: list[Node], parts: list[str], writes_per_second: float) -> list[Client]:
    period_seconds = CLIENTS_PER_PART * len(parts) / writes_per_second
    clients = [Client(nodes, part, number, period_seconds) for part in parts for number in range(CLIENTS_PER_PART)]
    for client in clients:
        client.start()
    return clients
