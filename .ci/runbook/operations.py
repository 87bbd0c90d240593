"""What an operator does, on good days and on bad ones. Each operation begins and ends with three healthy voters."""

import json
import math
import socket
import time
from collections.abc import Callable
from datetime import UTC, datetime

from book import Page
from cluster import Cluster, require, until
from load import Load

SET = "statefulset.yaml"
ROLL_OUT = "examples/kubernetes/roll-out counter"
# In this time, a roll-out that does not wait would have tried each pod.
WATCH_SECONDS = 10


class Operator:
    def __init__(self, cluster: Cluster, tag: str) -> None:
        self.cluster = cluster
        self.tag = tag
        self.page = Page("docs/operate/kubernetes.md", "# Kubernetes", {})
        replacements = {"s3://backups/shop": "/backups/counter", "shop": "counter", ":latest": f":{tag}"}
        self.backups = Page("docs/operate/backups.md", "## In Kubernetes", replacements)
        self.image = "counter"
        for file in [SET, "deployment.yaml", "recover.yaml"]:
            cluster.edit(file, ":latest", f":{tag}")
        self.has_backups = False
        # A folder that all hosts share takes the place of the bucket.
        (cluster.folder / "backups/counter").mkdir(parents=True)
        (cluster.folder / "backups/counter").chmod(0o777)
        self.volume = f"{{ name: backups, hostPath: {{ path: '{cluster.folder}/backups' }} }}"
        self.mount = "{ name: backups, mountPath: /backups }"
        # A restore has taken back the writes that ended between these times.
        self.taken_back = (0.0, 0.0)
        self.load = self.new_load("with-disks")

    def new_load(self, name: str) -> Load:
        """Each load has its own port. A host remembers an unanswered connection for two minutes, and would send a new
        one between the same ports to the same crashed pod."""
        spec = {"type": "NodePort", "selector": {"app": "counter"}, "ports": [{"port": 80, "targetPort": "http"}]}
        service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}
        self.cluster.kubectl("create", "-f", "-", given=json.dumps(service))
        return Load(f"{self.cluster.entrance}:{self.cluster.get('service', name)['spec']['ports'][0]['nodePort']}")

    def follow(self, heading: str, number: int = 0, **variables: str) -> str:
        return self.cluster.shell(self.page.block(heading, number), **variables)

    def with_cli(self, lines: str) -> None:
        # This fails if another program has the port, and would get the commands.
        socket.create_server(("127.0.0.1", 8081)).close()
        connected = "until (: </dev/tcp/127.0.0.1/8081) 2>/dev/null; do sleep 0.2; done\n"
        self.cluster.shell(self.page.block("Use the CLI") + connected + lines)

    def set_image(self, image: str) -> None:
        self.cluster.edit(SET, f"image: {self.image}:", f"image: {image}:")
        self.image = image

    def make_leader(self, pod: str) -> None:
        if self.cluster.view(pod)["leader"] != pod:
            self.with_cli(f"slimcluster transfer {pod}")

    def lead_from(self, host: str) -> str:
        """The loss of the leader is the worst case. Returns its pod."""
        pod = self.cluster.pod_on(host)
        self.make_leader(pod)
        return pod

    def require_waiting(self, lines: str, words: str, disturb: Callable[[], object] = lambda: time.sleep(1)) -> None:
        """The roll-out in these lines must say these words, and then stop no pod, while `disturb` repeats."""
        with self.cluster.started(lines) as (shell, output):
            until(f"a roll-out that says {words!r}", lambda: words in output() or shell.poll() is not None)
            before = self.cluster.running()
            end = time.monotonic() + WATCH_SECONDS
            while time.monotonic() < end:
                disturb()
            require(shell.poll() is None and self.cluster.running() == before, "the roll-out has not waited")

    def require_new_pods(self, lines: str) -> str:
        before = self.cluster.running()
        output = self.cluster.shell(lines)
        require(not before & self.cluster.running(), f"old pods remain after:\n{lines}")
        return output

    def logs(self) -> str:
        return self.cluster.kubectl("logs", "--tail=-1", "-l", "app=counter")

    def create_table(self) -> None:
        def is_created() -> bool:
            self.load.execute("CREATE TABLE IF NOT EXISTS writes (id INTEGER PRIMARY KEY)")
            return True

        self.cluster.await_health()
        until("the table", is_created)

    def start(self) -> None:
        self.cluster.edit(SET, "  volumes:\n", f"  volumes:\n        - {self.volume}\n")
        self.cluster.edit(SET, "  volumeMounts:\n", f"  volumeMounts:\n            - {self.mount}\n")
        self.follow("Kubernetes")
        self.create_table()
        require("has no effect" not in self.logs(), "the manifest has a variable that causes a warning")
        self.follow("Use the CLI", 1)

    def forbid_second_cluster(self) -> None:
        self.require_new_pods(self.page.block("Kubernetes", 1))

    def update(self) -> None:
        self.set_image("next")
        require("warning" not in self.require_new_pods(self.page.block("Updates")), "the voters are unknown")

    def new_key(self) -> None:
        """The operator may only read and evict pods, so the roll-out cannot ask for the voters."""
        self.cluster.shell("""
            old=$(kubectl get secret counter-key -o go-template='{{.data.key | base64decode}}')
            kubectl patch secret counter-key -p '{"stringData": {"key": "'"$old,$(slimcluster key)"'"}}'
            kubectl create role limited --verb=get,list,create --resource=pods,pods/eviction,statefulsets,pdb
            kubectl create rolebinding limited --role=limited --user=limited""")
        require("rollout restart" in self.cluster.shell(ROLL_OUT), "the roll-out does not mention the restart")
        output = self.require_new_pods(self.page.block("Updates", 1).replace(ROLL_OUT, f"{ROLL_OUT} --as limited"))
        require(output.count("warning") == 1, "the roll-out must warn once")
        keys = [len(self.cluster.view(pod)["keys_accepted"]) for pod in self.cluster.pods()]
        require(keys == [2, 2, 2], "a pod lacks the new key")

    def drain(self) -> None:
        _, host, other = self.cluster.hosts
        self.lead_from(host)
        drain, uncordon = self.page.block("Drain a host").splitlines()
        self.cluster.shell(drain, HOST=host)
        second = self.cluster.shell(f"! {drain} --dry-run=server --timeout=3s", HOST=other)
        require("disruption budget" in second, "the budget allows a second drain")
        self.cluster.shell(uncordon, HOST=host)

    def deleted_claim(self) -> None:
        pod = self.lead_from(self.cluster.hosts[1])
        before = self.cluster.view(pod)["node"]["id"]
        self.follow("A lost host or volume", 1, POD=pod)
        self.cluster.await_health()
        require(self.cluster.view(pod)["node"]["id"] != before, "the pod has kept its volume")

    def scale_up(self) -> None:
        self.cluster.edit(SET, "replicas: 3", "replicas: 5")
        self.with_cli(self.page.block("Scale up and down"))
        self.cluster.await_health(5)
        self.cluster.edit(SET, "replicas: 5", "replicas: 3")

    def scaling(self) -> None:
        self.scale_up()
        self.with_cli(self.page.block("Scale up and down", 1))

    def deleted_voters(self) -> None:
        """The next `kubectl apply` deletes two of five voters. The roll-out begins while they still run."""
        self.scale_up()
        before = {self.cluster.pods()[f"counter-{number}"]["metadata"]["uid"] for number in range(3)}
        lines = "kubectl rollout restart statefulset/counter\n" + self.page.block("Updates")
        self.require_waiting(lines, "waiting for the missing voters counter-3 counter-4")
        require(self.cluster.running() == before, "the roll-out has taken the majority")
        self.with_cli("slimcluster voters 3")
        self.require_new_pods(ROLL_OUT)

    def accepted_pause(self) -> None:
        self.scale_up()
        self.cluster.shell("kubectl rollout restart statefulset/counter")
        self.require_new_pods(self.page.block("Updates").replace(ROLL_OUT, f"{ROLL_OUT} --accept-pause"))
        self.with_cli("slimcluster voters 3")

    def fail_probe(self) -> None:
        """The last pod counts as not ready, until its kubelet corrects that."""
        status = '{"status": {"conditions": [{"type": "Ready", "status": "False"}]}}'
        self.cluster.kubectl("patch", "pod", "counter-2", "--subresource=status", "-p", status)

    def broken_build(self) -> None:
        working = self.image
        self.set_image("broken")
        before = self.cluster.running()
        self.require_waiting(self.page.block("Updates"), "to become ready", self.fail_probe)
        until("two ready pods", lambda: len(self.cluster.ready()) == 2)
        require(len(before & self.cluster.running()) == 2, "the broken build has reached a second pod")
        # A pod that restarts for another reason gets the broken build, too.
        second, third = self.cluster.ready()
        self.cluster.kubectl("delete", "pod", second)
        until("a second broken pod", lambda: self.cluster.view(second))
        require(self.cluster.ready() == [third], "the broken build is ready")
        self.set_image(working)
        self.follow("Updates")

    def crashed_host(self) -> None:
        host = self.cluster.hosts[1]
        pod = self.lead_from(host)
        self.cluster.crash(host)
        until("that Kubernetes notices the crash", lambda: pod not in self.cluster.ready())
        until("writes without the host", self.load.works)
        self.cluster.boot(host)

    def stop_all(self) -> None:
        self.cluster.shell(self.backups.block("Restore with a Job"))

    def new_addresses(self) -> None:
        self.stop_all()
        self.cluster.kubectl("scale", "statefulset/counter", "--replicas=3")
        self.cluster.await_health()
        require("slimcluster recover" not in self.logs(), "a node has suggested a recovery")

    def enable_backups(self) -> None:
        if not self.has_backups:
            self.require_new_pods(self.backups.block("In Kubernetes"))
            self.with_cli("slimcluster backup --now")
            self.has_backups = True

    def await_shipping(self) -> None:
        """At new addresses, the cluster first rules out that it is a copy of one that still writes heartbeats."""
        self.enable_backups()
        now = time.time()
        log = self.cluster.folder / "backups/counter/log"
        until("the shipped log", lambda: any(file.stat().st_mtime > now + 2 for file in log.glob("*/*")))

    def restore(self) -> None:
        self.await_shipping()
        at = math.floor(time.time())
        time.sleep(5)
        self.stop_all()
        self.taken_back = (at, time.time())
        job = self.backups.block("Restore with a Job", 1)
        job = job.replace("2027-01-31T14:02:59Z", datetime.fromtimestamp(at, UTC).isoformat())
        job = job.replace("volumes: [", f"volumes: [{self.volume}, ").replace("Mounts: [", f"Mounts: [{self.mount}, ")
        self.cluster.kubectl("apply", "-f", "-", given=job)
        self.cluster.shell(self.backups.block("Restore with a Job", 2))
        self.cluster.await_health()
        until("writes after the restore", self.load.works)
        # The time names a whole second.
        later = {it.row for it in self.load.writes if it.error is None and at + 1 < it.began < at + 5}
        require(later and not later & self.load.stored(), "the restore has kept later writes")

    def all_volumes_lost(self) -> None:
        self.await_shipping()
        self.stop_all()
        self.cluster.kubectl("delete", "pvc", "--all")
        self.cluster.kubectl("scale", "statefulset/counter", "--replicas=3")

    def lost_majority(self) -> None:
        # A recovery loses the writes that only the lost voters have. The leader has them all.
        self.make_leader("counter-1")
        self.cluster.kubectl("delete", "pvc", "data-counter-0", "data-counter-2", "--wait=false")
        self.cluster.kubectl("delete", "pod", "counter-0", "counter-2")
        # A node that has just started cannot tell lost voters from a stale DNS answer.
        began = time.monotonic()
        self.cluster.kubectl("delete", "pod", "counter-1")
        until("the advice to recover", lambda: "slimcluster recover" in self.cluster.kubectl("logs", "counter-1"))
        require(time.monotonic() - began >= 60, "a node has suggested a recovery within a minute")
        self.follow("A lost majority", POD="counter-1", REPLICAS="3")

    def lost_host(self) -> None:
        host = self.cluster.hosts[2]
        pod = self.lead_from(host)
        self.cluster.crash(host)
        self.follow("A lost host or volume", HOST=host)
        self.follow("A lost host or volume", 1, POD=pod)
        self.cluster.await_health()
        self.cluster.boot(host)

    def start_without_disks(self) -> None:
        self.cluster.kubectl("delete", "--cascade=foreground", "-f", f"examples/kubernetes/{SET}")
        self.load = self.new_load("without-disks")
        self.cluster.kubectl("apply", "-f", "examples/kubernetes/deployment.yaml")
        self.create_table()

    def update_without_disks(self) -> None:
        self.require_new_pods(f"""
            kubectl set image deployment/counter counter=next:{self.tag}
            kubectl rollout status deployment/counter""")


Operation = Callable[[Operator], None]
# These must fail no request.
PLANNED: list[Operation] = [
    Operator.forbid_second_cluster,
    Operator.update,
    Operator.new_key,
    Operator.drain,
    Operator.deleted_claim,
    Operator.scaling,
    Operator.deleted_voters,
    Operator.enable_backups,
]
# A lost host comes last, because two pods share a host afterwards.
MISHAPS: list[Operation] = [
    Operator.accepted_pause,
    Operator.broken_build,
    Operator.crashed_host,
    Operator.new_addresses,
    Operator.restore,
    Operator.all_volumes_lost,
    Operator.lost_majority,
    Operator.lost_host,
]
