"""Locks with a Python library. Reads one command per line from standard input, and prints one line for each result.

The tests in tests/extended/deploy/interop start it.

client.py redis PORT       the Lock of redis-py, with one node
client.py pottery PORT...  the Redlock of pottery, with several nodes
"""

import os
import random
import sys
import time

import redis


class RedisPy:
    def __init__(self, ports):
        (port,) = ports
        self.redis = redis.Redis(port=port)

    def lock(self, key, ttl):
        return self.redis.lock(key, timeout=ttl)

    def acquire(self, lock):
        return lock.acquire(blocking=False)

    def release(self, lock):
        try:
            lock.release()
            return True
        except redis.exceptions.LockNotOwnedError:
            return False


class Pottery:
    def __init__(self, ports):
        import pottery

        # pottery does not wait for the slowest nodes. With one connection for each node, an acquire seldom arrives after its
        # release. Such an acquire would keep the lock until it expires.
        self.nodes = {
            redis.Redis(
                connection_pool=redis.BlockingConnectionPool(port=port, max_connections=1, timeout=None)
            )
            for port in ports
        }
        self.pottery = pottery

    def lock(self, key, ttl):
        # pottery adds this prefix itself.
        prefix, key = key.split(":", 1)
        assert prefix == "redlock"
        return self.pottery.Redlock(key=key, masters=self.nodes, auto_release_time=ttl)

    def acquire(self, lock):
        return lock.acquire(blocking=False)

    def release(self, lock):
        try:
            lock.release()
            return True
        except self.pottery.ReleaseUnlockedLock:
            return False


def send(line):
    print(line, flush=True)


def count(client, key, ttl, path, index):
    """Increments one of several counters in a file, each time with the lock. Stops when the file `path.enough` exists.

    If two clients had the lock at the same time, one of them would overwrite the counter of the other.
    """
    increments, refused = 0, 0
    while not os.path.exists(path + ".enough"):
        lock = client.lock(key, int(ttl) / 1000)
        if not client.acquire(lock):
            refused += 1
            time.sleep(random.uniform(0, 0.02))
            continue
        with open(path) as file:
            counters = [int(word) for word in file.read().split()]
        time.sleep(0.001)
        counters[index] += 1
        increments += 1
        with open(path, "w") as file:
            file.write(" ".join(map(str, counters)))
        if not client.release(lock):
            sys.exit("the lock expired while it was held")
        time.sleep(random.uniform(0, 0.004))
    send(f"counted {increments} refused {refused}")


def main():
    name, *ports = sys.argv[1:]
    client = {"redis": RedisPy, "pottery": Pottery}[name]([int(port) for port in ports])
    lock = None
    send("ready")
    for line in sys.stdin:
        match line.split():
            case ["acquire", key, ttl]:
                lock = client.lock(key, int(ttl) / 1000)
                send("acquired" if client.acquire(lock) else "busy")
            case ["release"]:
                send("released" if client.release(lock) else "not ours")
            case ["count", key, ttl, path, index]:
                count(client, key, ttl, path, int(index))


main()
