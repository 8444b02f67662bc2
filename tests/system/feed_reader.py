# SPDX-License-Identifier: Apache-2.0
"""A reader of the change feed, and the same view of a keyspace through ordinary commands.

    reader = Reader(server.conn(), "orders")
    reader.catch_up()
    assert reader.model.contents() == read_keys(server.conn(), "orders:*")

Both sides of that comparison map each key to (type, expiry time or 0, value). The values are:

    string   bytes                            list     [element, ...]
    hash     {field: (value, expiry time)}    stream   ([(id, [name, value, ...]), ...], last id)
    set      {member, ...}                    zset     {member: score}
    ReJSON-RL  the parsed document

Model follows docs/reference/feed.md.
"""
import base64
import binascii
import json

from json_model import apply_change
from retries import WrongData
from wire import Error, table, text

JSON = "ReJSON-RL"


class FeedError(Exception):
    """An error reply to a feed request."""

    def __init__(self, reply):
        super().__init__(reply)
        self.code = reply.code


def checked(reply):
    if isinstance(reply, Error):
        raise FeedError(reply)
    return reply


def parse_id(entry_id):
    return tuple(int(part) for part in text(entry_id).split("-"))


def slot_of(key):
    start = key.find(b"{")
    end = key.find(b"}", start + 1)
    return binascii.crc_hqx(key[start + 1:end] if 0 <= start < end - 1 else key, 0) % 16384


def member(change, name):
    """Returns the bytes of NAME or NAME_base64, a list of them for an array, or None."""
    decode = str.encode if name in change else lambda s: base64.b64decode(s, validate=True)
    value = change.get(name, change.get(name + "_base64"))
    if isinstance(value, list):
        return [decode(one) for one in value]
    return None if value is None else decode(value)


class Key:
    def __init__(self, kind):
        self.kind = kind
        self.expire_at_ms = 0
        self.string = bytearray()
        self.elements = {}
        self.field_expiry = {}
        self.last_id = (0, 0)
        self.document = [None]

    def field_of(self, change):
        return parse_id(change["field"]) if self.kind == "stream" else member(change, "field")

    def sort_key(self, bound):
        """Converts a bound of a range to a value that compares with position()."""
        if self.kind == "zset":
            return float(bound["score"]), member(bound, "member")
        return parse_id(bound) if self.kind == "stream" else bound.encode()

    def position(self, field):
        return (self.elements[field], field) if self.kind == "zset" else field

    def value(self):
        if self.kind == "string":
            return bytes(self.string)
        if self.kind == JSON:
            return self.document[0]
        if self.kind == "hash":
            return {f: (v, self.field_expiry.get(f, 0)) for f, v in self.elements.items()}
        if self.kind == "list":
            return [v for _, v in sorted(self.elements.items())]
        if self.kind == "stream":
            return sorted(self.elements.items()), self.last_id
        return set(self.elements) if self.kind == "set" else dict(self.elements)


class Model:
    """The keys that result from a sequence of changes.

    A strict model fails if a change does not fit the keys, for example if the change removes a
    missing element. MODE multi sends such changes, so its model must not be strict.
    """

    def __init__(self, strict=True):
        self.strict = strict
        self.keys = {}

    def apply(self, changes):
        for change in changes:
            getattr(self, "_" + change["op"])(change, member(change, "key"))

    def contents(self, now_ms=None):
        """Returns all keys, without the keys and hash fields that have expired by `now_ms`."""
        def is_live(expire_at_ms):
            return now_ms is None or not 0 < expire_at_ms < now_ms

        result = {}
        for name, key in self.keys.items():
            value = key.value()
            if key.kind == "hash":
                value = {field: state for field, state in value.items() if is_live(state[1])}
            if is_live(key.expire_at_ms) and (value or not key.field_expiry):
                result[name] = (key.kind, key.expire_at_ms, value)
        return result

    def _expect(self, condition, change):
        if self.strict and not condition:
            raise WrongData(f"the change does not fit: {str(change)[:300]}")
        return condition

    def _put(self, change, name):
        kind, value, key = change["type"], member(change, "value"), self.keys.get(name)
        if kind == "string" and "offset" not in change:
            key = self.keys[name] = Key(kind)
            key.string += value
            key.expire_at_ms = change.get("expire_at_ms", 0)
            return
        if key is None or not self._expect(key.kind == kind, change):
            key = self.keys[name] = Key(kind)
        if kind == "string":
            offset = change["offset"]
            key.string += bytes(max(0, offset - len(key.string)))
            key.string[offset:offset + len(value)] = value
        elif "last_id" in change:
            key.last_id = parse_id(change["last_id"])
        else:
            field = key.field_of(change)
            key.elements[field] = float(change["score"]) if kind == "zset" else value
            key.field_expiry.pop(field, None)
            if kind == "stream":
                key.last_id = max(key.last_id, field)

    def _json_set(self, change, name):
        key = self.keys.get(name)
        if key is None or not self._expect(key.kind == JSON, change):
            key = self.keys[name] = Key(JSON)
        try:
            apply_change(key.document, change)
        except (LookupError, TypeError):
            self._expect(False, change)

    _json_insert = _json_remove = _json_set

    def _remove_fields(self, change, name, fields):
        key = self.keys[name]
        for field in fields:
            self._expect(field in key.elements, change)
            key.elements.pop(field, None)
            key.field_expiry.pop(field, None)
        if not key.elements and key.kind not in ("string", "stream") and not self.strict:
            del self.keys[name]

    def _remove(self, change, name):
        if self._expect(name in self.keys, change):
            self._remove_fields(change, name, [self.keys[name].field_of(change)])

    def _remove_range(self, change, name):
        key = self.keys[name]
        assert key.kind == change["type"], change
        low = key.sort_key(change["from"])
        high = None if change["to"] is None else key.sort_key(change["to"])
        self._remove_fields(change, name, [
            field for field in key.elements
            if low <= key.position(field) and (high is None or key.position(field) < high)])

    def _expire(self, change, name):
        field = member(change, "field")
        if not self._expect(name in self.keys, change):
            return
        if field is None:
            self.keys[name].expire_at_ms = change["expire_at_ms"]
        elif self._expect(field in self.keys[name].elements, change):
            self.keys[name].field_expiry[field] = change["expire_at_ms"]

    def _delete(self, change, name):
        self._expect(self.keys.pop(name, None) is not None, change)

    def _rename(self, change, name):
        self._expect(member(change, "to") not in self.keys, change)
        self.keys[member(change, "to")] = self.keys.pop(name)

    def _flush(self, change, _):
        self.keys = {name: key for name, key in self.keys.items()
                     if not change["first_slot"] <= slot_of(name) <= change["last_slot"]}

    def _snapshot_end(self, change, _):
        pass


