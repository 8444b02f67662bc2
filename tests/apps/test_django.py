# SPDX-License-Identifier: Apache-2.0
"""Django's cache by django-redis: its counters and locks hold, whichever server is asked."""
import time
from concurrent.futures import ProcessPoolExecutor

import pytest
from django.conf import settings
from django.core.cache import CacheHandler
from redis.exceptions import ConnectionError, LockError

from outage import SERVER_FLAGS, across_kill, retry

settings.configure()


def cache(ports):
    """It writes to the first of these servers, reads from the others, and its KEY_PREFIX names a
    keyspace."""
    return CacheHandler({"default": {
        "BACKEND": "django_redis.cache.RedisCache", "KEY_PREFIX": "shop",
        "LOCATION": [f"redis://127.0.0.1:{port}" for port in ports]}})["default"]


@pytest.fixture(scope="module")
def ports(three):
    """One list for each server, which it heads."""
    made = three[0].ask("KEYSPACE", "CREATE", "shop", "MODE", "raft", "SHARDS", 4)
    assert made == "OK"
    three.wait_ready()
    at = [s.port for s in three]
    return [at[i:] + at[:i] for i in range(3)]


def test_django_caches(ports):
    for one in map(cache, ports):
        one.set("n", 1, timeout=100)
        assert (one.incr("n", 4), one.decr("n"), one.get("n")) == (5, 4, 4)
        assert 98 <= one.ttl("n") <= 100
        assert one.add("n", 7) is False and one.add("new", {"a": "ü"}, timeout=None) is True
        assert one.get("new") == {"a": "ü"} and one.ttl("new") is None
        with pytest.raises(ValueError, match="not found"):
            one.incr("none")
        many = {f"many{i}": i for i in range(30)}
        one.set_many(many, timeout=100)
        assert one.get_many([*many, "none"]) == many
        assert one.delete_pattern("many*") == 30
        assert sorted(one.keys("*")) == ["n", "new"]
        assert one.delete_many(["n", "new"]) == 2


def test_clear_empties_the_database_of_the_cache_alone(three, ports):
    one, other = (CacheHandler({"default": {
        "BACKEND": "django_redis.cache.RedisCache",
        "LOCATION": f"redis://127.0.0.1:{three[n].port}/{n}"}})["default"] for n in (0, 1))
    shop = cache(ports[0])
    for c in one, other, shop:
        c.set("k", 1)
    other.clear()
    assert (one.get("k"), other.get("k"), shop.get("k")) == (1, None, 1)
    other.set("k", 2)
    one.clear()
    assert (one.get("k"), other.get("k"), shop.get("k")) == (None, 2, 1)
    shop.delete("k")


def count(ports):
    """Counts are lost if two processes are inside at once."""
    one = cache(ports)
    for _ in range(20):
        with one.lock("counting", timeout=10, sleep=0.002):
            one.set("count", one.get("count", 0) + 1)
        one.incr("hits")


def test_a_django_lock_excludes_other_processes(ports):
    one = cache(ports[0])
    one.set("hits", 0)
    with ProcessPoolExecutor(2) as processes:
        list(processes.map(count, ports[1:]))
    assert one.get("count") == one.get("hits") == 40


def test_a_django_lock_is_its_owners_until_its_lease_ends(ports):
    one = cache(ports[0]).lock("owned", timeout=100)
    other = cache(ports[1]).lock("owned", timeout=100, sleep=0.01)
    assert one.acquire() and not other.acquire(blocking=False)
    other.local.token = b"another"
    with pytest.raises(LockError):
        other.release()
    began = time.monotonic()
    assert one.extend(1, replace_ttl=True)
    assert other.acquire() and time.monotonic() - began > 0.99
    with pytest.raises(LockError):
        one.release()
    other.release()


def test_counters_and_locks_outlive_the_leader(make_cluster):
    cluster = make_cluster(3, args=SERVER_FLAGS)
    leader = cluster.wait_leader()
    caches = [cache([s.port]) for s in cluster.others(leader)]
    held = caches[0].lock("held", timeout=100)
    assert held.acquire() and caches[0].add("hits", 0)
    counts, lost = [], []

    def hit(one):
        try:
            counts.append(one.incr("hits"))
        except ConnectionError as error:
            lost.append(error)
        assert not retry(lambda: one.lock("held").acquire(blocking=False))

    across_kill(leader, caches * 2, 20, hit)
    assert len(set(counts)) == len(counts)
    assert len(counts) <= caches[1].get("hits") <= len(counts) + len(lost)
    held.release()
    assert caches[1].lock("held").acquire(blocking=False)
