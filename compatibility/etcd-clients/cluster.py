"""Three agents or three etcd servers on loopback, and the processes of their clients."""

import contextlib
import json
import os
import socket
import subprocess
import time

import psutil

CONTROL = os.environ.get("CONTROL") == "1"
# In seconds. Only a hang exceeds it.
TIMEOUT = 120
# These ports lie below those of outgoing connections, so no client takes the port of a killed node.
PORTS = iter(range(21000 + os.getpid() % 50 * 100, 27000))


def free_address():
    for port in PORTS:
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return f"127.0.0.1:{port}"
    raise RuntimeError("no free port")


def run(*command, check=True):
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT)
    assert not check or done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def wait_for(what, condition):
    end = time.monotonic() + TIMEOUT
    while not (result := condition()):
        assert time.monotonic() < end, f"not within {TIMEOUT} s: {what}"
        time.sleep(0.1)
    return result


class Cluster:
    """A node is known by its endpoint, the address for etcd's clients."""

    def __init__(self, folder):
        self.folder = folder
        self.endpoints = [free_address() for _ in range(3)]
        self.peers = [free_address() for _ in range(3)]
        self.nodes = {}
        self.processes = []

    def start(self):
        for endpoint in self.endpoints:
            self.start_node(endpoint)
        self.leader()

    def start_node(self, endpoint):
        number = self.endpoints.index(endpoint)
        name, peer = f"node{number}", self.peers[number]
        if CONTROL:
            members = ",".join(f"node{n}=http://{address}" for n, address in enumerate(self.peers))
            program = ["etcd", "--data-dir", self.folder / name]
            options = f"""--initial-cluster {members} --pre-vote
                --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer}
                --listen-client-urls http://{endpoint} --advertise-client-urls http://{endpoint}"""
        else:
            program = [os.environ["AGENT"], "agent", "--data", self.folder / name]
            options = f"""--cluster etcd-clients --nodes 3 --seeds {",".join(self.peers)}
                --port {peer.split(":")[1]} --http {free_address()} --etcd {endpoint}"""
        self.nodes[endpoint] = self.spawn(name, *program, "--name", name, *options.split())

    def leader(self):
        """Waits until all running nodes name the same one of them as the leader."""

        def agreed():
            for endpoint, node in self.nodes.items():
                assert node.poll() is None, f"the node at {endpoint} ended with {node.returncode}"
            rows = json.loads(self.etcdctl("endpoint", "status", "-w", "json", check=False) or "[]") or []
            assert all("member_id" in row["Status"]["header"] for row in rows), f"a member has the id 0: {rows}"
            endpoints = {row["Status"]["header"]["member_id"]: row["Endpoint"] for row in rows}
            leaders = {row["Status"].get("leader") for row in rows}
            return len(endpoints) == len(self.nodes) and len(leaders) == 1 and endpoints.get(leaders.pop())

        return wait_for("a leader", agreed)

    def followers(self):
        return sorted(self.nodes.keys() - {self.leader()})

    @contextlib.contextmanager
    def leader_killed(self):
        """Kills the leader, runs the block once another node leads, and restarts the killed node."""
        endpoint = self.leader()
        node = self.nodes.pop(endpoint)
        node.kill()
        node.wait()
        self.leader()
        yield endpoint
        self.start_node(endpoint)
        self.leader()

    def outlast_lease(self, seconds):
        """Waits until a new lease expires. An older lease of that length then exists only if it was renewed."""
        start = time.monotonic()
        lease = self.etcdctl("lease", "grant", str(seconds)).split()[1]
        self.etcdctl("put", "witness", "1", "--lease", lease)
        wait_for("the end of a lease", lambda: not self.keys("witness"))
        assert time.monotonic() - start >= seconds, "a lease expired early"

    def assert_nodes_agree(self):
        everything = ["get", "", "--prefix", "-w", "json"]
        first = json.loads(self.etcdctl(*everything))
        for endpoint in self.nodes:
            answer = run("etcdctl", "--endpoints", endpoint, *everything, f"--rev={first['header']['revision']}")
            assert json.loads(answer).get("kvs") == first.get("kvs"), f"the node at {endpoint} has other keys"

    def etcdctl(self, *arguments, check=True):
        return run("etcdctl", "--endpoints", ",".join(self.nodes), *arguments, check=check)

    def keys(self, prefix):
        return self.etcdctl("get", prefix, "--prefix", "--keys-only").split()

    def spawn(self, name, *command, **options):
        """Starts a process that writes to NAME.out and NAME.err."""
        with open(self.folder / f"{name}.out", "a") as out, open(self.folder / f"{name}.err", "a") as err:
            self.processes.append(subprocess.Popen(command, cwd=self.folder, stdout=out, stderr=err, **options))
        return self.processes[-1]

    def lines(self, file):
        """Returns the complete lines of a file that a process may still write to."""
        return (self.folder / file).read_text().split("\n")[:-1]

    def stop(self):
        for process in reversed(self.processes):
            if process.poll() is None:
                for member in [process, *psutil.Process(process.pid).children(recursive=True)]:
                    with contextlib.suppress(psutil.NoSuchProcess):
                        member.kill()
                process.wait()
