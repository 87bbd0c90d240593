#!/usr/bin/env python3
"""Runs ordinary programs with two builds of `ordinary`, and prints their costs side by side.

Each cluster has a steady load while all its nodes save a snapshot, and then its leader restarts. The builds take turns.
The status is 1 if the new build is worse beyond the noise: in every round, and by more than the figure's tolerance.
"""

import argparse
import resource
import signal
import sys
import tempfile
import threading
import time
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from statistics import median

from nodes import FAILURES, Node, at_least, cluster, program_path, start_clients

PHASE_SECONDS = 5


@dataclass
class Program:
    part: str
    writes_per_second: float = 150
    # For each state machine. A profile takes about 800 bytes of memory.
    profiles: int = 0
    zones: str = ""


PROGRAMS = {
    "idle": Program("machine", writes_per_second=1),
    # Its encoding exceeds 16 MiB, where the checks of a snapshot change. Those of the twenty machines stay below.
    "small-maps": Program("machine", profiles=320_000),
    "twenty-machines": Program("machines", profiles=4_000),
    "sql": Program("sql"),
    "queue": Program("jobs"),
    "three-zones": Program("keys", zones="aabbcc"),
}
# A loss counts if it exceeds the factor, and also the amount. Pauses vary most, because each is a single event.
TOLERANCES = {
    "peak MiB": (1.1, 4),
    "longest pause, ms": (1.5, 100),
    "processor seconds": (1.15, 0.2),
    "MiB written": (1.1, 2),
    # A plain `BEGIN` fails a few times on each new leader, until that has learned which queries lead to a write.
    "failed requests": (2, 0),
    "elections": (1, 0),
    "changes of voters": (1, 0),
    "problems": (1, 0),
}


class Watcher(threading.Thread):
    """Looks at the status of all nodes, as a dashboard would.

    A problem counts if a node shows it twice in a row. Each restart causes some for milliseconds, and whether one look
    meets those is chance.
    """

    def __init__(self, nodes: list[Node]) -> None:
        super().__init__(daemon=True)
        self.nodes = nodes
        self.voters: list[list[str]] = []
        self.problems: set[str] = set()
        self.has_ended = threading.Event()

    def run(self) -> None:
        shown: dict[str, set[str]] = {}
        while not self.has_ended.wait(0.25):
            for node in self.nodes:
                with suppress(*FAILURES):
                    view = node.ask("GET", "/cluster")
                    kinds = {problem["kind"] for problem in view["problems"]}
                    self.problems |= kinds & shown.get(node.name, set())
                    shown[node.name] = kinds
                    if view["role"] == "leader":
                        self.voters.append(sorted(view["voters"]))


def seconds_of_ended_nodes() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(build: Path, program: Program, first_port: int) -> dict[str, float]:
    settings = [{"ZONE": zone} for zone in program.zones] or [{}] * 3
    seconds_before = seconds_of_ended_nodes()
    command = [str(build.resolve()), program.part]
    with tempfile.TemporaryDirectory() as folder, cluster(command, Path(folder), first_port, settings) as nodes:
        if program.profiles:
            nodes[0].ask("POST", f"/{program.part}/fill/{program.profiles}")
        first_term = nodes[0].ask("GET", "/cluster")["term"]
        watcher = Watcher(nodes)
        watcher.start()
        clients = start_clients(nodes, [program.part], program.writes_per_second)
        time.sleep(PHASE_SECONDS)
        for node in nodes:
            node.text("POST", f"/admin/snapshot?name={node.name}")
        time.sleep(PHASE_SECONDS)
        leader = next(node for node in nodes if node.ask("GET", "/cluster")["role"] == "leader")
        leader.gets_requests = False
        # A load balancer lets the running requests end before the deployment stops the node.
        time.sleep(0.5)
        leader.restart(signal.SIGTERM)
        time.sleep(PHASE_SECONDS)
        watcher.has_ended.set()
        watcher.join()
        for client in clients:
            client.finish()
        elections = nodes[0].ask("GET", "/cluster")["term"] - first_term
        for node in nodes:
            node.stop(signal.SIGKILL)
    failures = [failure for client in clients for failure in client.failures]
    for note in [*sorted(watcher.problems), *failures[:3]]:
        print(f"  {note}", file=sys.stderr)
    return {
        "peak MiB": max(node.peak_kib for node in nodes) / 1024,
        "longest pause, ms": 1e3 * max(client.longest_seconds for client in clients),
        "processor seconds": seconds_of_ended_nodes() - seconds_before,
        "MiB written": sum(node.written_bytes for node in nodes) / 2**20,
        "failed requests": len(failures),
        "elections": elections,
        "changes of voters": len(list(groupby(watcher.voters))) - 1,
        "problems": len(watcher.problems),
    }


def is_worse(figure: str, old: list[float], new: list[float]) -> bool:
    factor, amount = TOLERANCES[figure]
    return min(new) > max(old) and median(new) > max(median(old) * factor, median(old) + amount)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=program_path, help="`.ci/ordinary` builds and passes both programs")
    parser.add_argument("new", type=program_path)
    parser.add_argument("--only", action="append", choices=PROGRAMS, help="a program; the default is all")
    parser.add_argument("--rounds", type=at_least(1), default=3, help="the default is 3")
    parser.add_argument("--port", type=int, default=17300, help="the first of twelve")
    options = parser.parse_args()
    table = [f"| old / new | {' | '.join(TOLERANCES)} |", "|---|" + "--:|" * len(TOLERANCES)]
    losses = []
    print(f"Each line has: {'; '.join(TOLERANCES)}", file=sys.stderr)
    for name in options.only or PROGRAMS:
        runs: dict[str, list[dict[str, float]]] = {"old": [], "new": []}
        for number in range(options.rounds):
            for build in sorted(runs, reverse=number % 2 == 0):
                figures = measure(getattr(options, build), PROGRAMS[name], options.port)
                print(f"{name}, {build}:", *(f"{it:.1f}" for it in figures.values()), file=sys.stderr)
                runs[build].append(figures)
        cells = []
        for figure in TOLERANCES:
            old, new = ([run[figure] for run in runs[build]] for build in runs)
            cell = " / ".join(f"{median(it):.{1 if figure == 'processor seconds' else 0}f}" for it in (old, new))
            if is_worse(figure, old, new):
                losses.append(f"{name}: {figure}")
                cell = f"**{cell}**"
            cells.append(cell)
        table.append(f"| {name} | {' | '.join(cells)} |")
    print(*table, sep="\n", flush=True)
    if losses:
        sys.exit(f"The new build is worse beyond the noise in {'; '.join(losses)}")


if __name__ == "__main__":
    main()
