# General-purpose utilities, without knowledge of sennit, I/O or global variables.
core_sources += files(
    'block.c',
    'buf.c',
    'bytes.c',
    'file_error.c',
    'hash.c',
    'heap.c',
    'hex.c',
    'hmap.c',
    'json.c',
    'mem.c',
    'omap.c',
    'prng.c',
    'rtt.c',
    'sort.c',
    'text.c',
    'utf8.c',
)
