"""aetcd counts with transactions while the leader is killed. A client has only one endpoint, so it uses a follower."""

import asyncio

import aetcd

from cluster import CONTROL, TIMEOUT


def test_aetcd_applies_each_write_once(cluster):
    asyncio.run(asyncio.wait_for(scenario(cluster), TIMEOUT))


async def scenario(cluster):
    def kill_and_restart():
        with cluster.leader_killed() as endpoint:
            return endpoint

    first, second = cluster.followers()
    async with connect(first) as writer, connect(second) as reader:
        lock = writer.lock(b"lock", ttl=TIMEOUT)
        assert await lock.acquire()
        watch = await reader.watch(b"counter")
        start = (await writer.put(b"counter", b"0")).header.revision

        count, failures = 0, 0
        fault = asyncio.create_task(asyncio.to_thread(kill_and_restart))
        while not fault.done() or count < 100:
            try:
                assert await writer.replace(b"counter", b"%d" % count, b"%d" % (count + 1))
                count += 1
            except aetcd.ClientError as error:
                # etcd loses a write that a follower had forwarded to the killed leader. An agent must resubmit it.
                failures += 1
                if not CONTROL or failures > 1:
                    raise
                print(f"\nin flight at the kill: {error}")
                found = int((await writer.get(b"counter")).value)
                assert found in (count, count + 1)
                count = found

        history = [(start + number, number) for number in range(count + 1)]
        assert await take(watch, len(history)) == history
        async with connect(await fault) as restarted:
            assert (await restarted.get(b"counter")).version == len(history)
            assert await take(await restarted.watch(b"counter", start_revision=start), len(history)) == history
            assert not await restarted.lock(b"lock").acquire(timeout=0)
            assert await lock.release()
            assert await restarted.lock(b"lock").acquire(timeout=0)


def connect(endpoint):
    host, port = endpoint.split(":")
    return aetcd.Client(host, int(port))


async def take(watch, count):
    stream = aiter(watch)
    events = [await anext(stream) for _ in range(count)]
    return [(event.kv.mod_revision, int(event.kv.value)) for event in events]
