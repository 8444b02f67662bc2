# SPDX-License-Identifier: Apache-2.0
"""The lines of messages, shards and backups."""
from shard import Shard
from state import Entry, Message, State
from world import LOCK, World, Wrong


# ---- messages and time ----

def may_arrive(world: World, message: Message) -> bool:
    """COMMIT, ABORT and TOLD never stand behind a request that waits (18)."""
    shard = world.shards.get(message.target)
    return not shard or message.kind in ("PREPARE", "RESERVE") or (
        "words pass" in world.rules or not shard.waiting)


def arrives(world: World, heard: str, line: str) -> bool:
    """A message arrives, or is lost, or arrives while a copy of it is still under way."""
    message = world.messages.get(heard)
    if not message or not may_arrive(world, message):
        return False
    if " a copy of " not in line:
        del world.messages[heard]
    elif message.kind == "PREPARE" and "sent once" in world.rules:
        return False
    if " never " not in line:
        world.deliver(message)
    return True


def passes(world: World, time: str) -> bool:
    world.now += int(time)
    for shard in world.shards.values():
        shard.now = world.now
        shard.look_again()
        world.flush(shard)
    return True


# ---- shards ----

def commits(world: World, name: str) -> bool:
    shard = world.shards[name]
    if not shard.tail:
        return False
    shard.commits()
    world.flush(shard)
    return True


def new_leader(world: World, name: str, keeps: str | None) -> bool:
    """It has a part of the entries that were not committed, from the first on."""
    shard = world.shards[name]
    if int(keeps or 0) > len(shard.tail):
        return False
    shard.new_leader(int(keeps or 0))
    world.flush(shard)
    if shard.held:
        end_backup(world)
    return True


def begins_transfer(world: World, name: str) -> bool:
    """The leader logs the remaining times.  Any event may follow, including a crash."""
    return world.shards[name].log_remainders()


def transfers(world: World, name: str) -> bool:
    """A planned transfer succeeds, and must not extend any lease that is still running."""
    shard = world.shards[name]
    shard.log_remainders()
    commits(world, name)
    before = dict(shard.leases)
    new_leader(world, name, None)
    for key, ends in shard.leases:
        if ends > max(before[key], world.now + 1):
            raise Wrong(f"the transfer extends the lock by {ends - before[key]}")
    return True


def deposed_refuses(world: World, name: str, id_: str) -> bool:
    """It sees old claims.  A PREPARE that it has refused is in no log, so NO is true."""
    line = f"{name} hears PREPARE {id_}"
    if line not in world.messages or not world.shards[name].deposed:
        return False
    world.shards[name].say(world.messages.pop(line), "NO", "CLAIMED")
    world.flush(world.shards[name])
    return True


def asks(world: World, name: str, other: str, id_: str) -> bool:
    """ASK, and TOLD leaves.  An ASK that is late is one that was sent later."""
    shard, asked = world.shards[name], world.shards[other]
    item = shard.committed.items.get(id_)
    if not item or item != shard.newest.items.get(id_) or other not in item.shards:
        return False
    word = asked.tells(id_, not item.done)
    return bool(word) and tell(world, shard, other, id_, word)


def asks_deposed(world: World, name: str, other: str, id_: str) -> bool:
    """A leader that was deposed answers only where no read round is asked for (13)."""
    shard, old = world.shards[name], world.shards[other].deposed
    if "read round" in world.rules or old is None or id_ in old.items:
        return False
    return id_ in shard.committed.items and tell(world, shard, other, id_, "NOTHING")


def tell(world: World, shard: Shard, other: str, id_: str, word: str) -> bool:
    message = Message("TOLD", id_, other, shard.name, word)
    world.messages[message.line] = message
    return True


def forgets(world: World, name: str, request: str) -> bool:
    """Ten minutes are over at this shard, and not yet at the others."""
    shard, key = world.shards[name], f"{name.lower()}?{request}"
    if key not in shard.newest.data or world.forgotten or len(world.calls[request].shards) == 1:
        return False
    world.forgotten = True
    shard.forget_request(key)
    return True


def waits_no_longer(world: World, name: str, id_: str) -> bool:
    shard = world.shards[name]
    if not shard.end_wait(id_):
        return False
    world.flush(shard)
    return True


def drops_reservation(world: World, name: str, id_: str) -> bool:
    """The reservation has expired, or its coordinator is unreachable."""
    shard = world.shards[name]
    if all(message.id != id_ for message in shard.reserved):
        return False
    shard.release(id_)
    shard.look_again()
    world.flush(shard)
    return True


def closes(world: World, name: str) -> bool:
    """DROP of the keyspace."""
    shard = world.shards[name]
    if shard.closing:
        return False
    shard.closing = True
    shard.look_again()
    world.flush(shard)
    return True


def may_go(world: World, name: str) -> bool:
    """The shard is deleted when no TXN item is left in it (22)."""
    shard = world.shards[name]
    return shard.closing and not shard.gone and (
        "close waits" not in world.rules or not shard.newest.items and not shard.tail)


def is_gone(world: World, name: str) -> bool:
    if not may_go(world, name):
        return False
    world.shards[name].delete()
    return True


# ---- backups ----

def quiet(world: World, shard: Shard) -> bool:
    """It is held, and nothing is PREPARED there any more."""
    return shard.held and ("backup waits" not in world.rules
                           or all(item.done for item in shard.newest.items.values()))


def holds(world: World, name: str) -> bool:
    """The shard holds back PREPARE until its copy is taken (23)."""
    shard = world.shards[name]
    if shard.held or name in world.copies:
        return False
    shard.held = True
    shard.look_again()
    world.flush(shard)
    return True


def copies(world: World, name: str) -> bool:
    """The copy has keys only.  Nothing else would help it: no transaction is open."""
    shard = world.shards[name]
    if name in world.copies or shard.tail:
        return False
    if "backup holds" in world.rules and not all(
            other in world.copies or quiet(world, world.shards[other]) for other in world.shards):
        return False
    world.copies[name] = State(shard.committed.data, {})
    let_go(world, shard)
    return True


def let_go(world: World, shard: Shard) -> None:
    shard.held = False
    shard.look_again()
    world.flush(shard)


def end_backup(world: World) -> bool:
    """It must begin again."""
    world.copies = {}
    for shard in world.shards.values():
        let_go(world, shard)
    return True


def restored(world: World) -> bool:
    """All that is not in the backup is lost, so no answer from before it counts."""
    if len(world.copies) < len(world.shards):
        return False
    for name, state in world.copies.items():
        if "restore frees" in world.rules:
            state = state.after(Entry(((LOCK, None),)))
        world.shards[name] = Shard(name, world.rules)
        world.shards[name].committed = world.shards[name].newest = state
    world.coordinators, world.readers, world.messages, world.owners = {}, {}, {}, {}
    for one in world.calls.values():
        one.answer, one.replies, one.after = "UNCERTAIN", (), frozenset()
    return passes(world, "1")
