"""Runs the operations under load, and judges what the clients saw. `.ci/kubernetes` starts it."""

import collections
import sys
import tempfile
import time
from pathlib import Path

from cluster import Cluster, Failure, require, until
from load import longest_pause
from operations import MISHAPS, PLANNED, Operation, Operator

ALL = [*PLANNED, *MISHAPS, Operator.update_without_disks]


def measure(operator: Operator, operation: Operation) -> str:
    """Runs the operation under load, and returns its line of the table."""
    name = operation.__name__
    print(f"== {name}")
    load = operator.load
    first = len(load.writes)
    began = time.monotonic()
    load.start()
    operation(operator)
    operator.cluster.await_health()
    until("writes after the operation", load.works)
    load.stop()

    writes = load.writes[first:]
    failed = [write for write in writes if write.error is not None]
    for error, count in collections.Counter(write.error for write in failed).most_common(5):
        times = [time.strftime("%T", time.gmtime(write.began)) for write in failed if write.error == error]
        print(f"{count} requests from {min(times)} to {max(times)} UTC: {error}")
    line = f"{name:24}{time.monotonic() - began:7.0f} s{len(writes):10}{len(failed):8}{longest_pause(writes):14.2f} s"
    print(line)
    require(operation in MISHAPS or not failed, f"{name} is planned, but has failed {len(failed)} requests")

    since, up_to = operator.taken_back
    acknowledged = {it.row for it in load.writes if it.error is None and not since <= it.ended <= up_to}
    lost = sorted(acknowledged - load.stored())
    require(not lost, f"{name} has lost {len(lost)} acknowledged writes, such as {lost[:10]}")
    return line


def run(operator: Operator, names: list[str]) -> None:
    began = time.monotonic()
    operator.start()
    table = [f"{'operation':24}     time  requests  failed   longest pause"]
    table.append(f"{'start':24}{time.monotonic() - began:7.0f} s")
    for operation in ALL:
        if operation.__name__ in names or not names:
            if operation is Operator.update_without_disks:
                operator.start_without_disks()
            table.append(measure(operator, operation))
    print(*table, sep="\n")
    unused = operator.page.unused | operator.backups.unused
    require(names or not unused, "no operation runs these commands of the book:\n" + "\n".join(unused))


def main(controller: str, programs: str, tag: str, *names: str) -> None:
    known = [operation.__name__ for operation in ALL]
    require(set(names) <= set(known), f"the operations are: {' '.join(known)}")
    cluster = Cluster(controller, programs, Path(tempfile.mkdtemp(prefix="runbook-")))
    try:
        run(Operator(cluster, tag), list(names))
    except Failure:
        cluster.describe()
        raise
    finally:
        cluster.clean_up()


try:
    main(*sys.argv[1:])
except Failure as failure:
    sys.exit(f"FAILED: {failure}")
