# SPDX-License-Identifier: Apache-2.0
"""The lines that are possible next: by itself, when time is over, and when something goes wrong."""
from collections.abc import Iterator

from events import may_arrive, may_go
from world import LOCK, World


def natural(world: World) -> list[str]:
    """Clients go on, messages arrive, and logs are written."""
    lines = [line for line, message in world.messages.items() if may_arrive(world, message)]
    lines += [f"{shard.name} commits" for shard in world.shards.values() if shard.tail]
    lines += world.plan
    lines += [f"{name} repeats" for name, call in world.calls.items()
              if call.request and call.answer == "UNCERTAIN" and not call.repeated]
    for name, reader in world.readers.items():
        seen = dict(reader.seen)
        lines += [f"{name} reads {key}" for key in reader.keys if key not in seen]
        if len(seen) == len(reader.keys):
            lines += [f"{name} checks {key}" for key in reader.keys if key not in reader.sure]
    return lines + [f"{name} is gone" for name in world.shards if may_go(world, name)]


def patience(world: World) -> list[str]:
    """Nothing else is possible, so somebody's time is over."""
    return (list(doubts(world)) or list(reservations(world, True)) or list(silence(world))
            or ["the backup is given up"] * any(shard.held for shard in world.shards.values())
            or ["time passes 1"] * any(message.commands[0].verb == "ACQUIRE"
                                       for message in world.shards["A"].waiting))


def doubts(world: World) -> Iterator[str]:
    """ASK, where the answer will help."""
    for shard in world.shards.values():
        for id_, item in shard.committed.items.items():
            if item != shard.newest.items.get(id_):
                continue
            for name in item.shards:
                word = world.shards[name].tells(id_, False)
                if name == shard.name or not word or item.done and word == "PREPARED":
                    continue
                if shard.waits_for_hub(item, word):
                    continue
                told = f"{shard.name} hears TOLD {word} {id_} from {name}"
                if (id_, name) not in shard.heard and told not in world.messages:
                    yield f"{shard.name} asks {name} about {id_}"


def reservations(world: World, abandoned: bool) -> Iterator[str]:
    """Yields the end of each reservation, or only of those whose try is over."""
    for shard in world.shards.values():
        for message in shard.reserved:
            one = world.coordinators.get(message.id)
            if not abandoned or not one or one.over:
                yield f"{shard.name} drops the reservation of {message.id}"


def silence(world: World) -> Iterator[str]:
    for id_, coordinator in world.coordinators.items():
        if not coordinator.over:
            yield f"{id_} hears nothing"
    for name, call in world.calls.items():
        if not call.answer and call.id not in world.coordinators:
            yield f"{name} hears nothing"


def deadlock(world: World) -> str:
    """Says who waits in vain, now that nothing can happen but that a time is over."""
    lock = world.shards["A"].newest.data.get(LOCK)
    waiting = {message.id for shard in world.shards.values() for message in shard.waiting}
    if lock and lock.owner in waiting:
        return f"{lock.owner} waits for its own lock"
    running = {id_ for id_, one in world.coordinators.items() if not one.over}
    prepared = {id_ for shard in world.shards.values()
                for id_, item in shard.newest.items.items() if not item.done}
    reserved = {message.id for shard in world.shards.values() for message in shard.reserved}
    if running and running <= waiting and prepared | reserved <= running:
        if not any(shard.held for shard in world.shards.values()):
            return f"{' and '.join(sorted(running))} wait for each other"
        if any(not item.done for name, shard in world.shards.items() if name not in world.copies
               for item in shard.newest.items.values()):
            return f"{' and '.join(sorted(prepared))} and the backup wait for each other"
    return ""


def troubles(world: World) -> Iterator[str]:
    for line, message in world.messages.items():
        yield line.replace(" hears ", " never hears ")
        if message.kind in ("COMMIT", "ABORT") or (
                message.kind == "PREPARE" and "sent once" not in world.rules):
            yield line.replace(" hears ", " hears a copy of ")
    for id_ in world.coordinators:
        yield f"{id_} dies"
    for shard in world.shards.values():
        yield f"{shard.name} gets a new leader"
        for keeps in range(1, len(shard.tail) + 1):
            yield f"{shard.name} gets a new leader that keeps {keeps}"
        for message in shard.waiting:
            yield f"{shard.name} lets {message.id} wait no longer"
    if LOCK in world.shards["A"].newest.data:
        yield from ("A begins a transfer", "A transfers leadership")
    yield from doubts(world)
    yield from reservations(world, False)
    yield from deposed(world)
    yield from silence(world)
    yield from ages(world)


def deposed(world: World) -> Iterator[str]:
    """A leader that does not know yet of the next one still answers."""
    for message in world.messages.values():
        if message.kind == "PREPARE" and world.shards[message.target].deposed:
            yield f"the deposed leader of {message.target} refuses {message.id}"
    for shard in world.shards.values():
        for id_, item in shard.committed.items.items():
            for name in item.shards.replace(shard.name, ""):
                if "read round" not in world.rules and world.shards[name].deposed:
                    yield f"{shard.name} asks the deposed leader of {name} about {id_}"


def ages(world: World) -> Iterator[str]:
    """Time goes on: leases end, and answers to requests are forgotten."""
    if LOCK in world.shards["A"].newest.data:
        yield "time passes 2"
    for name, call in world.calls.items():
        if call.request and not world.forgotten:
            yield from (f"{shard} forgets {name}" for shard in call.shards)
