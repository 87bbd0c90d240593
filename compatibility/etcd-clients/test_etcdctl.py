"""`etcdctl lock` and `etcdctl elect` keep their holder and their queue when the leader is killed."""

import signal

from cluster import TIMEOUT, wait_for

TTL = 10
# The holder stays until the file `release` exists, and then long enough for a second holder to show.
SECTION = 'echo "enter $0"; until [ -e release ]; do sleep 0.1; done; sleep 0.2; echo "leave $0"'


def spawn(cluster, name, *arguments):
    return cluster.spawn(name, "etcdctl", "--endpoints", ",".join(cluster.endpoints), *arguments)


def test_lock_has_one_holder_at_a_time(cluster):
    names, clients = "abcdef", []
    for name in names:
        clients.append(spawn(cluster, "lock", "lock", f"--ttl={TTL}", "mutex", "--", "sh", "-c", SECTION, name))
        wait_for(f"{name} in the queue", lambda: len(cluster.keys("mutex/")) == len(clients))
    queue = cluster.keys("mutex/")

    with cluster.leader_killed():
        cluster.outlast_lease(TTL + 2)
        assert cluster.keys("mutex/") == queue
        assert cluster.lines("lock.out") == ["enter a"]
        (cluster.folder / "release").touch()

    assert [client.wait(TIMEOUT) for client in clients] == [0] * len(names), cluster.lines("lock.err")
    assert cluster.lines("lock.out") == [f"{step} {name}" for name in names for step in ("enter", "leave")]
    assert cluster.keys("mutex/") == []


def test_elect_passes_the_office_on_in_order(cluster):
    def winners(file):
        # Each winner takes two lines: its key and its name.
        return cluster.lines(file)[1::2]

    names, candidates = ["a", "b", "c"], []
    spawn(cluster, "observer", "elect", "--listen", "office")
    for name in names:
        candidates.append(spawn(cluster, "elect", "elect", "office", name))
        wait_for(f"{name} in the queue", lambda: len(cluster.keys("office/")) == len(candidates))

    for turn, (name, candidate) in enumerate(zip(names, candidates, strict=True), 1):
        wait_for(f"{name} in office", lambda n=name: n in winners("elect.out") and n in winners("observer.out"))
        with cluster.leader_killed():
            assert winners("elect.out") == winners("observer.out") == names[:turn]
            candidate.send_signal(signal.SIGINT)
            assert candidate.wait(TIMEOUT) == 0, cluster.lines("elect.err")
    assert cluster.keys("office/") == []
