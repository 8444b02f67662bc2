cli_sources += files(
    'import.c',
    'loader.c',
    'options.c',
    'target.c',
)
