core_sources += files(
    'box.c',
    'functions.c',
    'json.c',
    'library.c',
    'merge.c',
    'msgpack.c',
    'output.c',
    'pattern.c',
    'shebang.c',
    'struct.c',
    'texts.c',
)