def _pairs(reply):
    return zip(reply[::2], reply[1::2])


def _read_value(c, key, kind):
    if kind == JSON:
        return json.loads(checked(c("JSON.GET", key)) or "null")
    if kind == "hash":
        fields = dict(_pairs(c("HGETALL", key)))
        times = c("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
        if isinstance(times, Error):  # The key has changed meanwhile.
            times = [0] * len(fields)
        return {f: (v, max(ms, 0)) for (f, v), ms in zip(fields.items(), times)}
    if kind == "zset":
        members = checked(c("ZRANGE", key, 0, -1, "WITHSCORES"))
        return {m: float(score) for m, score in _pairs(members)}
    if kind == "stream":
        return ([(parse_id(i), fields) for i, fields in c("XRANGE", key, "-", "+")],
                parse_id(table(c("XINFO", "STREAM", key))["last-generated-id"]))
    if kind == "set":
        return set(c("SMEMBERS", key))
    return c("LRANGE", key, 0, -1) if kind == "list" else c("GET", key)


def read_keys(c, pattern="*"):
    """Reads the matching keys of the selected database. `c` must use RESP2."""
    keys = checked(c("KEYS", pattern))
    replies = c.pipeline([(command, key) for key in keys for command in ("TYPE", "PEXPIRETIME")])
    return {key: (kind, max(ms, 0), _read_value(c, key, kind))
            for key, (kind, ms) in zip(keys, _pairs(replies)) if kind != "none"}


class Stream:
    """Follows one feed stream. The connection `c` may be replaced at any time."""

    def __init__(self, c, name, cursor="0", model=None):
        self.c, self.name, self.cursor = c, text(name), cursor
        self.model = model or Model()

    def read(self, block_ms=None, count=100):
        """Sends one XREAD, applies the reply, and returns its entries as (id, fields).

        The field `changes` is decoded. An error reply raises FeedError.
        """
        block = [] if block_ms is None else ["BLOCK", block_ms]
        reply = checked(self.c("XREAD", "COUNT", count, *block, "STREAMS", self.name, self.cursor))
        if not reply:
            return []
        entries = [(text(entry_id), table(fields)) for entry_id, fields in (
            next(iter(reply.values())) if isinstance(reply, dict) else reply[0][1])]
        for self.cursor, fields in entries:
            if "changes" in fields:
                fields["changes"] = json.loads(fields["changes"])
                self.model.apply(fields["changes"])
        return entries

    def catch_up(self):
        """Reads all writes that were acknowledged before the call, and returns the entries.

        In MODE multi, these are the writes that the connection's server has.
        """
        last = parse_id(table(checked(self.c("XINFO", "STREAM", self.name)))["last-generated-id"])
        entries = []
        for _ in range(10_000):
            if self.cursor != "$" and "-" in self.cursor and parse_id(self.cursor)[0] >= last[0]:
                if parse_id(self.cursor) >= last and self.model.strict:
                    return entries
                if not self.model.strict and not self.cursor.startswith("0-"):
                    more = self.read()
                    if not more:
                        return entries
                    entries += more
                    continue
            more = self.read(block_ms=10_000)
            assert more, f"{self.name} stops at {self.cursor[:80]}"
            entries += more
        raise AssertionError(f"{self.name} does not end")


class Reader:
    """Follows all shards of a keyspace into one model. Does not follow a resharding."""

    def __init__(self, c, keyspace, cursor="0"):
        mode = text(table(checked(c("KEYSPACE", "INFO", keyspace)))["mode"])
        self.model = Model(strict=mode not in ("multi", "paxos"))
        self.streams = [Stream(c, name, cursor, self.model)
                        for name in checked(c("KEYSPACE", "FEED", keyspace))]

    def catch_up(self):
        """Calls catch_up() on each stream, and returns the changes that were read."""
        return [change for stream in self.streams for _, fields in stream.catch_up()
                for change in fields["changes"]]
