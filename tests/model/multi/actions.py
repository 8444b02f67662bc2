# SPDX-License-Identifier: Apache-2.0
"""The actions of stories.  False: one was not possible at its time, or changed nothing."""
from collections.abc import Callable, Iterable

import command
import settled
import transfer
from command import Write
from entry import Entry, may_apply
from sites import MAX_CLOCK_SKEW, Site
from state import FOREVER, Dot, Writer
from world import NAMES, World


# ---- clients ----

def write(world: World, site: Site, *words: str) -> bool:
    """One command, or several in a MULTI, divided by commas: one entry (M3)."""
    if not site.ready:
        return False  # it forwards commands to others (M14)
    writer = site.writer or Writer(site.name, world.draw() if "new writer" in world.rules else 0)
    dot = Dot(writer, site.vector.get(writer, 0) + 1)
    together = Write((), ())
    for part in " ".join(words).removeprefix("MULTI ").split(", "):
        one = run(world, site, dot, part.split())
        if one:
            together += one
    if not together.effects:
        return False
    past = site.seen
    entry = site.write(dot, together.effects, len(world.oracle.events), world.clock(site))
    world.oracle.tell(entry, past, together.deeds)
    return True


def run(world: World, site: Site, dot: Dot, words: list[str]) -> Write | None:
    name, key = words[:2]
    clock = world.clock(site)
    number = len(world.oracle.events) + 1  # tells which write it was, if the story has no value
    given = int(words[2]) if words[2:] else None
    if name == "SET":
        return command.set_(site, key, given or 100 * number)
    if name == "DEL":
        return command.delete(site, key, clock)
    if name == "CLEAR":
        return command.clear(site, key, clock)
    if name == "SWEEP":
        return command.sweep(site, key)
    if name == "INCR":
        return command.incr(site, key, given or number, dot, clock)
    if name == "MERGE":
        return command.merge(site, key, given or 1 << number, dot, clock)
    if name == "EXPIRE":
        return command.expire(site, key, clock + (given or 0), clock)
    if name == "PERSIST":
        return command.expire(site, key, FOREVER, clock)
    read, context = world.context
    if name in ("VSET", "VDEL") and read == key:
        value = given or 100 * number
        return command.vset(site, key, value if name == "VSET" else None, context)
    return None


def vget(world: World, site: Site, key: str) -> bool:
    world.context = key, command.dots(command.held(site, key))
    return site.ready


# ---- messages ----

def may_hear(world: World, site: Site, source: str) -> bool:
    """A site that follows a member list takes nothing more from one that is not in it (M13)."""
    if source not in world.sites or source == site.name:
        return False
    if source not in world.members(site):
        return "removed" not in world.rules
    missed = world.lists[world.sites[source].members + 1:site.members]
    return all(source in members for members in missed) or "obsolete ignored" not in world.rules


def waiting(world: World, site: Site, source: str) -> list[Entry]:
    if not site.ready or not may_hear(world, site, source):
        return []
    return [entry for entry in world.sites[source].log
            if may_apply(entry, site.vector, world.rules)]


def hear(world: World, site: Site, entries: Iterable[Entry]) -> bool:
    heard = False
    for entry in entries:
        if may_apply(entry, site.vector, world.rules):
            site.take(entry, world.clock(site))
            site.log.append(entry)
            heard = True
    return heard


def hears(world: World, site: Site, source: str) -> bool:
    """Logs are in an order in which entries may be taken."""
    if not site.ready or not may_hear(world, site, source):
        return False
    return hear(world, site, list(world.sites[source].log))


def hears_one(world: World, site: Site, source: str) -> bool:
    return hear(world, site, waiting(world, site, source)[:1])


def hears_last(world: World, site: Site, source: str) -> bool:
    return hear(world, site, waiting(world, site, source)[-1:])


def hears_beat(world: World, site: Site, source: str) -> bool:
    if not site.ready or not may_hear(world, site, source) or not world.sites[source].ready:
        return False
    other = world.sites[source]
    site.told[source] = settled.beat(other, world.clock(other))
    settled.look(site, world.members(site), world.clock(site))
    return True


def settles(world: World, site: Site) -> bool:
    """All beats arrive, twice: the site makes a mark, which settles if the others have enough."""
    if not site.ready:
        return False
    for _ in range(2):
        world.now += MAX_CLOCK_SKEW + 1
        for name in sorted(world.members(site) - {site.name}):
            hears_beat(world, site, name)
    return True


def sweeps(world: World, site: Site) -> bool:
    return any([write(world, site, "SWEEP", key) for key in settled.to_sweep(site)])


