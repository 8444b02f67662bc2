# SPDX-License-Identifier: Apache-2.0
"""When a site may forget: one number, `settled` (M11).

    settled = X    what this site had when its clock was X is everywhere, and what the others had
                   when their clocks passed X is here

So nothing can come any more that is older than X, or that has not seen what was here at X.
"""
from collections.abc import Iterable

from sites import Beat, Over, Site
from state import CLEARED, Item, Version, left_behind


def beat(site: Site, clock: int) -> Beat:
    return Beat(site.start, site.members, clock, site.vector)


def look(site: Site, members: Iterable[str], clock: int) -> None:
    """Takes one step towards the next `settled`, as after each beat that arrives."""
    others = [name for name in members if name != site.name]
    rules = site.rules
    if site.mark is None:
        site.mark = (clock, site.vector)  # one at a time, kept until it is settled
    marked_clock, marked_vector = site.mark

    if site.kept is None:
        if any(name not in site.told for name in others):
            return
        beats = {name: site.told[name] for name in others}
        for told in beats.values():
            if "same members" in rules and told.members != site.members:
                return
            if "settled clocks" in rules and told.clock <= marked_clock:
                return
            if "settled there" in rules and not told.vector.covers(marked_vector):
                return
        site.kept = beats

    if "same start" in rules and any(site.told[name].start != told.start
                                     for name, told in site.kept.items()):
        site.mark = site.kept = None  # it may have lost some of what it told
        return
    if "settled here" in rules and not all(site.vector.covers(told.vector)
                                           for told in site.kept.values()):
        return
    site.settled = max(site.settled, marked_clock)
    site.mark = site.kept = None
    forget(site)
    site.log = [entry for entry in site.log if not marked_vector.sees(entry.dot)]


def to_sweep(site: Site) -> list[str]:
    """Once the mark of a DEL is due, all that is older has come."""
    return [element for (key, thing), at in site.due.items()
            if key == CLEARED and isinstance(thing, Version) and at < site.settled
            and "left behind" in site.rules for element in left_behind(site.data, thing)]


def forget(site: Site) -> None:
    """Frees what is due.  This makes no entry: each site does it in its own time."""
    gone = [(key, thing) for (key, thing), at in site.due.items()
            if at < site.settled and not (key == CLEARED and to_sweep(site))]
    for key, thing in gone:
        del site.due[key, thing]
        item = site.data.get(key, Item())
        dot = thing.part if isinstance(thing, Over) else thing.dot
        site.store(key, item._replace(
            versions=frozenset(v for v in item.versions if v.dot != dot),
            rows=frozenset(row for row in item.rows if row.dot != dot)).tidy())
