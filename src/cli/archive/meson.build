cli_sources += files(
    'catalog.c',
    'directory.c',
    'extract.c',
    'follow.c',
    'generation.c',
    'inspect.c',
    'record.c',
    'recorder.c',
    'recorder_keyspaces.c',
    'replay.c',
    'timestamp.c',
)
