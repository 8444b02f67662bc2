# SPDX-License-Identifier: Apache-2.0
"""The events of a resharding. Each function yields descriptions and the resulting worlds."""
from collections.abc import Iterator

from world import Batch, Entry, Record, Source, World, stream_of, writes_in

Events = Iterator[tuple[str, World]]
Off = frozenset[str]  # The names of the disabled rules.


def with_source(world: World, i: int, source: Source) -> World:
    return world._replace(sources=(*world.sources[:i], source, *world.sources[i + 1:]))


def logged(world: World, i: int, entry: Entry) -> World:
    source = world.sources[i]
    return with_source(world, i, source._replace(log=(*source.log, entry)))


def spent(world: World, name: str) -> World:
    left = getattr(world.budget, name) - 1
    return world._replace(budget=world.budget._replace(**{name: left}))


def clients(world: World, i: int) -> Events:
    """A source accepts requests whenever its log has no seal, whatever its metadata says."""
    source, budget = world.sources[i], world.budget
    for number in source.prepared():
        yield f"source {i} commits {number}", logged(world, i, Entry("commit", number))
    if source.seal() != 0 or Entry("delete copies") in source.log:
        return
    number = budget.writes + budget.transactions
    if budget.writes > 0:
        yield (f"source {i} writes {number}",
               logged(spent(world, "writes"), i, Entry("write", number)))
    if budget.transactions > 0:
        yield (f"source {i} prepares {number}",
               logged(spent(world, "transactions"), i, Entry("prepare", number)))


def is_abandoned(view: Record, seal: int, off: Off) -> bool:
    """Returns whether the metadata `view` shows that a round ended without a cutover."""
    if seal > view.round:
        return "old metadata keeps the seal" in off
    return not view.is_cut_over() and (seal < view.round or view.phase != "sealing")


def sealing(world: World, i: int, off: Off) -> Events:
    source = world.sources[i]
    view, seal = world.meta[source.view], source.seal()
    if view.phase == "sealing" and seal < view.round and Entry("delete copies") not in source.log:
        if Entry("seal", view.round) not in source.log:
            yield (f"source {i} seals round {view.round}",
                   logged(world, i, Entry("seal", view.round)))
    if seal != 0 and (is_abandoned(view, seal, off) or "no timer" in off):
        yield f"source {i} reopens", logged(world, i, Entry("reopen"))
    if world.adopts and view.is_cut_over() and seal != 0:
        is_clean = Entry("delete copies") in source.log
        if not is_clean:
            yield f"source {i} deletes its copies", logged(world, i, Entry("delete copies"))
        if is_clean or "delete before reopening" in off:
            yield f"source {i} removes its seal", logged(world, i, Entry("reopen"))


def sending(world: World, i: int, off: Off) -> Events:
    """The leader sends a checkpoint, then the later writes, and END for each round."""
    source = world.sources[i]
    view, seal = world.meta[source.view], source.seal()
    if view.phase not in ("copying", "sealing") or view.attempt < source.attempt:
        return
    if view.attempt > source.attempt:
        source = source._replace(attempt=view.attempt, sequence=0, sent=0, ended=0)
    elif source.sequence == 0 and "one leader for each attempt" not in off:
        if seal == 0:
            takeover = Batch(i, view.attempt, 0, takes_over=True)
            yield f"source {i} sends {takeover}", world._replace(network=world.network | {takeover})
        return
    batch = Batch(i, view.attempt, source.sequence, writes_in(source.log[source.sent:]))
    if source.sequence > 0 and not batch.writes:
        is_synced = Entry("seal", seal) in source.log[:source.synced] or "synced seal" in off
        is_resolved = not source.prepared() or "END after transactions" in off
        if not (view.phase == "sealing" and source.ended < seal == view.round
                and is_synced and is_resolved):
            return
        batch = batch._replace(end=seal)
    source = source._replace(sequence=source.sequence + 1, sent=len(source.log),
                             ended=batch.end or source.ended)
    yield (f"source {i} sends {batch}",
           with_source(world, i, source)._replace(network=world.network | {batch}))


def replica(world: World, i: int) -> Events:
    source = world.sources[i]
    if source.view + 1 < len(world.meta):
        yield (f"source {i} applies {world.meta[source.view + 1]}",
               with_source(world, i, source._replace(view=source.view + 1)))
    if any(entry.kind == "seal" for entry in source.log[source.synced:]):
        yield f"source {i} syncs", with_source(world, i, source._replace(synced=len(source.log)))
    if world.budget.failovers == 0:
        return
    for kept in range(source.synced, len(source.log) + 1):
        for view in range(source.view + 1):
            leader = Source(source.log[:kept], kept, view, source.attempt)
            yield (f"source {i} fails over to a leader with {kept} entries and metadata {view}",
                   with_source(spent(world, "failovers"), i, leader))


def accepts(world: World, batch: Batch, off: Off) -> bool:
    record, stream = world.meta[-1], stream_of(world.destination, batch.source)
    if batch.attempt != record.attempt and "new destinations" not in off:
        return False
    if any(b.takes_over for b in stream):
        return False
    if batch.takes_over:
        end = stream[-1].end if stream else 0
        return end == 0 or is_abandoned(record, end, off) or "needed END stays" in off
    expected = max((b.sequence for b in stream), default=-1) + 1
    if batch.sequence < expected:
        return "batch once" in off and len(stream) <= expected
    return batch.sequence == expected or "batches in order" in off


def destination(world: World, off: Off) -> Events:
    for batch in sorted(world.network):
        if accepts(world, batch, off):
            yield (f"the destination logs {batch}",
                   world._replace(destination=(*world.destination, batch)))


def decided(world: World, record: Record) -> World:
    return world._replace(meta=(*world.meta, record))


def meta_leader(world: World, off: Off) -> Events:
    """Timeouts can expire at any time. A report can arrive at any time after its END."""
    record, budget = world.meta[-1], world.budget
    if record.phase == "copying" and budget.rounds > 0:
        yield "a round starts", decided(spent(world, "rounds"),
                                        record._replace(phase="sealing", round=record.round + 1))
    if record.phase in ("copying", "sealing") and budget.restarts > 0:
        restarted = record._replace(phase="copying", attempt=record.attempt + 1)
        yield "the resharding restarts", decided(spent(world, "restarts"),
                                                 restarted)._replace(destination=())
    if record.phase != "sealing":
        return
    yield "the round is abandoned", decided(world, record._replace(phase="copying"))
    reported = {b.source for b in world.destination
                if b.end == record.round or b.end != 0 and "report of this round" in off}
    if len(reported) == len(world.sources) or reported and "every source" in off:
        yield "the cutover happens", decided(world, record._replace(phase="cleaning"))


def events(world: World, off: Off) -> Events:
    for i in range(len(world.sources)):
        yield from clients(world, i)
        yield from sealing(world, i, off)
        yield from sending(world, i, off)
        yield from replica(world, i)
    yield from destination(world, off)
    yield from meta_leader(world, off)
