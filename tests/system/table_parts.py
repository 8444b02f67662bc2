# SPDX-License-Identifier: Apache-2.0
"""Finds the parts of a RocksDB table file of format version 5."""
import io
import pathlib
import struct

FOOTER_BYTES = 53
TRAILER_BYTES = 5  # A block ends with its compression type and its checksum.
BLOCK_BYTES = 4096


def read_varint(stream):
    value = shift = 0
    while (byte := stream.read(1)[0]) >= 128:
        value |= (byte - 128) << shift
        shift += 7
    return value | byte << shift


def read_handle(stream):
    """Returns the offsets of the block that a handle names."""
    offset, size = read_varint(stream), read_varint(stream)
    return range(offset, offset + size + TRAILER_BYTES)


def read_entries(table, offsets):
    """Returns a stream for each value of an uncompressed block, by key."""
    block = table[offsets.start:offsets.stop - TRAILER_BYTES]
    restarts, = struct.unpack("<I", block[-4:])
    end = len(block) - 4 - 4 * restarts
    stream, key, entries = io.BytesIO(block), b"", {}
    while stream.tell() < end:
        shared, own, value_length = (read_varint(stream) for _ in range(3))
        key = key[:shared] + stream.read(own)
        entries[key.decode()] = io.BytesIO(stream.read(value_length))
    return entries


def table_parts(path):
    """Returns the offsets of each part, by name. Together the parts cover the whole file."""
    table = pathlib.Path(path).read_bytes()
    footer = io.BytesIO(table[1 - FOOTER_BYTES:])
    metaindex, top_index = read_handle(footer), read_handle(footer)
    blocks = {name: read_handle(value) for name, value in read_entries(table, metaindex).items()}
    properties = blocks["rocksdb.properties"]
    data_end = read_varint(read_entries(table, properties)["rocksdb.data.size"])
    top_filter = blocks["partitionedfilter.rocksdb.BuiltinBloomFilter"]
    edge = min(BLOCK_BYTES // 8, data_end // 2)  # Even a compressed block is larger.
    parts = {
        "first block": range(edge),
        "middle blocks": range(edge, data_end - edge),
        "last block": range(data_end - edge, data_end),
        "filter partitions": range(data_end, top_filter.start),
        "filter index": top_filter,
        "index partitions": range(top_filter.stop, top_index.start),
        "top index": top_index,
        "range deletions": blocks.get("rocksdb.range_del", range(0)),
        "properties": properties,
        "metaindex": metaindex,
        "footer": range(len(table) - FOOTER_BYTES, len(table)),
    }
    assert sum(map(len, parts.values())) == len(table), parts
    return {name: offsets for name, offsets in parts.items() if offsets}
