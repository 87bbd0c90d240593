"""Kills and restarts the leader for the program in `rust`, which has the assertions."""

import subprocess

from cluster import TIMEOUT, wait_for


def test_etcd_client(cluster):
    endpoints = [cluster.leader(), *cluster.followers()]
    program = cluster.spawn("rust", "etcd-client-check", *endpoints, stdin=subprocess.PIPE, bufsize=0)

    def await_request(request):
        wait_for(request, lambda: request in cluster.lines("rust.out") or program.poll() is not None)
        assert program.poll() is None, "\n".join(cluster.lines("rust.err"))

    await_request("kill")
    with cluster.leader_killed() as killed:
        assert killed == endpoints[0], "the leader changed without a fault"
        program.stdin.write(b"\n")
        await_request("restart")
    program.communicate(b"\n", TIMEOUT)
    assert program.returncode == 0, "\n".join(cluster.lines("rust.err"))
