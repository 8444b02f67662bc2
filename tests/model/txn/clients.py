# SPDX-License-Identifier: Apache-2.0
"""The lines of clients: calls, reads and locks.

False, here and in events.py: a line was not possible at its time, or changed nothing.
"""
from reader import Reader, claimed
from state import Ask, Command, Message
from world import LOCK, Call, Owner, World


# ---- calls ----

def call(world: World, name: str, new: str | None, once: str | None, text: str) -> bool:
    """EXEC, or one command.  NEW: at level 4.  REQUEST: it has an id, and may be repeated."""
    if name in world.calls:
        return False
    commands = tuple(command(world, part) for part in text.removeprefix("EXEC ").split(", "))
    if once:
        shards = dict.fromkeys(one.key[0] for one in commands)
        commands += tuple(Command("REQUEST", f"{shard}?{name}") for shard in shards)
    world.calls[name] = new_call(world, name, commands)
    world.calls[name].new = bool(new)
    world.begin(world.calls[name])
    return True


def command(world: World, text: str) -> Command:
    """`FENCE O`: with the token that O has.  `WATCH a`: as a is now."""
    verb, key = text.split()
    if verb == "FENCE":
        return Command(verb, LOCK, world.owners.get(key, Owner()).token)
    if verb == "TAKE":
        return Command("ADD", key, ())
    if verb == "WATCH":
        return Command(verb, key, world.shards[key[0].upper()].committed.data.get(key, ()))
    return Command(verb, key)


def new_call(world: World, name: str, commands: tuple[Command, ...]) -> Call:
    return Call(name, commands, frozenset(
        other.name for other in world.calls.values() if other.answer == "OK"))


def repeats(world: World, name: str) -> bool:
    one = world.calls.get(name)
    if not one or not one.request or one.answer != "UNCERTAIN" or one.repeated:
        return False
    one.repeated = True
    world.begin(one)
    return True


def hears_nothing(world: World, name: str) -> bool:
    """A coordinator, or a client whose connection is gone: its time is over."""
    if name in world.coordinators:
        return coordinator_hears_nothing(world, name)
    if name not in world.calls or world.calls[name].answer:
        return False
    world.calls[name].answer = "UNCERTAIN"
    world.readers.pop(name, None)
    return True


def coordinator_hears_nothing(world: World, name: str) -> bool:
    one = world.coordinators[name]
    if one.over:
        return False
    if "silence is uncertain" not in world.rules:
        heard = {shard for shard, _, _ in one.told}
        silent = next(shard for shard, _ in one.parts if shard not in heard)
        if world.shards[silent].tells(name, True) == "NOTHING":
            one.give_up("TXNABORT")
    one.on_silence()
    world.flush(one)
    if one.forgotten:
        world.forget(name)
    return True


def dies(world: World, name: str) -> bool:
    """The coordinator of this try, and with it the client's connection."""
    if name not in world.coordinators:
        return False
    one = world.calls[world.coordinators[name].client]
    if one.id == name and not one.answer:
        one.answer = "UNCERTAIN"
    world.forget(name)
    return True


# ---- reads ----

def replica_reads(world: World, name: str, key: str) -> bool:
    """A replica looks at the claims in the state that it takes the value from (19)."""
    shard = world.shards[key[0].upper()]
    state = shard.committed if "same state" in world.rules else shard.newest
    if name in world.calls or claimed(key, state):
        return False
    one = world.calls[name] = new_call(world, name, (Command("GET", key),))
    one.answer, one.replies = "OK", ((key, shard.committed.data.get(key, ())),)
    return True


def read(world: World, name: str, keys: str) -> bool:
    if name in world.calls:
        return False
    names = tuple(keys.split(", "))
    world.calls[name] = new_call(world, name, tuple(Command("GET", key) for key in names))
    world.readers[name] = Reader(names, world.rules)
    return True


def reads(world: World, name: str, key: str) -> bool:
    reader = world.readers.get(name)
    if not reader or key in dict(reader.seen):
        return False
    reader.reads(key, world.shards[key[0].upper()].committed)
    return True


def checks(world: World, name: str, key: str) -> bool:
    reader = world.readers.get(name)
    if not reader or len(reader.seen) < len(reader.keys) or key in reader.sure:
        return False
    one = world.calls[name]
    reader.sure |= {key}
    if not reader.still(key, world.shards[key[0].upper()].committed):
        del world.readers[name]
        world.begin(one)
    elif len(reader.sure) == len(reader.keys):
        one.answer, one.replies = "OK", reader.seen
        del world.readers[name]
    return True


# ---- locks ----

def lock(world: World, name: str, verb: str, ttl: str | None, deposed: str | None) -> bool:
    """ACQUIRE waits for the lock.  RENEW and RELEASE name the owner's token."""
    owner = world.owners.setdefault(name, Owner())
    if verb != "ACQUIRE" and not owner.token:
        return False
    if verb == "RELEASE":
        if any(entry.says and entry.says.target == name for entry in world.shards["A"].tail):
            return False  # an answer that is to come would say that it has the lock
        owner.until = 0
    ask = Ask(owner.token, int(ttl or 0), world.now + int(ttl or 0))
    shard = world.shards["A"]
    if not deposed:
        world.deliver(Message("COMMANDS", name, name, "A", wait=True,
                              commands=(Command(verb, LOCK, ask),)))
    elif shard.deposed and LOCK in shard.deposed.data and "renew confirmed" not in world.rules:
        owner.until = ask.until
    return True
