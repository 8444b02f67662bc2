# SPDX-License-Identifier: Apache-2.0
"""The lines of stories.  False: a line was not possible at its time, or changed nothing."""
from command import parse
from state import majority
from world import World, Wrong


def call(world: World, name: str, server: str, text: str) -> bool:
    if name in world.calls or server not in world.servers:
        return False
    if text.startswith("SWEEP"):  # it belongs to a change of members
        if world.epoch % 2 == 0:
            return False
        hears_of(world, server, str(world.epoch))
    world.begin(name, server, parse(text))
    return True


def hears_nothing(world: World, name: str) -> bool:
    """The client's time is over."""
    if name not in world.calls or world.calls[name].answer:
        return False
    one = world.calls[name]
    if one.needs_outcome:
        raise Wrong(f"{name} is UNCERTAIN, although {one.server} had reconnected before it began")
    one.answer = "UNCERTAIN"
    if one.server in world.servers:
        world.servers[one.server].drop(name)
    world.forget(name)
    return True


def arrives(world: World, target: str, how: str, what: str, late: str | None) -> bool:
    message = world.messages.get(f"{target} hears {what}")
    if not message:
        return False
    if how != "hears a copy of":
        del world.messages[message.line]
    if how != "never hears":
        world.deliver(message, bool(late))
    return True


def tries_again(world: World, name: str) -> bool:
    server = world.servers.get(name)
    if not server or not server.idle():
        return False
    server.tries_again()
    world.flush(name)
    return True


def reconnects(world: World, name: str, for_good: str | None) -> bool:
    """The server learns that a connection has broken, and that the new one is open."""
    server = world.servers.get(name)
    if not server or server.writes or server.waiting:
        return False  # a request that overlaps the break may end as UNCERTAIN
    if for_good:
        world.reconnected |= {name}
    server.reconnects()
    return True


def restarts(world: World, name: str) -> bool:
    """Its clients hear nothing, and answers to it find nobody."""
    if name not in world.servers:
        return False
    for one, its in world.calls.items():
        if its.server == name:
            hears_nothing(world, one)
    world.servers[name].restarts()
    return True


def loses_disk(world: World, name: str) -> bool:
    """The server that comes back is another one, and no member yet (17).  A majority is left."""
    rest = world.servers.keys() - {name}
    if not all(majority(members, rest) for members in world.members[world.epoch:]):
        return False
    if not restarts(world, name):
        return False
    del world.servers[name]
    if "new id" not in world.rules:
        world.add(name)
    return True


def may_begin(world: World, epoch: int) -> bool:
    """One change at a time: its second half begins when the bucket is swept (15)."""
    return epoch == world.epoch + 1 < len(world.members) and (
        epoch % 2 == 1 or world.swept == world.epoch or "sweep" not in world.rules)


def begins(world: World, epoch: str) -> bool:
    if not may_begin(world, int(epoch)):
        return False
    world.epoch = int(epoch)
    return True


def hears_of(world: World, name: str, epoch: str) -> bool:
    server = world.servers.get(name)
    if not server or not server.epoch < int(epoch) <= world.epoch:
        return False
    server.enters(int(epoch))
    return True
