cli_sources += files(
    'follow_report.c',
    'handshake.c',
    'import.c',
    'loader.c',
    'options.c',
    'receiver.c',
    'source.c',
    'spool.c',
    'stream.c',
    'target.c',
)
