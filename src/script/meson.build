core_sources += files(
    'box.c',
    'json.c',
    'library.c',
    'merge.c',
    'msgpack.c',
    'output.c',
    'pattern.c',
    'struct.c',
    'texts.c',
)