# ---- disks and starts ----

def copies(world: World, site: Site) -> bool:
    world.copies[site.name] = site.copy()
    return True


def restarts(world: World, site: Site) -> bool:
    """A start asks for the newest member list before it hears others."""
    site.restart(world.draw())
    while "newest list" in world.rules and follows(world, site):
        pass
    return True


def restored(world: World, site: Site) -> bool:
    if site.name not in world.copies:
        return False
    world.sites[site.name] = world.copies[site.name].copy()
    return restarts(world, world.sites[site.name])


def keeps_writer(world: World, site: Site) -> bool:
    """A start keeps its writer when every other member has no more of it than the disk (M2)."""
    writer = site.last_writer
    if site.writer or not writer or not site.ready:
        return False
    for name in world.members(site) - {site.name}:
        other = world.sites[name]
        if other.members != site.members:
            return False
        known = [other.vector] + ([other.transfer.other.vector] if other.transfer else [])
        if "asked writer" in world.rules and any(
                vector.get(writer, 0) > site.vector.get(writer, 0) for vector in known):
            return False
    site.writer = writer
    return True


def cuts(world: World, site: Site) -> bool:
    """The log has reached its bound."""
    had, site.log = site.log, []
    return bool(had)


# ---- state transfer ----

def asks_state(world: World, site: Site, source: str) -> bool:
    other = world.sites.get(source)
    if other is None or other is site or site.transfer or not other.ready:
        return False
    if not site.ready and other.members < site.members:
        return False
    if site.name not in world.members(other) or site.ready and not may_hear(world, site, source):
        return False
    transfer.begin(site, other)
    return True


def has_state(world: World, site: Site) -> bool:
    if site.transfer is None:
        return False
    transfer.end(site, world.clock(site))
    return True


def takes_state(world: World, site: Site, source: str) -> bool:
    return asks_state(world, site, source) and has_state(world, site)


# ---- members ----

def removed(world: World, site: Site) -> bool:
    if len(world.lists[-1]) <= 2 or site.name not in world.lists[-1]:
        return False
    world.lists.append(world.lists[-1] - {site.name})
    return True


def adds(world: World, _: Site) -> bool:
    if len(world.lists[-1]) > 3 or len(world.sites) == len(NAMES):
        return False
    name = NAMES[len(world.sites)]
    site = world.sites[name] = Site(name, world.policy, world.rules, ready=False)
    world.lists.append(world.lists[-1] | {name})
    if "joiner waits" not in world.rules:
        site.ready, site.members = True, len(world.lists) - 1
    return True


def readmits(world: World, _: Site, name: str) -> bool:
    """Adds a removed server again, whose old site still exists."""
    site = world.sites.get(name)
    if site is None or name in world.lists[-1] or len(world.lists[-1]) > 3:
        return False
    world.lists.append(world.lists[-1] | {name})
    if name not in world.members(site):
        follows(world, site)
    return True


def follows(world: World, site: Site) -> bool:
    """A server that was added again skips the lists without it, as it does after a restart."""
    if not site.ready or site.members + 1 == len(world.lists):
        return False
    was_removed = not all(site.name in members
                          for members in world.lists[site.members:site.members + 2])
    site.members = next((at for at in range(site.members + 1, len(world.lists))
                         if site.name in world.lists[at]), site.members + 1)
    if was_removed and site.name in world.members(site) and "obsolete replaced" in world.rules:
        site.ready, site.transfer = False, None
        world.sites[site.name] = Site(site.name, world.policy, world.rules, ready=False,
                                      members=site.members, start=world.draw())
    if "same members" in world.rules:
        site.mark = site.kept = None
    if site.transfer and not may_hear(world, site, site.transfer.source):
        site.transfer = None
    return True


# ---- the words for them ----

Action = Callable[..., bool]
ACTIONS: dict[str, Action] = {
    "VGET": vget,
    "hears": hears,
    "hears one of": hears_one,
    "hears only the last of": hears_last,
    "hears a beat of": hears_beat,
    "settles": settles,
    "sweeps": sweeps,
    "copies its disk": copies,
    "restarts": restarts,
    "is restored from its copy": restored,
    "may keep its writer": keeps_writer,
    "cuts its log": cuts,
    "asks for the state of": asks_state,
    "has the state": has_state,
    "takes the state of": takes_state,
    "is removed": removed,
    "adds a site": adds,
    "readmits": readmits,
    "follows the next list": follows,
}
COMMANDS = ("MULTI", "SET", "DEL", "CLEAR", "SWEEP", "INCR", "MERGE", "EXPIRE", "PERSIST", "VSET",
            "VDEL")
