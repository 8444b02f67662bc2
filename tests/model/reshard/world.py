# SPDX-License-Identifier: Apache-2.0
"""The state of a resharding from some sources into one destination, and its invariants."""
from typing import NamedTuple


class Record(NamedTuple):
    """One version of the metadata record of the resharding."""
    phase: str = "copying"  # Or "sealing" or "cleaning".
    attempt: int = 1
    round: int = 0

    def is_cut_over(self) -> bool:
        return self.phase == "cleaning"


class Entry(NamedTuple):
    """An entry of a source's log. `number` identifies a write, a transaction or a round."""
    kind: str  # "write", "prepare", "commit", "seal", "reopen" or "delete copies".
    number: int = 0


class Batch(NamedTuple):
    source: int
    attempt: int
    sequence: int
    writes: tuple[int, ...] = ()
    end: int = 0  # The round whose END this batch is, or 0.
    # A new leader's first batch, which replaces the stream. resume.py models the later batches.
    takes_over: bool = False


class Source(NamedTuple):
    log: tuple[Entry, ...] = ()
    synced: int = 0  # A failover can lose the entries after this many.
    view: int = 0  # The version of the metadata that the leader has applied.
    # The newest attempt in which any leader of this source has sent a batch.
    attempt: int = 0
    # The leader's stream in that attempt: the batches and the log entries that it has sent, and
    # the round of its last END. The stream does not exist while `sequence` is 0.
    sequence: int = 0
    sent: int = 0
    ended: int = 0

    def seal(self) -> int:
        """Returns the round for which the source is sealed, or 0."""
        marks = [e for e in self.log if e.kind in ("seal", "reopen")]
        return marks[-1].number if marks else 0

    def prepared(self) -> list[int]:
        return [e.number for e in self.log
                if e.kind == "prepare" and Entry("commit", e.number) not in self.log]


class Budget(NamedTuple):
    """How often each event may still happen."""
    writes: int = 0
    transactions: int = 0
    rounds: int = 1
    restarts: int = 0
    failovers: int = 0


class World(NamedTuple):
    budget: Budget
    sources: tuple[Source, ...]
    adopts: bool = False
    meta: tuple[Record, ...] = (Record(),)  # The log of the meta shard.
    # All batches that were ever sent. Each may arrive at any time, repeatedly, or never.
    network: frozenset[Batch] = frozenset()
    destination: tuple[Batch, ...] = ()  # The log of the current attempt's destination.


def writes_in(log: tuple[Entry, ...]) -> tuple[int, ...]:
    return tuple(e.number for e in log if e.kind in ("write", "commit"))


def stream_of(log: tuple[Batch, ...], source: int) -> list[Batch]:
    """Returns the batches of the source's current stream in a destination's log."""
    batches = [b for b in log if b.source == source]
    return batches[-1:] if batches and batches[-1].takes_over else batches


def serves(world: World, log: tuple[Batch, ...], off: frozenset[str]) -> bool:
    """Returns whether a replica of the destination that has applied `log` serves requests."""
    final = world.meta[-1].round
    return all(any(b.end != 0 and (b.end == final or "END of the final round" in off)
                   for b in stream_of(log, i))
               for i in range(len(world.sources)))


def violation(world: World, off: frozenset[str]) -> str:
    """Returns a description of a violated invariant, or an empty string."""
    if not world.meta[-1].is_cut_over():
        return ""
    if not serves(world, world.destination, off):
        return "the cutover has happened, but the destination lacks an END"
    # Every prepared transaction commits in this model.
    expected = sorted(n for s in world.sources for n in (*writes_in(s.log), *s.prepared()))
    for applied in range(len(world.destination) + 1):
        log = world.destination[:applied]
        found = sorted(n for batch in log for n in batch.writes)
        if serves(world, log, off) and found != expected:
            return f"a replica serves the writes {found}, but the sources have {expected}"
    for source in world.sources:
        if source.seal() == 0 and Entry("delete copies") not in source.log:
            return "a source is open after the cutover, and still has its copies of the keys"
    return ""
