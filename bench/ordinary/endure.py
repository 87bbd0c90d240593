#!/usr/bin/env python3
"""Runs three nodes of `ordinary` for hours, with SQL, tenants, jobs, keys, a state machine and backups.

Tenants come and go, and the nodes ship their log.
Two nodes are killed or restarted in turn, and the first one never is. The run fails if a write is lost, if the backups
stop, or if the first node's peaks still grow from the second third of the run to the last. The backup target keeps
an hour of the log, so its size counts only in a run of 100 minutes or more. The nodes inherit the variables of
glibc's allocator: with MALLOC_ARENA_MAX=1, memory that still grows is no freed memory in other arenas.
Run other work only with `nice -n 19`. Otherwise it slows the clients, and the backup target grows when it ends.
"""

import argparse
import os
import random
import re
import shutil
import signal
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from nodes import (
    Node,
    at_least,
    cluster,
    is_healthy,
    program_path,
    start_clients,
    wait_for,
)

PARTS = ["jobs", "keys", "machine", "tenants", "sql"]
WRITES_PER_SECOND = 150
FAULT_EVERY_SECONDS = 150
BACKUP_AGE_SECONDS_MAX = 300
BACKUPS = {"BACKUP_SCHEDULE": "*/2 * * * *", "BACKUP_KEEP": "3", "BACKUP_LOG": "1h"}
# A peak may grow by a tenth, and by this amount. Pools of threads and connections grow in steps.
SLACK = {"memory, MiB": 4, "descriptors": 8, "threads": 4, "disk, MiB": 16, "backup target, MiB": 16}


def mib_in(folder: Path) -> float:
    blocks = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(FileNotFoundError):
                blocks += Path(parent, name).stat().st_blocks
    return blocks * 512 / 2**20


def sample(node: Node, target: Path) -> dict[str, float]:
    return {
        "memory, MiB": node.figure("status", "RssAnon") / 1024,
        "descriptors": len(os.listdir(f"/proc/{node.process.pid}/fd")),
        "threads": node.figure("status", "Threads"),
        "disk, MiB": mib_in(node.data),
        "backup target, MiB": mib_in(target),
    }


def check_backups(node: Node) -> None:
    [age] = re.findall(r"^slimcluster_backup_age_seconds\S* (\S+)", node.text("GET", "/metrics"), re.MULTILINE)
    if float(age) > BACKUP_AGE_SECONDS_MAX:
        raise TimeoutError(f"the last backup is {age} s old")


def strike(nodes: list[Node]) -> str:
    victim = random.choice(nodes[1:])
    role = victim.ask("GET", "/cluster")["role"]
    if random.random() < 0.5:
        # Otherwise the first node would soon lead for good, and no leader would fail.
        victim.text("POST", f"/admin/transfer?to={victim.name}")
        role = "leader"
    how = random.choice([signal.SIGKILL, signal.SIGTERM])
    # After a minute, the others count the node as lost.
    absent_seconds = random.choice([0, 5, 70])
    victim.restart(how, absent_seconds)
    wait_for("a healthy cluster", lambda: is_healthy(nodes))
    return f"{how.name} for the {role} {victim.name}, absent for {absent_seconds} s"


def growing_figures(samples: list[dict[str, float]]) -> list[str]:
    third = len(samples) // 3
    thirds = [samples[:third], samples[third : 2 * third], samples[2 * third :]]
    print("| peak | first third | second | last |\n|---|--:|--:|--:|")
    growing = []
    for figure, slack in SLACK.items():
        first, second, last = (max(it[figure] for it in part) for part in thirds)
        print(f"| {figure} | {first:.0f} | {second:.0f} | {last:.0f} |")
        if last > 1.1 * second + slack:
            growing.append(figure)
    return growing


def endure(program: Path, folder: Path, first_port: int, minutes: int) -> list[str]:
    target = folder / "backups"
    target.mkdir()
    settings = BACKUPS | {"BACKUP": str(target), "BACKUP_KEY": os.urandom(32).hex()}
    # A build during the run must not change what the restarted nodes run.
    with cluster([str(shutil.copy(program, folder)), *PARTS], folder, first_port, [settings] * 3) as nodes:
        clients = start_clients(nodes, PARTS, WRITES_PER_SECOND)
        samples = []
        began = time.monotonic()
        for round_number in range(1, minutes * 60 // FAULT_EVERY_SECONDS + 1):
            fault = strike(nodes)
            samples.append(sample(nodes[0], target))
            while time.monotonic() < began + round_number * FAULT_EVERY_SECONDS:
                time.sleep(2)
                samples.append(sample(nodes[0], target))
            check_backups(nodes[0])
            figures = " ".join(f"{value:.0f}" for value in samples[-1].values())
            print(f"{(time.monotonic() - began) / 60:5.1f} min: {figures}; after {fault}", flush=True)
        for client in clients:
            client.finish()
        for node in nodes:
            node.stop(signal.SIGTERM)
    writes = sum(client.acknowledged for client in clients)
    failures = sum(len(client.failures) for client in clients)
    print(f"{writes} writes are acknowledged, and none is lost. {failures} requests have failed, and were repeated.")
    return [it for it in growing_figures(samples) if minutes >= 100 or it != "backup target, MiB"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=program_path, help="`.ci/ordinary` builds and passes it")
    parser.add_argument("--minutes", type=at_least(8), default=120, help="8 or more; the default is 120")
    parser.add_argument("--port", type=int, default=17320, help="the first of six")
    options = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="endure-"))
    print(f"The data and the logs stay in {folder} if the run fails. Each line has: {'; '.join(SLACK)}", flush=True)
    if growing := endure(options.program, folder, options.port, options.minutes):
        sys.exit(f"These figures still grow: {'; '.join(growing)}")
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
