"""Clients that insert numbered rows at a fixed rate, and remember each answer."""

import http.client
import itertools
import json
import threading
import time
from dataclasses import dataclass

# Each request has its own thread and connection, so one that hangs hides no pause, and causes none.
INTERVAL_SECONDS = 0.05
TIMEOUT_SECONDS = 10


@dataclass(frozen=True)
class Write:
    row: int
    began: float
    ended: float
    error: str | None


def post(address: str, path: str, body: object) -> bytes:
    """Raises OSError unless the status is 200."""
    connection = http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)
    try:
        connection.request("POST", path, json.dumps(body))
        response = connection.getresponse()
        answer = response.read()
    except http.client.HTTPException as error:
        raise OSError(repr(error)) from error
    finally:
        connection.close()
    if response.status != 200:
        raise OSError(f"{response.status} {answer.decode(errors='replace').strip()}")
    return answer


class Load:
    def __init__(self, address: str) -> None:
        self.address = address
        self.writes: list[Write] = []
        self.rows = itertools.count()
        self.stopping = threading.Event()
        self.sender: threading.Thread | None = None

    def execute(self, sql: str) -> None:
        post(self.address, "/sql/execute", {"statements": [{"sql": sql}]})

    def stored(self) -> set[int]:
        answer = post(self.address, "/sql/query", {"sql": "SELECT id FROM writes"})
        return {row for (row,) in json.loads(answer)["rows"]}

    def start(self) -> None:
        self.stopping.clear()
        self.sender = threading.Thread(target=self.send, daemon=True)
        self.sender.start()

    def stop(self) -> None:
        """Returns when each request has ended."""
        self.stopping.set()
        if self.sender:
            self.sender.join()

    def send(self) -> None:
        requests: list[threading.Thread] = []
        while not self.stopping.wait(INTERVAL_SECONDS):
            requests = [request for request in requests if request.is_alive()]
            requests.append(threading.Thread(target=self.write, args=[next(self.rows)], daemon=True))
            requests[-1].start()
        for request in requests:
            request.join()

    def write(self, row: int) -> None:
        began = time.time()
        error = None
        try:
            self.execute(f"INSERT INTO writes VALUES ({row})")
        except OSError as failure:
            error = str(failure)
        self.writes.append(Write(row, began, time.time(), error))

    def works(self) -> bool:
        """Whether the last two seconds have had writes, and no failed one."""
        recent = [write for write in self.writes if write.ended > time.time() - 2]
        return bool(recent) and all(write.error is None for write in recent)


def longest_pause(writes: list[Write]) -> float:
    """The longest time without an acknowledgement."""
    times = [min(write.began for write in writes), *sorted(write.ended for write in writes if write.error is None)]
    return max(later - earlier for earlier, later in itertools.pairwise(times))
